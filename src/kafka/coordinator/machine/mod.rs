//! The interface between the coordinator runtime and a pure state machine.

mod inputs;

pub use inputs::{Now, Topic, Topics, TopicsChange};

use bytes::Bytes;
use purlin_base::protocol::{Message, Writer};
use purlin_base::types::{ProducerId, TimestampMs};
use purlin_metadata::state::State;
use std::fmt::Debug;

/// Why a record is malformed.
pub type ReplayError = Box<dyn std::error::Error>;

/// The state of one shard, which is one partition of an internal topic. A step (a call that returns
/// an `Output`) changes it at once and returns the records that make the change durable; replaying
/// those records gives the same stored state.
pub trait Machine: Debug + Send + Sized + 'static {
    /// The internal topic that holds the records.
    const TOPIC: &'static str;
    /// A call that the shard handles.
    type Request: Debug + Send + 'static;
    /// The answer to a request.
    type Response: Debug + Send + 'static;
    /// Work outside the shard, started once the records of its step are committed.
    type Effect: Debug + Send + 'static;

    /// Applies one entry of the log. Unknown record types are skipped; malformed ones are errors.
    fn replay(&mut self, entry: Entry) -> Result<(), ReplayError>;

    /// Gives the machine a lower bound on the wall-clock time, or `None` while this node's clock is
    /// not trusted. It is called before [`Self::loaded`], which computes the age of stored
    /// timestamps from that bound. So a clock that runs ahead does not expire anything early.
    fn limit_ages(&mut self, _earliest: Option<TimestampMs>) {}

    /// Starts serving, after the whole log was replayed.
    fn loaded(&mut self, now: Now, topics: &dyn Topics) -> Output<Self>;

    /// Handles a request. Its response carries `ticket`, in this step or a later one.
    fn handle(
        &mut self,
        now: Now,
        topics: &dyn Topics,
        ticket: Ticket,
        request: Self::Request,
    ) -> Output<Self>;

    /// Handles a bounded number of due timers.
    fn tick(&mut self, now: Now, topics: &dyn Topics) -> Output<Self>;

    /// When the next timer is due, on the monotonic clock.
    fn due_at_ms(&self) -> Option<i64>;

    /// What the shard must check before and after `request`.
    fn access(request: &Self::Request) -> Access;

    /// Estimates the memory of the state.
    fn memory_bytes(&self) -> usize;

    /// Reports that the shard could not write for `_by_ms`, so that timers can be delayed as much.
    fn postpone(&mut self, _by_ms: i64) {}

    /// Limits what the next [`Self::tick`] may expire. The machine must use the longest retention
    /// that any node has in `cluster`, and expire nothing unless the wall clock is trusted.
    fn limit_expiry(&mut self, _cluster: &State, _is_clock_trusted: bool) {}

    /// Reports created, changed and deleted topics.
    fn topics_changed(&mut self, _: Now, _: &dyn Topics, _: &TopicsChange) -> Output<Self> {
        Output::default()
    }
}

/// Names a call whose response may come in a later step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub u64);

/// A record as bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncodedRecord {
    /// The key.
    pub key: Bytes,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
}

/// Encodes a key or a value as Kafka stores it, after two bytes of version.
pub(crate) fn versioned(version: i16, message: &impl Message) -> Bytes {
    let mut writer = Writer::new();
    writer.put(&version.to_be_bytes());
    message.encode(&mut writer, version);
    writer.into_bytes()
}

/// What a request needs of its shard.
#[derive(Debug, Clone, Copy)]
pub struct Access {
    /// Whether the request never writes, so that it is served while the partition cannot commit.
    pub is_read: bool,
    /// Whether a response from a coordinator that has been replaced would do harm. If so, the node
    /// responds only if it knows that it still leads the shard. Either the request's own records
    /// were committed, or the node is sure that it was not fenced.
    pub must_be_current: bool,
}

/// One entry of a shard's log.
#[derive(Debug)]
pub enum Entry {
    /// A record with a key, and a value unless it is a tombstone.
    Record {
        /// The producer whose transaction the record is part of.
        transaction: Option<ProducerId>,
        key: Bytes,
        value: Option<Bytes>,
    },
    /// A control record that commits or aborts the producer's open transaction.
    Marker { producer_id: ProducerId, commit: bool },
}

/// The records, responses and effects that a step has produced.
#[derive(Debug)]
#[must_use]
pub struct Output<M: Machine> {
    /// The records, which are written as one batch. They are applied already.
    pub records: Vec<EncodedRecord>,
    /// The responses, which are sent once the records, and all before them, are committed.
    pub responses: Vec<(Ticket, M::Response)>,
    /// The work outside the shard that starts once the records are committed.
    pub effects: Vec<M::Effect>,
}

impl<M: Machine> Default for Output<M> {
    fn default() -> Self {
        Self { records: Vec::new(), responses: Vec::new(), effects: Vec::new() }
    }
}
