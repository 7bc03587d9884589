//! The producer state as it is stored in `recovery-checkpoint`, the file that lets recovery resume
//! inside a segment. Unlike Kafka's snapshot, it keeps each producer's recent batches and last
//! abort, and the ended transactions.

use super::{BatchMetadata, Producer, Producers};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use serde::{Deserialize, Serialize};

/// The state of all producers of one log. It is part of a file format, so the order of the fields
/// is fixed.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StoredProducers {
    producers: Vec<Row>,
    /// The ended transactions whose commit or abort marker may not be below the high watermark yet.
    /// Each is the marker's offset and the transaction's first offset.
    ended: Vec<(Offset, Offset)>,
}

/// The state of one producer.
#[derive(Debug, Serialize, Deserialize)]
struct Row {
    id: ProducerId,
    epoch: ProducerEpoch,
    coordinator_epoch: i32,
    timestamp: TimestampMs,
    transaction_start: Option<Offset>,
    /// The producer's batches below this offset were aborted.
    aborted_upto: Offset,
    /// The producer's recent batches, each as its first and last sequence, its first and last
    /// offset, and its timestamp.
    batches: Vec<(Sequence, Sequence, Offset, Offset, TimestampMs)>,
}

impl Producers {
    pub(crate) fn to_stored(&self) -> StoredProducers {
        let batch = |metadata: &BatchMetadata| {
            let BatchMetadata {
                first_sequence,
                last_sequence,
                first_offset,
                last_offset,
                timestamp,
            } = *metadata;
            (first_sequence, last_sequence, first_offset, last_offset, timestamp)
        };
        let rows = self.rows().map(|(id, producer)| Row {
            id,
            epoch: producer.epoch,
            coordinator_epoch: producer.coordinator_epoch,
            timestamp: producer.timestamp,
            transaction_start: producer.transaction_start,
            aborted_upto: producer.aborted_upto,
            batches: producer.batches.iter().map(batch).collect(),
        });
        StoredProducers {
            producers: rows.collect(),
            ended: self.ended.clone().into_iter().collect(),
        }
    }

    pub(crate) fn from_stored(stored: StoredProducers, now: TimestampMs) -> Self {
        let mut restored =
            Self { ended: stored.ended.into_iter().collect_tree(), ..Self::default() };
        let batch = |(first_sequence, last_sequence, first_offset, last_offset, timestamp)| {
            BatchMetadata { first_sequence, last_sequence, first_offset, last_offset, timestamp }
        };
        for row in stored.producers {
            restored.open.extend(row.transaction_start.map(|first| (first, row.id)));
            let producer = Producer {
                coordinator_epoch: row.coordinator_epoch,
                timestamp: row.timestamp,
                transaction_start: row.transaction_start,
                aborted_upto: row.aborted_upto,
                batches: row.batches.into_iter().map(batch).collect(),
                ..Producer::new(row.epoch, now)
            };
            // An HTTP write's idempotency key is stored as a producer. Such rows go to `keys`, and
            // real producers to `by_id`.
            if !restored.keys.insert_if_key(row.id, &producer) {
                restored.by_id.get_or_insert(row.id, producer);
            }
        }
        // A row without a producer id records that the log has markers of expired producers.
        restored.had_markers = restored.by_id.remove(&ProducerId::NONE).is_some();
        restored
    }
}
