//! Describes the metadata's Raft group from its leader's metrics, for `DescribeQuorum` and `purlin
//! quorum`.

use super::super::controller::proposer::Proposer;
use super::super::raft::{Contacts, raft_id};
use crate::messages::control::{Quorum, Replica};
use purlin_base::types::TimestampMs;

/// The progress of every member, or `None` if this node does not lead. `contacts` says when each
/// follower last responded, and when it was last caught up.
pub(super) fn describe(
    proposer: &Proposer,
    contacts: &Contacts,
    now: TimestampMs,
) -> Option<Quorum> {
    let metrics = proposer.raft.report();
    let replication = metrics.replication?;
    let local_id = raft_id(proposer.node_id);
    let replica = |id: u64| {
        if id == local_id {
            let log_end_offset = Some(metrics.last_log_index.map_or(0, |index| index + 1));
            let node_id = proposer.node_id;
            return Replica {
                node_id,
                log_end_offset,
                last_fetch_ms: now.0,
                last_caught_up_ms: now.0,
            };
        }
        let matched = replication.get(&id).copied().flatten();
        let contact = contacts.of(id);
        Replica {
            node_id: super::super::raft::node_id(id),
            log_end_offset: matched.map(|log_id| log_id.index + 1),
            last_fetch_ms: contact.map_or(-1, |contact| contact.last_response.0),
            last_caught_up_ms: contact.and_then(|contact| contact.caught_up).map_or(-1, |at| at.0),
        }
    };
    let membership = metrics.membership_config.membership();
    Some(Quorum {
        leader: proposer.node_id,
        term: metrics.current_term,
        high_watermark: metrics.last_applied.map_or(0, |log_id| log_id.index + 1),
        voters: membership.voter_ids().map(replica).collect(),
        learners: membership.non_write_voter_ids().map(replica).collect(),
    })
}
