//! Runs at least five of these tests at once. They mostly wait for timers of their nodes, and the
//! default of one for each core leaves a small machine idle.

const THREADS_MIN: usize = 5;

/// The test harness has no hook before it reads `RUST_TEST_THREADS`, so the loader calls this.
#[used]
#[unsafe(link_section = ".init_array")]
static BEFORE_MAIN: extern "C" fn() = set_threads;

extern "C" fn set_threads() {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    if cores > 1 && cores < THREADS_MIN && std::env::var_os("RUST_TEST_THREADS").is_none() {
        // SAFETY: before `main`, the process has no other thread.
        unsafe { std::env::set_var("RUST_TEST_THREADS", THREADS_MIN.to_string()) };
    }
}
