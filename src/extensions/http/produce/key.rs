//! Derives a producer id from the `Idempotency-Key` header of an HTTP write, so that the leader
//! recognizes a retry as a duplicate. It also lists the topic's former partition counts, under
//! which an earlier attempt may have stored its records.
//!
//! Every node and release must derive the same numbers. docs/contributing/FORMAT.md specifies how.

use super::TopicRules;
use super::plan::ProducerStamp;
use crate::{Call, Error};
use aws_lc_rs::digest::{Context, SHA256};
use crc_fast::CrcAlgorithm;
use purlin_base::types::idempotency::{CLOCK_SLACK_MS, KEY_PRODUCER_MIN, KEY_SEQUENCE_MIN};
use purlin_base::types::{ProducerEpoch, ProducerId, Sequence, TimestampMs};
use purlin_client_core::ProducerRecord;

const KEY_BYTES_MAX: usize = 255;

/// An idempotency key. `hash` identifies the user, the topic and the key, and `digest` the
/// request's contents.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Key {
    hash: u64,
    digest: u64,
}

impl Key {
    /// The request's idempotency key, or `None` if it has no such header.
    pub(crate) fn of(call: &Call, topic: &str) -> Result<Option<Self>, Error> {
        let mut values = call.headers().get_all("idempotency-key").iter();
        let Some(value) = values.next() else { return Ok(None) };
        // Surrounding quotes are optional: the header's specification requires them, but most
        // clients send none.
        let ([b'"', key @ .., b'"'] | key) = value.as_bytes();
        if key.is_empty() || key.len() > KEY_BYTES_MAX || values.next().is_some() {
            let message =
                format!("Idempotency-Key must be given once, with 1 to {KEY_BYTES_MAX} bytes");
            return Err(Error::bad_request(message));
        }
        Ok(Some(Self::new(call.caller().principal().as_str(), topic, key)))
    }

    fn new(user: &str, topic: &str, key: &[u8]) -> Self {
        let mut context = Context::new(&SHA256);
        for part in [user.as_bytes(), topic.as_bytes(), key] {
            context.update(&(part.len() as u32).to_be_bytes());
            context.update(part);
        }
        let hash = *context.finish().as_ref().first_chunk().expect("invariant: it has 32 bytes");
        Self { hash: u64::from_be_bytes(hash), digest: 0 }
    }

    /// Adds a part of the request to the digest.
    pub(crate) fn add_to_digest(&mut self, name: &str, value: &[u8]) {
        let crc = |bytes: &[u8]| crc_fast::checksum(CrcAlgorithm::Crc64Nvme, bytes);
        let parts = [self.digest, crc(name.as_bytes()), crc(value)];
        self.digest = crc(parts.map(u64::to_be_bytes).as_flattened());
    }

    /// Adds the encoded record keys to the digest. If the key schema has changed since the first
    /// attempt, a retry has other key bytes and may go to other partitions, so it must not count as
    /// the same request.
    pub(super) fn add_record_keys_to_digest(&mut self, records: &[ProducerRecord]) {
        let mut keys = crc_fast::Digest::new(CrcAlgorithm::Crc64Nvme);
        records.iter().filter_map(|record| record.key.as_deref()).for_each(|key| keys.update(key));
        self.add_to_digest("keys", &keys.finalize().to_be_bytes());
    }

    /// The partition for records that have no record key.
    pub(super) fn partition(self, count: usize) -> i32 {
        (self.hash % count as u64) as i32
    }

    /// The producer id, epoch and sequence of a partition's `batch`th batch. The id depends on the
    /// partition `count`, because with another count the batch would hold other records.
    pub(super) fn stamp(self, count: usize, batch: usize) -> ProducerStamp {
        let number = (self.hash >> 3) ^ ((count as u64) << 32) ^ batch as u64;
        ProducerStamp {
            id: ProducerId(KEY_PRODUCER_MIN.0 | number.cast_signed()),
            epoch: ProducerEpoch((self.digest >> 49) as i16),
            sequence: Sequence(KEY_SEQUENCE_MIN + (self.digest % KEY_SEQUENCE_MIN as u64) as i32),
        }
    }
}

/// The partition counts that the topic had within the lifetime of an idempotency key. An earlier
/// attempt may have assigned its records to partitions with any of them.
pub(super) fn former_counts(topic: &TopicRules, now: TimestampMs) -> Vec<usize> {
    let oldest = now.0.saturating_sub(topic.key_lifetime_ms).saturating_sub(CLOCK_SLACK_MS);
    let recent = topic
        .growths
        .iter()
        .filter(|growth| growth.at.0 >= oldest)
        .map(|growth| growth.former_count);
    recent.filter(|count| *count < topic.leaders.len()).collect()
}

#[cfg(test)]
mod tests {
    use super::super::plan::tests::topic;
    use super::*;
    use purlin_base::types::idempotency::Growth;

    #[test]
    fn a_retry_within_the_lifetime_considers_the_count_of_its_first_attempt() {
        let minute = |number: i64| TimestampMs(number * 60_000);
        let growth = |(former_count, at)| Growth { former_count, at: minute(at) };
        // A restored topic may list a count that it never had.
        let growths = [(2, 30), (3, 34), (5, 35)].map(growth).to_vec();
        let topic = TopicRules { growths, ..topic(5) };
        for (now, counts) in [(29, &[2, 3][..]), (41, &[2, 3]), (42, &[3]), (46, &[])] {
            assert_eq!(former_counts(&topic, minute(now)), counts);
        }
    }

    #[test]
    fn the_numbers_of_a_key_never_change() {
        let mut key = Key::new("User:ann", "orders", b"order-7");
        key.add_to_digest("body", b"tea");
        let ProducerStamp { id, epoch, sequence } = key.stamp(6, 1);
        assert_eq!((id.0, epoch.0, key.partition(6)), (7_398_822_061_830_885_701, 6_401, 4));
        assert_eq!(sequence.0, 1_851_956_264);
    }
}
