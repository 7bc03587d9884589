//! What a node of the model stores: a vote, a log, and the marks beside them.

use crate::messages::consensus::History;
use crate::messages::types::{LogId, Vote, node_id};
use crate::raft::clean_stop::CleanStop;
use crate::raft::divergence::RegistrationHistory;
use crate::raft::rules::{self, OwnMembership, Voters};
use purlin_base::types::{BrokerEpoch, IncarnationId, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Arrays have one slot for each node id; ids start at 1.
pub(super) const SLOTS: usize = 6;

/// A set of node ids.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Set(pub(super) u8);

impl Set {
    /// The nodes 1 to `count`.
    pub(super) const fn first(count: u8) -> Self {
        Self((1 << count) - 1)
    }

    pub(super) fn of(id: u64) -> Self {
        Self(1 << (id - 1))
    }

    pub(super) fn has(self, id: u64) -> bool {
        id > 0 && self.0 >> (id - 1) & 1 == 1
    }

    pub(super) fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(super) fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub(super) fn minus(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    pub(super) fn count(self) -> u32 {
        self.0.count_ones()
    }

    pub(super) fn filter(self, keeps: impl Fn(u64) -> bool) -> Self {
        let mut kept = Self(0);
        for id in self {
            kept.0 |= u8::from(keeps(id)) << (id - 1);
        }
        kept
    }

    pub(super) fn ids(self) -> BTreeSet<u64> {
        let mut ids = BTreeSet::new();
        ids.extend(self);
        ids
    }
}

impl IntoIterator for Set {
    type Item = u64;
    type IntoIter = Ids;

    fn into_iter(self) -> Ids {
        Ids(self.0)
    }
}

/// The ids of a [`Set`], in ascending order.
pub(super) struct Ids(u8);

impl Iterator for Ids {
    type Item = u64;

    fn next(&mut self) -> Option<u64> {
        if self.0 == 0 {
            return None;
        }
        let id = u64::from(self.0.trailing_zeros()) + 1;
        self.0 &= self.0 - 1;
        Some(id)
    }
}

impl fmt::Debug for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(*self).finish()
    }
}

/// A membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Members {
    pub(super) voters: Set,
    /// The second set of voters, during a change.
    pub(super) successors: Option<Set>,
    pub(super) all: Set,
}

impl Members {
    pub(super) fn voting(self) -> Set {
        self.voters.or(self.successors.unwrap_or_default())
    }

    pub(super) fn learners(self) -> Set {
        self.all.minus(self.voting())
    }

    /// Raft's own quorum, which does not rely on the one of the rules.
    pub(super) fn is_quorum(self, present: Set) -> bool {
        let is_majority = |set: Set| 2 * set.and(present).count() > set.count();
        is_majority(self.voters) && self.successors.is_none_or(is_majority)
    }

    pub(super) fn joint_config(self) -> Voters {
        let mut config = vec![self.voters.ids()];
        config.extend(self.successors.map(Set::ids));
        config
    }
}

/// What an entry says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fact {
    Other,
    Register { node: u64, run: u8 },
    Unfence { node: u64, epoch: usize },
    Fence(u64),
    Diverged(u64),
    Members(Members),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) id: LogId,
    pub(super) fact: Fact,
    /// The leader's run. No rule sees it; it tells the judge two entries with one id apart.
    pub(super) run: u8,
}

/// The last membership in a log, and its index.
pub(super) fn last_members(log: &[Entry]) -> (usize, Members) {
    let mut index = log.len();
    loop {
        index -= 1;
        if let Fact::Members(members) = log[index].fact {
            return (index, members);
        }
    }
}

pub(super) fn broker_epoch(index: usize) -> BrokerEpoch {
    BrokerEpoch(index as i64)
}

/// The metadata that a log builds, as far as the voters' rules read it.
#[derive(Debug, Default)]
pub(super) struct Brokers {
    /// The index and the run of each node's last registration.
    pub(super) registrations: [Option<(usize, u8)>; SLOTS],
    /// The index of the last registration that was unfenced.
    pub(super) served: [Option<usize>; SLOTS],
    pub(super) serving: Set,
    pub(super) diverged: Set,
}

impl Brokers {
    pub(super) fn of(log: &[Entry]) -> Self {
        let mut this = Self::default();
        for entry in log {
            match entry.fact {
                Fact::Register { node, run } if !this.diverged.has(node) => {
                    this.registrations[node as usize] = Some((entry.id.index as usize, run));
                    this.serving = this.serving.minus(Set::of(node));
                }
                Fact::Unfence { node, epoch } => {
                    this.served[node as usize] = Some(epoch);
                    this.serving = this.serving.or(Set::of(node));
                }
                Fact::Fence(node) => this.serving = this.serving.minus(Set::of(node)),
                Fact::Diverged(node) => this.diverged = this.diverged.or(Set::of(node)),
                _ => {}
            }
        }
        this
    }

    pub(super) fn last_served_epochs(&self) -> impl Iterator<Item = (NodeId, BrokerEpoch)> {
        (1..SLOTS).filter_map(|id| Some((node_id(id as u64), broker_epoch(self.served[id]?))))
    }

    fn registered(&self) -> impl Iterator<Item = (NodeId, BrokerEpoch, u8)> {
        (1..SLOTS).filter_map(|id| {
            let (index, run) = self.registrations[id]?;
            Some((node_id(id as u64), broker_epoch(index), run))
        })
    }

    pub(super) fn starts(&self, node: u64) -> RegistrationHistory {
        let mut registrations = BTreeMap::new();
        for (id, epoch, run) in self.registered() {
            registrations.insert(id, (epoch, IncarnationId([run; 16])));
        }
        let served = self.served[node as usize].map(broker_epoch);
        RegistrationHistory { registrations, served, is_diverged: self.diverged.has(node) }
    }
}

/// How files are lost in a way that a start notices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Corruption {
    /// The last entry is corrupt.
    Tail,
    /// Only the snapshot is left.
    AllButSnapshot,
    /// Raft's directory is emptied, and only the state store is left.
    AllButStore,
}

/// A node's data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Disk {
    pub(super) vote: Vote,
    /// Starts at index 0. The purged entries stand for the snapshot.
    pub(super) log: Vec<Entry>,
    pub(super) purged: usize,
    /// The number of entries that are committed and applied.
    pub(super) applied: usize,
    pub(super) stop: Option<CleanStop>,
    pub(super) is_corrupt: bool,
    /// For the judge: no run has crashed since one that met a leader stopped cleanly.
    pub(super) is_clean: bool,
}

impl Disk {
    /// The id of the last of `count` entries.
    pub(super) fn id_before(&self, count: usize) -> Option<LogId> {
        if count == 0 { None } else { Some(self.log[count - 1].id) }
    }

    pub(super) fn last(&self) -> Option<LogId> {
        self.id_before(self.log.len())
    }

    pub(super) fn last_applied(&self) -> Option<LogId> {
        self.id_before(self.applied)
    }

    /// The id of an entry, unless it is purged.
    pub(super) fn id_at(&self, index: u64) -> Option<LogId> {
        let index = index as usize;
        (self.purged <= index && index < self.log.len()).then(|| self.log[index].id)
    }

    /// As in openraft, a member believes that it has every entry up to its last committed index.
    pub(super) fn has(&self, id: LogId) -> bool {
        (id.index as usize) < self.applied || self.id_at(id.index) == Some(id)
    }

    /// Whether the log or the snapshot has this entry.
    pub(super) fn includes(&self, id: LogId) -> bool {
        self.log.get(id.index as usize).is_some_and(|entry| entry.id == id)
    }

    pub(super) fn applied_entries(&self) -> &[Entry] {
        &self.log[..self.applied]
    }

    pub(super) fn brokers(&self) -> Brokers {
        Brokers::of(self.applied_entries())
    }

    pub(super) fn members(&self) -> Members {
        last_members(&self.log).1
    }

    /// The entry of the last change of members.
    pub(super) fn members_id(&self) -> Option<LogId> {
        Some(self.log[last_members(&self.log).0].id)
    }

    /// A change is proposed only once the one before it is committed.
    pub(super) fn own_membership(&self, own: u64) -> OwnMembership {
        let (index, members) = last_members(&self.log);
        let committed =
            if index < self.applied { index } else { last_members(&self.log[..index]).0 };
        OwnMembership {
            is_voter: members.voting().has(own),
            last: self.last(),
            committed: self.last_applied(),
            committed_change: Some(self.log[committed].id),
        }
    }

    pub(super) fn has_peers(&self, own: u64) -> bool {
        rules::has_peers(own, &self.members().joint_config(), self.members_id(), Some(self.vote))
    }

    pub(super) fn history(&self, theirs: Option<LogId>) -> History {
        let mut epochs = BTreeMap::new();
        epochs.extend(self.brokers().registered().map(|(node, epoch, _)| (node, epoch)));
        let counterpart = theirs.and_then(|applied| self.id_at(applied.index));
        History { last: self.last(), applied: self.last_applied(), counterpart, epochs }
    }

    /// What a start salvages after this damage.
    pub(super) fn corrupted(&self, corruption: Corruption) -> Self {
        let mut rest = self.clone();
        let kept = match corruption {
            Corruption::Tail => self.log.len() - 1,
            Corruption::AllButSnapshot => 0,
            Corruption::AllButStore => self.applied,
        };
        let kept = kept.max(self.purged).max(1);
        rest.log.truncate(kept);
        rest.applied = self.applied.min(kept);
        rest.purged = rest.applied;
        if corruption != Corruption::Tail {
            rest.vote.leader_id = rest.log[kept - 1].id.leader_id;
        }
        rest.vote.committed = false;
        rest.is_corrupt = true;
        rest.is_clean = false;
        rest
    }
}
