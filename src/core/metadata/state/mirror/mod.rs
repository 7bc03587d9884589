//! The state of mirrors, which copy topics from a source cluster into this one (decision 090).
//! These types are stored, so the order of fields and variants must not change.
//!
//! A *cut-over* ends a topic's copying, either by a *promotion* (planned) or by a *failover*
//! (without waiting for the source). The topic is then open: clients may write to it. A *failback*
//! turns the former source topic into a copy of the topic that replaced it.
//!
//! ```text
//! Returning --> Copying <--> Promoting --> Ending --> Open
//!     ^            +-------- failover -------^         |
//!     +--------------------- failback -----------------+
//! ```
//!
//! Invariants:
//! - Until a topic is open, only its mirror appends to it.
//! - A topic's leader epochs lie above those of its source.
//! - A cut-over sets each partition's fork, the offset at which its copy ended, only once.

mod change;
mod configs;
mod notes;
pub(super) mod record;
mod truncation;

pub use change::{Change, Origin, Return, Step, apply};
pub(super) use change::{disconnect, note_added_partitions, note_deleted};
pub use notes::{NOTES_MAX, NoteKind, Notes};
pub use truncation::splits_tier;

use super::{ConfigMap, State, Topic};
use purlin_base::types::bounds::Writers;
use purlin_base::types::restore::{may_be_same_topic, placeholder_topic_id};
use purlin_base::types::{LeaderEpoch, Offset, PartitionId, PartitionIndex, TimestampMs, TopicId};
use purlin_security::access::Acl;
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

/// Client settings for the source. They include secrets.
#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Login(pub Vec<(String, String)>);

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Login(..)")
    }
}

/// The settings of a mirror, which the operator chooses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Settings {
    /// The address of the source.
    pub from: String,
    pub login: Login,
    /// The globs that select topics. If there are none, every topic is selected.
    pub patterns: Vec<String>,
    /// The limit in bytes per second, over all nodes.
    pub max_rate: Option<u64>,
    /// Whether ACLs and users are not copied.
    pub without_access: bool,
    /// Whether the schemas of the source's registry are not copied.
    pub without_schemas: bool,
}

impl Settings {
    pub fn selects(&self, topic: &str) -> bool {
        self.patterns.is_empty()
            || self
                .patterns
                .iter()
                .any(|pattern| glob::Pattern::new(pattern).is_ok_and(|glob| glob.matches(topic)))
    }
}

/// Whether a mirror takes on the source's new topics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Intake {
    #[default]
    Open,
    /// All topics are being promoted.
    Closing,
    /// The mirror takes on no more topics, because all were cut over.
    Closed,
}

/// A mirror, which copies topics from a source cluster into this one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Mirror {
    pub settings: Settings,
    /// The source's cluster id.
    pub source: String,
    pub created_at: TimestampMs,
    pub is_paused: bool,
    /// Whether the mirror still takes on new topics.
    pub intake: Intake,
    /// The reason why the last promotion was refused.
    pub refusal: Option<String>,
    /// Whether the mirror has put the schema registry into import mode.
    pub holds_registry: bool,
    /// The ACLs that the mirror added, and may therefore change.
    pub acls: BTreeSet<Acl>,
    /// The users that the mirror added, and may therefore change.
    pub users: BTreeSet<String>,
    /// The source's ids of the topics that were deleted here after their cut-over.
    pub retired: BTreeSet<TopicId>,
    /// The config values that the mirror has copied, by group. Any other value here is this
    /// cluster's own.
    pub group_configs: BTreeMap<String, ConfigMap>,
}

impl Mirror {
    /// Whether the copy of this topic of the source was deleted here after its cut-over.
    pub fn has_retired(&self, name: &str, id: TopicId) -> bool {
        // `retired` can hold the zero id from old metadata versions. That id names no topic, so it
        // is ignored.
        (!id.is_zero() && self.retired.contains(&id))
            || self.retired.contains(&placeholder_topic_id(name))
    }
}

/// The phase of a mirrored topic. The module header shows the transitions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Phase {
    /// A failback has truncated the logs, and the groups' offsets have yet to be adjusted to them.
    Returning,
    Copying,
    /// A planned cut-over has begun, and the copying continues.
    Promoting,
    /// The copying has ended, and the leaders record each partition's fork.
    Ending,
    #[default]
    Open,
}

impl Phase {
    /// Whether records are being copied from the source in this phase.
    pub fn copies(self) -> bool {
        matches!(self, Self::Copying | Self::Promoting)
    }
}

/// What a partition's leader knows of the copy. Copying resumes at the log end, not at this
/// checkpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The offset up to which the partition has been copied.
    pub copied: Offset,
    /// The source's epoch of the last copied batch, and the offset after it.
    pub tail: Option<(LeaderEpoch, Offset)>,
    /// The end offset of the source's partition, if it is known.
    pub source_end: Option<Offset>,
    /// The copy has every record that the source had at this time.
    pub synced_at: Option<TimestampMs>,
    /// The source's compaction removes tombstones and transaction markers after a while. Until this
    /// time, it keeps those that have not been copied yet.
    pub safe_until: Option<TimestampMs>,
    /// Whether the source's compaction may have removed such a tombstone or marker, so that the
    /// copy has to be compared with the source.
    pub is_doubted: bool,
    /// The last offsets that the source deleted before they were copied, and when that was seen.
    pub skipped: Option<(Range<Offset>, TimestampMs)>,
    /// Why the copying of the partition has stopped, if it has. It stops when it could otherwise
    /// mix two different histories of the log.
    pub stopped: Option<String>,
}

/// Where a partition's copy ended.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Fork {
    pub offset: Offset,
    /// The first offset of each transaction that was still open at the fork.
    pub aborted: Vec<Offset>,
}

/// A topic's relation to a topic of another cluster. It outlives the topic, whose id may be used
/// again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Link {
    /// The name of the mirror that copies or copied the topic, if that mirror still exists.
    pub mirror: Option<String>,
    pub phase: Phase,
    /// The id of the topic at the source.
    pub source_id: Option<TopicId>,
    /// The clusters from which the topic was copied, directly or through other mirrors.
    pub lineage: BTreeSet<String>,
    /// The leader epochs that clients can only have seen at the source.
    pub source_epochs: Range<i32>,
    /// When the copying began.
    pub since: TimestampMs,
    /// The configs that came from the source.
    pub config_keys: BTreeSet<String>,
    pub checkpoints: BTreeMap<PartitionIndex, Checkpoint>,
    pub forks: BTreeMap<PartitionIndex, Fork>,
    /// Whether the topic was cut over by a promotion.
    pub is_promoted: bool,
    /// Whether the source's topic was made to refuse writes.
    pub is_source_fenced: bool,
    /// Whether the source's topic received writes after the promotion. An offset past a fork can
    /// then mean a different record in each cluster.
    pub is_overrun: bool,
    /// Whether the topic became a copy through a failback.
    pub is_failback: bool,
    /// Whether a local topic with this id was deleted earlier.
    pub was_deleted: bool,
    /// This is set on a source topic that has moved to another cluster. It has the mirror's name
    /// and that cluster's id.
    pub moved: Option<(String, String)>,
}

impl Link {
    /// When the partition last had all records of its source, or else when the copy began.
    pub fn synced_at(&self, index: PartitionIndex) -> TimestampMs {
        self.checkpoints
            .get(&index)
            .and_then(|checkpoint| checkpoint.synced_at)
            .unwrap_or(self.since)
    }

    /// The earliest [`Self::synced_at`] of the topic's partitions.
    pub fn topic_synced_at(&self, topic: &Topic) -> TimestampMs {
        topic.partitions().map(|(index, _)| self.synced_at(index)).min().unwrap_or(self.since)
    }

    /// Whether the source's topic of the same name, which has this id, can be the copied one.
    pub fn may_be_copy_of(&self, id: TopicId) -> bool {
        self.source_id.is_some_and(|source_id| may_be_same_topic(source_id, id))
    }

    /// Who may append to the topic.
    pub fn writers(&self) -> Writers {
        match (self.phase, &self.moved) {
            (Phase::Open, None) => Writers::All,
            (Phase::Open, Some(_)) => Writers::Coordinators,
            _ => Writers::Upstream,
        }
    }

    pub fn fork(&self, index: PartitionIndex) -> Option<Offset> {
        self.forks.get(&index).map(|fork| fork.offset)
    }
}

/// Whether the source of a topic that has failed over is fenced, that is, made to refuse writes.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Fence {
    /// The source is left alone, as in a rehearsal.
    Withheld,
    /// The source is to be fenced once it can be reached.
    Ordered,
    /// The source is back, and cannot be fenced for this reason.
    Failed(String),
    /// The source has been fenced.
    Done,
    /// On the source itself: a failover has moved the topic away.
    Imposed,
}

/// The mirrors of a cluster, and the links of its topics to other clusters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Mirrors {
    by_name: RedBlackTreeMapSync<String, Mirror>,
    /// Facts that mirrors keep, such as what the source has and this cluster lacks.
    notes: RedBlackTreeMapSync<(NoteKind, String), Notes>,
    links: RedBlackTreeMapSync<TopicId, Link>,
    /// For each topic that has failed over, how far the fencing of its source has come.
    fences: RedBlackTreeMapSync<TopicId, Fence>,
}

impl Mirrors {
    pub fn all(&self) -> impl Iterator<Item = (&String, &Mirror)> {
        self.by_name.iter()
    }

    pub fn get(&self, name: &str) -> Option<&Mirror> {
        self.by_name.get(name)
    }

    pub fn links(&self) -> impl Iterator<Item = (&TopicId, &Link)> {
        self.links.iter()
    }

    pub fn link(&self, topic: TopicId) -> Option<&Link> {
        self.links.get(&topic)
    }

    pub fn fences(&self) -> impl Iterator<Item = (&TopicId, &Fence)> {
        self.fences.iter()
    }

    pub fn is_mirrored(&self, topic: TopicId) -> bool {
        self.link(topic).is_some_and(|link| link.phase != Phase::Open)
    }

    /// When a copy last had all records of its source. `None` for a topic that no mirror writes.
    pub fn copy_synced_at(&self, topic: &Topic) -> Option<TimestampMs> {
        let link = self.link(topic.id).filter(|_| self.is_mirrored(topic.id))?;
        Some(link.topic_synced_at(topic))
    }

    /// Whether a mirror may later create a topic of this name.
    pub fn reserves_topic_name(&self, topic: &str) -> bool {
        self.by_name
            .values()
            .any(|mirror| mirror.intake != Intake::Closed && mirror.settings.selects(topic))
    }

    /// The end offset of `epoch`, if it is one of the source's leader epochs. Before a cut-over it
    /// is `i64::MAX`, because more records of that epoch may arrive.
    pub fn source_epoch_end(
        &self,
        PartitionId { topic_id: topic, partition: index }: PartitionId,
        epoch: LeaderEpoch,
    ) -> Option<Offset> {
        let link = self.link(topic).filter(|link| link.source_epochs.contains(&epoch.0))?;
        Some(link.fork(index).unwrap_or(Offset(i64::MAX)))
    }
}

impl State {
    pub fn mirrors(&self) -> &Mirrors {
        &self.mirrors
    }

    /// The topics of a mirror with their links, including those whose copying has ended.
    pub fn mirrored<'a>(&'a self, mirror: &'a str) -> impl Iterator<Item = (&'a Topic, &'a Link)> {
        let links =
            self.mirrors.links().filter(move |(_, link)| link.mirror.as_deref() == Some(mirror));
        links.filter_map(|(id, link)| Some((self.topic_by_id(*id)?, link)))
    }

    /// Whether the topic is a copy that still receives the records of an upstream cluster.
    pub fn has_upstream(&self, topic: TopicId) -> bool {
        self.mirrors.is_mirrored(topic)
    }

    /// When a copy last had all records of its upstream topic. `None` for any other topic.
    pub fn upstream_synced_at(&self, topic: &Topic) -> Option<TimestampMs> {
        self.mirrors.copy_synced_at(topic)
    }

    /// Where `epoch` ends, if the partition has inherited it from an upstream topic.
    pub fn upstream_epoch_end(&self, partition: PartitionId, epoch: LeaderEpoch) -> Option<Offset> {
        self.mirrors.source_epoch_end(partition, epoch)
    }

    /// Whether a copy may later need this name, so that it must not be created automatically.
    pub fn is_topic_name_reserved(&self, topic: &str) -> bool {
        self.mirrors.reserves_topic_name(topic)
    }

    /// Why a mirror keeps clients from changing the topic's records.
    pub fn read_only_reason(&self, topic: &str) -> Option<String> {
        if self.mirrors.links.is_empty() {
            return None;
        }
        match self.mirrors.link(self.topic_by_name(topic)?.id)? {
Link { phase: Phase::Open, moved, .. } => moved.as_ref().map(|(name, cluster)| format!("topic '{topic}' is read-only, because mirror '{name}' has moved it to cluster {cluster}")),
Link { mirror, .. } => mirror.as_ref().map(|name| format!("topic '{topic}' is read-only until mirror '{name}' is promoted; write to its source")),
}
    }
}
