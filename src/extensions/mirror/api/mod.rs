//! The requests of `purlin mirror`, and their replies. They travel as JSON in DescribeCluster.
//!
//! A mirror copies topics from a source cluster. A cut-over ends the copying and makes the topics
//! writable: a promotion is a planned one, and a failover an unplanned one.

pub(crate) mod items;

pub use super::api::items::{
    GAP_SEPARATOR, Item, ItemState, Readiness, Scope, check_waiver, how_to_waive,
};
pub use purlin_metadata::state::mirror::{Login, Settings};

use crate::limits::COMMAND_TIMEOUT;
use bytes::Bytes;
use purlin_admin_api::tags::MIRROR_TAG;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::{Offset, TopicId};
use purlin_client_core::{Cluster, Error, requests};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// The name of the gap that is reported while the mirror is paused or cannot reach its source. A
/// gap is an item (a thing to copy, such as a topic or an ACL) that is left out or lags.
pub const SOURCE_ITEM: &str = "source";

/// A placeholder in the refusal of a failback, which makes the old source a mirror of this cluster.
/// It stands for the flag with the old source's address, which only the command line knows.
pub const OLD_SOURCE_FLAG: &str = "-b OLD_SOURCE";

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Request {
    pub(super) mirror: String,
    pub(super) command: Command,
}

/// What a request asks for. An empty list of topics or patterns means all topics. Unless noted, the
/// reply is empty.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// Replies with a [`Description`] of each mirror, without partitions.
    List,
    /// Replies with the mirror's [`Description`].
    Describe,
    /// Replies with the [`Lineage`] of each topic that has one.
    Lineages,
    /// Replies with the ACLs, users and group configs that the mirror has added.
    Access,
    /// Replies with the keys of the memberships (of users in ACL groups) that the mirror has added.
    AddedMemberships,
    /// Replies with the number of partitions of each topic that the mirror should have now.
    Expected,
    /// Creates the mirror, unless it is a dry run. Replies with a [`Report`].
    Create {
        settings: Settings,
        dry_run: bool,
    },
    Update(Update),
    Pause,
    Resume,
    Delete,
    /// Copies topics and groups now. Replies with what could not be copied.
    Sync,
    /// The older form of `VerifyRecords`, which is sent only to a cluster whose release lacks
    /// `Readiness`. This release refuses it.
    Verify(i32),
    /// Starts or continues the [`Verification`] with this id. It covers the topics that match these
    /// patterns.
    VerifyRecords(i32, Vec<String>),
    /// Replies with a [`Readiness`]. The stored waivers apply in addition to those of the scope.
    Readiness(Scope),
    /// Adds and removes the mirror's stored waivers. A waiver lets a cut-over go ahead although an
    /// item, such as a topic or an ACL, is left out or lags.
    Waive {
        add: Vec<String>,
        remove: Vec<String>,
    },
    /// Promotes the topics that match these patterns.
    Promote(Vec<String>),
    /// Fails over the topics that match these patterns.
    Failover(Vec<String>),
    /// A failover with an explicit choice of whether to fence the source, which makes it refuse
    /// writes. The choice also applies to matching topics that have already failed over.
    FailoverWith {
        patterns: Vec<String>,
        fences_source: bool,
    },
    /// One of the requests that `mirror::site` defines, which concern both clusters.
    Site(super::site::Request),
    /// Makes a source refuse writes to these topics, because they move to the cluster `to`. If `to`
    /// is `None`, the source accepts writes again. Replies with the topics' end offsets.
    Move {
        topics: Vec<TopicId>,
        to: Option<String>,
    },
    /// Makes a former source truncate the moved topics at their forks (the offsets at which the
    /// copying ended), and mirror them back. Replies with the partitions that keep no records, and
    /// are copied again from the start.
    Failback {
        settings: Settings,
        /// The id that the cluster to mirror from must have.
        cluster: String,
        forks: Vec<(TopicId, Vec<Offset>)>,
        /// By topic and partition, the offset from which readers may see different records in the
        /// two clusters.
        #[serde(default)]
        starts: super::site::TopicOffsets,
        dry_run: bool,
    },
}

/// Changes to a mirror's settings. A field that is `None` stays as it is.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Update {
    /// The address of the source cluster.
    pub from: Option<String>,
    pub login: Option<Login>,
    pub patterns: Option<Vec<String>>,
    /// The limit in bytes per second, over all nodes. Zero lifts it.
    pub max_rate: Option<u64>,
    /// Whether ACLs and users are not copied.
    pub without_access: Option<bool>,
    pub without_schemas: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
/// The state of a partition, a topic or a mirror. A topic or mirror takes the greatest of its
/// parts' states, in the order of the variants.
pub enum State {
    Promoted,
    FailedOver,
    Mirroring,
    /// The last attempt to copy failed, and the mirror keeps trying.
    Failing,
    Paused,
    /// The copy has stopped, because copying further could mix two different histories.
    Stopped,
    FailingBack,
    /// A promotion has begun, and the copy has not ended yet.
    Promoting,
    /// The copying has ended, but the cut-over is not complete, so clients cannot write yet.
    CuttingOver,
}

impl State {
    /// Whether the cut-over is complete, so that clients can write.
    pub fn is_open(self) -> bool {
        self <= Self::FailedOver
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Description {
    pub name: String,
    pub state: State,
    /// The address of the source cluster.
    pub from: String,
    /// The id of the source cluster.
    pub source_cluster: String,
    pub patterns: Vec<String>,
    pub max_rate: Option<u64>,
    /// Whether ACLs and users are not copied.
    pub without_access: bool,
    pub without_schemas: bool,
    #[serde(flatten)]
    pub lag: Lag,
    /// Sentences that say whether the source refuses writes to the topics that have failed over.
    #[serde(default)]
    pub fences: Vec<String>,
    /// Why the last promotion changed nothing.
    pub refusal: Option<String>,
    pub problems: Vec<String>,
    pub topics: Vec<TopicRow>,
    /// The state of the items. Older releases send neither this, nor `waivers` and `failover_gaps`.
    pub readiness: Option<Readiness>,
    #[serde(default)]
    pub waivers: Vec<String>,
    /// The items that were left out or lagged at the time of a failover.
    #[serde(default)]
    pub failover_gaps: Vec<Item>,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Lag {
    /// The number of offsets between the copy's end and the source's last known end.
    pub lag_records: u64,
    /// The copy has all that the source had this long ago.
    pub lag_seconds: f64,
}

impl Lag {
    /// Combines two lags: the records add up, and the longer time counts.
    pub fn and(self, other: Self) -> Self {
        Self {
            lag_records: self.lag_records.saturating_add(other.lag_records),
            lag_seconds: self.lag_seconds.max(other.lag_seconds),
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct TopicRow {
    pub topic: String,
    pub source_topic_id: String,
    pub state: State,
    #[serde(flatten)]
    pub lag: Lag,
    /// Whether the promotion made the source refuse writes.
    pub is_source_fenced: bool,
    pub partition_count: usize,
    pub partitions: Vec<PartitionRow>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct PartitionRow {
    pub partition: i32,
    pub state: State,
    /// The offset up to which the partition has been copied.
    pub copied: Offset,
    pub source_end: Option<Offset>,
    #[serde(flatten)]
    pub lag: Lag,
    /// Whether the copy has reached the source's end at least once.
    pub has_caught_up: bool,
    /// The offset at which the copying ended, once it has.
    pub fork: Option<Offset>,
    /// The first offsets of the transactions that the cut-over aborted.
    pub aborted: Vec<Offset>,
    pub problem: Option<String>,
}

/// The clusters that a topic was mirrored from, and whether it is mirrored or has moved now.
#[derive(Debug, Serialize, Deserialize)]
pub struct Lineage {
    pub topic: TopicId,
    pub clusters: BTreeSet<String>,
    pub is_mirrored: bool,
    /// Why the topic refuses writes, if it does.
    pub refusal: Option<String>,
    /// If the topic has moved to another cluster: the name of the mirror, and that cluster's id.
    pub moved: Option<(String, String)>,
}

/// What a mirror would copy, and what not.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    pub source_cluster: String,
    pub topics: Vec<TopicSize>,
    pub groups: usize,
    pub acls: usize,
    pub schemas: usize,
    pub not_copied: Vec<String>,
    /// The items that are not copied and that block a cut-over.
    #[serde(default)]
    pub gaps: Vec<Item>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct TopicSize {
    pub topic: String,
    pub partitions: usize,
    /// The number of offsets, which includes markers and records that compaction removed.
    pub records: u64,
    /// The size of one replica, with the records that only the source's object store has.
    pub bytes: Option<u64>,
    /// Whether `bytes` is estimated, because Kafka does not report the size of its remote tier.
    #[serde(default)]
    pub is_estimate: bool,
}

/// The progress and result of comparing the copied records with the source's.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Verification {
    pub is_done: bool,
    pub partitions: usize,
    pub records: u64,
    pub differences: Vec<String>,
}

/// Sends a command once. A refusal has the code `INVALID_REQUEST`, or says that a right is missing.
pub async fn send_command<T: DeserializeOwned>(
    cluster: &Cluster,
    mirror: &str,
    command: Command,
) -> Result<T, Error> {
    let json = exchange(cluster, Request { mirror: mirror.to_owned(), command }).await?;
    match serde_json::from_slice::<Result<T, (i16, String)>>(&json) {
        Ok(reply) => reply.map_err(|(code, cause)| {
            Error::refused("mirror", ErrorCode::from_i16(code), Some(&cause))
        }),
        Err(_) => Err(Error::refused(
            "mirror",
            ErrorCode::UnsupportedVersion,
            Some("the cluster is not a Purlin release with mirrors"),
        )),
    }
}

async fn exchange(cluster: &Cluster, requested: Request) -> Result<Bytes, Error> {
    let request = requests::command(MIRROR_TAG, &requested);
    let connection = cluster.any_connection().await?;
    let response = cluster
        .unless_gone(
            &connection,
            Vec::new,
            connection.call_within(&request, COMMAND_TIMEOUT + Duration::from_secs(5), i16::MAX),
        )
        .await?;
    Ok(response.unknown_tagged_fields.get(MIRROR_TAG).cloned().unwrap_or_default())
}
