//! Appends, snapshots and commits: Raft's replication, behind the production rules.

use super::checker::{Invariant, Rare};
use super::disk::{Brokers, Entry, Fact, Members, Set, last_members};
use super::world::{Node, Role, World};
use crate::messages::types::{LogId, Vote};
use crate::raft::divergence::RegistrationHistory;
use crate::raft::rules::AppendPolicy;
use crate::raft::{progress, vote_check};

/// What becomes of one append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Delivery {
    Whole,
    OneEntry,
    ResponseLost,
    /// It has no entries, and follows the last acknowledged one, if there is any. It can overtake the
    /// search for the member's end, and a snapshot.
    Heartbeat,
}

enum Response {
    /// The member has this many of the leader's entries.
    Matched(usize),
    Conflict,
    HigherVote(Vote),
    Declined,
}

impl World {
    pub(super) fn write(&mut self, id: u64, fact: Fact) {
        let Node { disk, process, run } = self.node_mut(id);
        let entry =
            Entry { id: LogId::new(disk.vote.leader_id, disk.log.len() as u64), fact, run: *run };
        disk.log.push(entry);
        process.note_entry(&entry);
        self.commit(id);
    }

    fn commit(&mut self, id: u64) {
        let Node { disk, process, .. } = self.node_mut(id);
        let Role::Leader(matched) = process.role else { return };
        let members = disk.members();
        let mut count = disk.log.len();
        while count > disk.applied && disk.log[count - 1].id.leader_id == disk.vote.leader_id {
            if members.is_quorum(
                members.all.filter(|member| member == id || matched[member as usize] >= count),
            ) {
                disk.applied = count;
                process.has_lease = true;
                return self.note_commit(id);
            }
            count -= 1;
        }
    }

    /// The other members that a node reaches.
    pub(super) fn reached_members(&self, id: u64) -> Set {
        self.disk(id).members().all.and(self.reach(id)).minus(Set::of(id))
    }

    /// The leader searches for the last entry that the member has, and sends what follows.
    pub(super) fn replicate(&mut self, id: u64, member: u64, delivery: Delivery) {
        let Role::Leader(matched) = self.process(id).role else { return };
        let matched = matched[member as usize];
        let vote = self.disk(id).vote;
        let end = self.disk(id).log.len();
        let is_heartbeat = delivery == Delivery::Heartbeat;
        let mut from = if matched == 0 && !is_heartbeat { end } else { matched };
        loop {
            let upto = match delivery {
                Delivery::Heartbeat => from,
                Delivery::OneEntry => end.min(from + 1),
                Delivery::Whole | Delivery::ResponseLost => end,
            };
            let response = match from < self.disk(id).purged && !is_heartbeat {
                true => self.serve_snapshot(member, id),
                false => self.serve_append(member, id, from, upto),
            };
            match response {
                Response::Conflict => {
                    let acknowledged = self.process(id).progress.acknowledged(member, vote);
                    let previous = self.disk(id).id_before(from);
                    if let Some(next) = progress::end_of_term(member, vote, previous, acknowledged)
                    {
                        self.checker.note(Rare::LostAckEndsTerm);
                        return self.adopt(id, next);
                    }
                    if matched > 0 {
                        return self
                            .checker
                            .fail(Invariant::Progress, "openraft panics over a lost entry");
                    }
                    from = (from - 1).min(self.disk(member).log.len());
                }
                Response::Declined | Response::Matched(0) => return,
                _ if delivery == Delivery::ResponseLost => return,
                Response::Matched(count) => return self.note_ack(id, member, count),
                Response::HigherVote(theirs) => {
                    return self.yield_to(
                        id,
                        progress::supersede_forgotten_vote(member, theirs, vote, vote),
                    );
                }
            }
        }
    }

    fn note_ack(&mut self, id: u64, member: u64, count: usize) {
        let Node { disk, process, .. } = self.node_mut(id);
        process.progress.note_ack(member, disk.vote, disk.log[count - 1].id, disk.last_applied());
        if let Role::Leader(matched) = &mut process.role {
            matched[member as usize] = count;
        }
        self.commit(id);
    }

    fn note_leader_contact(&mut self, id: u64, sender: Vote) {
        let node = self.node_mut(id);
        node.process.has_lease |= sender >= node.disk.vote;
    }

    fn diverge(&mut self, id: u64, leader: u64, rare: Rare) -> Response {
        // A member that forgot its vote may be hearing from a deposed leader.
        if !self.process(id).is_recovering() {
            self.process_mut(id).is_diverged = true;
            self.note_divergence(id, leader, rare);
        }
        Response::Declined
    }

    /// Member `id` gets the leader's entries from index `from` up to `upto`.
    fn serve_append(&mut self, id: u64, leader: u64, from: usize, upto: usize) -> Response {
        let sender = self.disk(leader).vote;
        let committed = self.disk(leader).last_applied();
        let local_view = self.local_view(id);
        if local_view.must_verify_leader(sender) && self.conflicts(id, leader) {
            self.checker.note(Rare::StrangerIgnored);
            return Response::Declined;
        }
        self.note_leader_contact(id, sender);
        let append_policy = self
            .process(id)
            .trust_status
            .append_policy(sender, &self.disk(id).members().joint_config());
        if let AppendPolicy::Deposed(vote) = append_policy {
            self.checker.note(Rare::DeposedLeaderRefused);
            return Response::HigherVote(vote);
        }
        let ids = self.disk(leader).log[from.saturating_sub(1)..upto].iter().map(|entry| entry.id);
        if local_view.contradiction(sender, ids.chain(committed)).is_some() {
            self.note_yielding(id, leader, local_view);
            return self.diverge(id, leader, Rare::DivergenceInEntries);
        }
        if self.process(id).is_diverged {
            return Response::Declined;
        }
        if let Some(theirs) = committed
            && let Some(index) = local_view.index_to_compare(sender, theirs)
            && local_view.contradicted_entry(self.disk(id).id_at(index), theirs).is_some()
        {
            return self.diverge(id, leader, Rare::DivergenceOfLaterTerm);
        }
        let entries = self.disk(leader).log[from..upto].iter();
        let entries = entries.map(|entry| (entry.id, matches!(entry.fact, Fact::Members(_))));
        let upto = from + append_policy.count(entries, committed);
        let response = self.append(id, leader, from, upto);
        if matches!(response, Response::Matched(_)) {
            if vote_check::ends_cold_start(self.disk(id).last(), committed) {
                self.process_mut(id).is_cold = false;
            }
            if append_policy == AppendPolicy::Committed && upto == from {
                return Response::Declined;
            }
        }
        response
    }

    /// openraft's part of an append.
    fn append(&mut self, id: u64, leader: u64, from: usize, upto: usize) -> Response {
        let theirs = self.disk(leader);
        let sender = theirs.vote;
        if sender < self.disk(id).vote {
            self.note_deposal(id, leader);
            return Response::HigherVote(self.disk(id).vote);
        }
        let previous = theirs.id_before(from);
        let entries = theirs.log[from..upto].to_vec();
        let committed = theirs.applied;
        self.adopt(id, sender);
        let Node { disk, process, .. } = self.node_mut(id);
        if previous.is_some_and(|previous| !disk.has(previous)) {
            disk.log.truncate(from - 1);
            return Response::Conflict;
        }
        for entry in entries {
            if !disk.has(entry.id) {
                disk.log.truncate(entry.id.index as usize);
                disk.log.push(entry);
                process.note_entry(&entry);
            }
        }
        disk.applied = disk.applied.max(committed.min(upto));
        self.note_match(id, leader, upto);
        Response::Matched(upto)
    }

    fn serve_snapshot(&mut self, id: u64, leader: u64) -> Response {
        let sender = self.disk(leader).vote;
        let count = self.disk(leader).purged;
        let last = self.disk(leader).id_before(count);
        let local_view = self.local_view(id);
        self.note_leader_contact(id, sender);
        if local_view.contradiction(sender, last.into_iter()).is_some() {
            return self.diverge(id, leader, Rare::DivergenceInSnapshot);
        }
        if self.process(id).is_diverged {
            return Response::Declined;
        }
        if sender < local_view.vote {
            return Response::HigherVote(local_view.vote);
        }
        let entries = self.disk(leader).log[..count].to_vec();
        let brokers = Brokers::of(&entries);
        let own = RegistrationHistory {
            served: self.process(id).served,
            ..self.disk(id).brokers().starts(id)
        };
        if local_view.check_snapshot(&own, last, &brokers.starts(id)).is_err() {
            return self.diverge(id, leader, Rare::DivergenceInSnapshot);
        }
        self.process_mut(id).progress.note_snapshot(brokers.last_served_epochs());
        self.adopt(id, sender);
        if last > local_view.applied {
            self.note_snapshot(id, &entries);
            let disk = &mut self.node_mut(id).disk;
            let is_continued = disk.id_at(count as u64 - 1) == last;
            disk.log.splice(..if is_continued { count } else { disk.log.len() }, entries);
            disk.applied = count;
            disk.purged = count;
        }
        Response::Matched(count)
    }

    /// The entry that brings a running node closer to serving: its registration, and its unfencing once it
    /// has applied that.
    pub(super) fn admission(&self, id: u64, node: u64) -> Option<Fact> {
        let brokers = Brokers::of(&self.disk(id).log);
        let Node { disk, process, run } = self.node(node);
        if process.is_diverged || brokers.diverged.has(node) {
            return None;
        }
        match brokers.registrations[node as usize] {
            Some((epoch, registered)) if registered == *run => {
                let is_applied =
                    disk.applied_entries().get(epoch) == Some(&self.disk(id).log[epoch]);
                (is_applied && !brokers.serving.has(node)).then_some(Fact::Unfence { node, epoch })
            }
            _ => Some(Fact::Register { node, run: *run }),
        }
    }

    /// The next membership on the way to the shape's successors: joint, uniform, and without the
    /// replaced voter.
    pub(super) fn next_members(&self, id: u64) -> Option<Members> {
        let Role::Leader(matched) = self.process(id).role else { return None };
        let (index, members) = last_members(&self.disk(id).log);
        let goal = self.shape.successors;
        let replaced = self.shape.voters.minus(goal).and(members.all).minus(Set::of(id));
        if index >= self.disk(id).applied {
            None
        } else if members.successors.is_some() {
            Some(Members { voters: goal, successors: None, ..members })
        } else if members.voters != goal {
            let is_promotable = |new| matched[new as usize] > 0 && !self.bars(id, new);
            let are_promotable = goal.minus(members.voters).into_iter().all(is_promotable);
            are_promotable.then_some(Members { successors: Some(goal), ..members })
        } else {
            (replaced.count() > 0)
                .then_some(Members { all: members.all.minus(replaced), ..members })
        }
    }

    /// Sends the leader's entries, and then the news of their commit, to every member that it reaches.
    pub(super) fn broadcast(&mut self, id: u64) {
        for is_first in [true, false] {
            for member in self.reached_members(id) {
                if is_first || self.disk(member).applied < self.disk(id).applied {
                    self.replicate(id, member, Delivery::Whole);
                }
            }
        }
    }

    /// A leader works undisturbed, until the nodes that it reaches serve.
    pub(super) fn work(&mut self, id: u64) {
        for step in 0..3 {
            let reached = self.reached_members(id).or(Set::of(id));
            reached.into_iter().for_each(|member| self.verify(member));
            let before = self.disk(id).log.len();
            for member in reached {
                if self.leads(id)
                    && let Some(fact) = self.admission(id, member)
                {
                    self.write(id, fact);
                }
            }
            if step > 0 && self.disk(id).log.len() == before {
                return;
            }
            self.broadcast(id);
        }
    }
}
