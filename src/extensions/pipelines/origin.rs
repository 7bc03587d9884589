//! Where a record was read from, as records and errors carry it.

use std::fmt;
use std::sync::Arc;

/// A record's position in its source, for errors and dead letters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// A line of a file. `byte` is the position at which the line begins.
    File { path: Arc<str>, byte: u64 },
    /// A record of a topic.
    Topic { topic: Arc<str>, partition: i32, offset: i64 },
    /// A row of the PostgreSQL table `schema.table`, with the log sequence number (LSN) of its
    /// commit or snapshot.
    Table { table: Arc<str>, lsn: u64 },
}

impl Origin {
    /// The topic and the partition, if the record was read from a topic.
    pub fn partition(&self) -> Option<(&Arc<str>, i32)> {
        match self {
            Self::Topic { topic, partition, .. } => Some((topic, *partition)),
            Self::File { .. } | Self::Table { .. } => None,
        }
    }

    /// The file's path, the topic or the table.
    pub(super) fn name(&self) -> &str {
        match self {
            Self::File { path: name, .. }
            | Self::Topic { topic: name, .. }
            | Self::Table { table: name, .. } => name,
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { path, byte } => write!(f, "{path} at byte {byte}"),
            Self::Topic { topic, partition, offset } => {
                write!(f, "{topic}-{partition} at offset {offset}")
            }
            Self::Table { table, lsn } => {
                write!(f, "table {table} at LSN {:X}/{:X}", lsn >> 32, lsn & 0xffff_ffff)
            }
        }
    }
}
