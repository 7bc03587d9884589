//! The state of the model, and how its nodes start, stop and lose their files.

use super::checker::{InvariantChecker, Rare};
use super::disk::{Disk, Entry, Fact, Members, SLOTS, Set, broker_epoch};
use crate::messages::types::{LogId, Vote, node_id};
use crate::raft::clean_stop::CleanStop;
use crate::raft::divergence::{self, LocalView};
use crate::raft::progress::Progress;
use crate::raft::rules::{self, Trust, TrustStatus};
use crate::raft::vote_check::ColdStartQuorum;
use purlin_base::types::version::MetadataVersion;
use purlin_base::types::{BrokerEpoch, TimestampMs};
use std::hash::{Hash, Hasher};
use std::time::Duration;

/// The cluster that a search starts with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Shape {
    pub(super) name: &'static str,
    pub(super) nodes: Set,
    pub(super) voters: Set,
    /// The voters that a leader may change to.
    pub(super) successors: Set,
    pub(super) version: MetadataVersion,
    pub(super) required_quorum: ColdStartQuorum,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Follower,
    Candidate {
        granted: Set,
        counts_rolled_back: bool,
    },
    /// With the number of entries that each member has acknowledged, or 0 before it has.
    Leader([usize; SLOTS]),
}

/// What a node keeps in memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) role: Role,
    pub(super) trust_status: TrustStatus,
    pub(super) progress: Progress,
    /// It has heard from a leader, or as a leader from a quorum, within the lease.
    pub(super) has_lease: bool,
    pub(super) is_diverged: bool,
    pub(super) is_cold: bool,
    /// The time since a quorum first supported it during its cold start.
    pub(super) waited: Option<Duration>,
    pub(super) last_candidacy_term: Option<u64>,
    pub(super) stop: Option<CleanStop>,
    /// From the metadata at the start: who served, and with which registration this node did.
    pub(super) serving: Set,
    pub(super) served: Option<BrokerEpoch>,
    /// For the judge: [`Disk::is_clean`] at the start.
    pub(super) was_clean: bool,
}

impl Process {
    fn open(id: u64, disk: &mut Disk) -> Self {
        let has_other_voters =
            disk.is_corrupt || disk.has_peers(id) || disk.members().voting().count() > 1;
        let trust = Trust::at_start(disk.is_corrupt, has_other_voters);
        disk.vote = rules::vote_at_start(disk.vote);
        let brokers = disk.brokers();
        let mut process = Self {
            role: Role::Follower,
            trust_status: TrustStatus { trust, target: None },
            progress: Progress::default(),
            // openraft renews the lease of a committed vote.
            has_lease: disk.vote.committed,
            is_diverged: false,
            is_cold: true,
            waited: None,
            last_candidacy_term: None,
            stop: disk.stop.take().filter(|stop| stop.matches_files(trust, disk.vote, disk.last())),
            serving: brokers.serving,
            served: brokers.served[id as usize].map(broker_epoch),
            was_clean: std::mem::take(&mut disk.is_clean),
        };
        disk.log.iter().for_each(|entry| process.note_entry(entry));
        process
    }

    pub(super) fn note_entry(&mut self, entry: &Entry) {
        if let Fact::Unfence { node, epoch } = entry.fact {
            self.progress.note_unfenced(node_id(node), broker_epoch(epoch));
        }
    }

    pub(super) fn is_recovering(&self) -> bool {
        self.trust_status.trust == Trust::Lost
    }

    pub(super) fn is_faulty(&self) -> bool {
        self.is_recovering() || self.is_diverged
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Node {
    pub(super) disk: Disk,
    /// Meaningless while the node is down.
    pub(super) process: Process,
    /// The number of its starts, which no rollback lowers.
    pub(super) run: u8,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct World {
    pub(super) shape: Shape,
    nodes: Vec<Node>,
    pub(super) running: Set,
    /// One side of a network partition.
    pub(super) side: Set,
    pub(super) now: TimestampMs,
    /// A copy of one node's directory.
    pub(super) image: Option<(u64, Disk)>,
    pub(super) checker: InvariantChecker,
}

/// openraft's ids do not implement `Hash`.
impl Hash for World {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        format!("{self:?}").hash(hasher);
    }
}

impl World {
    /// Node 1 leads, and all nodes serve.
    pub(super) fn new(shape: Shape) -> Self {
        let vote = Vote::new_committed(1, 1);
        let members = Members { voters: shape.voters, successors: None, all: shape.nodes };
        let mut facts = vec![Fact::Members(members)];
        for node in shape.nodes {
            let epoch = facts.len();
            facts.extend([Fact::Register { node, run: 0 }, Fact::Unfence { node, epoch }]);
        }
        let entry = |(fact, index)| Entry { id: LogId::new(vote.leader_id, index), fact, run: 0 };
        let log: Vec<Entry> = facts.into_iter().zip(0..).map(entry).collect();
        let node = |id| {
            let mut disk = Disk {
                vote,
                log: log.clone(),
                purged: 0,
                applied: log.len(),
                stop: None,
                is_corrupt: false,
                is_clean: false,
            };
            let process = Process {
                role: if id == 1 { Role::Leader([0; SLOTS]) } else { Role::Follower },
                trust_status: TrustStatus { trust: Trust::Full, target: None },
                has_lease: true,
                is_cold: false,
                ..Process::open(id, &mut disk)
            };
            Node { disk: Disk { vote, ..disk }, process, run: 0 }
        };
        Self {
            shape,
            nodes: shape.nodes.into_iter().map(node).collect(),
            running: shape.nodes,
            side: Set::default(),
            now: TimestampMs(0),
            image: None,
            checker: InvariantChecker::new(vote, log),
        }
    }

    pub(super) fn node(&self, id: u64) -> &Node {
        &self.nodes[id as usize - 1]
    }

    pub(super) fn node_mut(&mut self, id: u64) -> &mut Node {
        &mut self.nodes[id as usize - 1]
    }

    pub(super) fn disk(&self, id: u64) -> &Disk {
        &self.node(id).disk
    }

    pub(super) fn process(&self, id: u64) -> &Process {
        &self.node(id).process
    }

    pub(super) fn process_mut(&mut self, id: u64) -> &mut Process {
        &mut self.node_mut(id).process
    }

    /// The running nodes on this node's side of the partition, which include it.
    pub(super) fn reach(&self, id: u64) -> Set {
        if self.side.has(id) { self.running.and(self.side) } else { self.running.minus(self.side) }
    }

    pub(super) fn leads(&self, id: u64) -> bool {
        self.running.has(id) && matches!(self.process(id).role, Role::Leader(_))
    }

    pub(super) fn local_view(&self, id: u64) -> LocalView {
        let Node { disk, process, .. } = self.node(id);
        LocalView {
            vote: disk.vote,
            last: disk.last(),
            applied: disk.last_applied(),
            has_quorum: !process.is_cold && process.has_lease,
            is_recovering: process.is_recovering(),
        }
    }

    /// Whether `id` leaves `other` out of elections.
    pub(super) fn bars(&self, id: u64, other: u64) -> bool {
        divergence::is_barred(
            self.checker.is_forked() && self.disk(id).brokers().diverged.has(other),
        )
    }

    /// Whether `id` finds that `other` has another history.
    pub(super) fn conflicts(&self, id: u64, other: u64) -> bool {
        let own = self.disk(id);
        let theirs = self.disk(other);
        own.members().all.has(other)
            && own
                .history(theirs.last_applied())
                .conflicts_with(&theirs.history(own.last_applied()))
    }

    /// Raft's reaction to a higher vote.
    pub(super) fn adopt(&mut self, id: u64, vote: Vote) {
        let node = self.node_mut(id);
        if vote > node.disk.vote {
            node.disk.vote = vote;
            node.process.role = Role::Follower;
        }
    }

    pub(super) fn start(&mut self, id: u64) {
        let node = self.node_mut(id);
        node.run += 1;
        node.process = Process::open(id, &mut node.disk);
        self.running = self.running.or(Set::of(id));
        if self.disk(id).members().voting() == Set::of(id) {
            self.compare_with_learners(id);
        }
    }

    fn compare_with_learners(&mut self, id: u64) {
        let learners = self.disk(id).members().learners();
        let present = learners.and(self.reach(id));
        for learner in present {
            let report = self.query(id, learner);
            if report.is_some_and(|report| rules::is_behind_learner(self.disk(id).last(), &report))
            {
                self.process_mut(id).trust_status.trust = Trust::Lost;
                self.checker.note(Rare::SoleCopyDetected);
            }
        }
        self.note_sole_start(id, present);
        if present != learners && !self.process(id).is_recovering() {
            self.skip_terms(id, true, false);
        }
    }

    pub(super) fn crash(&mut self, id: u64) {
        self.running = self.running.minus(Set::of(id));
    }

    /// The commit mark and the state store are written without a sync.
    pub(super) fn lose_power(&mut self, id: u64) {
        self.crash(id);
        let disk = &mut self.node_mut(id).disk;
        disk.applied = disk.applied.saturating_sub(2).max(disk.purged).max(1);
    }

    pub(super) fn stop(&mut self, id: u64) {
        self.crash(id);
        let version = self.shape.version;
        let now = self.now;
        let Node { disk, process, .. } = self.node_mut(id);
        if CleanStop::is_recorded(version, process.is_faulty()) {
            disk.stop = CleanStop::next(process.stop, process.is_cold, disk.vote, disk.last(), now);
        }
        disk.is_clean = !process.is_faulty() && (process.was_clean || !process.is_cold);
    }

    /// The one storage fault: the node stops, and its directory is `disk` from now on.
    pub(super) fn replace_disk(&mut self, id: u64, disk: Disk) {
        self.crash(id);
        self.note_fault(id, &disk);
        self.image = None;
        self.node_mut(id).disk = disk;
    }

    /// One line for each node, for a trace.
    pub(super) fn summary(&self) -> String {
        let line = |id: u64| {
            let Node { disk, process, .. } = self.node(id);
            let Process { role, trust_status, is_cold, is_diverged, has_lease, .. } = process;
            let state = match self.running.has(id) {
                true => format!(
                    "{:?} cold={is_cold} diverged={is_diverged} lease={has_lease} {role:?}",
                    trust_status.trust
                ),
                false => "down".to_owned(),
            };
            let last = disk.log[disk.log.len() - 1].id;
            let Disk { vote, applied, purged, .. } = disk;
            let voters = disk.members().voting();
            format!(
                "      {id}: {vote} last={last} applied={applied} purged={purged} {voters:?} {state}\n"
            )
        };
        self.shape.nodes.into_iter().map(line).collect()
    }
}
