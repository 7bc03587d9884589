//! What the Kafka request handlers ask of tiered storage. Extensions implement these traits, so the
//! broker does not depend on any object store.
//!
//! The *bucket* is the cluster's object store. A *restore point* is a state of the cluster, as of
//! one moment, that can be restored from the bucket.

use futures::future::BoxFuture;
use purlin_base::types::tier::{Attachment, Effects, Resolution};
use purlin_base::types::{Offset, PartitionIndex, TopicId, TopicPartition};
use purlin_metadata::Image;
use purlin_metadata::state::Topic;
use purlin_metadata::state::receipts::Receipts;
use purlin_replication::partition::Partition;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long a fetch without any records waits for a download from the bucket, even if it asked for
/// a shorter wait.
pub(crate) const FETCH_WAIT_MS: u64 = 500;

/// The most tiered partitions of one ListOffsets request that are looked up at once.
pub const LOOKUPS_MAX: usize = 32;

/// The suffix of topics from which Kafka Streams deletes consumed records twice a minute. Nobody
/// needs to undo those deletions, and saving the records would cost an upload or a restore point
/// each time.
const PURGED_SUFFIX: &str = "-repartition";

/// Serves the requests that concern the bucket.
pub trait TieredStorage: std::fmt::Debug + Send + Sync {
    /// Restores a partition from records that another cluster has uploaded to the bucket. Those
    /// records become the beginning of the partition's log.
    fn attach<'a>(
        &'a self,
        partition: &'a Arc<Partition>,
        attachment: &'a Attachment,
    ) -> BoxFuture<'a, Result<(), TierError>>;

    /// Has the cluster take a restore point. Returns whether that succeeded in time.
    fn take_restore_point(&self) -> BoxFuture<'_, bool>;

    /// Applies the operator's `choice` when the bucket holds later uploads than the cluster's
    /// metadata knows of, as after the nodes' disks were restored from a snapshot. Returns the
    /// effects.
    fn resolve(
        &self,
        choice: Resolution,
        is_dry_run: bool,
    ) -> BoxFuture<'_, Result<Effects, TierError>>;

    /// The bytes that still await upload, for each tiered partition that this node leads.
    fn pending_bytes(&self) -> BTreeMap<TopicPartition, u64>;
}

/// Why tiered storage did not serve a request. Each variant holds the message for the client.
#[derive(Debug)]
pub enum TierError {
    /// The same request may succeed later.
    Retriable(String),
    /// An operator has to act.
    Refused(String),
}

/// Uploads records to the bucket before they are deleted, whichever nodes lead their partitions.
pub trait Saver: std::fmt::Debug + Send + Sync {
    /// Uploads what `removals` would delete, for at most `within`. Returns a receipt per topic,
    /// which says what the bucket still lacks. The caller stores the receipts in the metadata
    /// before it deletes the records.
    fn save(
        self: Arc<Self>,
        removals: Vec<Removal>,
        within: Duration,
    ) -> BoxFuture<'static, Receipts>;
}

/// What a deletion takes from one partition. It is serialised between nodes, so the order of its
/// fields must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Removal {
    pub topic: TopicId,
    pub index: PartitionIndex,
    /// The offset below which records are deleted, or `None` if the whole topic is deleted.
    pub upto: Option<Offset>,
}

impl Removal {
    /// The removals that deleting the whole topic causes, one for each partition.
    pub fn of_topic(topic: &Topic) -> Vec<Self> {
        topic.partitions().map(|(index, _)| Self { topic: topic.id, index, upto: None }).collect()
    }

    /// Whether the records should be uploaded first, so that this deletion can be undone.
    pub fn is_undoable(&self, image: &Image) -> bool {
        image.topic_by_id(self.topic).is_some_and(|topic| {
            let is_purge = self.upto.is_some() && topic.name.as_str().ends_with(PURGED_SUFFIX);
            image.uses_bucket(topic) && !is_purge && image.running_restore(&topic.name).is_none()
        })
    }
}
