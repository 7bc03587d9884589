//! Finds the local partitions of topics for handlers, and knows which topics are internal.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::kafka::activity::Counts;
use crate::kafka::context::Context;
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{PartitionId, PartitionIndex, TopicId, TopicName, TopicPartition};
use purlin_coordinator::{OFFSETS_TOPIC, SCHEMAS_TOPIC, SHARE_STATE_TOPIC};
use purlin_metadata::Image;
use purlin_metadata::state::Topic;
use purlin_replication::partition::{Appended, Partition};

/// Milliseconds that an administrative request waits at most for its effect.
const ADMIN_WAIT_MS_MAX: i32 = 120_000;

/// Topics that belong to the cluster itself: clients may read them, not write them, and asking
/// about them never creates them.
pub(crate) const INTERNAL_TOPICS: [&str; 4] =
    [OFFSETS_TOPIC, "__transaction_state", SHARE_STATE_TOPIC, SCHEMAS_TOPIC];

/// The topic of the Raft log in Kafka; nobody may have a topic of that name.
pub(crate) const CLUSTER_METADATA_TOPIC: &str = "__cluster_metadata";

/// The client id under which Kafka's own tools write to internal topics.
const ADMIN_CLIENT_ID: &str = "__admin_client";

/// How often a request polls a partition that cannot wake it. A partition wakes only a limited
/// number of waiting requests (watchers).
pub(crate) const UNWATCHED_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The longest wait for a node to open the partitions that it was assigned.
const OPEN_PARTITIONS_WAIT: Duration = Duration::from_secs(2);

/// Every operation that exists on a topic, as bits (KIP-430): read, write, create, delete, alter,
/// describe, describe configs, alter configs. Without access control everything is allowed.
pub(crate) const TOPIC_OPERATIONS: i32 =
    1 << 3 | 1 << 4 | 1 << 5 | 1 << 6 | 1 << 7 | 1 << 8 | 1 << 10 | 1 << 11;

/// Every operation that exists on the cluster: create, alter, describe, cluster action, describe
/// configs, alter configs, idempotent write.
pub(crate) const CLUSTER_OPERATIONS: i32 =
    1 << 5 | 1 << 7 | 1 << 8 | 1 << 9 | 1 << 10 | 1 << 11 | 1 << 12;

/// Whether a topic belongs to the cluster itself.
pub(crate) fn is_internal(name: &str) -> bool {
    INTERNAL_TOPICS.contains(&name)
}

/// Whether only its coordinator may create this topic, and nobody may delete it. After a deletion,
/// the registry would issue the same schema ids again, and the share coordinator the same tokens,
/// with which it fences the earlier owners of a share-partition.
pub(crate) fn is_protected(name: &str) -> bool {
    [SHARE_STATE_TOPIC, SCHEMAS_TOPIC].contains(&name)
}

/// Whether this client may write to an internal topic.
pub(crate) fn may_write_internal(client_id: Option<&Str>) -> bool {
    client_id.is_some_and(|id| id.as_str() == ADMIN_CLIENT_ID)
}

/// What one request has appended to one topic.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    records: u64,
    bytes: u64,
}

impl Traffic {
    /// Adds one append, and returns its counts. A duplicate has none.
    pub(crate) fn add(&mut self, appended: &Appended, bytes: u64) -> Counts {
        if appended.duplicate {
            return Counts::default();
        }
        let records = appended.last_offset.0.abs_diff(appended.base_offset.0) + 1;
        self.records += records;
        self.bytes += bytes;
        Counts { bytes_in: bytes, records_in: records, ..Counts::default() }
    }

    /// Adds the counts to the topic's produce metrics.
    pub(crate) fn record(self, topic: &TopicName) {
        if self.records > 0 {
            purlin_base::metrics::produced(topic.as_str(), self.records, self.bytes);
        }
    }
}

/// A partition by name, if the name could be a topic's at all.
pub(crate) fn topic_partition(name: &str, index: PartitionIndex) -> Option<TopicPartition> {
    Some(TopicPartition::new(TopicName::new(name).ok()?, index))
}

/// The local replica of a partition, or the error that makes the client look elsewhere.
pub(crate) fn local_replica(
    context: &Context,
    image: &Image,
    partition: &TopicPartition,
) -> Result<Arc<Partition>, ErrorCode> {
    let topic = image.topic_by_name(partition.topic.as_str());
    local_replica_in(context, topic.ok_or(ErrorCode::UnknownTopicOrPartition)?, partition.partition)
}

/// As [`local_replica`], for a topic that is resolved already.
pub(crate) fn local_replica_in(
    context: &Context,
    topic: &Topic,
    index: PartitionIndex,
) -> Result<Arc<Partition>, ErrorCode> {
    local_replica_by_id(context, topic.id, topic.partition_count(), index)
}

/// Finds the local replica by topic id, because a deleted topic of the same name may still be here.
pub(crate) fn local_replica_by_id(
    context: &Context,
    id: TopicId,
    partition_count: usize,
    index: PartitionIndex,
) -> Result<Arc<Partition>, ErrorCode> {
    if !usize::try_from(index.0).is_ok_and(|index| index < partition_count) {
        return Err(ErrorCode::UnknownTopicOrPartition);
    }
    context.partitions.by_id(id, index).ok_or(ErrorCode::NotLeaderOrFollower)
}

/// As [`local_replica`], for a name from a request.
pub(crate) fn local_replica_by_name(
    context: &Context,
    image: &Image,
    name: &str,
    index: PartitionIndex,
) -> Result<Arc<Partition>, ErrorCode> {
    let partition = topic_partition(name, index).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    local_replica(context, image, &partition)
}

/// The deadline of an administrative request that waits for its effect: the client's timeout,
/// capped at `ADMIN_WAIT_MS_MAX`.
pub(crate) fn admin_deadline(timeout_ms: i32) -> Instant {
    let wait_ms = timeout_ms.clamp(0, ADMIN_WAIT_MS_MAX).unsigned_abs();
    Instant::now() + Duration::from_millis(u64::from(wait_ms))
}

/// Waits until this node has taken the leadership that it was given.
async fn wait_until_leader(partition: &Partition, deadline: Instant) {
    let wake = Arc::new(Notify::new());
    let watch = partition.watch(Arc::clone(&wake));
    while !partition.is_leader() && Instant::now() < deadline {
        // Without a watch, the partition has too many watchers already, so poll it.
        let until = if watch.is_some() {
            deadline
        } else {
            deadline.min(Instant::now() + UNWATCHED_POLL_INTERVAL)
        };
        let _ = timeout_at(until, wake.notified()).await;
    }
}

/// Waits until the leaders of these topics' partitions serve them, or have failed to open them. A
/// wait that runs out is no error: the topic is there, and clients look again.
pub(crate) async fn wait_until_served(context: &Context, names: &[String], deadline: Instant) {
    let image = context.metadata.image();
    // `wait_reconciled` waits until a node has tried to open the partitions that it is assigned as
    // of this many applied metadata entries.
    let applied_count = image.applied_count();
    let mut led_locally = Vec::new();
    let mut others = BTreeSet::new();
    for topic in names.iter().filter_map(|name| image.topic_by_name(name)) {
        for (index, state) in topic.partitions() {
            match state.leader {
                Some(leader) if leader != context.node_id => drop(others.insert(leader)),
                Some(_) => led_locally.push(PartitionId::new(topic.id, index)),
                None => {}
            }
        }
    }
    let all_led = async {
        for id in led_locally {
            if let Some(replica) =
                context.partitions.wait_for(id.topic_id, id.partition, deadline).await
            {
                wait_until_leader(&replica, deadline).await;
            }
        }
    };
    // The wait also ends once this node has tried to open all its new partitions, because waiting
    // cannot help one that did not open, or was moved or deleted.
    let all_attempted = async {
        while !context
            .metadata
            .wait_reconciled(context.node_id, applied_count, OPEN_PARTITIONS_WAIT)
            .await
        {
            tokio::time::sleep(UNWATCHED_POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        () = all_led => {}
        () = all_attempted => {}
    }
    let within = deadline.saturating_duration_since(Instant::now());
    join_all(others.iter().map(|leader| {
        // The wait is short, because an unresponsive leader should not use up the request's whole
        // timeout.
        context.metadata.wait_reconciled(*leader, applied_count, within.min(OPEN_PARTITIONS_WAIT))
    }))
    .await;
}
