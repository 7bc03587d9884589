//! What a running instance tells about itself: to the terminal, the metrics and the state topic.

use crate::env::clock::{Clock as _, SystemClock};
use crate::env::sync::Mutex;
use crate::limits::connect::CAUSE_CHARS_MAX;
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

    /// Whether a process is there.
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
    /// Their keys, values and headers.
    pub written_bytes: u64,
    /// Records sent to the dead-letter topic.
    pub dead_letters: u64,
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
    /// What the connector keeps outside the cluster.
    pub external_state: Option<String>,
    /// Its work.
    pub counts: Counts,
    /// Commits since it started.
    pub commits: u64,
    /// Outages since it started.
    pub retries: u64,
    /// Unread offsets of `topics`; without topics, unread bytes.
    pub lag: Option<u64>,
    /// The connector's own numbers.
    pub gauges: BTreeMap<String, u64>,
    /// The last outage or failure.
    pub last_error: Option<String>,
    /// When that was, in milliseconds since 1970.
    pub last_error_ms: Option<i64>,
    /// When this status was taken.
    pub updated_ms: i64,
}

impl Status {
    /// The unit of `lag`.
    pub fn lag_unit(&self) -> &'static str {
        if self.topics.is_empty() { "bytes" } else { "records" }
    }
}

/// The current [`Status`], shared by the tasks of an instance.
#[derive(Debug, Default)]
pub struct Report {
    status: Mutex<Status>,
    help: Mutex<BTreeMap<&'static str, &'static str>>,
    unfinished: Mutex<Vec<String>>,
}

impl Report {
    /// How many bytes a source has yet to read.
    pub(crate) fn set_lag_bytes(&self, bytes: u64) {
        self.update(|status| status.lag = Some(bytes));
    }

    /// A number for `describe`, and the metric `purlin_connect_<name>`.
    pub(crate) fn set_gauge(&self, name: &'static str, help: &'static str, value: u64) {
        self.help.lock().insert(name, help);
        self.update(|status| {
            status.gauges.insert(name.to_owned(), value);
        });
    }

    /// Adds to a gauge, which starts at 0.
    pub(crate) fn raise_gauge(&self, name: &'static str, help: &'static str, by: u64) {
        self.help.lock().insert(name, help);
        self.update(|status| *status.gauges.entry(name.to_owned()).or_default() += by);
    }

    /// Warnings about input that a source holds back, for when the instance ends.
    pub(crate) fn set_unfinished(&self, warnings: Vec<String>) {
        *self.unfinished.lock() = warnings;
    }

    pub(super) fn unfinished(&self) -> Vec<String> {
        self.unfinished.lock().clone()
    }

    /// The status now.
    pub fn status(&self) -> Status {
        Status { updated_ms: SystemClock.now().0, ..self.status.lock().clone() }
    }

    pub(super) fn help(&self, gauge: &str) -> &'static str {
        self.help.lock().get(gauge).copied().unwrap_or_default()
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Status)) {
        change(&mut self.status.lock());
    }

    pub(super) fn committed(&self, counts: Counts) {
        self.update(|status| {
            status.commits += 1;
            status.counts.read += counts.read;
            status.counts.written += counts.written;
            status.counts.written_bytes += counts.written_bytes;
            status.counts.dead_letters += counts.dead_letters;
        });
    }

    pub(super) fn failed(&self, state: State, cause: &str) {
        self.update(|status| {
            status.state = state;
            status.retries += u64::from(state == State::Retrying);
        });
        self.set_last_error(cause);
    }

    /// Readers of the status may have no access to the records, so `cause` quotes none.
    pub(crate) fn set_last_error(&self, cause: &str) {
        self.update(|status| {
            status.last_error = Some(shorten(cause));
            status.last_error_ms = Some(SystemClock.now().0);
        });
    }
}

/// The start of a cause, which may quote a large record.
pub(super) fn shorten(cause: &str) -> String {
    match cause.char_indices().nth(CAUSE_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &cause[..end]),
        None => cause.to_owned(),
    }
}
