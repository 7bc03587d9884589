//! Compares the committed records of a mirrored partition (the copy) with those of its source.
//!
//! Both logs are read side by side. In a compacted topic, a record that only one log has is no
//! difference if a later record has the same key.

use super::batches::{self, Digest};
use super::rate_limit;
use crate::error::{Error, Result, fail};
use crate::limits::STALL_TIMEOUT;
use crate::node::{Task, logs};
use crate::source::{Source, same_topic};
use bytes::Bytes;
use purlin_base::env::running::RunningInstant;
use purlin_base::types::{NodeId, Offset, PartitionId, ProducerId};
use purlin_broker::delivery::Read;
use purlin_client_core::bulk::Bound;
use purlin_client_core::cluster::TopicInfo;
use purlin_client_core::requests::check;
use purlin_metadata::Image;
use purlin_metadata::state::Topic;
use purlin_replication::partition::{Isolation, Partition};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A key is unmatched if its latest record is in only one log. A comparison keeps at most this many
/// such keys in memory. With more, it reads the partition in several passes, each for a range of
/// key hashes.
const UNMATCHED_KEYS_MAX: usize = 200_000;

/// How the copy differs from its source.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Difference {
    #[error("the copy ends at offset {copy}, and the source at {theirs}")]
    End { copy: Offset, theirs: Offset },
    #[error("the records at offset {0} differ")]
    Record(Offset),
    #[error("only the copy has the record at offset {0}")]
    OnlyInCopy(Offset),
    #[error("only the source has the record at offset {0}")]
    OnlyInSource(Offset),
    #[error("the transaction at offset {0} has ended only in the source")]
    OpenTransaction(Offset),
}

/// The topic's `delete.retention.ms`, if it is compacted. A node's defaults do not matter, because
/// a mirror sets that config and `cleanup.policy` on its topics.
pub(crate) fn tombstone_ms(image: &Image, topic: &Topic) -> Option<i64> {
    let config = image.topic_config(topic, NodeId::NONE, &Default::default());
    config.compact.then_some(config.delete_retention_ms)
}

/// One of the two logs that are compared.
#[derive(Clone, Copy)]
enum Log<'a> {
    /// The partition in this cluster.
    Copy(&'a Partition),
    /// The partition in the source cluster. The fields are the mirror's task, its client of the
    /// source, the topic and the partition's index.
    Source(&'a Task, &'a Source, &'a TopicInfo, i32),
}

struct Bounds {
    start: Offset,
    /// The last stable offset.
    stable: Offset,
    /// The high watermark.
    end: Offset,
}

impl Log<'_> {
    async fn bounds(self) -> Result<Bounds> {
        match self {
            Self::Copy(partition) => Ok(partition.offsets().map(|offsets| Bounds {
                start: offsets.log_start,
                stable: offsets.last_stable,
                end: offsets.high_watermark,
            })?),
            Self::Source(_, source, topic, index) => {
                let topic_partition = [(&*topic.name, index)];
                let ends =
                    source.session().retry_offsets(&topic_partition, Bound::HighWatermark).await?;
                let row = source
                    .read(
                        topic,
                        index,
                        ends.into_values().next().unwrap_or_default(),
                        1,
                        Isolation::ReadCommitted,
                    )
                    .await?;
                check(row.error_code, "reading the source")?;
                Ok(Bounds {
                    start: row.log_start_offset,
                    stable: row.last_stable_offset,
                    end: row.high_watermark,
                })
            }
        }
    }

    /// Reads batches from `offset`. Also returns the aborted transactions among them, as producer
    /// ids and first offsets.
    async fn read(self, offset: Offset) -> Result<(Bytes, Option<Vec<(ProducerId, Offset)>>)> {
        const BYTES: usize = 1024 * 1024;
        match self {
            Self::Copy(partition) if offset < partition.offsets()?.log_start => {
                Ok(Default::default())
            }
            Self::Copy(partition) => {
                let read = logs::read(partition, offset, BYTES, Isolation::ReadCommitted);
                timeout(STALL_TIMEOUT, read).await.unwrap_or_else(|_| fail_unreadable(offset))
            }
            Self::Source(task, source, topic, index) => {
                // `rate` is the mirror's limit on this node, in bytes per second. One read asks for
                // only `rate / 16` bytes, because several comparisons run at once and share that
                // limit with the copying.
                let bytes = (rate_limit::rate(task) / 16).clamp(2, BYTES);
                let row =
                    source.read(topic, index, offset, bytes, Isolation::ReadCommitted).await?;
                if source.is_throttled() {
                    rate_limit::note_delay(task, Duration::ZERO);
                }
                rate_limit::spend(task, row.records.as_ref().map_or(0, Bytes::len));
                rate_limit::wait(task).await;
                Ok((
                    row.records.unwrap_or_default(),
                    row.aborted_transactions.map(|all| {
                        all.iter()
                            .map(|aborted| (aborted.producer_id, aborted.first_offset))
                            .collect()
                    }),
                ))
            }
        }
    }
}

fn fail_unreadable<T>(offset: Offset) -> Result<T> {
    fail(format!("offset {offset} cannot be read"))
}

/// Reads the committed records of one log in order.
struct Reader<'a> {
    log: Log<'a>,
    /// The offsets to read. The start rises if retention deletes records meanwhile.
    offsets: Range<Offset>,
    /// The offset at which the next fetch begins.
    next_fetch_offset: Offset,
    /// The committed batches that are fetched but not yet decoded.
    batches: VecDeque<Bytes>,
    /// The digests of the decoded records that are not yet compared.
    records: VecDeque<Digest>,
}

impl<'a> Reader<'a> {
    fn new(log: Log<'a>, offsets: Range<Offset>) -> Self {
        Self {
            log,
            next_fetch_offset: offsets.start,
            offsets,
            batches: VecDeque::new(),
            records: VecDeque::new(),
        }
    }

    async fn peek(&mut self) -> Result<Option<Digest>> {
        while self.records.is_empty() {
            match self.batches.pop_front() {
                Some(batch) => self.records.extend(
                    batches::digests(&batch)?
                        .into_iter()
                        .filter(|record| self.offsets.contains(&record.offset)),
                ),
                None if self.next_fetch_offset < self.offsets.end => self.fetch().await?,
                None => break,
            }
        }
        Ok(self.records.front().copied())
    }

    async fn fetch(&mut self) -> Result<()> {
        let from = self.next_fetch_offset;
        let mut empty_since = None::<RunningInstant>;
        while self.next_fetch_offset == from {
            if empty_since.as_ref().is_some_and(|since| since.elapsed() > STALL_TIMEOUT) {
                return fail_unreadable(from);
            }
            let (bytes, aborted) = self.log.read(from).await?;
            batches::first(&bytes)?;
            for (header, batch, is_visible) in
                Read::new(bytes.clone(), aborted).iter().map_while(Result::ok)
            {
                self.next_fetch_offset = self.next_fetch_offset.max(header.next_offset());
                self.batches.extend(is_visible.then(|| bytes.slice_ref(batch)));
            }
            if self.next_fetch_offset == from {
                empty_since.get_or_insert_with(RunningInstant::now);
                // The read returned nothing. Either retention has deleted the offset, so the reader
                // skips to the log start, or remote data is still loading, so it retries.
                self.offsets.start = self.offsets.start.max(self.log.bounds().await?.start);
                self.next_fetch_offset = from.max(self.offsets.start);
                sleep(Duration::from_millis(20)).await;
            }
        }
        Ok(())
    }
}

/// Waits until the copy has reached the source's present end, and compares up to there. `progress`
/// gets counts of equal records.
pub(crate) async fn partition(
    task: &Task,
    source: &Source,
    partition_id: PartitionId,
    progress: &dyn Fn(u64),
) -> Result<Option<Difference>> {
    let PartitionId { topic_id: id, partition: index } = partition_id;
    let image = task.node.image();
    let lookup = image
        .topic_by_id(id)
        .zip(image.state().mirrors().link(id))
        .zip(task.node.host.table.by_id(id, index));
    let ((topic, link), partition) =
        lookup.ok_or_else(|| Error("the partition has moved, or did not open".to_owned()))?;
    let name = topic.name.as_str();
    let topics = source.topics(Some(&[name])).await?;
    let logs = [
        Log::Copy(&partition),
        Log::Source(task, source, same_topic(&topics, name, link.source_id)?, index.0),
    ];
    let mut copy_bounds = logs[0].bounds().await?;
    let source_bounds = logs[1].bounds().await?;
    // `link` ties the topic to its source, and `fork` is the offset at which the mirroring of the
    // partition ended, if it has. `copy` is the end of the mirrored records.
    let mut copy = link.fork(index).unwrap_or(copy_bounds.end);
    let mut last_advance = RunningInstant::now();
    while copy != source_bounds.end {
        if let Some(cause) = crate::status::stop_cause(task, partition_id) {
            return fail(cause);
        }
        if copy > source_bounds.end
            || !link.phase.copies()
            || task.mirror(&image)?.is_paused
            || rate_limit::has_stalled_here(task, partition_id, last_advance.elapsed())
        {
            return Ok(Some(Difference::End { copy, theirs: source_bounds.end }));
        }
        sleep(Duration::from_millis(50)).await;
        copy_bounds = logs[0].bounds().await?;
        if copy_bounds.end != copy {
            (copy, last_advance) = (copy_bounds.end.min(source_bounds.end), RunningInstant::now());
        }
    }
    if copy_bounds.stable.max(copy_bounds.start) < source_bounds.stable {
        return Ok(Some(Difference::OpenTransaction(copy_bounds.stable)));
    }
    let comparison = Comparison {
        logs,
        offsets: copy_bounds.start.max(source_bounds.start)..source_bounds.stable,
        is_compacted: tombstone_ms(&image, topic).is_some(),
        progress,
    };
    let difference = Box::pin(comparison.run()).await?;
    same_topic(&source.topics(Some(&[name])).await?, name, link.source_id)?;
    Ok(difference)
}

/// The comparison of one range of offsets.
struct Comparison<'a> {
    /// The copy, and then the source.
    logs: [Log<'a>; 2],
    offsets: Range<Offset>,
    is_compacted: bool,
    /// Receives counts of equal records.
    progress: &'a dyn Fn(u64),
}

impl Comparison<'_> {
    async fn run(&self) -> Result<Option<Difference>> {
        let mut keys = 0..u64::MAX;
        while !keys.is_empty() {
            if let Some(difference) = self.compare_key_range(&mut keys).await? {
                return Ok(Some(difference));
            }
            keys = keys.end..u64::MAX;
        }
        Ok(None)
    }

    /// Compares the keys whose hashes are in `keys`, and shortens that range if they are too many.
    async fn compare_key_range(&self, keys: &mut Range<u64>) -> Result<Option<Difference>> {
        let [mut copy_reader, mut source_reader] =
            self.logs.map(|log| Reader::new(log, self.offsets.clone()));
        let mut unmatched = BTreeMap::new();
        loop {
            let heads = [copy_reader.peek().await?, source_reader.peek().await?];
            let Some(record) = heads.into_iter().flatten().min_by_key(|record| record.offset)
            else {
                break;
            };
            let pair = [&mut copy_reader, &mut source_reader].map(|reader| {
                reader
                    .records
                    .front()
                    .is_some_and(|head| head.offset == record.offset)
                    .then(|| reader.records.pop_front())
            });
            record.key.and_then(|key| unmatched.remove(&key));
            let difference = match pair {
                [Some(a), Some(b)] if a != b => return Ok(Some(Difference::Record(record.offset))),
                [Some(_), Some(_)] => {
                    (self.progress)(u64::from(keys.start == 0));
                    continue;
                }
                _ if record.offset < copy_reader.offsets.start.max(source_reader.offsets.start) => {
                    continue;
                }
                [Some(_), None] => Difference::OnlyInCopy(record.offset),
                [None, _] => Difference::OnlyInSource(record.offset),
            };
            if !self.is_compacted {
                return Ok(Some(difference));
            }
            unmatched.extend(
                record
                    .key
                    .filter(|key| keys.contains(key) && !record.is_tombstone)
                    .zip(Some(difference)),
            );
            if unmatched.len() > UNMATCHED_KEYS_MAX
                && let Some((key, _)) = unmatched.pop_last()
            {
                keys.end = key;
            }
        }
        // Both logs are read beyond the compared range. A later record with an unmatched key
        // explains the mismatch, because compaction may have removed the earlier one.
        for log in self.logs.into_iter().rev() {
            if unmatched.is_empty() {
                break;
            }
            let mut later = Reader::new(log, self.offsets.end..log.bounds().await?.stable);
            while later.peek().await?.is_some() {
                later
                    .records
                    .drain(..)
                    .filter_map(|record| record.key)
                    .for_each(|key| _ = unmatched.remove(&key));
            }
        }
        Ok(unmatched.into_values().next())
    }
}
