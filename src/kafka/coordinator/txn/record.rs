//! The records of `__transaction_state`, in Kafka's formats (`TransactionLogKey` and
//! `TransactionLogValue`).
//!
//! The key starts with its record type and the value with its version, two bytes each. A null value
//! deletes the transactional id.

use crate::machine::{EncodedRecord, versioned};
use bytes::Bytes;
use layout::{Key, TopicPartitions, Value};
use purlin_base::protocol::{DecodeError, Message, Reader, Str};
use purlin_base::types::{
    PartitionIndex, ProducerEpoch, ProducerId, TimestampMs, TopicName, TopicPartition,
};
use std::collections::BTreeSet;

const RECORD_TYPE: i16 = 0;
/// The version of the values that are written, which is the first flexible one. Kafka adds later
/// fields as tagged fields, so no newer version is needed (KIP-915).
const VALUE_VERSION: i16 = 1;

/// Why a record is malformed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The bytes do not match the schema.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// The named field has an impossible value.
    #[error("invalid {0}")]
    Invalid(&'static str),
}

/// The state of a transactional id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// Initialised, with no transaction since.
    Empty = 0,
    /// A transaction is open.
    Ongoing = 1,
    /// The commit is decided, and markers are being written.
    PrepareCommit = 2,
    /// The abort is decided, and markers are being written.
    PrepareAbort = 3,
    /// The last transaction committed.
    CompleteCommit = 4,
    /// The last transaction aborted.
    CompleteAbort = 5,
    /// Transient in Kafka, and never written here.
    Dead = 6,
    /// Transient in Kafka, and never written here.
    PrepareEpochFence = 7,
}

impl State {
    /// Every state with Kafka's name, in the order of the stored numbers.
    const ALL: [(Self, &'static str); 8] = [
        (Self::Empty, "Empty"),
        (Self::Ongoing, "Ongoing"),
        (Self::PrepareCommit, "PrepareCommit"),
        (Self::PrepareAbort, "PrepareAbort"),
        (Self::CompleteCommit, "CompleteCommit"),
        (Self::CompleteAbort, "CompleteAbort"),
        (Self::Dead, "Dead"),
        (Self::PrepareEpochFence, "PrepareEpochFence"),
    ];

    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    pub fn by_name(name: &str) -> Option<Self> {
        Self::ALL.iter().find(|(_, known)| *known == name).map(|(state, _)| *state)
    }

    pub(super) fn is_prepared(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }
}

/// What is stored of a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    /// The current producer id.
    pub producer_id: ProducerId,
    /// The current epoch.
    pub epoch: ProducerEpoch,
    /// The epoch before the last bump, or `NONE`. A producer that still has this epoch may call
    /// InitProducerId to get the current one (KIP-360).
    pub last_epoch: ProducerEpoch,
    /// The producer id before the current one, which was replaced because its epochs ran out.
    pub previous_producer_id: ProducerId,
    /// The producer id that takes over once the markers are written.
    pub next_producer_id: ProducerId,
    /// The time-out in milliseconds.
    pub timeout_ms: i32,
    /// The state.
    pub state: State,
    /// The partitions of the current transaction.
    pub partitions: BTreeSet<TopicPartition>,
    /// When the record was written.
    pub updated: TimestampMs,
    /// When the latest transaction started.
    pub started: TimestampMs,
    /// The transaction version: 2 if the latest commit or abort bumped the epoch (KIP-890).
    pub version: i16,
}

/// One record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The transactional id.
    pub id: Str,
    /// Its state, or `None` for a tombstone.
    pub value: Option<Transaction>,
}

impl Record {
    /// The key and value as stored.
    #[must_use]
    pub fn encode(&self) -> EncodedRecord {
        let key = Key { transactional_id: self.id.clone(), ..Default::default() };
        let value =
            self.value.as_ref().map(|value| versioned(VALUE_VERSION, &value.to_stored_value()));
        EncodedRecord { key: versioned(RECORD_TYPE, &key), value }
    }

    /// Decodes a record; `None` for an unknown record type.
    ///
    /// # Errors
    /// When the key or the value is malformed.
    pub fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<Self>, Error> {
        let mut reader = Reader::new(key);
        if i16::from_be_bytes(reader.array()?) != RECORD_TYPE {
            return Ok(None);
        }
        let id = Key::decode(&mut reader, RECORD_TYPE)?.transactional_id;
        Ok(Some(Self { id, value: value.map(Transaction::decode).transpose()? }))
    }
}

impl Transaction {
    /// The partitions by topic.
    pub fn topics(&self) -> Vec<(Str, Vec<PartitionIndex>)> {
        let mut topics: Vec<(Str, Vec<_>)> = Vec::new();
        for TopicPartition { topic, partition } in &self.partitions {
            match topics.last_mut() {
                Some((last, indexes)) if last.as_str() == topic.as_str() => {
                    indexes.push(*partition)
                }
                _ => topics.push((Str::from(topic.as_str()), vec![*partition])),
            }
        }
        topics
    }

    /// Converts this to the struct that defines the stored format.
    fn to_stored_value(&self) -> Value {
        let topic =
            |(topic, partitions)| TopicPartitions { topic, partitions, ..Default::default() };
        Value {
            producer_id: self.producer_id,
            epoch: self.epoch,
            timeout_ms: self.timeout_ms,
            state: self.state as i8,
            topics: (self.state != State::Empty)
                .then(|| self.topics().into_iter().map(topic).collect()),
            updated: self.updated,
            started: self.started,
            previous_producer_id: self.previous_producer_id,
            next_producer_id: self.next_producer_id,
            version: self.version,
            last_epoch: self.last_epoch,
            ..Default::default()
        }
    }

    fn decode(bytes: Bytes) -> Result<Self, Error> {
        let mut reader = Reader::new(bytes);
        let version = i16::from_be_bytes(reader.array()?);
        if version < 0 {
            return Err(Error::Invalid("value version"));
        }
        let value = Value::decode(&mut reader, version.min(VALUE_VERSION))?;
        let state = usize::try_from(value.state).ok().and_then(|number| State::ALL.get(number));
        let mut partitions = BTreeSet::new();
        for row in value.topics.into_iter().flatten() {
            let topic = TopicName::new(&row.topic).map_err(|_| Error::Invalid("topic name"))?;
            let named = |index| TopicPartition::new(topic.clone(), index);
            partitions.extend(row.partitions.into_iter().map(named));
        }
        let state = state.ok_or(Error::Invalid("transaction state"))?.0;
        if state == State::Empty {
            partitions.clear();
        }
        Ok(Self {
            producer_id: value.producer_id,
            epoch: value.epoch,
            last_epoch: value.last_epoch,
            previous_producer_id: value.previous_producer_id,
            next_producer_id: value.next_producer_id,
            timeout_ms: value.timeout_ms,
            state,
            partitions,
            updated: value.updated,
            started: value.started,
            version: value.version,
        })
    }
}

mod layout {
    use purlin_base::protocol::Str;
    use purlin_base::protocol::schema::{request, schema};
    use purlin_base::types::{PartitionIndex, ProducerEpoch, ProducerId, TimestampMs};

    request!(@message Key, i16::MAX);
    request!(@message Value, 1);

    schema! {
        struct Key {
            transactional_id: Str, 0..;
        }

        struct Value {
            producer_id: ProducerId, 0..;
            epoch: ProducerEpoch, 0..;
            timeout_ms: i32, 0..;
            state: i8, 0..;
            topics: Option<Vec<TopicPartitions>>, 0.., nullable 0..;
            updated: TimestampMs, 0..;
            started: TimestampMs, 0..;
            previous_producer_id: ProducerId, 1.., tag 0, default ProducerId::NONE;
            next_producer_id: ProducerId, 1.., tag 1, default ProducerId::NONE;
            version: i16, 1.., tag 2;
            // Kafka keeps this in memory only, and its tools skip the tag. Stored, it lets a
            // producer recover from a time-out after a failover.
            last_epoch: ProducerEpoch, 1.., tag 10_000, default ProducerEpoch::NONE;
        }

        struct TopicPartitions {
            topic: Str, 0..;
            partitions: Vec<PartitionIndex>, 0..;
        }
    }
}
