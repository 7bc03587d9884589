//! The topics of the torture workload `state`, and what its processes (simulated clients) know of
//! them.

use super::standby_cluster::Standby;
use super::{CommandRunner, Swarm};
use crate::check::PartitionIncarnation;
use purlin_base::env::sync::Mutex;
use purlin_base::types::{NodeId, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

/// The partitions of each topic.
pub(super) const PARTITIONS: i32 = 2;

/// A margin for the different rounding of the history's clock and the wall clock.
pub(super) const ROUNDING_MS: i64 = 10;

/// What a topic is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    /// A compacted topic.
    Table,
    /// A compacted topic whose records can also be deleted.
    Mixed,
    /// The unlimited topic, which keeps every record that no client deletes.
    Log,
    /// A topic whose records expire by a short `retention.ms`.
    Expiring,
    /// A compacted topic that its only writer deletes and creates again.
    Recreated,
}

impl Role {
    pub(super) fn is_compacted(self) -> bool {
        matches!(self, Self::Table | Self::Mixed | Self::Recreated)
    }
}

/// A topic from its creation to its deletion. A recreated topic has the same name and another id.
#[derive(Debug, Clone)]
pub(super) struct Topic {
    pub(super) role: Role,
    pub(super) name: String,
    pub(super) id: TopicId,
    /// Whether it is tiered, or will be during the run.
    pub(super) is_tiered: bool,
}

impl Topic {
    pub(super) fn partition(&self, index: i32) -> PartitionIncarnation {
        let incarnation = u128::from_be_bytes(self.id.0) as u64;
        PartitionIncarnation { topic: self.name.clone(), incarnation, index }
    }
}

/// What the processes of the workload share.
#[derive(Debug)]
pub(crate) struct State {
    /// The features and topic settings that the run's seed has drawn.
    pub(super) swarm: Swarm,
    /// Runs `purlin` commands against the cluster.
    pub(super) tools: CommandRunner,
    /// The next id of a write, a transaction or an offset commit.
    pub(super) ids: AtomicU64,
    pub(super) known: Mutex<KnownState>,
}

/// What the workload's clients have learned or changed so far.
#[derive(Debug, Default)]
pub(super) struct KnownState {
    /// The current topic of each role. A role has no entry while its topic is being recreated.
    pub(super) topics: BTreeMap<Role, Topic>,
    /// The groups that commit offsets outside transactions.
    pub(super) groups: BTreeSet<String>,
    /// The groups that commit offsets within transactions.
    pub(super) transactional_groups: BTreeSet<String>,
    /// The acknowledged tombstones whose expiry no client has observed yet, by id.
    pub(super) tombstones: BTreeMap<u64, Tombstone>,
    /// Each node whose data was wiped, with the node that replaced it, in the order of the
    /// replacements.
    pub(super) replaced: Vec<(NodeId, NodeId)>,
    /// Whether any write has been acknowledged.
    pub(super) has_written: bool,
    /// The second cluster, which mirrors the topics. It is stored here between the end of the load
    /// and the final reads.
    pub(super) standby: Option<Standby>,
    /// Writers wait until this time, in milliseconds since the start of the run.
    pub(super) paused_until: i64,
}

impl State {
    pub(crate) fn new(swarm: Swarm, tools: CommandRunner) -> Arc<Self> {
        Arc::new(Self { swarm, tools, ids: AtomicU64::new(1), known: Mutex::default() })
    }
}

/// An acknowledged tombstone.
#[derive(Debug)]
pub(super) struct Tombstone {
    pub(super) topic_partition: PartitionIncarnation,
    pub(super) key: u64,
    pub(super) offset: i64,
}
