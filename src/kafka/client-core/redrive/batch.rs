//! Writes one batch of a redrive, which sends a share group's dead letters (the records that it
//! gave up on) back to their source partition, the target. Before writing, a run of the redrive
//! stores an `Intent` that describes the batch. Each batch has its own producer epoch, by which a
//! later run can find it, or send it again without a duplicate.

use super::log::{Log, StoredRecord};
use crate::consumer::Isolation;
use crate::partition::TopicPartition;
use crate::writer::{self, WriteOutcome};
use crate::{Cluster, Error};
use bytes::Bytes;
use purlin_admin_api::redrive::{Intent, Producer};
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::records::{BatchBuilder, Compression};
use purlin_base::types::delays::{DELIVER_AT, Due};
use purlin_base::types::{Offset, Sequence};
use std::sync::Arc;

/// A broker's refusal of a batch.
pub(super) struct Refusal {
    pub(super) cause: Error,
    /// The indexes of the records at fault, if the broker names them.
    pub(super) invalid_records: Vec<i32>,
}

impl Refusal {
    /// Whether the batch was refused because a later run of the redrive has taken it over. Such a
    /// refusal does not mean that the records are invalid.
    pub(super) fn is_superseded_by_later_run(&self) -> bool {
        use ErrorCode::{InvalidProducerEpoch, OutOfOrderSequenceNumber};
        matches!(self.cause.code(), Some(InvalidProducerEpoch | OutOfOrderSequenceNumber))
    }
}

/// Builds the intent to write the dead letters at the offsets `letters` to `target`, at or after
/// its current end.
pub(super) async fn build_intent(
    cluster: &Arc<Cluster>,
    target: &TopicPartition,
    producer: Producer,
    letters: Vec<Offset>,
) -> Result<Intent, Error> {
    let min_offset = Log::open(cluster, target, Isolation::ReadUncommitted).await?.offsets().end;
    Ok(Intent::new(target.clone(), producer, min_offset, letters))
}

/// Whether the intent's target partition exists.
pub(super) async fn has_target(cluster: &Arc<Cluster>, intent: &Intent) -> Result<bool, Error> {
    match cluster.require_topic(&intent.target.0).await {
        Ok(topic) => Ok(topic.partition(intent.target.1).is_some()),
        Err(Error::UnknownTopic { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Searches the target for the intent's batch, and returns its number of records if it is there.
pub(super) async fn search(
    cluster: &Arc<Cluster>,
    intent: &Intent,
) -> Result<Option<usize>, Error> {
    if !has_target(cluster, intent).await? {
        return Ok(None);
    }
    let mut consumer = Log::open(cluster, &intent.target, Isolation::ReadUncommitted)
        .await?
        .consumer(intent.min_offset)
        .await?;
    while let Some(batch) = consumer.next().await? {
        if batch.header.is_from(intent.producer) {
            let count = batch.header.next_offset().since(batch.header.base_offset);
            return Ok(count.try_into().ok());
        }
    }
    Ok(None)
}

/// Writes the batch, and returns the refusal if there is one. After an error, the batch may or may
/// not be written.
pub(super) async fn write(
    cluster: &Arc<Cluster>,
    intent: &Intent,
    records: &[StoredRecord],
) -> Result<Option<Refusal>, Error> {
    let compression =
        records.iter().map(|record| record.1).find(|compression| *compression != Compression::None);
    let mut batch = BatchBuilder::new(compression.unwrap_or(Compression::None));
    batch.set_producer(intent.producer.0, intent.producer.1, Sequence(0));
    // The records get a new timestamp, or retention might delete them at once.
    let now = SystemClock.now();
    for (record, _) in records {
        // A malformed header for delayed delivery is dropped. Older releases stored such headers,
        // but the leader now refuses them.
        let mut headers = record.headers.clone();
        headers.retain(|header| {
            header.key != DELIVER_AT || Due::of(header.value.as_deref()) != Due::Malformed
        });
        batch.append(now, record.key.as_deref(), record.value.as_deref(), &headers);
    }
    let batch = batch.build();
    let mut retry = cluster.retry();
    loop {
        match produce(cluster, intent, batch.clone()).await {
            Err(error) => retry.after(error).await?,
            outcome => return outcome,
        }
        // A failed refresh is ignored, because the next attempt fails too if the cluster stays
        // unreachable.
        let _ = cluster.refresh(Some(&[&intent.target.0])).await;
    }
}

/// Sends the batch to the target's leader once, and returns the refusal if there is one.
async fn produce(
    cluster: &Cluster,
    intent: &Intent,
    batch: Bytes,
) -> Result<Option<Refusal>, Error> {
    let (name, index) = &intent.target;
    let error = |code| writer::write_error(name, *index, code, None);
    let known = cluster.topic(name).zip(cluster.leader(name, *index));
    let (topic, (node, _)) = known.ok_or_else(|| error(ErrorCode::LeaderNotAvailable))?;
    let timeout_ms = i32::try_from(cluster.options().request_timeout_ms / 2).unwrap_or(i32::MAX);
    let request = writer::single_partition_request(name, topic.id, *index, batch, timeout_ms);
    let response = cluster.broker(node).await?.call(&request).await?;
    let result =
        writer::results(&response).next().ok_or_else(|| error(ErrorCode::UnknownServerError))?;
    match result.outcome() {
        WriteOutcome::Written { .. } | WriteOutcome::Duplicate => Ok(None),
        WriteOutcome::TooLarge | WriteOutcome::InvalidRecords | WriteOutcome::SequenceError
            if result.code() != ErrorCode::UnknownProducerId =>
        {
            Ok(Some(Refusal {
                cause: result.error(name),
                invalid_records: result.invalid_records(),
            }))
        }
        _ => Err(result.error(name)),
    }
}
