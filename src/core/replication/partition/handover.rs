//! Planned changes of leader: carries the node's requests to [`HandoverState`].
//!
//! A change must lose no `acks=1` write. So the leader *seals* its log: it notes the log end, which
//! the successor has to reach, and then briefly refuses writes. Records that were acknowledged
//! before their commit are *promised*. If they must be removed all the same, they are
//! *quarantined*, which means that a copy is saved outside the log. A `Drain` says whether the
//! successor has reached the offset that a step of the change requires.

use super::{Acks, Error, Inner, Partition};
use crate::replica::seal::Acknowledged;
use crate::replica::{Drain, HandoverState, State, WriteAdmission};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{BrokerEpoch, LeaderEpoch, NodeId, Offset};
use purlin_storage::{Log, Reason};
use std::task::Poll;
use std::time::Duration;

/// A sealed leader epoch, and how many offsets each in-sync follower lacks below the seal.
type LagAtSeal = (LeaderEpoch, Vec<(NodeId, i64)>);

/// The steps of a planned change of a partition's leader.
#[derive(Debug)]
pub struct PlannedHandover<'a>(&'a Partition);

impl Partition {
    /// Gives access to the steps of a planned change of this partition's leader.
    #[must_use]
    pub fn handover(&self) -> PlannedHandover<'_> {
        PlannedHandover(self)
    }
}

impl PlannedHandover<'_> {
    /// Returns `Drain::Done` once `successor` lags so little that the log of `epoch` can be sealed.
    /// Writes continue meanwhile. Never blocks.
    pub fn approach(&self, epoch: LeaderEpoch, successor: NodeId) -> Drain {
        self.poll_drain(|handover, state, now_ms| {
            handover.approach(state, epoch, successor, now_ms)
        })
    }

    /// Seals the leadership of `epoch`, which fixes the offset that `successor` has to reach. Call
    /// it until it returns `Drain::Done`: `successor` then has every acknowledged record, or that
    /// leadership is over. Never blocks.
    pub fn hand_over(&self, epoch: LeaderEpoch, successor: NodeId) -> Drain {
        self.poll_drain(|handover, state, now_ms| {
            handover.drain_to(state, epoch, successor, now_ms)
        })
    }

    /// As [`Self::hand_over`], for a follower that copies the last records before it stops.
    /// `collector` holds that follower's node id and broker epoch.
    pub fn collect(&self, epoch: LeaderEpoch, collector: (NodeId, BrokerEpoch)) -> Drain {
        self.poll_drain(|handover, state, now_ms| handover.collect(state, epoch, collector, now_ms))
    }

    /// Seals the leadership until the process ends, and returns what the followers lack. The result
    /// is pending while the partition's lock is held, and `None` unless this replica is a working
    /// leader with followers.
    pub fn prepare_stop(&self) -> Poll<Option<LagAtSeal>> {
        let stop = |handover: &mut HandoverState, state: &mut State, now_ms| {
            let missing = handover.stop(state, now_ms)?;
            // While every follower lacks records, none is removed from the ISR for lagging. Lag
            // from before the stop could otherwise remove them, and end the wait for them early.
            state.set_keeps_followers(missing.iter().all(|(_, count)| *count > 0));
            Some((state.leader_epoch(), missing))
        };
        self.poll_handover(stop).map(Option::flatten)
    }

    /// The leader epoch and end offset of the promised records, unless they are committed by now.
    pub fn promised(&self) -> Option<Acknowledged> {
        let inner = self.0.lock();
        inner.handover.promised(&inner.replica)
    }

    /// Restores what [`Self::promised`] returned before a restart.
    pub fn restore_promised(&self, promised: Acknowledged) {
        self.0.lock().handover.restore(promised);
    }

    /// Quarantines the acknowledged records that no successor copied before this leader stopped. It
    /// is called before the replica is removed from this node.
    pub(super) fn quarantine_stranded(&self, log: &Log) {
        let inner = self.0.lock();
        let promised = inner.handover.promised(&inner.replica);
        let from = inner.handover.handed_over_upto();
        drop(inner);
        if let Some(from) = from.filter(|from| breaks_promise(log, promised, *from)) {
            warn_of_loss(log, from);
            if let Err(error) = log.quarantine_from(from, Reason::Unconfirmed) {
                purlin_base::error!(partition = %self.0.name, %error, "the records could not be saved");
            }
        }
    }

    /// Refuses clients' writes for `span_ms`, because the topic is about to be deleted. Every
    /// acknowledged record lies below the returned offset.
    pub fn close_for_deletion(&self, epoch: LeaderEpoch, span_ms: u32) -> Result<Offset, Error> {
        let mut inner = self.0.lock();
        inner.check_leader(epoch)?;
        let Inner { handover, replica, .. } = &mut *inner;
        Ok(handover.close(replica, self.0.clock.monotonic_ms(), span_ms))
    }

    /// Sets whether most of the partition's replicas have shut down in a planned way. If so, this
    /// leader acknowledges only committed writes. It must be called before [`Partition::assign`].
    pub fn set_in_minority(&self, is_in_minority: bool) {
        self.0.lock().handover.set_in_minority(is_in_minority);
    }

    /// The leader epoch that is being handed over, and how long a refused write may wait for the
    /// next epoch.
    pub fn handover_pause(&self) -> Option<(LeaderEpoch, Duration)> {
        let (epoch, left_ms) = self.0.lock().handover.pause(self.0.clock.monotonic_ms())?;
        Some((epoch, Duration::from_millis(left_ms)))
    }

    /// As `poll_handover`, but a busy lock counts as `Drain::Pending`, and a failed replica as
    /// `Drain::Done`.
    fn poll_drain(&self, poll: impl FnOnce(&mut HandoverState, &State, i64) -> Drain) -> Drain {
        match self.poll_handover(|handover, state, now_ms| poll(handover, state, now_ms)) {
            Poll::Pending => Drain::Pending,
            // A stopped replica supplies no records.
            Poll::Ready(drain) => drain.unwrap_or(Drain::Done),
        }
    }

    /// Calls `poll` under the lock. Returns `Pending` if the lock is busy, and `None` if the
    /// replica has failed.
    fn poll_handover<T>(
        &self,
        poll: impl FnOnce(&mut HandoverState, &mut State, i64) -> T,
    ) -> Poll<Option<T>> {
        let Some(mut inner) = self.0.try_lock_without_delivery() else { return Poll::Pending };
        self.0.inbox.deliver(&mut inner, None);
        let Inner { handover, replica, condition, .. } = &mut *inner;
        let output = condition
            .failure()
            .is_none()
            .then(|| poll(handover, replica, self.0.clock.monotonic_ms()));
        self.0.release(inner);
        Poll::Ready(output)
    }
}

/// Whether truncating to `offset` would remove `promised` records. Records of a later leader epoch
/// do not count, because they have replaced the promised ones.
pub(super) fn breaks_promise(log: &Log, promised: Option<Acknowledged>, offset: Offset) -> bool {
    let Some((epoch, end)) = promised else { return false };
    offset < end.min(log.epochs().first_after(epoch).unwrap_or_else(|| log.log_end_offset()))
        // A `Mutant` is a bug that only a test can switch on.
        && !Mutant::StrandedRecordsDropped.is_active()
}

/// Logs that the records from `from` on are quarantined, although they may be acknowledged.
pub(super) fn warn_of_loss(log: &Log, from: Offset) {
    purlin_base::error!(
        dir = %log.dir().display(), %from, end = %log.log_end_offset(),
        "quarantining records that may have been acknowledged with acks=1: the next leader took over without them"
    );
}

impl Inner {
    /// The `acks` level with which a client's write is handled, in place of `requested`. Returns
    /// `None` if the write must be refused, because a handover has paused writes.
    pub(super) fn effective_acks(&self, requested: Acks) -> Option<Acks> {
        match self.handover.write_admission(&self.replica, || self.clock.monotonic_ms()) {
            WriteAdmission::Open => Some(requested),
            // A write with `acks=0` is let through, because no client would retry it, and the
            // successor may still fetch it.
            _ if requested == Acks::None => Some(requested),
            WriteAdmission::Paused => None,
            WriteAdmission::CommitFirst => Some(Acks::All),
        }
    }
}
