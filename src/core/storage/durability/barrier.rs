//! A barrier whose wait is bounded, so that a hung file holds up no other.

use crate::limits::wal::STREAM_STRAGGLER_WAIT;
use purlin_base::env::sync::{Condvar, Mutex};
use std::sync::Arc;

struct Barrier {
    seats: usize,
    absent: Mutex<usize>,
    complete: Condvar,
}

/// One thread's membership of a barrier. A dropped seat counts as arrived.
pub(crate) struct Seat(Arc<Barrier>);

impl Seat {
    /// Creates a barrier for `count` threads, and returns their seats.
    pub(crate) fn row(count: usize) -> impl Iterator<Item = Self> {
        let barrier =
            Arc::new(Barrier { seats: count, absent: Mutex::new(count), complete: Condvar::new() });
        std::iter::repeat_n(barrier, count).map(Self)
    }

    /// Whether the barrier has no other seat.
    pub(crate) fn is_alone(&self) -> bool {
        self.0.seats == 1
    }

    pub(crate) fn wait(self) {
        let barrier = Arc::clone(&self.0);
        drop(self);
        let mut absent = barrier.absent.lock();
        barrier.complete.wait_while_for(&mut absent, |absent| *absent > 0, STREAM_STRAGGLER_WAIT);
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut absent = self.0.absent.lock();
        *absent -= 1;
        if *absent == 0 {
            drop(absent);
            self.0.complete.notify_all();
        }
    }
}
