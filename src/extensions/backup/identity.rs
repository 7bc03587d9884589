//! Identifies topics that have no id, as in Kafka with an inter-broker protocol before 2.8. A
//! backup stores such a topic under an id that is made from its name, so only its records show
//! whether it was recreated.

use super::chunk::ChunkReader;
use super::format::{Partition, Snapshot, Topic};
use super::source::{FetchOutcome, Source};
use super::{Error, Session, Store};
use purlin_base::protocol::records::{BatchHeader, BatchIter};
use purlin_base::types::restore::placeholder_topic_id;
use purlin_base::types::{Offset, TopicId};
use purlin_client_core::cluster::TopicInfo;
use purlin_records::copying::overlapping;

/// The id under which a backup keeps the topic.
pub(super) fn saved_id(topic: &TopicInfo) -> TopicId {
    if topic.id.is_zero() { placeholder_topic_id(&topic.name) } else { topic.id }
}

impl Topic {
    /// The id that the topic had in its cluster, which may be zero.
    pub(super) fn source_id(&self) -> TopicId {
        if self.id == placeholder_topic_id(&self.name) { TopicId::ZERO } else { self.id }
    }
}

/// Keeps the new snapshot `plan` from reusing the record files (chunks) of a topic that was
/// recreated since the earlier snapshot `base`. For each partition of a topic without an id, one
/// saved batch is compared with the source's batch at that offset. If the two differ, the
/// partition's chunks are dropped from `base`.
pub(super) async fn drop_chunks_of_recreated_topics(
    session: &Session<'_>,
    store: &Store,
    plan: &Snapshot,
    base: &mut Snapshot,
) -> Result<(), Error> {
    for saved in base.topics.iter_mut().filter(|topic| topic.source_id().is_zero()) {
        let Some(topic) = plan.topics.iter().find(|topic| topic.id == saved.id) else { continue };
        for ((index, old), current) in (0..).zip(&mut saved.partitions).zip(&topic.partitions) {
            let saved_batch =
                match last_chunk_first_batch(store, topic.id, index, old, current.start).await {
                    Err(Error::Corrupt { .. }) => None,
                    saved_batch => saved_batch?,
                };
            let offset = saved_batch
                .as_ref()
                .map(|batch| batch.base_offset)
                .filter(|offset| *offset < current.end);
            let live_batch = match Source::new(session, topic, index).fetch(None, offset, 1).await {
                Ok(FetchOutcome::Batches(batches)) => BatchHeader::parse(&batches.bytes).ok(),
                // A failed fetch counts as a mismatch. If the failure lasts, copying the partition
                // reports it.
                _ => None,
            };
            if saved_batch
                .zip(live_batch)
                .is_none_or(|(saved_batch, live_batch)| saved_batch.crc != live_batch.crc)
            {
                *old = Partition::new(current.start, current.end, current.read_ms);
            }
        }
    }
    Ok(())
}

/// Searches the partition's last chunk for the first batch that begins at or after `start`. That is
/// the source's log start offset, so the source should still have the batch.
async fn last_chunk_first_batch(
    store: &Store,
    topic: TopicId,
    index: i32,
    saved: &Partition,
    start: Offset,
) -> Result<Option<BatchHeader>, Error> {
    let Some(chunk) = saved.chunks.last() else { return Ok(None) };
    let mut reader = ChunkReader::open(store, topic, index, chunk).await?;
    while let Some(batches) = reader.next_batches().await? {
        let mut headers = BatchIter::new(overlapping(&batches, start..chunk.next).0).flatten();
        if let Some((header, _)) = headers.find(|(header, _)| header.base_offset >= start) {
            return Ok(Some(header));
        }
    }
    Ok(None)
}
