//! What a running instance (one process of a pipeline) reports about itself: to the terminal, the
//! metrics and the state topic.
//!
//! A *run* of bad records is a series of consecutive records that became dead letters.

use super::bad_runs::BadRuns;
use super::error::{Error, shorten};
use super::record::Record;
use crate::limits::connect::BAD_RUN_WARNING_LENGTH;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::env::sync::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The state of an instance or a pipeline, best first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// Moving records, or waiting for some.
    Running,
    /// Not connected yet.
    #[default]
    Starting,
    /// Backing off after an outage.
    Retrying,
    /// Ended by an error.
    Failed,
    /// Ended cleanly.
    Stopped,
    /// No longer reporting: killed, or cut off from the cluster.
    #[serde(other)]
    Lost,
}

impl State {
    /// The name in listings.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Starting => "starting",
            Self::Retrying => "retrying",
            Self::Failed => "failed",
            Self::Stopped => "stopped",
            Self::Lost => "lost",
        }
    }

    /// Whether a process runs the instance in this state.
    pub(crate) fn is_alive(self) -> bool {
        self <= Self::Retrying
    }
}

/// Committed work since an instance started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counts {
    /// Records taken from the source.
    pub read: u64,
    /// Records given to the sink.
    pub written: u64,
    /// The bytes in the keys, values and headers of the written records.
    pub written_bytes: u64,
    /// Records sent to the dead-letter topic.
    pub dead_letters: u64,
}

/// What a commit to a sink adds to the status.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct CommitStats {
    pub(super) counts: Counts,
    /// The latest timestamp among the written records.
    newest_ms: Option<i64>,
}

impl CommitStats {
    pub(super) fn add_written(&mut self, record: &Record) {
        self.counts.written += 1;
        self.counts.written_bytes += record.bytes() as u64;
        self.newest_ms = self.newest_ms.max(record.timestamp_ms);
    }
}

/// The records that a webhook has failed to accept, and that are being retried.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Stuck {
    /// The number of such records.
    pub records: u64,
    /// Whether some partition is not read, because too many records wait behind the stuck ones.
    pub blocks_reading: bool,
    /// The first few partitions that are not read because of stuck records. The list is empty if
    /// the instance reads no partition at all.
    pub full_partitions: Vec<String>,
    /// Whether some stuck records would become dead letters, but must wait because the limit
    /// `max_consecutive` is reached.
    pub is_paused: bool,
    /// The oldest few of the stuck records.
    pub oldest: Vec<StuckRecord>,
}

/// One record of [`Stuck`]. Readers of the status may have no access to its key or value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StuckRecord {
    /// Its topic, partition and offset.
    pub record: String,
    /// Its failed requests.
    pub attempts: u64,
    /// Why the last one failed.
    pub cause: String,
}

/// The status of one instance, as it is stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The instance's name.
    pub instance: String,
    /// Its state.
    pub state: State,
    /// The source, in one line.
    pub source: String,
    /// The sink, in one line.
    pub sink: String,
    /// The topics that it reads.
    pub topics: Vec<String>,
    /// A description of the state that the connector keeps outside the cluster.
    pub external_state: Option<String>,
    /// The work that the instance has committed.
    pub counts: Counts,
    /// Commits since it started.
    pub commits: u64,
    /// Microseconds that the sink has spent on them.
    pub commit_us: u64,
    /// Microseconds that the sink has spent on its own maintenance between commits.
    pub upkeep_us: u64,
    /// Outages since it started.
    pub retries: u64,
    /// The number of unread offsets in `topics`, or of unread bytes if the source is no topic.
    pub lag: Option<u64>,
    /// The connector's own numbers.
    pub gauges: BTreeMap<String, u64>,
    /// When records were last committed, also by an earlier process of the pipeline.
    pub last_commit_ms: Option<i64>,
    /// The latest timestamp among those records, unless the sink is a topic.
    pub newest_record_ms: Option<i64>,
    /// Records that the sink holds for its next commit.
    pub uncommitted: u64,
    /// Whether the sink has failed, and has not recovered since.
    pub sink_failing: bool,
    /// `None` unless the sink is a webhook.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stuck: Option<Stuck>,
    /// The dead letters since the last good record, also those of an earlier process of the
    /// pipeline.
    #[serde(skip_serializing_if = "BadRuns::is_empty")]
    pub bad_runs: BadRuns,
    /// The last outage or failure.
    pub last_error: Option<String>,
    /// When that was, in milliseconds since 1970.
    pub last_error_ms: Option<i64>,
    /// When this status was taken.
    pub updated_ms: i64,
}

impl Status {
    /// Whether it ended because another instance took over.
    pub(super) fn is_fenced(&self) -> bool {
        self.state == State::Failed && self.last_error == Some(Error::Fenced.to_string())
    }

    /// The source and the length of a run of bad records that deserves a warning.
    pub fn long_bad_run(&self) -> Option<(&str, u64)> {
        self.bad_runs.longest().filter(|(_, length)| *length >= BAD_RUN_WARNING_LENGTH)
    }

    /// The unit of `lag`.
    pub fn lag_unit(&self) -> &'static str {
        if self.topics.is_empty() { "bytes" } else { "records" }
    }
}

/// The current [`Status`], shared by the tasks of an instance.
#[derive(Debug, Default)]
pub struct Report {
    status: Mutex<Status>,
    /// The runs of bad records. Unlike those in `status`, they include uncommitted records.
    runs: Mutex<BadRuns>,
    /// The help text of each gauge, by the gauge's name.
    help: Mutex<BTreeMap<&'static str, &'static str>>,
    /// Warnings about input that the source cannot deliver yet, such as a file's last line that has
    /// no newline. They are logged at a clean stop.
    unfinished: Mutex<Vec<String>>,
}

impl Report {
    /// How many bytes a source has yet to read.
    pub(crate) fn set_lag_bytes(&self, bytes: u64) {
        self.update(|status| status.lag = Some(bytes));
    }

    /// Sets a gauge, which `purlin connect describe` and the metric `purlin_connect_<name>` show.
    pub fn set_gauge(&self, name: &'static str, help: &'static str, value: u64) {
        self.help.lock().insert(name, help);
        self.update(|status| {
            status.gauges.insert(name.to_owned(), value);
        });
    }

    /// Adds to a gauge, which starts at 0.
    pub fn raise_gauge(&self, name: &'static str, help: &'static str, by: u64) {
        self.help.lock().insert(name, help);
        self.update(|status| *status.gauges.entry(name.to_owned()).or_default() += by);
    }

    /// Sets each gauge to its sum over the reports in `parts`, and moves their last errors to this
    /// report.
    pub(super) fn aggregate<'a>(&self, parts: impl Iterator<Item = &'a Self>) {
        let mut sums = BTreeMap::<String, u64>::new();
        for part in parts {
            self.help.lock().extend(part.help.lock().iter());
            let mut status = part.status.lock();
            for (name, value) in &status.gauges {
                *sums.entry(name.clone()).or_default() += value;
            }
            if let Some(warning) = status.last_error.take() {
                self.set_last_error(&warning);
            }
        }
        self.update(|status| status.gauges.extend(sums));
    }

    /// Sets the warnings about input that a source holds back. They are logged when the instance
    /// stops cleanly.
    pub(crate) fn set_held_input_warnings(&self, warnings: Vec<String>) {
        *self.unfinished.lock() = warnings;
    }

    /// The warnings about input that the source holds back.
    pub(super) fn unfinished(&self) -> Vec<String> {
        self.unfinished.lock().clone()
    }

    /// The status now.
    pub fn status(&self) -> Status {
        Status { updated_ms: SystemClock.now().0, ..self.status.lock().clone() }
    }

    /// The help text of a gauge, or an empty string for an unknown gauge.
    pub(super) fn help(&self, gauge: &str) -> &'static str {
        self.help.lock().get(gauge).copied().unwrap_or_default()
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Status)) {
        change(&mut self.status.lock());
    }

    /// Calls `act` with the current runs of bad records, which include uncommitted records.
    pub(super) fn with_bad_runs<T>(&self, act: impl FnOnce(&mut BadRuns) -> T) -> T {
        act(&mut self.runs.lock())
    }

    /// Copies the runs of bad records to the status. Call it once their records are committed, so
    /// that `rewind_bad_runs` keeps them in the count.
    pub(super) fn commit_bad_runs(&self) {
        let runs = self.runs.lock().clone();
        self.update(|status| status.bad_runs = runs);
    }

    /// Resets the runs of bad records to the last commit. The records since then will be read
    /// again, and must not count twice.
    pub(super) fn rewind_bad_runs(&self) {
        let runs = self.status.lock().bad_runs.clone();
        *self.runs.lock() = runs;
    }

    /// Counts a commit, and adds its `counts` to the status.
    pub(super) fn committed(&self, counts: Counts) {
        self.commit_bad_runs();
        self.update(|status| {
            status.commits += 1;
            if counts.read > 0 || counts.written > 0 {
                status.last_commit_ms = Some(SystemClock.now().0);
            }
            status.counts.read += counts.read;
            status.counts.written += counts.written;
            status.counts.written_bytes += counts.written_bytes;
            status.counts.dead_letters += counts.dead_letters;
        });
    }

    /// Counts a commit to a sink other than a topic.
    pub(super) fn note_sink_commit(&self, work: CommitStats) {
        self.committed(work.counts);
        self.update(|status| {
            status.newest_record_ms = work.newest_ms.or(status.newest_record_ms);
            status.uncommitted = 0;
        });
    }

    /// Notes that `error` came from the sink.
    pub(super) fn mark_sink_failing(&self, error: Error) -> Error {
        self.update(|status| status.sink_failing = true);
        error
    }

    /// Records an outage or a failure, after which the instance is in `state`.
    pub(super) fn failed(&self, state: State, cause: &str) {
        self.update(|status| {
            (status.state, status.uncommitted) = (state, 0);
            status.retries += u64::from(state == State::Retrying);
        });
        self.set_last_error(cause);
    }

    /// Stores an error in the status. `cause` must quote no record, because readers of the status
    /// may have no access to the records.
    pub fn set_last_error(&self, cause: &str) {
        self.update(|status| {
            status.last_error = Some(shorten(cause));
            status.last_error_ms = Some(SystemClock.now().0);
        });
    }
}
