//! The format of a dead letter (KIP-1191): the record that is written to a dead-letter topic when a
//! share group gives up a record. Its headers name the original record.

use super::state::{Cause, DeadLetter};
use bytes::Bytes;
use purlin_base::limits::DECOMPRESSED_BYTES_MAX;
use purlin_base::protocol::records::{
    BatchError, BatchHeader, BatchIter, Header, Record, decode_records,
};
use purlin_base::types::{Offset, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

const PREFIX: &str = "__dlq.errors.";
const TOPIC: &str = "__dlq.errors.topic";
const PARTITION: &str = "__dlq.errors.partition";
const OFFSET: &str = "__dlq.errors.offset";
const GROUP: &str = "__dlq.errors.group";
const DELIVERY_COUNT: &str = "__dlq.errors.delivery.count";
const MESSAGE: &str = "__dlq.errors.message";
/// This header is not in Kafka. It distinguishes the original record's topic from a later topic of
/// the same name.
const TOPIC_ID: &str = "__dlq.errors.topic.id";

/// A header, not in Kafka, that only some letters have.
pub(super) type OptionalHeader = (&'static str, &'static str);
/// Marks a letter that lacks the original record's contents, because they did not fit.
pub(super) const COPY_OMITTED: OptionalHeader = ("__dlq.errors.copy", "omitted: too large");
/// Marks a letter whose original record was in an aborted transaction.
pub(super) const ABORTED: OptionalHeader = ("__dlq.errors.transaction", "aborted");
/// Marks a letter whose original record was in a transaction of still unknown outcome.
pub(super) const UNDECIDED: OptionalHeader = ("__dlq.errors.transaction", "undecided");

/// The share group and the partition that a letter comes from.
#[derive(Debug, Clone, Hash, Serialize, Deserialize)]
pub(super) struct Source {
    pub(super) group: String,
    pub(super) partition: TopicPartition,
}

impl Source {
    /// Builds the letter for the given-up record that `due` describes. `copy` is the original
    /// record if its contents are to be copied, and otherwise an empty record.
    pub(super) fn letter(
        &self,
        topic_id: TopicId,
        due: DeadLetter,
        mut copy: Record,
        extra_header: Option<OptionalHeader>,
    ) -> Record {
        let message = match due.cause {
            Cause::Rejected => "Offset rejected by client.",
            Cause::DeliveryLimit => "Offset delivery count exceeded the threshold.",
            Cause::Removed => "Offset removed by retention, compaction or DeleteRecords.",
        };
        let letter_headers = [
            (TOPIC, self.partition.topic.to_string()),
            (PARTITION, self.partition.partition.0.to_string()),
            (OFFSET, due.offset.to_string()),
            (GROUP, self.group.clone()),
            (DELIVERY_COUNT, due.deliveries.to_string()),
            (MESSAGE, message.to_owned()),
            (TOPIC_ID, topic_id.to_string()),
        ];
        copy.headers.retain(|header| !header.key.starts_with(PREFIX.as_bytes()));
        let letter_headers = letter_headers
            .into_iter()
            .chain(extra_header.map(|(key, value)| (key, value.to_owned())));
        copy.headers.extend(letter_headers.map(|(key, value)| Header {
            key: Bytes::from_static(key.as_bytes()),
            value: Some(value.into()),
        }));
        copy
    }

    /// The offset of a letter's original record, if the letter is from this source.
    fn offset_of(&self, record: &Record) -> Option<Offset> {
        let text = |name: &str| {
            let header = record.headers.iter().rfind(|header| header.key == name.as_bytes())?;
            std::str::from_utf8(header.value.as_ref()?).ok()
        };
        let is_from_source = text(GROUP)? == self.group
            && text(TOPIC)? == self.partition.topic.as_str()
            && text(PARTITION)?.parse() == Ok(self.partition.partition.0);
        let offset = text(OFFSET).filter(|_| is_from_source)?.parse().ok()?;
        (0..i64::MAX).contains(&offset).then_some(Offset(offset))
    }

    /// The offsets of the original records of this source's letters in `batches`. This may
    /// decompress, because the dead-letter topic may have compressed the batches.
    pub(super) fn offsets_in(&self, batches: &Bytes) -> Result<Vec<Offset>, BatchError> {
        let mut offsets = Vec::new();
        for batch in BatchIter::new(batches) {
            let letters = self.letters_in(&batches.slice_ref(batch?.1))?;
            offsets.extend(letters.into_iter().map(|(offset, _)| offset));
        }
        Ok(offsets)
    }

    /// This source's letters in a batch, each with the offset of its original record.
    pub(super) fn letters_in(&self, batch: &Bytes) -> Result<Vec<(Offset, Record)>, BatchError> {
        let header = BatchHeader::parse(batch)?;
        // Nodes write letters without a producer id, so this batch is a client's.
        if header.has_producer() {
            return Ok(Vec::new());
        }
        let mut letters = Vec::new();
        for record in decode_records(batch, DECOMPRESSED_BYTES_MAX)? {
            let record = record?;
            letters.extend(self.offset_of(&record).map(|offset| (offset, record)));
        }
        Ok(letters)
    }
}
