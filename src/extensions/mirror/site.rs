//! The requests that a mirror's two sites serve after a failover. The sites are the old source
//! cluster, and the cluster whose copy has taken over.
//!
//! A failback reverses the mirror: the old source truncates its topics, and then copies the records
//! that the other site has accepted since. A partition's fork is the offset at which the original
//! copying ended.

use purlin_base::types::{Offset, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The text by which to recognize the error of a cluster whose release does not know a request.
pub const UNKNOWN_REQUEST: &str = "needs a later release";

/// By topic name, an offset for each partition.
pub type TopicOffsets = BTreeMap<String, Vec<Offset>>;

/// A request to one of the two sites.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Asks the old source for the [`Truncation`] that a failback would apply to each topic.
    Truncations(Split),
    /// Asks for each topic's [`Size`] from these offsets on. A partition without an offset counts
    /// in full.
    Sizes(TopicOffsets),
    /// Makes a source refuse writes, because the topics have failed over `to` that cluster.
    Fence { topics: Vec<TopicId>, to: String },
}

/// The offsets at which the logs of two sites diverge.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Split {
    /// By the topic's id at the old source, where each partition's copy ended.
    pub forks: Vec<(TopicId, Vec<Offset>)>,
    /// The offset from which readers may see different records at the two sites: the fork, or the
    /// start of a transaction that the failover aborted. Older releases of the command-line tool
    /// leave this empty.
    pub starts: TopicOffsets,
}

/// What a failback does to one topic of the old source.
#[derive(Debug, Serialize, Deserialize)]
pub struct Truncation {
    pub topic: String,
    pub id: TopicId,
    /// The offset at which each partition is truncated, and from which it is copied back.
    pub ends: Vec<Offset>,
    /// The partitions that keep none of their records.
    pub afresh: Vec<i32>,
    /// Whether the topic is deleted and created again. Only an older cluster that cannot truncate
    /// it sets this.
    pub is_replaced: bool,
}

/// The amount of data in a range of a topic's offsets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Size {
    /// The number of offsets, which includes markers and records that compaction removed.
    pub records: u64,
    /// The size of one replica, in the local and the remote tier.
    pub bytes: u64,
}

impl Size {
    /// The sum of both sizes.
    pub fn and(self, other: Self) -> Self {
        Self {
            records: self.records.saturating_add(other.records),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }
}

impl Request {
    /// The request's name in the audit log, if it changes anything.
    pub(super) fn change(&self) -> Option<&'static str> {
        matches!(self, Self::Fence { .. }).then_some("FenceMirrorSource")
    }
}

/// Whether a request was refused because of the cluster's release or metadata version.
pub fn is_unsupported(cause: &str) -> bool {
    cause.contains(UNKNOWN_REQUEST) || cause.contains("needs metadata version")
}
