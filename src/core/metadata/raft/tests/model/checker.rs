//! The invariants, and the limits of decision 021 within which a committed entry may be lost.
//!
//! The judge sees every disk and all of the past. It calls none of the rules.

use super::disk::{Brokers, Disk, Entry, Fact, SLOTS, Set, broker_epoch, last_members};
use super::world::{Role, World};
use crate::limits::recovery::WAIT_FOR_ABSENT_NODE_MS;
use crate::messages::types::Vote;
use crate::raft::divergence::LocalView;
use crate::raft::vote_check::{ColdStartQuorum, WAIT_FOR_VOTER_MS};
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Invariant {
    /// openraft names a leadership by its term and its node. None is held twice.
    OneLeader,
    /// A committed entry is lost only within the limits.
    NoLoss,
    /// A member never takes another history for its own, nor gives up its own without a report.
    NoMerge,
    /// After a fork, the history that has a working quorum goes on, and only then is anything reported.
    QuorumStays,
    /// A leader commits again without an operator.
    Progress,
}

pub(super) type Violation = (Invariant, &'static str);

macro_rules! rare {
    ($($name:ident,)*) => {
        /// States that a search must reach, or its success would mean little.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(super) enum Rare {
            $($name,)*
        }

        impl Rare {
            pub(super) const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// The same, as stateright's properties.
            pub(super) fn properties<M: stateright::Model<State = World>>() -> Vec<stateright::Property<M>> {
                vec![$(stateright::Property::sometimes(stringify!($name), |_, world: &World| {
                    world.checker.has_seen(Self::$name)
                }),)*]
            }
        }
    };
}

rare! {
    VotersChanged,
    SnapshotInstalled,
    CorruptionRepaired,
    RollbackDetected,
    SoleCopyDetected,
    LostAckEndsTerm,
    DeposedLeaderRefused,
    ColdStartWaits,
    PromptAfterCleanStop,
    ForkAfterTimeout,
    ForkOfOldVoters,
    ForkOfSoleVoter,
    ForkOfPendingQuorum,
    HistoriesConflict,
    StrangerIgnored,
    DivergenceInEntries,
    DivergenceOfLaterTerm,
    DivergenceInSnapshot,
    DivergenceRecorded,
    DivergenceHiddenByPurge,
    ProgressAfterFork,
    NoHistoryHasQuorum,
}

/// The one storage fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Fault {
    pub(super) node: u64,
    /// The files look intact.
    pub(super) is_silent: bool,
    /// They are from a time when the node was the only voter, or the only one of the outgoing voters.
    pub(super) was_sole: bool,
    /// They name other voters than another node does.
    has_old_voters: bool,
    /// The candidates and leaders that count the node towards a quorum that is not complete yet.
    creditors: Set,
    /// The limit that applies since.
    limit: Option<Rare>,
}

/// What it means if a candidate wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Candidacy {
    Harmless,
    /// It lacks a committed entry.
    Forks,
    /// The same, and it should have waited.
    Forbidden(&'static str),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct InvariantChecker {
    pub(super) violation: Option<Violation>,
    pub(super) fault: Option<Fault>,
    /// The committed entries; after a fork, those of the leader that committed last.
    pub(super) committed: Vec<Entry>,
    /// One bit for each [`Rare`].
    pub(super) seen: u32,
    pub(super) leaderships: Vec<Vote>,
    candidacies: [Candidacy; SLOTS],
    is_forked: bool,
}

impl InvariantChecker {
    pub(super) fn new(leader: Vote, committed: Vec<Entry>) -> Self {
        Self {
            violation: None,
            fault: None,
            committed,
            seen: 0,
            leaderships: vec![leader],
            candidacies: [Candidacy::Harmless; SLOTS],
            is_forked: false,
        }
    }

    pub(super) fn fail(&mut self, invariant: Invariant, how: &'static str) {
        self.violation.get_or_insert((invariant, how));
    }

    pub(super) fn note(&mut self, rare: Rare) {
        self.seen |= 1 << rare as u32;
    }

    pub(super) fn has_seen(&self, rare: Rare) -> bool {
        self.seen >> rare as u32 & 1 == 1
    }

    pub(super) fn is_forked(&self) -> bool {
        self.is_forked
    }

    pub(super) fn is_near_a_used_term(&self, term: u64) -> bool {
        self.leaderships.iter().any(|vote| vote.leader_id.term.abs_diff(term) < 16)
    }

    fn allow(&mut self, id: u64, limit: Rare) {
        if let Some(fault) = self.fault.as_mut().filter(|fault| fault.node == id) {
            fault.limit.get_or_insert(limit);
        }
    }

    /// Limit: the voters that could expose a rollback are more than 3.2 s late.
    pub(super) fn note_timeout(&mut self, id: u64) {
        if self.fault.is_some_and(|fault| fault.is_silent) {
            self.allow(id, Rare::ForkAfterTimeout);
        }
    }

    fn fork(&mut self, how: &'static str) {
        if !std::mem::replace(&mut self.is_forked, true) {
            match self.fault.and_then(|fault| fault.limit) {
                Some(limit) => self.note(limit),
                None => self.fail(Invariant::NoLoss, how),
            }
        }
    }
}

/// The number of entries that two logs have in common.
fn common(one: &[Entry], other: &[Entry]) -> usize {
    let end = one.len().min(other.len());
    let mut count = 0;
    while count < end && one[count] == other[count] {
        count += 1;
    }
    count
}

/// Whether `log` holds all of `prefix`.
pub(super) fn holds(log: &[Entry], prefix: &[Entry]) -> bool {
    log.len() >= prefix.len() && common(log, prefix) == prefix.len()
}

impl World {
    pub(super) fn note_fault(&mut self, id: u64, disk: &Disk) {
        let is_creditor = |other| match self.process(other).role {
            Role::Follower => false,
            Role::Candidate { granted, .. } => granted.has(id),
            Role::Leader(matched) => matched[id as usize] > self.disk(other).applied,
        };
        let members = disk.members();
        let has_other_voters = |other| {
            let theirs = self.disk(other).members();
            (theirs.voters, theirs.successors) != (members.voters, members.successors)
        };
        self.checker.fault = Some(Fault {
            node: id,
            is_silent: !disk.is_corrupt,
            was_sole: members.voters == Set::of(id),
            has_old_voters: self.shape.nodes.into_iter().any(has_other_voters),
            creditors: self.running.filter(is_creditor),
            limit: None,
        });
    }

    /// Limit: no learner with later entries runs when the copy of a sole voter starts.
    pub(super) fn note_sole_start(&mut self, id: u64, learners: Set) {
        if learners.into_iter().all(|learner| self.disk(learner).last() <= self.disk(id).last()) {
            self.checker.allow(id, Rare::ForkOfSoleVoter);
        }
    }

    /// Limits: the faulty node has heard a quorum, but of voters that have changed since, or without
    /// any sign of a node that still counts on it.
    pub(super) fn note_target(&mut self, id: u64) {
        let Some(fault) = self.checker.fault.filter(|fault| fault.node == id) else { return };
        let heard = self.reached_voters(id);
        let voters = self.disk(id).members().voting();
        let is_unknown = |creditor| {
            let names_it = |voter| self.disk(voter).vote.leader_id.node_id == creditor;
            !(voters.has(creditor) && heard.into_iter().any(names_it))
        };
        if fault.creditors.minus(heard).into_iter().any(is_unknown) {
            self.checker.allow(id, Rare::ForkOfPendingQuorum);
        } else if fault.is_silent && fault.has_old_voters {
            self.checker.allow(id, Rare::ForkOfOldVoters);
        }
    }

    pub(super) fn note_candidacy(&mut self, id: u64) {
        let disk = self.disk(id);
        let candidacy = match self.checker.is_forked || holds(&disk.log, &self.checker.committed) {
            true => Candidacy::Harmless,
            false => self.skipped_wait(id).map_or(Candidacy::Forks, Candidacy::Forbidden),
        };
        if self.checker.is_forked {
            let loses_nothing = |voter| {
                let applied = self.disk(voter).applied_entries();
                holds(&disk.log, applied) || disk.purged >= applied.len()
            };
            if !disk
                .members()
                .is_quorum(self.reached_voters(id).filter(loses_nothing).or(Set::of(id)))
            {
                self.checker
                    .fail(Invariant::QuorumStays, "a voter needs the votes of another history");
            }
        }
        self.checker.candidacies[id as usize] = candidacy;
    }

    /// The wait of a cold start that docs/operating/RECOVERY.md promises, and that this voter has left out.
    fn skipped_wait(&self, id: u64) -> Option<&'static str> {
        let process = self.process(id);
        let disk = self.disk(id);
        let members = disk.members();
        let committed = &self.checker.committed;
        let has_waited = |ms| process.waited >= Some(Duration::from_millis(ms));
        let present = self.reached_voters(id).or(Set::of(id));
        let silent = members.voting().minus(present);
        let has_entries =
            |voter| holds(&self.disk(voter).log, committed) && !self.process(voter).is_faulty();
        if process.is_cold
            && present.into_iter().any(has_entries)
            && !has_waited(WAIT_FOR_ABSENT_NODE_MS)
        {
            return Some("a cold start ignores a voter that has the committed entries");
        }
        if silent.count() == 0 || present.into_iter().any(|voter| !self.process(voter).is_cold) {
            return None;
        }
        let change = &committed[..=last_members(committed).0];
        let has_change = |node| holds(&self.disk(node).log, change);
        // In an earlier log, a change looks like one that was never committed.
        let knows_better = |node| has_change(node) && self.disk(node).last() > disk.last();
        let learners = members.learners();
        let is_clean = members.is_quorum(present.filter(|voter| self.process(voter).was_clean));
        let is_staggered =
            present.minus(process.serving).count() > 0 && silent.and(process.serving).count() > 0;
        if self.shape.required_quorum == ColdStartQuorum::All {
            Some("a cold start does not wait for all voters")
        } else if !has_change(id) && learners.and(self.reach(id)).into_iter().any(knows_better) {
            Some("a cold start ignores a learner that knows the new members")
        } else if is_clean || has_waited(WAIT_FOR_ABSENT_NODE_MS) {
            None
        } else if learners.minus(self.reach(id)).count() > 0 {
            Some("a cold start does not wait for a silent learner")
        } else {
            (is_staggered && !has_waited(WAIT_FOR_VOTER_MS))
                .then_some("a cold start does not wait for the voter that ran last")
        }
    }

    pub(super) fn note_vote(&mut self, id: u64, candidate: u64) {
        if self.checker.is_forked && self.disk(id).brokers().diverged.has(candidate) {
            self.checker
                .fail(Invariant::QuorumStays, "a node that is recorded as diverged gets a vote");
        }
    }

    pub(super) fn note_election(&mut self, id: u64) {
        let vote = self.disk(id).vote;
        // A sole voter may repeat a term that has left no trace.
        let has_trace =
            |node| self.disk(node).log.iter().any(|entry| entry.id.leader_id == vote.leader_id);
        if self.checker.leaderships.contains(&vote)
            && (self.disk(id).members().voting() != Set::of(id)
                || self.shape.nodes.into_iter().any(has_trace))
        {
            self.checker.fail(Invariant::OneLeader, "a node is elected twice in one term");
        }
        self.checker.leaderships.push(vote);
        match self.checker.candidacies[id as usize] {
            _ if self.checker.is_forked => {}
            Candidacy::Harmless => {
                let committed = &self.checker.committed;
                if committed[committed.len() - 1].id.leader_id < vote.leader_id
                    && !holds(&self.disk(id).log, committed)
                {
                    self.checker
                        .fork("a leader lacks an entry that was committed during its election");
                }
            }
            Candidacy::Forbidden(how) => self.checker.fail(Invariant::NoLoss, how),
            Candidacy::Forks if self.knows_an_undone_start(id) => {
                self.checker.fail(
                    Invariant::NoLoss,
                    "the winner's log shows that its voter was rolled back",
                );
            }
            Candidacy::Forks => self.checker.fork("a leader lacks a committed entry"),
        }
    }

    fn knows_an_undone_start(&self, id: u64) -> bool {
        let Some(Fault { node, .. }) = self.checker.fault else { return false };
        let served = Brokers::of(&self.disk(id).log).served[node as usize];
        served.is_some_and(|epoch| epoch >= self.disk(node).log.len())
    }

    pub(super) fn note_commit(&mut self, id: u64) {
        let entries = self.disk(id).applied_entries();
        if holds(&self.checker.committed, entries) {
            return;
        }
        let entries = entries.to_vec();
        let previous = std::mem::replace(&mut self.checker.committed, entries);
        if !holds(&self.checker.committed, &previous) {
            self.checker.fork("a committed entry is replaced");
        }
        let end = self.disk(id).last_applied();
        let outranks = |other| {
            self.disk(other).last() > end && !holds(&self.disk(other).log, &self.checker.committed)
        };
        if self.shape.nodes.into_iter().any(outranks) {
            self.checker.fork("a leader commits although a later one has been elected");
        }
        if last_members(&self.checker.committed).1.voters != self.shape.voters {
            self.checker.note(Rare::VotersChanged);
        }
    }

    /// Member `id` has acknowledged `count` entries. Limit: the leader has purged those that differ.
    pub(super) fn note_match(&mut self, id: u64, leader: u64, count: usize) {
        let theirs = self.disk(leader);
        let equal = common(&self.disk(id).log, &theirs.log[..count]);
        if equal < theirs.purged.min(count) {
            self.checker.fork("a member acknowledges a snapshot of another history");
        } else if equal < count {
            self.checker
                .fail(Invariant::NoMerge, "a member acknowledges entries that differ from its own");
        }
    }

    /// Member `id` is about to install a snapshot of `entries`. Limit: no registration shows the fork.
    pub(super) fn note_snapshot(&mut self, id: u64, entries: &[Entry]) {
        self.checker.note(Rare::SnapshotInstalled);
        let applied = self.disk(id).applied_entries();
        if holds(entries, applied) {
            return;
        }
        let brokers = Brokers::of(entries);
        let differs = |(index, _): &(usize, u8)| {
            let Fact::Register { node, run } = entries[*index].fact else { return false };
            *index < applied.len()
                && Brokers::of(applied).registrations[node as usize]
                    .is_none_or(|(_, own)| own != run)
        };
        if brokers.registrations.iter().flatten().any(differs) && !self.process(id).is_recovering()
        {
            self.checker.fail(
                Invariant::NoMerge,
                "a snapshot with another registration replaces a history",
            );
        } else if brokers.served[id as usize].map(broker_epoch) < self.process(id).served {
            self.checker.fail(
                Invariant::NoMerge,
                "a snapshot without the member's last run replaces its history",
            );
        } else {
            self.checker.fork("a snapshot replaces an applied entry");
            self.checker.note(Rare::DivergenceHiddenByPurge);
        }
    }

    /// Member `id` reports that this leader has another history.
    pub(super) fn note_divergence(&mut self, id: u64, leader: u64, rare: Rare) {
        self.checker.note(rare);
        if !holds(&self.disk(leader).log, self.disk(id).applied_entries()) {
            self.checker.fork("a leader contradicts an applied entry");
        } else if !self.checker.is_forked {
            self.checker
                .fail(Invariant::QuorumStays, "a member reports a fork that never happened");
        }
    }

    /// Member `id` stops because of this leader's entries.
    pub(super) fn note_yielding(&mut self, id: u64, leader: u64, local_view: LocalView) {
        let disk = self.disk(id);
        if local_view.has_quorum
            && disk.vote.leader_id < self.disk(leader).vote.leader_id
            && disk.members().all.has(leader)
            && self.disk(leader).purged < disk.applied
            && holds(&self.checker.committed, disk.applied_entries())
        {
            self.checker.fail(
                Invariant::QuorumStays,
                "a member of the working quorum yields to a lost history",
            );
        }
    }

    /// Member `id` rejects a leader of an earlier term.
    pub(super) fn note_deposal(&mut self, id: u64, leader: u64) {
        let disk = self.disk(id);
        let committed = self.disk(leader).applied_entries();
        if !self.local_view(id).has_quorum
            && (disk.purged + 1..=disk.applied).contains(&committed.len())
            && !holds(&disk.log, committed)
        {
            self.checker
                .fail(Invariant::QuorumStays, "a member with another history deposes a leader");
        }
    }
}
