//! Tunes glibc's allocator, and returns the free memory that it holds to the system.
//!
//! By itself, glibc returns only what is free at the end of its heaps. After a burst, or a short
//! stall of the machine, free pages between used ones stay with the process for good. They can be a
//! third of a busy node's memory.

use std::sync::atomic::{AtomicI32, Ordering::Relaxed};

/// The largest block that the allocator reuses. A larger one returns to the system when it is
/// freed.
static REUSED_BYTES_MAX: AtomicI32 = AtomicI32::new(16 * 1024 * 1024);

/// Gives free pages back to the system. That blocks concurrent allocations for milliseconds. Does
/// nothing with other C libraries, whose allocators do it themselves.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[expect(unsafe_code, reason = "glibc has no other way to say so, and it is foreign code")]
pub fn trim() {
    if super::platform::is_linux() {
        // SAFETY: it may be called at any time, from any thread, with any number, and touches no
        // memory in use.
        unsafe { libc::malloc_trim(0) };
    }
}

/// Does nothing, because only glibc's allocator needs this.
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub fn trim() {}

/// Lets the allocator reuse the memory of large requests. By default, glibc returns it to the
/// system once about two such blocks are free, and each page then faults again. Every arena keeps
/// its own free blocks, which multiplies the idle memory. The size of a reused block is therefore
/// limited to 1/64 of `budget_bytes`, the node's memory budget.
pub fn reuse_large_blocks(budget_bytes: u64) {
    REUSED_BYTES_MAX.fetch_min(i32::try_from(budget_bytes / 64).unwrap_or(i32::MAX), Relaxed);
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if super::platform::is_linux() {
        arenas::set_keeps_free_ends(true);
    }
}

/// Limits the allocator to one arena for each core, unless the environment sets a limit.
///
/// When an async worker blocks, its tasks move to another thread, and so to another arena. Without
/// a limit, each of these arenas would grow to the size of the cache of recently written records,
/// and keep that memory.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[expect(unsafe_code, reason = "glibc has no other way to say so, and it is foreign code")]
pub fn limit_arenas(cores: usize) {
    let is_set = std::env::var_os("MALLOC_ARENA_MAX").is_some()
        || std::env::var("GLIBC_TUNABLES")
            .is_ok_and(|tunables| tunables.contains("glibc.malloc.arena_max"));
    if super::platform::is_linux() && !is_set {
        let count = i32::try_from(cores.max(2)).unwrap_or(i32::MAX);
        // SAFETY: it takes the allocator's lock, and only changes a limit for later threads.
        unsafe { libc::mallopt(libc::M_ARENA_MAX, count) };
    }
}

/// Does nothing, because only glibc's allocator needs this.
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub fn limit_arenas(_cores: usize) {}

/// Makes the calling thread's heap known to [`trim_all`].
pub(crate) fn register_thread() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    arenas::register_current();
}

/// As [`trim`], but also releases what [`reuse_large_blocks`] has kept so far.
pub fn trim_all() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if super::platform::is_linux() {
        arenas::trim();
    }
    trim();
}

/// Returns the free memory at the end of every glibc arena to the system. `malloc_trim` does that
/// only for the first arena, and the others need a large `free` of their own. So one small block,
/// the *anchor*, is kept in each arena, and is grown and shrunk to cause that `free`. This works
/// from any thread, because `realloc` stays in a block's arena.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod arenas {
    use crate::env::sync::Mutex;

    /// The size and alignment of an arena's heaps.
    const HEAP_BYTES: usize = 64 * 1024 * 1024;
    /// The size of the block that is kept in each arena. It is too large for a thread's cache,
    /// which mixes the blocks of all arenas.
    const ANCHOR_BYTES: usize = 2048;
    /// The size to which an anchor is grown. It is twice the smallest block for which `free` tries
    /// to trim the end of the heap.
    const GROWN_ANCHOR_BYTES: usize = 128 * 1024;
    const ANCHORS_MAX: usize = 1024;

    /// The anchors, at most one for each heap.
    static ANCHORS: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());

    /// Sets whether arenas keep the free memory at their ends. The thresholds are at most half of
    /// what glibc's own adjustment can reach. `M_TOP_PAD` is zero, so that the first arena grows
    /// without padding. `calloc` would clear that padding, which makes 5 MB of otherwise untouched
    /// tables of the sled database resident.
    #[expect(unsafe_code, reason = "glibc has no other way to say so, and it is foreign code")]
    pub(super) fn set_keeps_free_ends(keeps: bool) {
        let reused = super::REUSED_BYTES_MAX.load(super::Relaxed);
        let end = if keeps { 2 * reused } else { 0 };
        for (parameter, bytes) in
            [(libc::M_MMAP_THRESHOLD, reused), (libc::M_TRIM_THRESHOLD, end), (libc::M_TOP_PAD, 0)]
        {
            // SAFETY: it takes the allocator's lock, and only changes thresholds for later calls.
            unsafe { libc::mallopt(parameter, bytes) };
        }
    }

    /// Allocates an anchor in the calling thread's heap, unless that heap has one.
    pub(super) fn register_current() {
        let heap = |block: &Vec<u8>| block.as_ptr().addr() / HEAP_BYTES;
        let anchor = Vec::with_capacity(ANCHOR_BYTES);
        let mut anchors = ANCHORS.lock();
        if anchors.len() < ANCHORS_MAX && anchors.iter().all(|other| heap(other) != heap(&anchor)) {
            anchors.push(anchor);
        }
    }

    pub(super) fn trim() {
        let mut anchors = ANCHORS.lock();
        set_keeps_free_ends(false);
        for anchor in anchors.iter_mut() {
            anchor.reserve_exact(GROWN_ANCHOR_BYTES);
            std::hint::black_box(anchor).shrink_to(ANCHOR_BYTES);
        }
        set_keeps_free_ends(true);
    }
}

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
        trim();
        let left_bytes = resident_bytes();
        // Other tests of this process allocate too.
        assert!(left_bytes + FREED_BYTES / 2 < full_bytes, "{left_bytes} left of {full_bytes}");
        assert!(
            blocks.iter().all(|block| block.iter().all(|byte| *byte == 1)),
            "what is used stays"
        );
    }
}
