//! Appends dead letters on the leader of their partition, unless they are there already.
//!
//! A *dead letter* (or *letter*) is written to a dead-letter topic for a record that a share group
//! has given up. Its *source* is that record's share-partition. The *store* is the share
//! coordinator. A letter is *due* until the store has marked its record as finished.
//!
//! The leader first searches its log for the letters. The search and the append happen under one
//! lock per source, and in one leader epoch. The search covers the uncommitted end of the log too,
//! so a repeated or late call appends nothing.
//!
//! Between the search and the append, the store confirms that the letters are still due in this
//! topic. This proves that the search missed no earlier copy. None was written to another
//! dead-letter topic. None was deleted either, because a letter may be deleted only once its record
//! is finished, and is then no longer due.

use super::letter::Source;
use super::state::is_missing;
use super::{Delivery, Error, decode};
use crate::limits::delivery::{DEAD_LETTER_COMMIT_MS, READ_BYTES_MAX};
use bytes::Bytes;
use purlin_base::ordered::Tree as _;
use purlin_base::protocol::records::{BatchBuilder, BatchError, BatchHeader};
use purlin_base::types::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use purlin_coordinator::share::{Key, Range, Token};
use purlin_replication::partition::{
    self, Isolation, Offsets, Partition, ReadRequest, next_offset,
};
use purlin_storage::AppendError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Bytes of a dead-letter partition that one call searches for earlier copies.
const DEAD_LETTER_SCAN_BYTES_MAX: usize = 16 << 20;

/// A request to the leader of a dead-letter partition to append the letters that it lacks.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct AppendLettersRequest {
    pub(super) source: Source,
    /// The source's key in the store, and the fencing token of the leader that sends the letters.
    pub(super) owner: (Key, Token),
    pub(super) topic: TopicId,
    pub(super) partition: PartitionIndex,
    /// Where to begin the search. `None` only asks for the high watermark.
    pub(super) from: Option<Offset>,
    /// Whether this is the source's last search in this partition, because the group's dead-letter
    /// topic has changed. Letters that the search misses will be written to the new topic.
    pub(super) is_last: bool,
    /// One batch of letters, or none.
    pub(super) batch: Bytes,
}

/// The response to an `AppendLettersRequest`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct AppendLettersResponse {
    /// The records that have a replicated letter, by their offsets in the source. Either the search
    /// found the letter before `searched_to`, or this call appended it.
    pub(super) written: BTreeSet<Offset>,
    /// Records of the batch that got no letter, because the store has them as finished.
    pub(super) finished: BTreeSet<Offset>,
    /// The offset in the dead-letter partition at which the next search can begin.
    pub(super) searched_to: Offset,
    /// False if the search has to go on. Nothing was appended then.
    pub(super) is_complete: bool,
}

/// Why dead letters were not written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Failure {
    /// The cause may go away by itself.
    Transient(String),
    /// An operator has to remove the cause.
    Refused(String),
}

impl From<partition::Error> for Failure {
    fn from(error: partition::Error) -> Self {
        match error {
            partition::Error::Append(
                AppendError::DiskFull(_) | AppendError::TooManyProducers | AppendError::Failed(_),
            ) => Self::Transient(error.to_string()),
            // The first bad record's message is reported, because the batch's message only counts
            // them.
            partition::Error::Append(AppendError::InvalidRecord { message, records }) => {
                Self::Refused(records.into_iter().next().map_or(message, |first| first.message))
            }
            partition::Error::Append(_) => Self::Refused(error.to_string()),
            _ => Self::Transient(error.to_string()),
        }
    }
}

impl From<BatchError> for Failure {
    fn from(error: BatchError) -> Self {
        Self::Refused(error.to_string())
    }
}

impl Delivery {
    /// Serves a request on this node, which must lead the dead-letter partition.
    pub(super) async fn append_letters_locally(
        &self,
        request: AppendLettersRequest,
    ) -> Result<AppendLettersResponse, Failure> {
        let AppendLettersRequest { source, owner, topic, partition, from, is_last, batch } =
            request;
        let partition =
            self.handles.table.by_id(topic, partition).ok_or(partition::Error::NotLeader)?;
        let Some(from) = from else {
            let searched_to = partition.in_epoch(LeaderEpoch::NONE).offsets()?.high_watermark;
            let (written, finished) = Default::default();
            return Ok(AppendLettersResponse { written, finished, searched_to, is_complete: true });
        };
        let deadline = || Instant::now() + Duration::from_millis(DEAD_LETTER_COMMIT_MS);
        let until = deadline();
        let source_lock = timeout_at(until, self.source_lock_of(&source).lock()).await;
        let _source_guard = source_lock.map_err(|_| partition::Error::Timeout)?;
        let offsets = partition.in_epoch(LeaderEpoch::NONE).offsets()?;
        partition.all_committed(&offsets, until).await?;
        if is_last {
            self.check_end_is_final(&partition, offsets.leader_epoch).await?;
        }
        let mut result = search(self, &partition, &source, from, &offsets).await?;
        if !result.is_complete || batch.is_empty() {
            return Ok(result);
        }

        let of = source.clone();
        let whole_batch = batch.clone();
        let mut letters =
            BTreeSet::of(decode(&self.decoders, move || of.offsets_in(&whole_batch)).await?);
        let (Some(&first), Some(&last)) = (letters.first(), letters.last()) else {
            return Ok(result);
        };
        let due = self
            .handles
            .coordinators
            .shares()
            .due_letters(owner.0, owner.1, topic, [first, last])
            .await;
        let due = due.map_err(Error::from)?;
        letters.retain(|offset| is_missing(&result.written, *offset));
        (letters, result.finished) = letters.into_iter().partition(|offset| is_due(&due, *offset));
        if letters.is_empty() {
            return Ok(result);
        }
        let now = self.handles.clock.now();
        let of = source.clone();
        let wanted = letters.clone();
        let rebuild = move || {
            let mut missing = BatchBuilder::with_capacity(
                BatchHeader::parse(&batch)?.compression()?,
                batch.len(),
            );
            for (_, letter) in of.letters_in(&batch)?.iter().filter(|(at, _)| wanted.contains(at)) {
                missing.append(
                    now,
                    letter.key.as_deref(),
                    letter.value.as_deref(),
                    &letter.headers,
                );
            }
            Ok(missing.build())
        };
        let missing = decode(&self.decoders, rebuild).await?;
        let bytes = missing.len() as u64;
        let appended = partition.in_epoch(offsets.leader_epoch).append(missing)?;
        let name = partition.topic_partition().topic.as_str();
        purlin_base::metrics::produced(name, letters.len() as u64, bytes);
        partition.committed(&appended, deadline()).await?;
        result.written.extend(letters);
        // The lock has kept other letters of this source out of the offsets in between.
        result.searched_to = appended.last_offset.next();
        Ok(result)
    }

    /// Fails if another replica may hold letters that this leader's search would miss. A newer
    /// leader may have appended some. Or an electable replica that has not fetched in `epoch` may
    /// still have an earlier leader's uncommitted letters, which would reappear if it were elected.
    async fn check_end_is_final(
        &self,
        partition: &Partition,
        epoch: LeaderEpoch,
    ) -> Result<(), Failure> {
        let image = self.current_image().await?;
        let metadata_state = image.partition(partition.topic_partition());
        let is_final = metadata_state.is_some_and(|state| state.leader_epoch == epoch)
            && partition.followers().have_candidates_fetched(epoch);
        is_final
            .then_some(())
            .ok_or_else(|| Failure::Transient("its leader is changing".to_owned()))
    }

    /// The lock that orders one source's searches and appends. Several sources may share it.
    fn source_lock_of(&self, source: &Source) -> &tokio::sync::Mutex<()> {
        let mut hasher = DefaultHasher::new();
        source.hash(&mut hasher);
        &self.letter_locks[(hasher.finish() % self.letter_locks.len() as u64) as usize]
    }
}

/// Whether `offset` lies in one of the sorted `ranges` of records whose letters are due.
pub(super) fn is_due(ranges: &[Range], offset: Offset) -> bool {
    let index = ranges.partition_point(|range| range.last < offset);
    ranges.get(index).is_some_and(|range| range.first <= offset)
}

/// Finds the source's letters up to `offsets.log_end`, which is committed.
async fn search(
    delivery: &Delivery,
    partition: &Partition,
    source: &Source,
    from: Offset,
    offsets: &Offsets,
) -> Result<AppendLettersResponse, Failure> {
    let mut at = from.max(offsets.log_start).min(offsets.log_end);
    let mut written = BTreeSet::new();
    let mut bytes_read = 0;
    let until = Instant::now() + Duration::from_millis(DEAD_LETTER_COMMIT_MS);
    while at < offsets.log_end && bytes_read < DEAD_LETTER_SCAN_BYTES_MAX {
        let request = ReadRequest {
            offset: at,
            bytes_max: READ_BYTES_MAX,
            at_least_one: true,
            isolation: Isolation::ReadUncommitted,
            current_leader_epoch: offsets.leader_epoch,
        };
        let read_result =
            match timeout_at(until, partition.tiered().read_awaiting_downloads(request)).await {
                Ok(read_result) => read_result?,
                // The download continues in the background, so the next call can use it.
                Err(_) if bytes_read > 0 => break,
                Err(_) => return Err(Error::Downloading.into()),
            };
        let bytes = partition.reads().load(read_result.records).await?;
        at = next_offset(&bytes).ok_or(partition::Error::OffsetNotAvailable)?;
        bytes_read += bytes.len();
        let source = source.clone();
        written.extend(decode(&delivery.decoders, move || source.offsets_in(&bytes)).await?);
    }
    Ok(AppendLettersResponse {
        written,
        finished: BTreeSet::new(),
        searched_to: at,
        is_complete: at >= offsets.log_end,
    })
}
