//! Reads and writes the *state topic*, the compacted topic in which pipelines store their state:
//! the positions of sources, the process that owns each source, and the status of each running
//! process (*instance*).
//!
//! A *source* reads an external system into topics, and its named *positions* say how far it has
//! read. A key is `PIPELINE/KIND/NAME`, and a value is JSON. Positions and owners are written in
//! transactions, statuses outside of them.

use super::error::Error;
use super::positions::Positions;
use super::report::Status;
use super::topics;
use crate::limits::connect as limits;
use crate::limits::connect::TRANSACTION_MS;
use bytes::Bytes;
use purlin_base::types::point::PIPELINE_GROUP_PREFIX;
use purlin_client_core::consumer::{Isolation, OffsetQuery, list_offsets};
use purlin_client_core::{
    Cluster, Consumer, ConsumerOptions, Producer, ProducerOptions, ProducerRecord, StartAt,
};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long a dead instance's transaction may keep the stored positions from being read.
const LOAD_WAIT_MS_MAX: u64 = TRANSACTION_MS + 30_000;

/// The topic's name.
pub const STATE_TOPIC: &str = purlin_base::types::point::PIPELINES_TOPIC;

/// The name prefix of the positions that are copies of the offsets of a pipeline's consumer group.
/// They are kept if the cluster would let the group's own offsets expire.
pub(super) const OFFSET_PREFIX: &str = "offset/";

/// The partition count of the state topic. A dead instance's open transaction delays only the
/// pipelines in its partition. This number is part of the format: partitions that are added later
/// stay unused.
const PARTITIONS: i32 = 8;

/// The state topic's `segment.bytes`. Small segments are compacted soon, which keeps the start of a
/// pipeline quick.
const SEGMENT_BYTES: usize = 4 * 1024 * 1024;

/// What a record of the state topic describes.
#[derive(Debug, Clone, Copy)]
pub(super) enum Entry<'a> {
    /// One of a source's positions.
    Position(&'a str),
    /// The token of the one process that may read the source.
    Owner,
    /// The status of the instance with this name.
    Status(&'a str),
}

/// The stored state of one pipeline.
#[derive(Debug, Default)]
pub(super) struct Stored {
    pub(super) positions: Positions,
    /// The token of the one process that may read the source.
    pub(super) owner: Option<String>,
    /// The status of each instance, by its name.
    pub(super) statuses: BTreeMap<String, Status>,
}

impl Stored {
    pub(super) fn is_empty(&self) -> bool {
        self.positions.is_empty() && self.owner.is_none() && self.statuses.is_empty()
    }

    /// Applies one record of the state topic. Unknown kinds are from a later Purlin release, and
    /// are skipped.
    fn apply(&mut self, kind: &str, name: &str, value: Option<&[u8]>) -> serde_json::Result<()> {
        match (kind, value) {
            ("position", Some(json)) => {
                self.positions.insert(name.to_owned(), serde_json::from_slice(json)?);
            }
            ("position", None) => drop(self.positions.remove(name)),
            ("owner", json) => self.owner = json.map(serde_json::from_slice).transpose()?,
            ("status", json) => match json.and_then(|json| serde_json::from_slice(json).ok()) {
                Some(status) => drop(self.statuses.insert(name.to_owned(), status)),
                None => drop(self.statuses.remove(name)),
            },
            _ => {}
        }
        Ok(())
    }
}

/// The name that a pipeline uses both for its consumer group and as its source's transactional id.
pub(super) fn client_name(pipeline: &str) -> String {
    format!("{PIPELINE_GROUP_PREFIX}{pipeline}")
}

/// Builds the record that sets an entry. It does not write it.
pub(super) fn set(pipeline: &str, entry: Entry<'_>, value: &impl Serialize) -> ProducerRecord {
    let json = serde_json::to_vec(value).expect("invariant: stored values have string keys");
    ProducerRecord { value: Some(Bytes::from(json)), ..remove(pipeline, entry) }
}

/// Builds the tombstone of an entry. It does not write it.
pub(super) fn remove(pipeline: &str, entry: Entry<'_>) -> ProducerRecord {
    let key = match entry {
        Entry::Position(name) => format!("{pipeline}/position/{name}"),
        Entry::Owner => format!("{pipeline}/owner/"),
        Entry::Status(instance) => format!("{pipeline}/status/{instance}"),
    };
    ProducerRecord {
        topic: Arc::from(STATE_TOPIC),
        partition: Some(partition_of(pipeline)),
        timestamp_ms: None,
        key: Some(Bytes::from(key)),
        value: None,
        headers: Vec::new(),
    }
}

/// Starts a producer for writes outside transactions.
pub(super) async fn producer(cluster: &Arc<Cluster>) -> Result<Producer, Error> {
    let options = ProducerOptions {
        linger_ms: 0,
        buffer_bytes: limits::PRODUCER_BYTES,
        delivery_timeout_ms: limits::CLIENT_RETRY_MS,
        ..ProducerOptions::default()
    };
    Ok(Producer::start(cluster.clone(), options).await?)
}

/// Writes records outside a transaction, and waits until they are stored.
pub(super) async fn write(
    cluster: &Arc<Cluster>,
    records: Vec<ProducerRecord>,
) -> Result<(), Error> {
    if records.is_empty() {
        return Ok(());
    }
    write_with(&producer(cluster).await?, records).await
}

/// As [`write()`], with a producer that is used again.
pub(super) async fn write_with(
    producer: &Producer,
    records: impl IntoIterator<Item = ProducerRecord>,
) -> Result<(), Error> {
    let mut deliveries = Vec::new();
    for record in records {
        deliveries.push(producer.send(record).await?);
    }
    for delivery in deliveries {
        delivery.wait().await?;
    }
    Ok(())
}

/// Waits until the pipeline has a position whose key begins with `prefix`.
pub(super) async fn await_position(
    cluster: &Arc<Cluster>,
    pipeline: &str,
    prefix: &str,
) -> Result<(), Error> {
    let options = ConsumerOptions {
        isolation: Isolation::ReadUncommitted,
        fetch_bytes_max: limits::FETCH_BYTES,
        patience_ms: limits::CLIENT_RETRY_MS,
        ..ConsumerOptions::default()
    };
    let mut consumer = Consumer::new(cluster.clone(), options);
    consumer.assign(STATE_TOPIC, &[partition_of(pipeline)], StartAt::Latest).await?;
    let positions = load(cluster, pipeline, View::Uncommitted).await?.positions;
    let mut is_found = positions.keys().any(|key| key.starts_with(prefix));
    let start = remove(pipeline, Entry::Position(prefix)).key.unwrap_or_default();
    while !is_found {
        let ended = || Error::Outage(format!("topic {STATE_TOPIC} has no more records"));
        for record in consumer.next().await?.ok_or_else(ended)? {
            let record = record?;
            is_found |=
                record.value.is_some() && record.key.is_some_and(|key| key.starts_with(&start));
        }
    }
    Ok(())
}

fn partition_of(pipeline: &str) -> i32 {
    (crc32c::crc32c(pipeline.as_bytes()) % PARTITIONS as u32) as i32
}

/// The state topic as it is created.
pub(super) fn new_topic(cluster: &Cluster) -> purlin_client_core::admin::NewTopic {
    purlin_client_core::admin::NewTopic {
        name: STATE_TOPIC.to_owned(),
        partitions: Some(PARTITIONS),
        replication_factor: (cluster.snapshot().brokers.len() >= 3).then_some(3),
        configs: vec![
            ("cleanup.policy".to_owned(), "compact".to_owned()),
            ("segment.bytes".to_owned(), SEGMENT_BYTES.to_string()),
        ],
    }
}

/// Creates the state topic, unless it exists.
pub(super) async fn prepare(cluster: &Arc<Cluster>) -> Result<(), Error> {
    verify(&topics::open(cluster, &new_topic(cluster)).await?)
}

/// Rejects a state topic that would lose positions.
pub(super) fn verify(topic: &topics::Topic) -> Result<(), Error> {
    if topic.partitions < PARTITIONS as usize || topic.expires == Some(true) {
        return Err(Error::Fatal(format!(
            "topic {STATE_TOPIC} needs {PARTITIONS} partitions and cleanup.policy=compact; change \
             it with `purlin topic alter`"
        )));
    }
    Ok(())
}

/// How current the loaded state must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum View {
    /// Everything that is committed. Waits for open transactions, since they hide later commits.
    Complete,
    /// What is committed before the first open transaction.
    Stable,
    /// The latest statuses. Positions may be uncommitted.
    Statuses,
    /// Everything, including the records of open and aborted transactions, without waiting. The
    /// result is exact only for entries that are written outside transactions.
    Uncommitted,
}

/// The state of one pipeline.
pub(super) async fn load(
    cluster: &Arc<Cluster>,
    pipeline: &str,
    view: View,
) -> Result<Stored, Error> {
    let mut by_pipeline = read(cluster, &[partition_of(pipeline)], Some(pipeline), view).await?;
    Ok(by_pipeline.remove(pipeline).unwrap_or_default())
}

/// The statuses of all pipelines.
pub(super) async fn load_statuses(
    cluster: &Arc<Cluster>,
) -> Result<BTreeMap<String, Stored>, Error> {
    read(cluster, &Vec::from_iter(0..PARTITIONS), None, View::Statuses).await
}

/// Reads these partitions of the state topic up to their current ends, and returns the state of
/// each pipeline in them, or of the pipeline `only`.
async fn read(
    cluster: &Arc<Cluster>,
    partitions: &[i32],
    only: Option<&str>,
    view: View,
) -> Result<BTreeMap<String, Stored>, Error> {
    let committed = Isolation::ReadCommitted;
    let uncommitted = Isolation::ReadUncommitted;
    let options = ConsumerOptions {
        isolation: if matches!(view, View::Statuses | View::Uncommitted) {
            uncommitted
        } else {
            committed
        },
        fetch_bytes_max: limits::FETCH_BYTES,
        patience_ms: limits::CLIENT_RETRY_MS,
        ..ConsumerOptions::default()
    };
    let mut consumer = Consumer::new(cluster.clone(), options);
    match consumer.assign(STATE_TOPIC, partitions, StartAt::Earliest).await {
        // A caller with this view has just created the topic, so "unknown" means that the broker's
        // metadata is stale. An empty state would be mistaken for a first run, so this returns an
        // error that is retried.
        Err(error @ purlin_client_core::Error::UnknownTopic { .. }) if view == View::Complete => {
            return Err(Error::Outage(error.to_string()));
        }
        Err(purlin_client_core::Error::UnknownTopic { .. }) => return Ok(BTreeMap::new()),
        result => result?,
    }
    let up_to = if view == View::Stable { committed } else { uncommitted };
    let ends = list_offsets(cluster, STATE_TOPIC, partitions, OffsetQuery::Latest, up_to).await?;
    // Reading stops at the current ends. If a key is written again meanwhile, compaction may remove
    // its old record, and the new one lies beyond the end, so the key is missed. That is harmless:
    // nobody writes the positions once earlier owners are fenced, and statuses are written again
    // soon.
    for (partition, end) in ends {
        consumer.stop_at(STATE_TOPIC, partition, end);
    }
    let mut by_pipeline: BTreeMap<String, Stored> = BTreeMap::new();
    let wait = Duration::from_millis(LOAD_WAIT_MS_MAX);
    let blocked = |_| {
        Error::Outage(format!("an open transaction blocks {STATE_TOPIC}; see `purlin txn list`"))
    };
    while let Some(batch) = tokio::time::timeout(wait, consumer.next()).await.map_err(blocked)?? {
        for record in batch {
            let record = record?;
            let key = record.key.as_deref().and_then(|key| std::str::from_utf8(key).ok());
            let Some((pipeline, rest)) = key.and_then(|key| key.split_once('/')) else { continue };
            let Some((kind, name)) = rest.split_once('/') else { continue };
            if only.is_some_and(|only| only != pipeline)
                || (view == View::Statuses && kind != "status")
            {
                continue;
            }
            let stored = by_pipeline.entry(pipeline.to_owned()).or_default();
            stored.apply(kind, name, record.value.as_deref()).map_err(|error| {
                Error::Fatal(format!(
                    "{STATE_TOPIC}-{} at offset {} holds a malformed {kind}: {error}",
                    record.partition, record.offset
                ))
            })?;
        }
    }
    by_pipeline.retain(|_, stored| !stored.is_empty());
    Ok(by_pipeline)
}
