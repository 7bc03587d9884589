//! A leader hands its role to another voter (decision 020).
//!
//! openraft stops the leader's proposals and heartbeats, and announces the successor to the voters.
//! It would also make the successor campaign without any checks, and wait for that indefinitely. In
//! Purlin, the announcement only ends the lease early, so the election obeys every rule of an
//! ordinary one.
//!
//! Invariant: a leader that has announced a successor stops leading within a few leases, whatever
//! the successor does.
//!
//! The announcement is a `Release`. The lease is the time after a leader's last call during which a
//! voter refuses to elect another.

use super::rules::{self, PollResponses, Report};
use super::voter::Voter;
use crate::limits::quorum::POLL_PAUSE_MS;
use crate::messages::consensus::Release;
use crate::messages::types::{Vote, node_id};
use futures::future::join_all;
use purlin_base::types::mutant::Mutant;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long a leader waits for its successor to take over, in lease periods. Then it steps down.
const TRANSFER_WAIT_LEASES: u32 = 2;

impl Release {
    pub(super) fn new(leader: Vote, successor: u64) -> Self {
        Self { leader, successor }
    }

    /// Whether this release comes from the leader that `vote` names, and so ends its lease. A
    /// delayed release does not end a later leadership.
    pub(super) fn ends(self, vote: Vote) -> bool {
        self.leader == vote
    }

    /// Whether the member `id`, which has this vote, becomes a candidate without waiting for its
    /// election timeout.
    pub(super) fn names_as_successor(self, id: u64, vote: Vote) -> bool {
        self.ends(vote) && self.successor == id
    }

    /// The vote with which the leader steps down if nobody takes over. It is the lowest vote of the
    /// next term, so it blocks no candidate.
    pub(super) fn step_down_vote(self) -> Option<Vote> {
        let next = Vote::new(self.leader.leader_id.term + 1, 0);
        (!Mutant::TransferNeverEnds.is_active()).then_some(next)
    }
}

/// Whether the voter that sent `report` could help to elect a successor. It must follow `leader`,
/// and must not have lost entries that it once held (`rolled_back`).
pub(super) fn is_supporter(leader: Vote, report: Option<Report>) -> bool {
    report.is_some_and(|report| report.vote == leader && !report.rolled_back)
}

impl Voter {
    /// The other voters that could elect a successor now. The poll does not end early until
    /// `preferred`, the intended successor, has responded.
    pub(crate) async fn supporters(&self, preferred: u64) -> BTreeSet<u64> {
        let leader = self.log().vote();
        let voters = self.voters();
        let enough = |poll: &PollResponses| {
            poll.contains_key(&preferred)
                && rules::is_quorum(&voters, |id| id == self.id || poll.contains_key(&id))
        };
        let poll = self.poll(self.timing().lease() / 2, enough).await;
        let mut calls = Vec::new();
        for (id, report) in poll {
            if is_supporter(leader, report) {
                calls.push(self.connect(id));
            }
        }
        let mut supporters = BTreeSet::new();
        supporters.extend(join_all(calls).await.into_iter().flatten());
        supporters
    }

    /// Connects to the voter before the release is sent, so that the handshake does not lengthen
    /// the time without a leader.
    async fn connect(&self, id: u64) -> Option<u64> {
        let membership = self.membership();
        let member_address = &membership.membership().get_node(&id)?.rpc;
        let address = self.network.contacts.address(id, member_address);
        self.network.peers.connect(node_id(id), &address, self.timing().overdue()).await.ok()?;
        Some(id)
    }

    /// Gives up the leadership. Returns the next leader, which need not be the `successor`, or
    /// `None` if this member hears of none soon.
    pub(crate) async fn transfer_to(&self, successor: u64) -> Option<u64> {
        let leader = self.log().vote();
        if !leader.committed || leader.leader_id.node_id != self.id {
            return None;
        }
        let mut changes = self.raft.role_changes();
        self.raft.release(Release::new(leader, successor));
        self.raft.trigger().transfer_leader(successor).await.ok()?;
        let elected = async {
            loop {
                let vote = self.raft.roles().vote;
                if vote.committed && vote != leader {
                    return Some(vote.leader_id.node_id);
                }
                changes.changed().await.ok()?;
            }
        };
        timeout(self.timing().overdue(), elected).await.ok()?
    }

    /// Handles the leader's announcement that it has given up its role.
    pub(crate) fn note_release(&self, release: Release) {
        if release.ends(self.log().vote()) {
            self.raft.release(release);
            self.note_leader_contact(release.leader);
        }
    }

    /// Whether the leader that this member follows, or is, has given up its role.
    pub(super) fn is_released(&self) -> bool {
        self.raft.last_release().is_some_and(|release| release.ends(self.log().vote()))
    }

    /// Whether the resigning leader has named this member as its successor.
    pub(super) fn is_successor(&self) -> bool {
        self.raft
            .last_release()
            .is_some_and(|release| release.names_as_successor(self.id, self.log().vote()))
    }

    /// Makes this leader step down whenever no voter has taken over after its release. This is
    /// needed because openraft cannot cancel a transfer.
    pub(super) async fn end_failed_transfers(&self) {
        let mut release_changes = self.raft.release_changes();
        while release_changes.changed().await.is_ok() {
            let latest = *release_changes.borrow_and_update();
            let is_own = |release: &Release| release.leader.leader_id.node_id == self.id;
            let Some(release) = latest.filter(is_own) else { continue };
            sleep(self.timing().lease() * TRANSFER_WAIT_LEASES).await;
            while release.ends(self.log().vote())
                && let Some(vote) = release.step_down_vote()
            {
                let successor = release.successor;
                purlin_base::warn!(successor, "no voter has taken over; stepping down");
                self.raft.raise_own_vote(vote).await;
                sleep(Duration::from_millis(POLL_PAUSE_MS)).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::wire;
    use super::*;

    #[test]
    fn a_release_concerns_one_leadership_and_one_successor() {
        let leader = Vote::new_committed(5, 1);
        let release = Release::new(leader, 2);
        assert_eq!(wire::pack(&release).raw().concat(), [1, 5, 1, 1, 2]);
        assert!(
            release.ends(leader)
                && release.names_as_successor(2, leader)
                && !release.names_as_successor(3, leader)
        );
        for later in [Vote::new_committed(5, 3), Vote::new_committed(6, 1), Vote::new(6, 2)] {
            assert!(!release.ends(later) && !release.names_as_successor(2, later));
        }
        let step_down_vote = release.step_down_vote().expect("it steps down");
        assert!(leader < step_down_vote && step_down_vote <= Vote::new(6, 0));
    }

    #[test]
    fn a_voter_that_abstains_was_rolled_back_or_follows_another_is_no_supporter() {
        let leader = Vote::new_committed(5, 1);
        let report = Report { vote: leader, last: None, leaderless: false, rolled_back: false };
        assert!(is_supporter(leader, Some(report)));
        assert!(!is_supporter(leader, None));
        assert!(!is_supporter(leader, Some(Report { rolled_back: true, ..report })));
        assert!(!is_supporter(leader, Some(Report { vote: Vote::new(6, 3), ..report })));
    }
}
