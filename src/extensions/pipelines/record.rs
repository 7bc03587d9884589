//! A record on its way through a pipeline.

use super::error::{Error, shorten};
use super::origin::Origin;
use bytes::Bytes;
use purlin_base::protocol::records::Header;
use purlin_schema::SchemaId;
use std::sync::Arc;

/// One record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The key.
    pub key: Option<Bytes>,
    /// What a transform has done to the key.
    pub key_history: KeyHistory,
    /// The value; `None` is a tombstone.
    pub value: Option<Bytes>,
    /// The byte offsets in the JSON value of the fields that its schema declares numeric, but that
    /// JSON shows as strings.
    pub numbers: Vec<u32>,
    /// The schema that the value was decoded with, unless jq has replaced the value.
    pub value_schema: Option<Arc<WriterSchema>>,
    /// The schema that the key was decoded with.
    pub key_schema: Option<Arc<WriterSchema>>,
    /// The headers, in order.
    pub headers: Vec<Header>,
    /// Milliseconds since 1970; the time of writing if `None`.
    pub timestamp_ms: Option<i64>,
    /// Where it was read.
    pub origin: Origin,
    /// The index of this record among the results that jq made of one input record.
    pub result: u32,
    /// Why the record is bad, which means that the pipeline cannot deliver it. The value then holds
    /// as much as is available.
    pub fault: Option<Box<str>>,
    /// Where it became bad, if it has.
    pub fault_stage: FaultStage,
    /// Whether it goes to every partition of the topic, as an event about all keys must.
    pub broadcast: bool,
    /// Whether the source topic has more than one partition. Later records from another partition
    /// may then reach the sink before this one.
    pub has_other_partitions: bool,
}

/// How a record's key relates to its original key in the source topic. A sink needs the original
/// key, because a later tombstone for the record has that key, and not the one that a transform
/// made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyHistory {
    /// The key is the one in the topic.
    Unchanged,
    /// The jq program in the transform's setting `key` has replaced the key. This holds the
    /// original.
    Replaced(Box<Option<Bytes>>),
    /// The record is a tombstone, and its key is a result of the jq program in the transform's
    /// setting `tombstone_key`.
    Mapped,
}

/// Where a record became bad, relative to the transform's jq filter. The stage decides how the
/// record counts towards `max_consecutive`, the limit on consecutive bad records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultStage {
    /// After the filter, or in a pipeline without one.
    Output,
    /// In the filter, or before it.
    Filter,
    /// As `Filter`, but the filter has dropped (returned no result for) a record since the last bad
    /// one. The filter evidently works, so its earlier failures no longer count towards the limit.
    FilterAfterDrop,
}

/// The schema that a key or value was written with.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriterSchema {
    /// Its id in the pipeline's registry.
    pub id: SchemaId,
    /// The path of indexes to the message type in a Protobuf schema. It is empty for the schema's
    /// first message type, and for other formats.
    pub message: Vec<u32>,
}

impl Record {
    /// A record without headers or timestamp.
    pub fn new(key: Option<Bytes>, value: Option<Bytes>, origin: Origin) -> Self {
        let headers = Vec::new();
        Self {
            key,
            key_history: KeyHistory::Unchanged,
            value,
            numbers: Vec::new(),
            value_schema: None,
            key_schema: None,
            headers,
            timestamp_ms: None,
            origin,
            result: 0,
            fault: None,
            fault_stage: FaultStage::Output,
            broadcast: false,
            has_other_partitions: false,
        }
    }

    /// Its key before a transform replaced that.
    pub fn topic_key(&self) -> Option<&Bytes> {
        match &self.key_history {
            KeyHistory::Replaced(key) => (**key).as_ref(),
            KeyHistory::Unchanged | KeyHistory::Mapped => self.key.as_ref(),
        }
    }

    /// The size of its key, value and headers.
    pub fn bytes(&self) -> usize {
        let size = |part: &Option<Bytes>| part.as_ref().map_or(0, Bytes::len);
        let headers = self.headers.iter().map(|header| header.key.len() + size(&header.value));
        size(&self.key) + size(&self.value) + headers.sum::<usize>()
    }

    /// The memory that it takes.
    pub(super) fn memory(&self) -> usize {
        self.bytes() + size_of::<Self>()
    }

    /// Sets the fault of a record that is larger than `max_record_bytes`.
    pub(super) fn check_size(&mut self, bytes_max: usize) {
        if self.fault.is_none() && self.bytes() > bytes_max {
            let cause = format!("it is larger than max_record_bytes ({bytes_max})");
            self.fault = Some(cause.into());
        }
    }

    /// The error that stops a pipeline at this record.
    pub(super) fn to_error(&self) -> Error {
        let cause = shorten(self.fault.as_deref().unwrap_or_default());
        Error::Record { origin: self.origin.clone(), cause }
    }
}
