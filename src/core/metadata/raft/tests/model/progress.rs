//! The checks of progress. Each ends a run with a fair schedule, in which no message is lost.

use super::checker::{Invariant, Rare, holds};
use super::disk::{Fact, Set, last_members};
use super::world::World;
use crate::limits::recovery::WAIT_FOR_ABSENT_NODE_MS;
use crate::raft::vote_check::ColdStartQuorum;
use std::time::Duration;

/// Rounds of elections and replication that a fair schedule may take.
const ROUNDS_MAX: u32 = 8;

impl World {
    /// Whether progress is promised once all nodes run. The copy of a sole voter needs an operator, and
    /// so may a fork that purged logs hide.
    pub(super) fn can_heal(&self) -> bool {
        let is_visible = self.shape.nodes.into_iter().all(|id| self.disk(id).purged == 0);
        self.checker.fault.is_none_or(|fault| !fault.was_sole)
            && (!self.checker.is_forked() || is_visible)
    }

    /// The faults end. A leader must commit, and each member must have its log or report a divergence.
    /// After a fork, that is promised if all nodes start together.
    pub(super) fn heal(&mut self) {
        if self.checker.is_forked() {
            self.running = Set::default();
        }
        self.side = Set::default();
        self.shape.nodes.minus(self.running).into_iter().for_each(|id| self.start(id));
        let was_forked = self.checker.is_forked();
        let has_recovered = self.run_fairly(true);
        if !has_recovered && self.lacks_a_winner() {
            self.checker.note(Rare::NoHistoryHasQuorum);
        } else if !has_recovered {
            self.checker
                .fail(Invariant::Progress, "the cluster does not recover although all nodes run");
        } else if was_forked {
            self.checker.note(Rare::ProgressAfterFork);
        }
    }

    /// Limit: after a fork, a voter has forgotten a commit and truncated it for the other history.
    fn lacks_a_winner(&self) -> bool {
        let committed = &self.checker.committed;
        let holders = self.running.filter(|id| holds(&self.disk(id).log, committed));
        self.checker.is_forked() && !last_members(committed).1.is_quorum(holders)
    }

    /// Whether these nodes are a quorum by the log of each, and have had no storage fault. Changes of
    /// members by rival leaders look like a replacement, for which a cold start waits.
    pub(super) fn can_return(&self, returning: Set) -> bool {
        let disks = returning.into_iter().map(|id| self.disk(id));
        let Some(latest) = disks.max_by_key(|disk| disk.last()) else { return false };
        let is_enough = |id| {
            let members = self.disk(id).members();
            members.is_quorum(returning)
                && self.disk(id).members_id().is_some_and(|change| latest.includes(change))
                && (self.shape.required_quorum != ColdStartQuorum::All
                    || members.voting().minus(returning).count() == 0)
        };
        self.checker.fault.is_none() && returning.into_iter().all(is_enough)
    }

    /// All nodes stop cleanly, and some start again. They wait for the others only if one had crashed,
    /// or if the members were changing.
    pub(super) fn restart_cluster(&mut self, returning: Set) {
        self.side = Set::default();
        self.running.into_iter().for_each(|id| self.stop(id));
        let is_clean = returning.into_iter().all(|id| self.disk(id).is_clean);
        let changes = Vec::from_iter(returning.into_iter().map(|id| self.disk(id).members_id()));
        let is_changing = changes.iter().any(|change| *change != changes[0]);
        returning.into_iter().for_each(|id| self.start(id));
        if !self.run_fairly(!is_clean || is_changing) {
            self.checker.fail(
                Invariant::Progress,
                "a majority that returns after a clean stop has no leader",
            );
        } else if is_clean && returning != self.shape.nodes {
            self.checker.note(Rare::PromptAfterCleanStop);
        }
    }

    fn run_fairly(&mut self, may_wait: bool) -> bool {
        let was_forked = self.checker.is_forked();
        for round in 0..ROUNDS_MAX {
            for id in self.running {
                if round > 0 {
                    self.time_out(id);
                }
                let process = self.process_mut(id);
                process.has_lease = false;
                if may_wait && round > 2 {
                    process.waited =
                        process.waited.map(|_| Duration::from_millis(WAIT_FOR_ABSENT_NODE_MS));
                }
            }
            let mut has_leader = false;
            for id in self.running {
                if self.running.has(id) && self.leads(id) {
                    has_leader |= self.lead(id);
                }
            }
            for id in self.running {
                if !has_leader && !self.leads(id) {
                    self.elect(id, false);
                    has_leader = self.leads(id) && self.lead(id);
                }
            }
            // A fork that was under way has happened only now.
            if self.checker.violation.is_some()
                || self.checker.is_forked() != was_forked
                || self.running.into_iter().any(|id| self.is_followed(id))
            {
                return true;
            }
        }
        false
    }

    /// Whether a leader commits a new entry. Members that have diverged report to it then.
    fn lead(&mut self, id: u64) -> bool {
        self.write(id, Fact::Other);
        let count = self.disk(id).log.len();
        self.running.into_iter().for_each(|member| self.verify(member));
        self.broadcast(id);
        self.running.into_iter().for_each(|member| self.verify(member));
        let has_committed = self.leads(id) && self.disk(id).applied >= count;
        for member in self.running {
            if has_committed && self.can_report(member, id) {
                self.report(member, id);
            }
        }
        has_committed
    }

    fn is_followed(&self, id: u64) -> bool {
        let disk = self.disk(id);
        let follows = |member| {
            let process = self.process(member);
            process.is_diverged
                || (!process.is_recovering()
                    && holds(&self.disk(member).log, disk.applied_entries()))
        };
        self.leads(id)
            && !self.process(id).is_diverged
            && disk.applied == disk.log.len()
            && disk
                .members()
                .is_quorum(self.running.filter(|member| self.disk(member).vote == disk.vote))
            && self.reached_members(id).into_iter().all(follows)
    }

    pub(super) fn can_report(&self, id: u64, leader: u64) -> bool {
        self.process(id).is_diverged
            && id != leader
            && self.leads(leader)
            && self.reach(id).has(leader)
    }

    /// A member that has diverged has the leader record that, and exits if the leader can.
    pub(super) fn report(&mut self, id: u64, leader: u64) {
        self.write(leader, Fact::Diverged(id));
        self.broadcast(leader);
        if self.disk(leader).brokers().diverged.has(id) {
            self.checker.note(Rare::DivergenceRecorded);
            self.stop(id);
        }
    }
}
