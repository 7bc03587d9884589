//! Detects a fork of the metadata: two members that have applied different entries, for example
//! because the voters were restored from old copies and went on from there (decision 021). A
//! history is one side of such a fork. This module is pure, and the modules `history` and `voter`
//! act on its verdicts.
//!
//! openraft assumes that every leader has every entry that a member has applied. Without these
//! checks, it would silently merge two histories. A `Mutant` is a deliberate bug that only tests
//! can switch on.

use super::super::state::State;
use super::rules::{self, Report};
use crate::messages::consensus::History;
use crate::messages::types::{LogId, Vote};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{BrokerEpoch, IncarnationId, NodeId};
use std::collections::BTreeMap;

impl History {
    /// Whether two voters must not vote for each other, because the election of one would undo
    /// entries that the other has applied.
    pub(super) fn conflicts_with(&self, other: &Self) -> bool {
        self.would_undo(other) || other.would_undo(self)
    }

    /// Whether Raft would prefer this log, although it lacks an entry that `other` has applied.
    fn would_undo(&self, other: &Self) -> bool {
        let contradicts = |local: Option<LogId>| {
            local.zip(other.applied).is_some_and(|(local, remote)| rules::diverge(local, remote))
        };
        let has_missed = |(node, epoch): (&NodeId, &BrokerEpoch)| {
            self.applied.is_some_and(|applied| epoch.0.unsigned_abs() <= applied.index)
                && self.epochs.get(node).is_some_and(|known| known < epoch)
        };
        self.last > other.last
            && ([self.last, self.applied, self.counterpart].into_iter().any(contradicts)
                || other.epochs.iter().any(has_missed))
    }
}

/// Whether a member that is recorded as diverged is left out of elections.
pub(super) fn is_barred(is_recorded: bool) -> bool {
    is_recorded && !Mutant::DivergedVoterCounted.is_active()
}

/// What a member knows of itself when it meets another.
#[derive(Debug, Clone, Copy)]
pub(super) struct LocalView {
    pub(super) vote: Vote,
    pub(super) last: Option<LogId>,
    pub(super) applied: Option<LogId>,
    /// Whether the member belongs to a working quorum.
    pub(super) has_quorum: bool,
    /// Whether the member has lost state, and has not caught up yet.
    pub(super) is_recovering: bool,
}

impl LocalView {
    /// Whether to compare histories with a voter before counting its report. Two logs whose last
    /// entries are from the same leader agree, so an ordinary failover needs no comparison.
    pub(super) fn must_verify_voter(&self, report: &Report) -> bool {
        let leader = |last: Option<LogId>| last.map(|id| id.leader_id);
        !self.is_recovering
            && leader(report.last) != leader(self.last)
            && !Mutant::HistoriesNotCompared.is_active()
    }

    /// Whether to compare histories with a newer leader before following it. That leader may have
    /// been cut off during a fork, in which case it stops once it hears the leader of this member's
    /// quorum.
    pub(super) fn must_verify_leader(&self, sender: Vote) -> bool {
        sender.leader_id > self.vote.leader_id
            && self.has_quorum
            && !Mutant::StrangerFollowed.is_active()
    }

    /// Checks the `entries` of a current leader against this member's last applied entry. If one of
    /// them cannot be in the same log, returns the applied entry and that one.
    pub(super) fn contradiction(
        &self,
        sender: Vote,
        mut entries: impl Iterator<Item = LogId>,
    ) -> Option<(LogId, LogId)> {
        let is_checked = sender >= self.vote && !Mutant::AppliedEntriesUnchecked.is_active();
        let applied = self.applied.filter(|_| is_checked)?;
        Some((applied, entries.find(|entry| rules::diverge(applied, *entry))?))
    }

    /// Returns the index at which to compare this member's log with the `committed` entry of a
    /// leader of an earlier term. After a fork, that leader's quorum may have gone on without this
    /// member. This member's higher term must then not depose it.
    pub(super) fn index_to_compare(&self, sender: Vote, committed: LogId) -> Option<u64> {
        let is_checked =
            sender < self.vote && !self.has_quorum && !Mutant::EarlierLeaderDeposed.is_active();
        Some(self.applied.filter(|_| is_checked)?.index.min(committed.index))
    }

    /// Returns this member's entry if it contradicts a leader's `committed` entry, so that no log
    /// could hold both. `entry_at_index` is its entry at `index_to_compare`, or `None` if that is
    /// purged.
    pub(super) fn contradicted_entry(
        &self,
        entry_at_index: Option<LogId>,
        committed: LogId,
    ) -> Option<LogId> {
        entry_at_index.or(self.applied).filter(|local| rules::diverge(*local, committed))
    }

    /// Checks that a leader's snapshot, which ends at `last`, is of this member's history. It
    /// compares the broker registrations in the two states, because the entries that would show a
    /// fork are purged.
    pub(super) fn check_snapshot(
        &self,
        local: &RegistrationHistory,
        last: Option<LogId>,
        remote: &RegistrationHistory,
    ) -> Result<(), ForeignSnapshot> {
        if remote.is_diverged {
            return Err(ForeignSnapshot::RecordedAsDiverged);
        }
        if last <= self.applied {
            return Ok(());
        }
        if let Some((served, known)) = local.served.zip(remote.served)
            && known < served
            && !Mutant::SnapshotServiceUnchecked.is_active()
        {
            return Err(ForeignSnapshot::ForgottenBrokerEpoch { served, known });
        }
        if self.is_recovering || Mutant::SnapshotRegistrationsUnchecked.is_active() {
            return Ok(());
        }
        // A broker epoch is the log index of a registration. If this member has applied that index,
        // it must know the same registration.
        let is_applied = |epoch: BrokerEpoch| {
            self.applied.is_some_and(|applied| epoch.0.unsigned_abs() <= applied.index)
        };
        let unknown = remote.registrations.iter().find(|(node, (epoch, incarnation))| {
            is_applied(*epoch)
                && local.registrations.get(*node).is_none_or(|(_, known)| known != incarnation)
        });
        unknown.map_or(Ok(()), |(_, (epoch, _))| Err(ForeignSnapshot::UnknownRegistration(*epoch)))
    }
}

/// What one applied state says about the brokers' registrations, and about the node that receives a
/// snapshot.
#[derive(Debug, Default)]
pub(super) struct RegistrationHistory {
    /// The latest registration of each broker.
    pub(super) registrations: BTreeMap<NodeId, (BrokerEpoch, IncarnationId)>,
    /// The broker epoch with which the snapshot's receiver was last unfenced.
    pub(super) served: Option<BrokerEpoch>,
    /// Whether the snapshot's receiver is recorded as diverged.
    pub(super) is_diverged: bool,
}

impl RegistrationHistory {
    pub(super) fn of(state: &State, node: NodeId) -> Self {
        let mut registrations = BTreeMap::new();
        registrations
            .extend(state.brokers().map(|broker| (broker.id, (broker.epoch, broker.incarnation))));
        let is_diverged = state.diverged_nodes().contains(&node);
        Self { registrations, served: state.last_served(node), is_diverged }
    }
}

/// The evidence that a snapshot is of another history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum ForeignSnapshot {
    /// The snapshot records this node as diverged.
    #[error("this node has reported another history before")]
    RecordedAsDiverged,
    /// This node was unfenced with the broker epoch `served`, but the snapshot knows only the
    /// earlier `known`.
    #[error("this node served with broker epoch {served}, but the controller knows only {known}")]
    ForgottenBrokerEpoch { served: BrokerEpoch, known: BrokerEpoch },
    /// The snapshot has a registration at an index that this node has applied, but this node does
    /// not know it.
    #[error("the controller's metadata entry {0} is a registration that this node's is not")]
    UnknownRegistration(BrokerEpoch),
}

#[cfg(test)]
mod tests {
    use super::super::super::wire;
    use super::*;

    #[test]
    fn only_a_preferred_log_that_lacks_an_applied_entry_conflicts() {
        let at = |(term, index)| Some(crate::messages::types::log_id(term, 1, index));
        let history = |last, applied, epoch| History {
            last: at(last),
            applied: at(applied),
            counterpart: None,
            epochs: [(NodeId(1), BrokerEpoch(epoch))].into(),
        };
        let present = history((5, 20), (5, 20), 18);
        assert_eq!(wire::pack(&present).raw().concat(), [1, 1, 5, 1, 20, 1, 5, 1, 20, 0, 1, 2, 36]);
        let restarted = |counterpart| History { counterpart, ..history((9, 40), (9, 40), 30) };
        for (case, other, conflicts) in [
            ("behind", history((2, 9), (2, 9), 3), false),
            ("a deposed leader's tail", history((2, 30), (2, 9), 3), false),
            ("ahead", history((9, 40), (9, 40), 18), false),
            ("ahead, but not applied", history((9, 40), (2, 9), 3), false),
            ("ahead, with later starts", restarted(at((5, 20))), false),
            ("a fork with later starts", restarted(at((2, 20))), true),
            ("a shorter fork", history((9, 15), (2, 9), 3), true),
            ("a longer fork", history((9, 40), (9, 40), 3), true),
        ] {
            assert_eq!(other.would_undo(&present), conflicts, "{case}");
            assert!(!present.would_undo(&other), "{case}");
        }
    }
}
