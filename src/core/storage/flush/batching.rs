//! Holds back a thread's flush requests while it appends to several logs.
//!
//! Otherwise the first append would start a sync of the write-ahead log for itself, and the rest of
//! the request would need a second one.

use super::flusher::{FlushTarget, Flusher};
use crate::file::group::Group;
use purlin_base::env::wakeups;
use std::cell::RefCell;
use std::sync::Arc;

/// A client's request of at most this size appends to all its partitions before it asks for a
/// flush.
const FLUSH_BATCH_BYTES_MAX: usize = 512 * 1024;

/// A flush request that is held back.
struct Request {
    flusher: Flusher,
    /// What is to be flushed.
    target: Arc<dyn FlushTarget>,
    bytes: u64,
    /// Whether the flush may be delayed to share a sync, because the commit of its records waits
    /// for followers too.
    can_wait: bool,
}

thread_local! {
    /// This thread's held requests. It is `Some` only during [`batch_flushes`].
    static HELD: RefCell<Option<Group<Request>>> = const { RefCell::new(None) };
}

/// Queues the held requests, after a panic too.
struct EnqueueOnDrop;

impl Drop for EnqueueOnDrop {
    fn drop(&mut self) {
        let held = HELD.take().unwrap_or_default();
        for run in held.chunk_by(|previous, next| previous.flusher.is_same_as(&next.flusher)) {
            let can_wait = run.iter().all(|request| request.can_wait);
            run[0]
                .flusher
                .enqueue(run.iter().map(|request| (&request.target, request.bytes)), can_wait);
        }
    }
}

/// Runs `append`, which writes about `bytes` to some logs. Only afterwards are its flush requests
/// queued and the logs' readers woken, so `append` must not wait for a flush or a reader. If
/// `bytes` exceeds `FLUSH_BATCH_BYTES_MAX`, flush requests are queued at once, so that writes
/// overlap with syncs.
pub fn batch_flushes<T>(bytes: usize, append: impl FnOnce() -> T) -> T {
    let is_outermost = bytes <= FLUSH_BATCH_BYTES_MAX && HELD.with_borrow(Option::is_none);
    wakeups::batched(|| {
        let _release = is_outermost.then(|| {
            HELD.set(Some(Group::new()));
            EnqueueOnDrop
        });
        append()
    })
}

/// Holds the request back if this thread is inside `batch_flushes`, and returns whether it did.
pub(crate) fn hold(
    flusher: &Flusher,
    target: &Arc<dyn FlushTarget>,
    bytes: u64,
    can_wait: bool,
) -> bool {
    let request =
        || Request { flusher: flusher.clone(), target: Arc::clone(target), bytes, can_wait };
    HELD.with_borrow_mut(|held| held.as_mut().map(|held| held.push(request())).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FlushJob;
    use std::panic::{AssertUnwindSafe, catch_unwind};

    struct Idle;

    impl FlushTarget for Idle {
        fn start_flush(&self) -> Option<FlushJob> {
            None
        }

        fn finish_flush(&self, _: FlushJob, _: std::io::Result<()>) {}
    }

    #[test]
    fn requests_are_queued_when_the_outermost_small_batch_ends() {
        let flusher = Flusher::manual();
        let request = || {
            flusher.request(Arc::new(Idle));
            flusher.waiting_count()
        };
        assert_eq!(batch_flushes(1, || batch_flushes(1, request) + request()), 0);
        assert_eq!(flusher.waiting_count(), 2);
        assert_eq!(batch_flushes(FLUSH_BATCH_BYTES_MAX + 1, request), 3);

        let panics = || batch_flushes(1, || panic!("after {} requests", request()));
        assert!(catch_unwind(AssertUnwindSafe(panics)).is_err());
        assert_eq!(request(), 5);
    }
}
