//! Reads a group's dead letters (KIP-1191): the records of its dead-letter topic. A redrive sends
//! them back to their source partitions, and an offset is *done* once it needs no redrive.

use super::log::{Log, READ_THROUGH_MAX, StoredRecord};
use crate::consumer::ConsumerRecord;
use crate::partition::TopicPartition;
use crate::{Consumer, Error};
use purlin_admin_api::redrive::Done;
use purlin_base::protocol::records::Compression;
use purlin_base::types::{Offset, TopicId};
use std::collections::VecDeque;
use std::ops::Range;

/// The prefix of the headers that the broker adds.
const PREFIX: &[u8] = b"__dlq.errors.";

/// A dead letter: a record that a share group gave up on, and where it came from.
#[derive(Debug)]
pub struct Letter {
    /// The record in the dead-letter topic, without the headers that the broker added.
    pub record: ConsumerRecord,
    pub source: TopicPartition,
    pub source_offset: Offset,
    /// How many times the record was delivered, if the letter says so.
    pub deliveries: Option<u32>,
    /// Why the group gave the record up, if the letter says so.
    pub cause: Option<String>,
    /// The id of the source topic. Kafka's dead letters do not have it.
    pub(super) source_id: Option<String>,
    /// Whether the source record's transaction was uncommitted when the letter was written.
    pub(super) was_uncommitted: bool,
    /// The compression of the batch that holds the letter.
    pub(super) compression: Compression,
}

impl Letter {
    /// Parses a record, or returns `None` if it is not a dead letter of this group.
    pub(super) fn of(group: &str, (mut record, compression): StoredRecord) -> Option<Self> {
        let dlq_headers: Vec<_> =
            record.headers.extract_if(.., |header| header.key.starts_with(PREFIX)).collect();
        let header = |name: &str| {
            let matching =
                dlq_headers.iter().rfind(|header| header.key[PREFIX.len()..] == *name.as_bytes());
            std::str::from_utf8(matching?.value.as_deref()?).ok()
        };
        header("group").filter(|value| *value == group)?;
        Some(Self {
            record,
            source: (header("topic")?.to_owned(), header("partition")?.parse().ok()?),
            source_offset: Offset(header("offset")?.parse().ok()?),
            deliveries: header("delivery.count").and_then(|count| count.parse().ok()),
            cause: header("message").map(str::to_owned),
            source_id: header("topic.id").map(str::to_owned),
            was_uncommitted: header("transaction").is_some(),
            compression,
        })
    }

    /// Whether the letter came from the topic with this id, or does not say.
    pub(super) fn has_source_id(&self, id: TopicId) -> bool {
        self.source_id.as_ref().is_none_or(|source_id| *source_id == id.to_string())
    }

    /// Frees the letter's copy and cause, for a caller that keeps many letters only to find their
    /// jobs.
    pub fn forget_contents(&mut self) {
        self.record.key = None;
        self.record.value = None;
        self.record.headers = Vec::new();
        self.cause = None;
    }

    /// Whether the letter has a copy of the source record, and not only its position.
    pub fn has_copy(&self) -> bool {
        self.record.key.is_some() || self.record.value.is_some() || !self.record.headers.is_empty()
    }
}

/// Reads the letters in one dead-letter partition that still need a redrive.
pub(super) struct Pending {
    consumer: Consumer,
    /// The letters that were fetched and not yet returned.
    read: VecDeque<Letter>,
    /// The offsets that have not been returned or passed yet.
    offsets: Range<Offset>,
}

impl Pending {
    pub(super) async fn new(log: &Log, done: &Done, from: Offset) -> Result<Self, Error> {
        let consumer = log.consumer(done.next_not_done(from.max(log.offsets().start))).await?;
        Ok(Self { consumer, read: VecDeque::new(), offsets: from..log.offsets().end })
    }

    /// Returns the next letter. The offsets skipped on the way, which hold no pending letter of
    /// this group, are added to `done`.
    pub(super) async fn next(
        &mut self,
        group: &str,
        done: &mut Done,
    ) -> Result<Option<Letter>, Error> {
        while self.read.is_empty() && self.read_batch(group, done).await?.is_some() {}
        let letter = self.read.pop_front();
        let reached = letter.as_ref().map_or(self.offsets.end, |letter| letter.record.offset);
        done.add(self.offsets.start..reached);
        self.offsets.start = reached.next();
        Ok(letter)
    }

    /// Passes the next batch. Returns the number of its letters, and the offset after it, which is
    /// the partition's end once no batch is left.
    pub(super) async fn count_batch(
        &mut self,
        group: &str,
        done: &Done,
    ) -> Result<(u64, Offset), Error> {
        let reached = self.read_batch(group, done).await?.unwrap_or(self.offsets.end);
        Ok((self.read.drain(..).count() as u64, reached))
    }

    /// Adds the next batch's pending letters to `read`, and returns the offset after that batch.
    async fn read_batch(&mut self, group: &str, done: &Done) -> Result<Option<Offset>, Error> {
        let Some(batch) = self.consumer.next().await? else { return Ok(None) };
        let (topic, partition) = batch.place();
        let reached = batch.header.next_offset();
        let compression = batch.header.compression().unwrap_or(Compression::None);
        for record in batch {
            let record = record?;
            if done.next_not_done(record.offset) == record.offset {
                self.read.extend(Letter::of(group, (record, compression)));
            }
        }
        let next = done.next_not_done(reached).min(self.offsets.end);
        if next.since(reached) > READ_THROUGH_MAX {
            self.consumer.seek(&topic, partition, next);
        }
        Ok(Some(reached))
    }
}
