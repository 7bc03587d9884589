//! Runs more tests at once. They mostly wait for timers of their nodes, and the default of one
//! for each core leaves a small machine idle.

/// Sets `RUST_TEST_THREADS`, unless the user has, or the machine has only one core or enough.
///
/// # Safety
/// The process must have no other thread. The test harness has no hook before it reads the
/// variable, so call this from `.init_array`.
pub unsafe fn run_at_least(threads: usize) {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    if cores > 1 && cores < threads && std::env::var_os("RUST_TEST_THREADS").is_none() {
        // SAFETY: no other thread reads the environment.
        unsafe { std::env::set_var("RUST_TEST_THREADS", threads.to_string()) };
    }
}
