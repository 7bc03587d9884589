//! Reading ahead: whoever reads old records piece after piece finds the next one in memory, as it was read
//! while the last one was under way to them.
//!
//! Invariants:
//! - Nothing is read ahead for a read that did not go on where the one before had ended.
//! - Nor is anything that its reader can stream from the page cache.
//! - A piece that nobody asks for is gone after [`limits::READ_AHEAD_MS_MAX`].
//!
//! Must never: make a read fail, or give it anything else than it would have found.

use super::Partition;
use crate::limits;
use bytes::Bytes;
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::types::Offset;
use purlin_storage::{Piece, ReadPlan};
use std::time::Duration;
use tokio::sync::oneshot;

/// How long they are kept for whoever may ask.
const READ_AHEAD_MS_MAX: u64 = 2_000;

/// What is known about whoever reads old records of a partition.
#[derive(Debug, Default)]
pub(super) struct Ahead(Mutex<Slot>);

#[derive(Debug, Default)]
struct Slot {
    /// Where the last read from the disk ended.
    ended: Option<Offset>,
    expected: Option<Expected>,
}

/// A piece that is there, or will be soon.
#[derive(Debug)]
struct Expected {
    from: Offset,
    piece: oneshot::Receiver<Piece>,
}

impl Ahead {
    /// What was read ahead for this plan, once it is there.
    pub(super) async fn take(&self, plan: &ReadPlan) -> Option<Bytes> {
        let expected = self.0.lock().expected.take_if(|one| one.from == plan.from())?;
        plan.take(expected.piece.await.ok()?)
    }

    /// Whether something was read ahead for this plan.
    pub(super) fn expects(&self, plan: &ReadPlan) -> bool {
        self.0.lock().expected.as_ref().is_some_and(|expected| expected.from == plan.from())
    }

    /// Notes where a read began and ended. Says whether it went on where the one before had ended.
    fn goes_on(&self, from: Offset, next: Offset) -> bool {
        self.0.lock().ended.replace(next) == Some(from)
    }

    fn forget(&self, from: Offset) {
        // Dropped without the lock.
        let forgotten = self.0.lock().expected.take_if(|one| one.from == from);
        drop(forgotten);
    }
}

impl Partition {
    /// Has the piece behind one that ended before `next` read too, if somebody reads piece after piece.
    pub(super) fn read_ahead(&self, done: &ReadPlan, next: Offset, may_stream: bool) {
        if !self.ahead.goes_on(done.from(), next) {
            return;
        }
        let plan = self.lock().log.as_ref().and_then(|log| done.ahead(log, next));
        let Some(plan) = plan.filter(|plan| !(may_stream && plan.can_stream())) else { return };
        let (sender, piece) = oneshot::channel();
        self.ahead.0.lock().expected = Some(Expected { from: next, piece });
        let myself = self.myself.clone();
        // It ends by itself, soon.
        drop(spawn::spawn("read ahead", async move {
            let piece = spawn::blocking("read ahead", move || plan.execute()).await.flatten();
            if let Some(piece) = piece
                && sender.send(piece).is_ok()
            {
                tokio::time::sleep(Duration::from_millis(READ_AHEAD_MS_MAX)).await;
                if let Some(partition) = myself.upgrade() {
                    partition.ahead.forget(next);
                }
            }
        }));
    }
}
