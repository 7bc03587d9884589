//! A barrier at which the threads that flush several logs meet, so that their syncs start together.
//! The wait is bounded, so a thread that is stuck on one file does not block the others.

use crate::limits::wal::STREAM_STRAGGLER_WAIT;
use purlin_base::env::sync::{Condvar, Mutex};
use std::sync::Arc;

struct Barrier {
    participants: usize,
    /// How many participants have not arrived yet.
    pending_count: Mutex<usize>,
    /// Notified when the last participant arrives.
    complete: Condvar,
}

/// One thread's membership of a barrier. A dropped participant counts as arrived.
pub(crate) struct Participant(Arc<Barrier>);

impl Participant {
    /// Creates a barrier for `count` threads, and returns their participants.
    pub(crate) fn group(count: usize) -> impl Iterator<Item = Self> {
        let barrier = Arc::new(Barrier {
            participants: count,
            pending_count: Mutex::new(count),
            complete: Condvar::new(),
        });
        std::iter::repeat_n(barrier, count).map(Self)
    }

    /// Whether the barrier has no other participant.
    pub(crate) fn is_alone(&self) -> bool {
        self.0.participants == 1
    }

    /// Arrives, and waits until all participants have arrived or `STREAM_STRAGGLER_WAIT` has
    /// passed.
    pub(crate) fn wait(self) {
        let barrier = Arc::clone(&self.0);
        drop(self);
        let mut pending_count = barrier.pending_count.lock();
        barrier.complete.wait_while_for(
            &mut pending_count,
            |pending_count| *pending_count > 0,
            STREAM_STRAGGLER_WAIT,
        );
    }
}

impl Drop for Participant {
    fn drop(&mut self) {
        let mut pending_count = self.0.pending_count.lock();
        *pending_count -= 1;
        if *pending_count == 0 {
            drop(pending_count);
            self.0.complete.notify_all();
        }
    }
}
