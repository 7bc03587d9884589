//! Describes the records that a restore from the bucket of tiered storage cannot find there, for
//! errors and for the restore's report.

use purlin_base::types::Offset;
use serde::Serialize;
use std::fmt;

/// Records that were requested, and that the bucket lacks.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Missing {
    pub(super) topic: String,
    /// `None` if the whole topic is affected.
    pub(super) partition: Option<i32>,
    pub(super) start: Option<Offset>,
    /// The offset after the last missing record.
    pub(super) end: Option<Offset>,
    pub(super) cause: String,
}

impl Missing {
    pub(super) fn of_topic(topic: &str, cause: impl Into<String>) -> Self {
        let topic = topic.to_owned();
        let cause = cause.into();
        Self { topic, partition: None, start: None, end: None, cause }
    }
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, cause, .. } = self;
        match (self.partition.zip(self.start), self.end) {
            (None, _) => write!(f, "'{topic}' ({cause})"),
            (Some((index, start)), None) => {
                write!(f, "{topic}-{index} any offsets from {start} on ({cause})")
            }
            (Some((index, start)), Some(end)) => {
                write!(f, "{topic}-{index} offsets {start} to {} ({cause})", end.plus(-1))
            }
        }
    }
}
