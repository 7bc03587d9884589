//! The interface between the runner and a connector.
//!
//! A connector links a topic with another system. It parses its settings into a [`SourceConnector`]
//! or [`SinkConnector`], and has a row in `registry`. The runner owns topics, transforms, retries
//! and dead letters.
//!
//! After any error but [`WriteError::Rejected`], the runner drops the [`Source`] or [`Sink`]. It
//! opens a new one if the error is [`Error::Outage`].

use super::error::Error;
use super::record::Record;
use super::report::Report;
use crate::types::{Offset, TopicId};
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

/// The result of a connector's asynchronous method.
pub(crate) type Reply<'a, T> = BoxFuture<'a, Result<T, Error>>;

/// How far a source has been read, under keys of its own choice. `describe` shows them.
pub(crate) type Positions = BTreeMap<String, serde_json::Value>;

/// Changes to [`Positions`]. `None` removes a key.
pub(crate) type PositionChanges = BTreeMap<String, Option<serde_json::Value>>;

/// What a connector knows of its pipeline.
#[derive(Debug, Clone)]
pub(crate) struct Context {
    /// The pipeline's name: ASCII letters, digits, `.`, `_` and `-`.
    pub(crate) pipeline: String,
    /// The runner rejects larger records. A source need not hold more of one.
    pub(crate) record_bytes_max: usize,
    /// Whether the sink's topic is named after each record's table.
    pub(crate) has_topic_per_table: bool,
    /// Without a dead-letter topic, a bad record stops the pipeline.
    pub(crate) has_dead_letters: bool,
    /// Whether an encoder gets the cells of a source's rows as they were read.
    pub(crate) types_cells: bool,
    /// During a check, takes the records that a source can read without any effect.
    pub(crate) preview: Option<tokio::sync::mpsc::Sender<Vec<Record>>>,
    /// Lag and other gauges, for `describe` and the metrics.
    pub(crate) report: Arc<Report>,
}

/// The parsed settings of a source.
pub(crate) trait SourceConnector: Send + Sync {
    /// One line for `list`, without secrets, such as `file logs/*.log`.
    fn summary(&self) -> String;

    /// Tests connections and permissions, and changes nothing. Returns one line for each finding.
    fn check<'a>(&'a self, context: &'a Context) -> Reply<'a, Vec<String>>;

    /// Starts reading after the positions in `committed`, which are empty on the first run. Earlier
    /// instances are fenced by then. `committed` changes after each commit.
    fn open<'a>(
        &'a self,
        context: &'a Context,
        committed: watch::Receiver<Positions>,
    ) -> Reply<'a, Box<dyn Source>>;

    /// How it reads CSV, if its values are rows of text.
    fn csv(&self) -> Option<&crate::typed::csv::Options> {
        None
    }

    /// Work that lasts as long as the instance, also while no source is open.
    fn watch(&self) -> Option<BoxFuture<'static, ()>> {
        None
    }

    /// Names the state that this connector keeps in the other system, if any.
    fn external_state(&self, _context: &Context) -> Option<String> {
        None
    }

    /// Removes that state. Succeeds if there is none.
    fn delete<'a>(&'a self, _context: &'a Context) -> Reply<'a, ()> {
        Box::pin(async { Ok(()) })
    }
}

/// An open source. It is read in its own task, ahead of the commits.
pub(crate) trait Source: Send {
    /// Waits for the next batch, of about `limits::connect::BATCH_BYTES` at most. Returns an empty one
    /// whenever it has caught up, and may wait for data in the call after that. The future is dropped
    /// only together with the source.
    fn read(&mut self) -> Reply<'_, Batch>;
}

/// Records and the positions after them. Both are committed in one transaction.
#[derive(Default)]
pub(crate) struct Batch {
    /// The records, in order.
    pub(crate) records: Vec<Record>,
    /// May be set without records.
    pub(crate) positions: PositionChanges,
    /// The positions at which a record of this batch is read next. With it, a pipeline that stops at
    /// a bad record first commits the records before it.
    pub(crate) positions_before: Option<PositionsBefore>,
    /// Of an empty batch.
    pub(crate) rest: Rest,
}

/// What a source that has caught up has not sent. It decides how a run to the end ends.
#[derive(Default)]
pub(crate) enum Rest {
    #[default]
    Nothing,
    /// It follows within a bounded time.
    Soon,
    /// The text names it, without values of records.
    Withheld(String),
}

/// See [`Batch::positions_before`].
pub(crate) type PositionsBefore = Box<dyn Fn(&Record) -> PositionChanges + Send + Sync>;

/// The parsed settings of a sink.
pub(crate) trait SinkConnector: Send + Sync {
    /// One line for `list`, without secrets.
    fn summary(&self) -> String;

    /// Whether all instances see the same stored offsets, so that a consumer group can divide the
    /// partitions among them. Otherwise each instance reads every partition.
    fn is_shared(&self) -> bool;

    /// Tests connections and permissions, and changes nothing. Returns one line for each finding.
    fn check<'a>(&'a self, context: &'a Context) -> Reply<'a, Vec<String>>;

    /// Connects, and discards any uncommitted output.
    fn open<'a>(&'a self, context: &'a Context) -> Reply<'a, Box<dyn Sink>>;

    /// Names the state that this connector keeps in the other system, if any.
    fn external_state(&self, context: &Context) -> Option<String>;

    /// Removes the stored offsets, and keeps the data. Succeeds if there are none.
    fn delete<'a>(&'a self, context: &'a Context) -> Reply<'a, ()>;
}

/// The ids of topics, with their names if those are stored.
pub(crate) type StoredTopics = BTreeMap<TopicId, Option<String>>;

/// An open sink.
pub(crate) trait Sink: Send {
    /// The topics for which it has offsets.
    fn topics(&mut self) -> Reply<'_, StoredTopics>;

    /// The stored offset of the next record. Called whenever this instance gains the partition.
    fn offset<'a>(&'a mut self, partition: &'a Partition) -> Reply<'a, Option<Offset>>;

    /// Stores the records and the new offsets atomically and durably. `records` may be empty.
    /// Returns [`Error::Outage`] if a stored offset is not [`Advance::from`].
    fn write<'a>(
        &'a mut self,
        records: &'a [Record],
        advances: &'a [Advance],
    ) -> BoxFuture<'a, Result<(), WriteError>>;
}

/// A partition of one incarnation of a topic. Offsets are stored by id, because names are reused.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Partition {
    /// The topic's name.
    pub(crate) topic: Arc<str>,
    /// The topic's id.
    pub(crate) topic_id: TopicId,
    /// The partition's number.
    pub(crate) index: i32,
}

/// A conditional update of a partition's stored offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Advance {
    /// The partition.
    pub(crate) partition: Partition,
    /// The stored offset; `None` if there is none yet.
    pub(crate) from: Option<Offset>,
    /// The offset of the next record to read.
    pub(crate) to: Offset,
}

/// A failed [`Sink::write`].
#[derive(Debug)]
pub(crate) enum WriteError {
    /// These records are bad, by index and cause; there may be more. Nothing was stored, and the
    /// runner writes again without them.
    Rejected(Vec<(usize, String)>),
    /// No record is at fault.
    Failed(Error),
}

impl From<Error> for WriteError {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}
