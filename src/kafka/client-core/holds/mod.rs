//! Finds the open transactions that hold records back. A `read_committed` reader stops at the first
//! record of the oldest open transaction in a partition. Such a transaction is called a *hold*.
//!
//! The commands and the web console both show holds as this module finds and words them.

mod description;
mod finder;
#[cfg(test)]
mod tests;

pub use description::{Description, PartitionRow};
pub use finder::{Finder, Rights};

use crate::partition::TopicPartition;
use purlin_admin_api::span;
use purlin_base::types::text::{printable, shell_word};
use purlin_base::types::{Offset, ProducerId};
use serde::Serialize;

/// A transaction that is younger than this is the ordinary work of a transactional producer. Kafka
/// Streams, for example, always has one open, and commits it every 100 ms.
const ORDINARY_AGE_MS: u64 = 3_000;

/// Who is responsible for ending a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Owner {
    /// A coordinator tracks the transaction, and aborts it when it times out.
    Tracked { transactional_id: String, state: String, timeout_ms: i32 },
    /// No coordinator tracks the transaction, so it stays open until an operator aborts it.
    Hanging,
    /// The owner cannot be named.
    Unknown(Obstacle),
}

/// Why the owner of a transaction cannot be named.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// The caller lacks Read on the topic, and so may not see the partition's producers.
    NeedsRead,
    /// The transaction may belong to a transactional id that the caller may not describe.
    NeedsDescribe,
    /// The leader or a coordinator did not respond.
    NoResponse,
}

/// One open transaction in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hold {
    pub topic: String,
    pub partition: i32,
    /// The offset of the transaction's first record in this partition.
    pub first_offset: Offset,
    /// The partition's high watermark. The offsets from `first_offset` up to it are held back.
    pub end_offset: Offset,
    pub producer_id: Option<ProducerId>,
    /// How long the transaction has been open, if its coordinator tells.
    pub age_ms: Option<u64>,
    /// The age of the producer's latest record in this partition, by the record's timestamp.
    pub idle_ms: Option<u64>,
    pub owner: Owner,
}

impl Hold {
    /// The transactional id, if a coordinator shows it to the caller.
    pub fn transactional_id(&self) -> Option<&str> {
        match &self.owner {
            Owner::Tracked { transactional_id, .. } => Some(transactional_id),
            Owner::Hanging | Owner::Unknown(_) => None,
        }
    }

    /// The number of offsets that `read_committed` readers cannot reach because of this hold.
    pub fn held_offsets(&self) -> i64 {
        self.end_offset.since(self.first_offset).max(0)
    }

    /// Whether the transaction is known to be too young for a warning.
    pub fn is_ordinary(&self) -> bool {
        self.owner != Owner::Hanging
            && self.age_ms.or(self.idle_ms).is_some_and(|ms| ms < ORDINARY_AGE_MS)
    }

    /// Describes the hold in one printable sentence, without a capital or a full stop.
    pub fn summary(&self) -> String {
        let place = format!("{}-{} from offset {}", self.topic, self.partition, self.first_offset);
        let producer = self.producer_id.map(|id| format!(" of producer {id}")).unwrap_or_default();
        match &self.owner {
            Owner::Tracked { transactional_id, .. } => {
                let id = printable(transactional_id);
                let age = self.age_ms.map(|ms| format!(", open for {},", span::rounded(ms as i64)));
                format!("the transaction '{id}'{} holds back {place}", age.unwrap_or_default())
            }
            Owner::Hanging => format!(
                "a hanging transaction{producer} holds back {place}, until someone aborts it"
            ),
            Owner::Unknown(obstacle) => {
                let reason = match obstacle {
                    Obstacle::NeedsRead => "naming it needs Read on the topic",
                    Obstacle::NeedsDescribe => "naming it needs Describe on its transactional id",
                    Obstacle::NoResponse => "a node that could name it did not respond",
                };
                format!("an open transaction{producer} holds back {place}; {reason}")
            }
        }
    }

    /// The command to run next, quoted for a shell. There is none if the caller lacks a right.
    pub fn command(&self) -> Option<String> {
        match &self.owner {
            Owner::Tracked { transactional_id, .. } => {
                let separator = if transactional_id.starts_with('-') { "-- " } else { "" };
                Some(format!("purlin txn describe {separator}{}", shell_word(transactional_id)))
            }
            Owner::Hanging => Some(format!(
                "purlin txn abort --topic={} --partition {} --start-offset {}",
                self.topic, self.partition, self.first_offset
            )),
            Owner::Unknown(Obstacle::NoResponse) => Some("purlin cluster health".to_owned()),
            Owner::Unknown(Obstacle::NeedsRead | Obstacle::NeedsDescribe) => None,
        }
    }
}

/// A hold as `-o json` and the console's API show it.
#[derive(Serialize)]
struct HoldJson<'a> {
    topic: &'a str,
    partition: i32,
    first_offset: i64,
    held_offsets: i64,
    producer_id: Option<i64>,
    transactional_id: Option<&'a str>,
    /// `tracked`, `hanging` or `unknown`.
    owner: &'static str,
    age_ms: Option<u64>,
    idle_ms: Option<u64>,
    ordinary: bool,
    summary: String,
    command: Option<String>,
}

impl Serialize for Hold {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let json = HoldJson {
            topic: &self.topic,
            partition: self.partition,
            first_offset: self.first_offset.0,
            held_offsets: self.held_offsets(),
            producer_id: self.producer_id.map(|id| id.0),
            transactional_id: self.transactional_id(),
            owner: match self.owner {
                Owner::Tracked { .. } => "tracked",
                Owner::Hanging => "hanging",
                Owner::Unknown(_) => "unknown",
            },
            age_ms: self.age_ms,
            idle_ms: self.idle_ms,
            ordinary: self.is_ordinary(),
            summary: self.summary(),
            command: self.command(),
        };
        json.serialize(serializer)
    }
}

/// The result of a search for holds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Holds {
    /// The holds, ordered by topic, partition and first offset.
    pub found: Vec<Hold>,
    /// The partitions that could not be checked, because no leader responded, in order.
    pub unchecked: Vec<TopicPartition>,
}

impl Holds {
    /// The hold at which `read_committed` readers of a partition stop.
    pub fn first_in(&self, topic: &str, partition: i32) -> Option<&Hold> {
        self.of_partition(topic, partition).first()
    }

    fn of_partition(&self, topic: &str, partition: i32) -> &[Hold] {
        let order = |hold: &Hold| (hold.topic.as_str(), hold.partition).cmp(&(topic, partition));
        let start = self.found.partition_point(|hold| order(hold).is_lt());
        let end = self.found.partition_point(|hold| order(hold).is_le());
        &self.found[start..end]
    }

    /// The holds that are worth a warning.
    pub fn lasting(&self) -> impl Iterator<Item = &Hold> {
        self.found.iter().filter(|hold| !hold.is_ordinary())
    }
}
