//! Idempotency keys of HTTP writes. A key is hashed into the producer id of the write's batches, so
//! that the partition's leader recognizes a retry as a duplicate.

use super::{ProducerId, TimestampMs};

/// Keys are hashed into the ids from here up. The ids between 2^62 and this one belong to
/// transactions that were restored from a backup.
pub const KEY_PRODUCER_MIN: ProducerId = ProducerId(3 << 61);

/// The lowest base sequence of a batch with an idempotency key. Kafka clients count sequences from
/// 0, which is far below this. So the sequence tells an ordinary producer's batch from a key's
/// batch, even if the producer id is in the keys' range.
pub const KEY_SEQUENCE_MIN: i32 = 1 << 30;

/// Why a log refuses a new key.
pub const TOO_MANY_KEYS: &str = "the partition has no memory for more idempotency keys; send more \
    records with each key, or lower purlin.http.idempotency.ms";

/// A margin for the skew between the nodes' clocks, and for the time that a write takes.
pub const CLOCK_SLACK_MS: i64 = 60_000;

/// The topic config that lists the topic's [`Growth`]s as `COUNT@TIME,COUNT@TIME`, oldest first.
/// They are stored as a config so that backups, the remote tier and mirrors copy them with the
/// topic.
pub const GROWTH_CONFIG: &str = "purlin.former.partitions";

/// A topic remembers only this many of its newest growths.
const GROWTHS_MAX: usize = 32;

/// One addition of partitions to a topic. It is recorded so that a retried write can find its
/// earlier attempt, which may have chosen its partition by the former partition count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Growth {
    /// The topic's partition count before the addition.
    pub former_count: usize,
    /// When the partitions were added, by the controller's clock.
    pub at: TimestampMs,
}

impl Growth {
    /// Reads a value of [`GROWTH_CONFIG`], and skips what is malformed.
    pub fn parse_all(value: &str) -> Vec<Self> {
        let parse = |text: &str| {
            let (count, at) = text.split_once('@')?;
            let former_count = count.parse().ok().filter(|count| *count > 0)?;
            Some(Self { former_count, at: TimestampMs(at.parse().ok()?) })
        };
        let mut all: Vec<Self> = value.rsplit(',').filter_map(parse).take(GROWTHS_MAX).collect();
        all.reverse();
        all
    }

    /// The value of [`GROWTH_CONFIG`] after this growth.
    pub fn value(self, earlier: &[Self]) -> String {
        let kept = &earlier[earlier.len().saturating_sub(GROWTHS_MAX - 1)..];
        let all = kept
            .iter()
            .chain([&self])
            .map(|growth| format!("{}@{}", growth.former_count, growth.at.0));
        Vec::from_iter(all).join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_keeps_its_latest_growths() {
        let growth = |count: usize| Growth { former_count: count, at: TimestampMs(count as i64) };
        let mut value = "0@1,x,2@,@3".to_owned();
        assert_eq!(Growth::parse_all(&value), []);
        for count in 1..=40 {
            value = growth(count).value(&Growth::parse_all(&value));
        }
        assert!(value.starts_with("9@9,10@10,"));
        assert_eq!(Growth::parse_all(&value), Vec::from_iter((9..=40).map(growth)));
    }
}
