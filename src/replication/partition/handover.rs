//! Planned changes of leader: carries the node's requests to [`Handover`].

use super::{Acks, Error, Inner, Partition};
use crate::env::spawn;
use crate::replica::{Drain, Handover, Intake, State};
use crate::types::{LeaderEpoch, NodeId, Offset};
use std::time::Duration;

impl Partition {
    /// Seals the leadership of `epoch`. Call it until it returns true: `successor` then has every
    /// acknowledged record, or that leadership is over, or the time has run out. Never blocks.
    #[doc(hidden)]
    pub fn hand_over(&self, epoch: LeaderEpoch, successor: NodeId) -> bool {
        self.poll_drain(|handover, state, now_ms| {
            handover.drain_to(state, epoch, successor, now_ms)
        })
    }

    /// As [`Self::hand_over`], to every in-sync replica, and until the process ends.
    #[doc(hidden)]
    pub fn prepare_stop(&self) -> bool {
        self.poll_drain(Handover::stop)
    }

    /// Refuses clients' writes for `span_ms`, because the topic is about to be deleted. Every
    /// acknowledged record lies below the returned offset.
    #[doc(hidden)]
    pub fn close_for_deletion(&self, epoch: LeaderEpoch, span_ms: u32) -> Result<Offset, Error> {
        let mut inner = self.lock();
        inner.check_leader(epoch)?;
        let Inner { handover, replica, .. } = &mut *inner;
        Ok(handover.close(replica, self.monotonic_ms(), span_ms))
    }

    /// Precedes [`Self::assign`]. A leader that planned stops have left in the minority acknowledges
    /// only what is committed.
    #[doc(hidden)]
    pub fn set_in_minority(&self, is_in_minority: bool) {
        self.lock().handover.set_in_minority(is_in_minority);
    }

    /// The leader epoch that is being handed over, and how long a refusal may wait for the next.
    #[doc(hidden)]
    pub fn handover_pause(&self) -> Option<(LeaderEpoch, Duration)> {
        let (epoch, left_ms) = self.lock().handover.pause(self.monotonic_ms())?;
        Some((epoch, Duration::from_millis(left_ms)))
    }

    fn poll_drain(&self, poll: impl FnOnce(&mut Handover, &State, i64) -> Drain) -> bool {
        let drain = match spawn::lock_briefly(&self.inner) {
            None => Drain::Pending,
            Some(Ok(mut inner)) if inner.condition.failure().is_none() => {
                let Inner { handover, replica, .. } = &mut *inner;
                poll(handover, replica, self.monotonic_ms())
            }
            // A stopped replica supplies no records.
            Some(_) => Drain::Done,
        };
        if let Drain::Overdue(follower) = drain {
            purlin_base::warn!(
                partition = %self.name, %follower,
                "a follower did not catch up before a change of leader; if it leads, the last records written with acks=1 are lost"
            );
        }
        drain != Drain::Pending
    }
}

impl Inner {
    /// The acknowledgement that a client's write gets in place of `asked`; `None` to refuse it.
    pub(super) fn acks_granted(&self, asked: Acks) -> Option<Acks> {
        match self.handover.intake(&self.replica, || self.clock.monotonic_ms()) {
            Intake::Open => Some(asked),
            // Nobody would retry it, and the successor may still fetch it.
            _ if asked == Acks::None => Some(asked),
            Intake::Paused => None,
            Intake::CommitFirst => Some(Acks::All),
        }
    }
}
