//! Keeps a voter with a lost history from winning an election after a fork (decision 021).
//!
//! The metadata log forks if a majority loses committed entries and then commits different ones.
//! The branch that the majority no longer has is the lost history. Raft elects the log with the
//! greatest last entry, and assumes that it holds all that was committed. A lost history can have
//! the greater entry. The voter with that history would then lead, and the nodes of the majority
//! would stop, because that leader's log contradicts what they have committed.

use super::super::messages::control::{ControlCall, ControlResponse};
use super::super::wire;
use super::rules::PollResponses;
use super::voter::Voter;
use crate::messages::consensus::History;
use crate::messages::types::{LogId, node_id};
use futures::future::join_all;
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use tokio::time::timeout;

impl History {
    /// Summarises this voter's log for a comparison with another voter, whose last applied entry is
    /// `theirs`.
    pub(crate) async fn of(voter: &Voter, theirs: Option<LogId>) -> Self {
        let log = voter.log().clone();
        let read = move || log.id_at(theirs?.index);
        // The counterpart is this log's entry at the index of `theirs`.
        let counterpart = spawn::blocking("metadata history", read).await.flatten();
        // `applied` is read first, so that the broker epochs and the log end are at least as new.
        let applied = voter.raft.last_applied();
        let image = voter.log().image();
        let brokers = image.iter().flat_map(|image| image.brokers());
        let epochs = brokers.map(|broker| (broker.id, broker.epoch)).collect_tree();
        Self { last: voter.log().last(), applied, counterpart, epochs }
    }
}

/// The voters whose history conflicted with this node's at the last pre-vote poll.
#[derive(Debug, Default)]
pub(super) struct Conflicts(Mutex<Vec<NodeId>>);

impl Conflicts {
    pub(super) fn nodes(&self) -> Vec<NodeId> {
        self.0.lock().clone()
    }

    /// Changes the responses to a pre-vote poll. A voter whose history conflicts with this node's
    /// counts as abstaining (`None`). A voter whose history cannot be fetched is removed, as if it
    /// had not responded.
    pub(super) async fn mark_conflicting(&self, voter: &Voter, poll: &mut PollResponses) {
        let local_view = voter.local_view();
        let mut calls = Vec::new();
        for (&id, report) in &*poll {
            if report.is_some_and(|report| local_view.must_verify_voter(&report)) {
                let call = timeout(voter.timing().overdue(), conflicts(voter, id));
                calls.push(async move { (id, call.await.ok().flatten()) });
            }
        }
        let mut nodes = Vec::new();
        for (id, conflicts) in join_all(calls).await {
            if conflicts.is_none() {
                poll.remove(&id);
            } else if conflicts == Some(true) {
                poll.insert(id, None);
                nodes.push(node_id(id));
            }
        }
        let mut last_conflicting = self.0.lock();
        if *last_conflicting != nodes && !nodes.is_empty() {
            purlin_base::warn!(?nodes, "these voters hold another history than this node");
        }
        *last_conflicting = nodes;
    }
}

/// Asks the voter `id` for its history, and returns whether that conflicts with this voter's, so
/// that neither may support the other. Returns `None` without a response.
pub(super) async fn conflicts(voter: &Voter, id: u64) -> Option<bool> {
    let membership = voter.membership();
    let address = voter.network.contacts.address(id, &membership.membership().get_node(&id)?.rpc);
    let applied = voter.raft.last_applied();
    let call = wire::pack(&ControlCall::History(applied));
    let within = voter.timing().overdue();
    let response = voter.network.peers.control(node_id(id), &address, call, within).await.ok()?;
    let ControlResponse::History(theirs) = wire::unpack(&response).ok()? else { return None };
    let own = History::of(voter, theirs.applied).await;
    Some(own.conflicts_with(&theirs))
}
