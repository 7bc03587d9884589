//! Keeps a voter with a lost history from winning an election after a fork (decision 021).
//!
//! Raft elects the log with the greatest last entry, and assumes that it holds all that was committed.
//! A lost history can have the greater entry. Its holder would lead, and the majority would stop.

use super::super::controller::{ControlAnswer, ControlCall};
use super::super::wire;
use super::rules::{self, Survey};
use super::types::{LogId, node_id};
use super::voter::Voter;
use crate::env::spawn;
use crate::env::sync::Mutex;
use crate::types::version::Feature;
use crate::types::{BrokerEpoch, NodeId};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tokio::time::timeout;

/// Enough of a member's log to tell two histories apart. The order of fields is a format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    last: Option<LogId>,
    applied: Option<LogId>,
    /// The entry at the index that the other member has applied, unless it is purged.
    counterpart: Option<LogId>,
    /// A broker epoch is the index of a registration, so it is evidence even if that entry is purged.
    epochs: BTreeMap<NodeId, BrokerEpoch>,
}

impl History {
    pub(in crate::metadata) async fn of(voter: &Voter, theirs: Option<LogId>) -> Self {
        let log = voter.log().clone();
        let read = move || log.id_at(theirs?.index);
        let counterpart = spawn::blocking("metadata history", read).await.flatten();
        // In this order, neither the epochs nor the log are older than `applied`.
        let applied = voter.raft.data_metrics().borrow().last_applied;
        let image = voter.log().image();
        let brokers = image.iter().flat_map(|image| image.brokers());
        let epochs = brokers.map(|broker| (broker.id, broker.epoch)).collect();
        Self { last: voter.log().last(), applied, counterpart, epochs }
    }

    /// Whether Raft would prefer this log, although it lacks an entry that `other` has applied.
    fn would_undo(&self, other: &Self) -> bool {
        let contradicts = |own: Option<LogId>| {
            own.zip(other.applied).is_some_and(|(own, theirs)| rules::diverge(own, theirs))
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

/// The voters that had another history at the last survey.
#[derive(Debug, Default)]
pub(super) struct Conflicts(Mutex<Vec<NodeId>>);

impl Conflicts {
    pub(super) fn nodes(&self) -> Vec<NodeId> {
        self.0.lock().clone()
    }

    /// Makes voters with another history abstain. One that cannot be compared counts as silent.
    pub(super) async fn sift(&self, voter: &Voter, survey: &mut Survey) {
        if voter.is_recovering() || !voter.log().supports(Feature::DivergedNodes) {
            return;
        }
        // Logs that end under one leader agree, so an ordinary failover needs no call.
        let leader = |last: Option<LogId>| last.map(|id| id.leader_id);
        let own = leader(voter.log().last());
        let mut calls = Vec::new();
        for (&id, report) in &*survey {
            if report.is_some_and(|it| leader(it.last) != own) {
                let call = timeout(voter.timing().overdue(), conflicts(voter, id));
                calls.push(async move { (id, call.await.ok().flatten()) });
            }
        }
        let mut nodes = Vec::new();
        for (id, conflicts) in join_all(calls).await {
            if conflicts.is_none() {
                survey.remove(&id);
            } else if conflicts == Some(true) {
                survey.insert(id, None);
                nodes.push(node_id(id));
            }
        }
        let mut known = self.0.lock();
        if *known != nodes && !nodes.is_empty() {
            purlin_base::warn!(?nodes, "these voters hold another history than this node");
        }
        *known = nodes;
    }
}

/// Whether two voters must not support each other; `None` without a response.
pub(super) async fn conflicts(voter: &Voter, id: u64) -> Option<bool> {
    let membership = voter.membership();
    let address = voter.network.contacts.address(id, &membership.membership().get_node(&id)?.rpc);
    let applied = voter.raft.data_metrics().borrow().last_applied;
    let (call, within) = (wire::pack(&ControlCall::History(applied)), voter.timing().overdue());
    let response = voter.network.peers.control(node_id(id), &address, call, within).await.ok()?;
    let ControlAnswer::History(theirs) = wire::unpack(&response).ok()? else { return None };
    let own = History::of(voter, theirs.applied).await;
    Some(own.would_undo(&theirs) || theirs.would_undo(&own))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_preferred_log_that_lacks_an_applied_entry_conflicts() {
        let at = |(term, index)| Some(LogId::new(openraft::CommittedLeaderId::new(term, 1), index));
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
