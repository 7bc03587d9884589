//! A barrier whose wait is bounded, so that a hung file holds up no other.

use crate::env::sync::Mutex;
use crate::limits::wal::STREAM_STRAGGLER_WAIT;
use std::sync::{Arc, Condvar};

struct Barrier {
    seats: usize,
    absent: Mutex<usize>,
    complete: Condvar,
}

/// One thread's place at a barrier. Nobody waits for a seat that was dropped.
pub(in crate::log) struct Seat(Arc<Barrier>);

impl Seat {
    pub(in crate::log) fn row(count: usize) -> impl Iterator<Item = Self> {
        let barrier =
            Arc::new(Barrier { seats: count, absent: Mutex::new(count), complete: Condvar::new() });
        std::iter::repeat_n(barrier, count).map(Self)
    }

    /// Whether the row has no other seat.
    pub(in crate::log) fn is_alone(&self) -> bool {
        self.0.seats == 1
    }

    pub(in crate::log) fn wait(self) {
        let barrier = Arc::clone(&self.0);
        drop(self);
        let absent = barrier.absent.lock();
        drop(barrier.complete.wait_timeout_while(absent, STREAM_STRAGGLER_WAIT, |it| *it > 0));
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
