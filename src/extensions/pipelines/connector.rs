//! The interface between the runner and a connector.
//!
//! A connector links a topic with another system. It parses its settings into a [`SourceConnector`]
//! or [`SinkConnector`], and is listed in the module `registry`. The *runner* is the code that runs
//! a pipeline, and owns topics, transforms, retries and dead letters. An *instance* is one process
//! that runs the pipeline. *Positions* are the key-value entries in which a source stores its
//! progress. A *check* tests a pipeline's connections and permissions without changing anything.
//!
//! After an error that names no record, the runner drops the [`Source`] or [`Sink`]. It
//! opens a new one if the error is [`Error::Outage`].

use super::captures::Captures;
use super::error::Error;
use super::events::Dialect;
use super::positions::{PositionChanges, Positions};
use super::record::Record;
use super::report::Report;
use super::settings::Settings;
use crate::limits::connect as limits;
use futures::future::BoxFuture;
use purlin_base::types::{Offset, TopicId};
use purlin_records::schema_client::Registry;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long records are collected for one commit, unless `commit_interval` is set.
const COMMIT_INTERVAL_MS_DEFAULT: u64 = 100;

/// The result of a connector's asynchronous method.
pub type Reply<'a, T> = BoxFuture<'a, Result<T, Error>>;

/// What a connector knows of its pipeline.
#[derive(Debug, Clone)]
pub struct Context {
    /// The pipeline's name: ASCII letters, digits, `.`, `_` and `-`.
    pub pipeline: String,
    /// The runner rejects larger records. A source therefore need not buffer more than this of one
    /// record.
    pub record_bytes_max: usize,
    /// Whether the sink's topic is named after each record's table.
    pub(crate) has_topic_per_table: bool,
    /// The sink's topic, as the pipeline file names it.
    pub(crate) sink_topic: Option<String>,
    /// Tells which pipelines have sent which database tables to the sink's topic. It is set only
    /// when a source is opened.
    pub(crate) captures: Option<Captures>,
    /// Whether the pipeline has a dead-letter topic. Without one, a bad record stops the pipeline.
    pub has_dead_letters: bool,
    /// Whether a CSV source leaves its cells as text, because the encoder gives them the types of
    /// its schema later.
    pub(crate) encoder_types_csv_cells: bool,
    /// During a check, the source sends here the records that it can read without side effects.
    pub(crate) preview: Option<tokio::sync::mpsc::Sender<Vec<Record>>>,
    /// Lag and other gauges, for `describe` and the metrics.
    pub report: Arc<Report>,
    /// The topics that are read.
    pub topics: Vec<String>,
    /// Whether `[decode]` turns values with a schema into JSON.
    pub decodes: bool,
    /// Whether jq replaces the values, which then have no schema.
    pub transforms: bool,
    /// The pipeline's schema registry, when a sink is checked, or either end is opened. If the
    /// cluster has none, its requests fail.
    pub registry: Option<Registry>,
    /// During the check of a sink with a [`Dialect`]: the first records, as [`Sink::write`] would
    /// get them.
    pub sample: Vec<Record>,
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
    fn csv(&self) -> Option<&purlin_records::typed::csv::Options> {
        None
    }

    /// Whether it registers the schemas of its values, and frames the values with their ids.
    fn registers_schemas(&self) -> bool {
        false
    }

    /// Returns a background task that runs for as long as the instance, even while no source is
    /// open.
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
    /// Waits for the next batch, of about `limits::connect::BATCH_BYTES` at most. Returns an empty
    /// batch whenever the source has caught up, and may wait for data in the call after that. The
    /// future is dropped only together with the source.
    fn read(&mut self) -> Reply<'_, Batch>;

    /// The tables that the source reads. The runner creates their topics at the start, because a
    /// sink may wait for all of them.
    fn described_tables(&self) -> Vec<String> {
        Vec::new()
    }
}

/// Records and the positions after them. Both are committed in one transaction.
#[derive(Default)]
pub(crate) struct Batch {
    /// The records, in order.
    pub(crate) records: Vec<Record>,
    /// The positions after the records. A batch without records may change positions too.
    pub(crate) positions: PositionChanges,
    /// Given a record of this batch, this function returns the positions just before it. A pipeline
    /// that stops at a bad record uses it to commit the earlier records.
    pub(crate) positions_before: Option<PositionsBefore>,
    /// What the source still holds back. It applies only to an empty batch.
    pub(crate) rest: HeldBackInput,
}

/// The input that a source still holds back although it has caught up. It decides how the pipeline
/// ends if it is to stop at the end of its input.
#[derive(Default)]
pub(crate) enum HeldBackInput {
    #[default]
    Nothing,
    /// The source will send more within a bounded time.
    Soon,
    /// The source holds input back. The text describes that input, and quotes no record.
    Withheld(String),
}

/// See [`Batch::positions_before`].
pub(crate) type PositionsBefore = Box<dyn Fn(&Record) -> PositionChanges + Send + Sync>;

/// The default and the range of a pipeline's `commit_interval`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommitInterval {
    pub(super) default: Duration,
    pub(super) min: Duration,
    pub(super) max: Duration,
}

impl CommitInterval {
    /// The interval of a sink whose commits are cheap.
    pub const SHORT: Self = Self {
        default: Duration::from_millis(COMMIT_INTERVAL_MS_DEFAULT),
        min: Duration::from_millis(1),
        max: Duration::from_millis(limits::COMMIT_INTERVAL_MS_MAX),
    };

    /// The interval of a table sink, in which every commit leaves files.
    pub const TABLE: Self = Self {
        default: Duration::from_secs(60),
        min: Duration::from_millis(100),
        max: Duration::from_secs(3600),
    };
}

/// The parsed settings of a sink.
pub trait SinkConnector: Send + Sync {
    /// One line for `list`, without secrets.
    fn summary(&self) -> String;

    /// Whether all instances see the same stored offsets, so that a consumer group can divide the
    /// partitions among them. Otherwise each instance reads every partition. A shared sink
    /// must want a commit after each write, because a partition may move at any time.
    fn is_shared(&self) -> bool;

    /// What `commit_interval` may be.
    fn commit_interval(&self) -> CommitInterval {
        CommitInterval::SHORT
    }

    /// Whether the sink stores values in typed columns, and so uses [`Context::registry`].
    fn is_typed(&self) -> bool {
        false
    }

    /// Whether it keeps one row for each key. The runner then gives it each key's records in order,
    /// even if the key has moved to another partition.
    fn is_keyed(&self) -> bool {
        false
    }

    /// Whether tombstones and truncate events remove its rows. The runner then checks that
    /// compaction has removed no tombstone before the sink read it. It may also skip a record that
    /// the sink refuses, if a truncation follows in the same partition.
    fn applies_deletions(&self) -> bool {
        self.is_keyed()
    }

    /// Whether the sink has no setting `key`, and so takes the key columns from the records'
    /// schemas.
    fn needs_described_key(&self) -> bool {
        false
    }

    /// The Kafka Connect formats that the sink accepts, if it reads values as rows. Its check then
    /// gets [`Context::sample`].
    fn dialect(&self) -> Option<Dialect> {
        None
    }

    /// Tests connections and permissions, and changes nothing. Returns one line for each finding.
    fn check<'a>(&'a self, context: &'a Context) -> Reply<'a, Vec<String>>;

    /// Connects, and discards any uncommitted output.
    fn open<'a>(&'a self, context: &'a Context) -> Reply<'a, Box<dyn Sink>>;

    /// Names the state that this connector keeps in the other system, if any.
    fn external_state(&self, context: &Context) -> Option<String>;

    /// Removes the stored offsets, and keeps the data. Succeeds if there are none.
    fn delete<'a>(&'a self, context: &'a Context) -> Reply<'a, ()>;

    /// Rewrites the data files that earlier releases wrote in a form that some readers refuse. It
    /// may fence a running instance.
    fn rewrite<'a>(&'a self, _context: &'a Context, _request: Rewrite<'a>) -> Reply<'a, Rewritten> {
        Box::pin(async { Err(Rewrite::unsupported()) })
    }
}

/// See [`SinkConnector::rewrite`].
#[derive(Clone, Copy)]
pub struct Rewrite<'a> {
    /// Whether to count the files, and change nothing.
    pub is_dry_run: bool,
    /// The callback that receives the totals so far.
    pub progress: &'a (dyn Fn(&Rewritten) + Sync),
}

impl Rewrite<'_> {
    pub(super) fn unsupported() -> Error {
        Error::Settings(
            "only a sink of type \"iceberg\" or \"parquet\" has files to rewrite".to_owned(),
        )
    }
}

/// What a [`Rewrite`] did, or would do.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Rewritten {
    /// The files whose footers were read.
    pub examined: u64,
    /// The files that were written again.
    pub files: u64,
    /// The size of those files before the rewrite.
    pub bytes: u64,
    /// The files that also need a rewrite, but that this pipeline cannot rewrite.
    pub left: u64,
}

impl Rewritten {
    pub(super) fn plus(self, other: &Self) -> Self {
        Self {
            examined: self.examined + other.examined,
            files: self.files + other.files,
            bytes: self.bytes + other.bytes,
            left: self.left + other.left,
        }
    }
}

/// The ids of topics, with their names if those are stored.
pub type StoredTopics = BTreeMap<TopicId, Option<String>>;

/// An open sink. A method's future is dropped only together with the sink.
pub trait Sink: Send {
    /// The topics for which it has offsets.
    fn topics(&mut self) -> Reply<'_, StoredTopics>;

    /// The stored position. Called whenever this instance gains the partition.
    fn bookmark<'a>(&'a mut self, partition: &'a Partition) -> Reply<'a, Option<Bookmark>>;

    /// Adds records to the next commit. `records` may be empty. `advances` has the offset updates
    /// that a commit right after this write would get. A sink needs them if it locks its stored
    /// offsets before it writes.
    fn write<'a>(
        &'a mut self,
        records: &'a [Record],
        advances: &'a [Advance],
    ) -> BoxFuture<'a, Result<(), WriteError>>;

    /// Whether the sink's next commit moves its offset past this record, although `write` returned
    /// `WriteError::Stopped` at or before it. This happens in a sink of several tables, if the
    /// record's table had already accepted its part.
    fn has_passed(&self, _record: &Record) -> bool {
        false
    }

    /// Whether to commit now, without waiting for `commit_interval`. A sink that always returns
    /// true gets one write for each commit.
    fn wants_commit(&self) -> bool;

    /// Stores the written records and the new offsets atomically and durably. `advances` is never
    /// empty. Returns [`Error::Outage`] if a stored offset is not [`Advance::from`].
    fn commit<'a>(&'a mut self, advances: &'a [Advance]) -> Reply<'a, ()>;

    /// Does a bounded amount of maintenance, and returns whether more remains. The runner calls it
    /// only while no write is uncommitted: after commits, and ever less often while idle. Before a
    /// run with `--exit-at-end` exits, the runner calls it with `is_last` until no work remains.
    fn upkeep(&mut self, _is_last: bool) -> Reply<'_, bool> {
        Box::pin(async { Ok(false) })
    }
}

/// A partition of one incarnation of a topic. Offsets are stored by id, because names are reused.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The topic's id.
    pub topic_id: TopicId,
    /// The partition's number.
    pub index: i32,
}

/// A sink's position in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bookmark {
    /// The offset of the next record to read.
    pub offset: Offset,
    /// `None` if a release before 0.1.3 has stored the offset.
    pub basis: Option<Basis>,
}

/// Facts about the partition's log that are stored with an offset. The runner later uses them to
/// tell whether the sink has missed records. A basis is valid only for that offset, so a sink must
/// replace or remove the two together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Basis {
    /// Every record that the sink has read was written in this leader epoch or an earlier one. If
    /// the leader later says that the epoch ended below the sink's offset, the log no longer has
    /// all those records.
    pub leader_epoch: i32,
    /// The topic's partition count when the sink first stored a basis. The sink must read
    /// partitions that were added later from offset 0.
    pub partitions: i32,
    /// The sink needs no tombstone below this offset, because it has never read the records that
    /// those tombstones delete.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub tombstones_from: i64,
}

fn is_zero(offset: &i64) -> bool {
    *offset == 0
}

/// A conditional update of a partition's stored offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Advance {
    /// The partition.
    pub partition: Partition,
    /// The stored offset; `None` if there is none yet.
    pub from: Option<Offset>,
    /// The offset of the next record to read.
    pub to: Offset,
    /// The basis that replaces the stored basis.
    pub basis: Option<Basis>,
}

/// A failed [`Sink::write`].
#[derive(Debug)]
pub enum WriteError {
    /// These records are bad, by index and cause; there may be more. This write added nothing,
    /// and the runner writes again without them.
    Rejected(Vec<(usize, String)>),
    /// The pipeline must stop before the record at this index, although the record is not bad. This
    /// write added nothing. The runner writes and commits the records before it, and ends with the
    /// error.
    Stopped(usize, Error),
    /// No record is at fault.
    Failed(Error),
}

impl From<Error> for WriteError {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// Parses the settings of a connector.
pub type Parse<C> = fn(&mut Settings<'_>) -> Result<Box<C>, Error>;

/// Sinks by their `type`.
pub type Sinks = &'static [(&'static str, Parse<dyn SinkConnector>)];
