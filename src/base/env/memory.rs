//! Free memory that the allocator holds on to.
//!
//! glibc gives back only what is free at the end of its heaps. After a burst, or while a machine stands still for
//! a moment, pages that are free between others stay with the process for good: up to a third of a busy node's memory.

/// Gives free pages back to the system. That holds up whoever allocates meanwhile, for milliseconds. Does nothing
/// with other C libraries, whose allocators do it themselves.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[expect(unsafe_code, reason = "glibc has no other way to say so, and it is foreign code")]
pub fn give_back() {
    // SAFETY: it may be called at any time, from any thread, with any number, and touches no memory in use.
    unsafe { libc::malloc_trim(0) };
}

/// Does nothing: this is about glibc's allocator.
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub fn give_back() {}

/// Lets the allocator reuse the memory of large requests. By default glibc returns it once about two requests are
/// free, and each page then faults again. Both values are half of what glibc's own adjustment can reach.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[expect(unsafe_code, reason = "glibc has no other way to say so, and it is foreign code")]
pub fn reuse_large_blocks() {
    const MIB: libc::c_int = 1024 * 1024;
    for (parameter, bytes) in
        [(libc::M_MMAP_THRESHOLD, 16 * MIB), (libc::M_TRIM_THRESHOLD, 32 * MIB)]
    {
        // SAFETY: it takes the allocator's lock, and only changes thresholds for later calls.
        unsafe { libc::mallopt(parameter, bytes) };
    }
}

/// Does nothing: this is about glibc's allocator.
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub fn reuse_large_blocks() {}

#[cfg(all(test, target_os = "linux", target_env = "gnu"))]
mod tests {
    use super::*;
    use crate::env::usage;

    #[test]
    fn what_is_free_between_others_goes_back() {
        const BLOCK_BYTES: usize = 64 * 1024;
        const FREED_BYTES: u64 = 250 * 1024 * 1024;
        let resident_bytes = || usage::of(None).expect("this process").resident_bytes;
        let mut blocks: Vec<Vec<u8>> = (0..4096).map(|_| vec![1; BLOCK_BYTES]).collect();
        let full_bytes = resident_bytes();
        // One in 64 stays, so that no long run is free at the end.
        let mut number = 0;
        blocks.retain(|_| {
            number += 1;
            number % 64 == 0
        });
        give_back();
        let left_bytes = resident_bytes();
        // Other tests of this process allocate too.
        assert!(left_bytes + FREED_BYTES / 2 < full_bytes, "{left_bytes} left of {full_bytes}");
        assert!(
            blocks.iter().all(|block| block.iter().all(|byte| *byte == 1)),
            "what is used stays"
        );
    }
}
