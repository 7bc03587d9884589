//! The leader's checks of a follower's fetch: its epochs, whether the sender is a replica, whether
//! the logs diverge, and whether the offset is in range.
//!
//! They come before any record is read, and before the fetch offset counts towards the high
//! watermark. Otherwise the offset of a divergent log would acknowledge records that the follower
//! does not have. A `Mutant` is a deliberate bug, which is inactive except in tests.

use super::State;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{BrokerEpoch, LeaderEpoch, NodeId, Offset};

/// The epochs and the log end that a follower states in a fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct FetchClaim {
    /// The follower that fetches.
    pub follower: NodeId,
    /// The follower's broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// The leader epoch that the follower knows.
    pub leader_epoch: LeaderEpoch,
    /// The fetch offset, which is the follower's log end offset.
    pub end: Offset,
    /// The newest leader epoch in the follower's log; [`LeaderEpoch::NONE`] for a log without any.
    pub last_epoch: LeaderEpoch,
}

/// The result of validating a fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FetchValidation {
    /// The follower's log is a prefix of this one: count its offset towards the high watermark, and
    /// serve what comes next.
    Serve,
    /// The logs diverge: nothing is counted, and the response says where (KIP-595).
    Diverging {
        /// This log's largest epoch that is not above the follower's last.
        epoch: LeaderEpoch,
        /// The offset at which that epoch ends in the leader's log.
        end: Offset,
    },
    /// The fetch offset is before the start or after the end of the leader's log.
    OutOfRange,
    /// This node does not lead.
    NotLeader,
    /// The follower's leader epoch is older than this leadership: it has to learn of the new one.
    FencedEpoch,
    /// The follower's leader epoch is newer than what this node knows.
    UnknownEpoch,
    /// The follower is no replica, as far as this leader knows.
    NotReplica,
    /// The follower is fenced, or the fetch's broker epoch is not the one that the leader knows for
    /// it.
    StaleBroker,
}

impl State {
    /// Validates a fetch. `epoch_end` is the local log's largest epoch that is not above the
    /// follower's `last_epoch`, and its end offset; both are `NONE` when unknown.
    #[must_use]
    pub fn validate_fetch(
        &self,
        claim: &FetchClaim,
        epoch_end: (LeaderEpoch, Offset),
    ) -> FetchValidation {
        let local_epoch = self.leader_epoch();
        if claim.leader_epoch < local_epoch && !Mutant::OldEpochFetchCounted.is_active() {
            return FetchValidation::FencedEpoch;
        }
        if claim.leader_epoch > local_epoch {
            return FetchValidation::UnknownEpoch;
        }
        let Some(leader) = self.leader() else { return FetchValidation::NotLeader };
        let Some(progress) = leader.progress(claim.follower) else {
            return FetchValidation::NotReplica;
        };
        let current = progress.broker_epoch == Some(claim.broker_epoch);
        if !current && !Mutant::BrokerEpochNotCheckedOnFetch.is_active() {
            return FetchValidation::StaleBroker;
        }
        let log = self.log();
        let (epoch, end) = epoch_end;
        if claim.last_epoch.is_known()
            && epoch.is_known()
            && (epoch != claim.last_epoch || end < claim.end)
            && !Mutant::DivergenceNotTold.is_active()
        {
            return FetchValidation::Diverging { epoch, end };
        }
        if claim.end < log.start || claim.end > log.end {
            return FetchValidation::OutOfRange;
        }
        FetchValidation::Serve
    }

    /// Whether a fetch that [`Self::validate_fetch`] would serve comes from a log that cannot be
    /// compared with this one.
    ///
    /// That is so if the follower's records end at this log's start, in an epoch that this log has
    /// forgotten. The caller then treats the logs as diverging, because the follower's records may
    /// be ones that the leader never had. If they include an open transaction, the follower would
    /// still count that transaction as open after the records are deleted.
    pub(crate) fn cannot_compare(
        &self,
        claim: &FetchClaim,
        follower_start: Offset,
        epoch_end: Offset,
    ) -> bool {
        let progress = self.leader().and_then(|leader| leader.progress(claim.follower));
        follower_start < claim.end
            && (self.log().start, epoch_end) == (claim.end, claim.end)
            && claim.last_epoch < self.leader_epoch()
            && progress.is_some_and(|progress| progress.end.is_none())
    }
}
