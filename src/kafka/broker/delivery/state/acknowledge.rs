//! Applies a share group member's acknowledgements to a share-partition's state. A request's
//! acknowledgements for one partition are applied all together, or not at all. The *store* is the
//! share coordinator.
//!
//! A *run* is a range of consecutive records with the same state. An `Owner` is the holder of a
//! lock, which reserves acquired records for one member for a limited time.

use super::runs::{Cause, Durability, Lock, Owner, State, Undo};
use super::{SharePartition, overlap};
use purlin_base::types::Offset;
use purlin_base::types::mutant::Mutant;
use std::ops::Range;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AckKind {
    /// The offsets have no record.
    Gap,
    /// The records were processed.
    Accept,
    /// The records should be delivered again.
    Release,
    /// The records cannot be processed, and should not be delivered again.
    Reject,
    /// Restarts the lock (KIP-1222).
    Renew,
}

/// A range of offsets, and the acknowledgement type that their owner sent.
pub(crate) type Ack = (Range<Offset>, AckKind);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AckError {
    #[error("offset {0} is not acquired by this member; its lock may have expired")]
    NotAcquired(Offset),
    #[error("offset {0} is past the acquired records")]
    PastEnd(Offset),
    #[error("the group has share.renew.acknowledge.enable=false")]
    RenewDisabled,
}

impl SharePartition {
    /// Applies `acks`, which ascend and do not overlap. Returns whether the response must wait for
    /// the next call to the store.
    pub(crate) fn acknowledge(
        &mut self,
        owner: Owner,
        acks: &[Ack],
        now_ms: i64,
    ) -> Result<bool, AckError> {
        let start = self.start();
        acks.iter().try_for_each(|ack| self.check(owner, start, ack))?;
        let needs_write = self.apply(owner, acks, now_ms);
        self.compact_runs();
        Ok(needs_write)
    }

    /// Changes the records that `owner` has. Returns whether that needs a call to the store.
    pub(super) fn apply(&mut self, owner: Owner, acks: &[Ack], now_ms: i64) -> bool {
        let policy = self.policy;
        let mut needs_write = false;
        self.runs.update(acks, |run, kind| {
            let Some(lock) = run.lock_of(owner) else { return };
            let state = match kind {
                AckKind::Renew => {
                    let until_ms = now_ms.saturating_add(policy.lock_ms);
                    run.state = State::Acquired(Lock { until_ms, ..lock });
                    // A new leader restarts the timeout of each lock that it loads from the store.
                    // If another node has taken over already, it knows nothing of this renewal, so
                    // its lock would expire earlier than the member expects. So the response waits
                    // for a write to the store, which fails in that case.
                    needs_write |= run.stores_lock();
                    return;
                }
                // A `Mutant` is a deliberate bug that only tests can switch on.
                AckKind::Accept if Mutant::ShareAcceptNotStored.is_active() => {
                    (run.state, run.durability) = (State::Finished, Durability::Stored);

                    return;
                }
                AckKind::Gap | AckKind::Accept => State::Finished,
                AckKind::Reject => policy.state_after_giving_up(Cause::Rejected),
                AckKind::Release => policy.state_after_release(
                    run.deliveries,
                    policy.retry_at_ms(run.deliveries, now_ms),
                ),
            };
            run.change(state);
            run.undo = Some(Undo { lock, is_accept: kind == AckKind::Accept });
            needs_write = true;
        });
        needs_write
    }

    /// Fails unless `owner` may send this acknowledgement. `start` is the group's start offset.
    fn check(&self, owner: Owner, start: Offset, (offsets, kind): &Ack) -> Result<(), AckError> {
        if *kind == AckKind::Renew && !self.policy.may_renew {
            return Err(AckError::RenewDisabled);
        }
        // Records below the group's or the log's start are gone, so a late or repeated
        // acknowledgement succeeds.
        let offsets = offsets.start.max(start).max(self.log_start)..offsets.end;
        if offsets.is_empty() {
            return Ok(());
        }
        if start == self.runs.end() {
            return Err(AckError::NotAcquired(offsets.start));
        }
        if offsets.end > self.runs.end() {
            return Err(AckError::PastEnd(offsets.start.max(self.runs.end())));
        }
        // An acknowledgement of type `Gap` may also cover offsets that are already finished.
        let is_gap = *kind == AckKind::Gap;
        let mut next = offsets.start;
        for run in self.runs.overlapping(&offsets) {
            if run.offsets.start > next && !is_gap {
                break;
            }
            if run.lock_of(owner).is_none() && !(is_gap && run.state == State::Finished) {
                return Err(AckError::NotAcquired(overlap(&run.offsets, &offsets).start));
            }
            next = run.offsets.end;
        }
        let first_not_owned =
            if is_gap { self.waiting.offsets(offsets.start).next() } else { Some(next) };
        first_not_owned
            .filter(|at| *at < offsets.end)
            .map_or(Ok(()), |at| Err(AckError::NotAcquired(at)))
    }
}
