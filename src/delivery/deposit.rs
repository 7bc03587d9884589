//! Appends dead letters on the leader of their partition, unless they are there already.
//!
//! The search and the append happen under one lock per source, and in one leader epoch. The search
//! covers the uncommitted end of the log too, so a repeated or late call appends nothing.

use super::Delivery;
use super::letter::Source;
use super::state::is_missing;
use crate::limits::delivery::{DEAD_LETTER_COMMIT_MS, DEAD_LETTER_SCAN_BYTES_MAX, READ_BYTES_MAX};
use crate::log::AppendError;
use crate::partition::{self, Isolation, Offsets, Partition, ReadRequest, next_offset};
use crate::protocol::records::{BatchBuilder, BatchError, BatchIter, Compression};
use crate::types::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Deposit {
    pub(super) source: Source,
    pub(super) topic: TopicId,
    pub(super) partition: PartitionIndex,
    /// Where to begin the search. `None` only asks for the high watermark.
    pub(super) from: Option<Offset>,
    /// One batch of letters, or none.
    pub(super) batch: Bytes,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Deposited {
    /// The source's replicated letters: all from the search's start up to `searched_to`, and those
    /// that this call appended.
    pub(super) written: BTreeSet<Offset>,
    pub(super) searched_to: Offset,
    /// False if the search has to go on. Nothing was appended then.
    pub(super) is_complete: bool,
}

/// Why dead letters were not written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Failure {
    /// It may pass by itself.
    Transient(String),
    /// It needs an operator.
    Refused(String),
}

impl From<partition::Error> for Failure {
    fn from(error: partition::Error) -> Self {
        match error {
            partition::Error::Append(AppendError::DiskFull(_) | AppendError::Failed(_)) => {
                Self::Transient(error.to_string())
            }
            // The batch's own message only counts the bad records.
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
    pub(super) async fn deposit_here(&self, deposit: Deposit) -> Result<Deposited, Failure> {
        let Deposit { source, topic, partition, from, batch } = deposit;
        let partition =
            self.host.partitions.by_id(topic, partition).ok_or(partition::Error::NotLeader)?;
        let Some(from) = from else {
            let searched_to = partition.led_offsets(LeaderEpoch::NONE)?.high_watermark;
            return Ok(Deposited { written: BTreeSet::new(), searched_to, is_complete: true });
        };
        let deadline = || Instant::now() + Duration::from_millis(DEAD_LETTER_COMMIT_MS);
        let until = deadline();
        let turn = timeout_at(until, self.lock_of(&source).lock()).await;
        let _turn = turn.map_err(|_| partition::Error::Timeout)?;
        let offsets = partition.led_offsets(LeaderEpoch::NONE)?;
        partition.drained(&offsets, until).await?;
        let mut result = search(&partition, &source, from, &offsets).await?;
        if !result.is_complete || batch.is_empty() {
            return Ok(result);
        }

        let mut letters = source.letters_in(&batch)?;
        letters.retain(|(offset, _)| is_missing(&result.written, *offset));
        if letters.is_empty() {
            return Ok(result);
        }
        let mut missing = BatchBuilder::with_capacity(Compression::None, batch.len());
        let now = self.host.clock.now();
        for (_, letter) in &letters {
            missing.append(now, letter.key.as_deref(), letter.value.as_deref(), &letter.headers);
        }
        let missing = missing.build();
        let bytes = missing.len() as u64;
        let appended = partition.append_in(missing, offsets.leader_epoch)?;
        let name = partition.topic_partition().topic.as_str();
        crate::metrics::produced(name, letters.len() as u64, bytes);
        partition.committed(&appended, deadline()).await?;
        result.written.extend(letters.iter().map(|(offset, _)| *offset));
        // The lock has kept other letters of this source out of the offsets in between.
        result.searched_to = appended.last_offset.next();
        Ok(result)
    }

    fn lock_of(&self, source: &Source) -> &tokio::sync::Mutex<()> {
        let mut hasher = DefaultHasher::new();
        source.hash(&mut hasher);
        &self.deposits[(hasher.finish() % self.deposits.len() as u64) as usize]
    }
}

/// Finds the source's letters up to `offsets.log_end`, which is committed.
async fn search(
    partition: &Partition,
    source: &Source,
    from: Offset,
    offsets: &Offsets,
) -> Result<Deposited, Failure> {
    let mut at = from.max(offsets.log_start).min(offsets.log_end);
    let (mut written, mut bytes_read) = (BTreeSet::new(), 0);
    while at < offsets.log_end && bytes_read < DEAD_LETTER_SCAN_BYTES_MAX {
        let request = ReadRequest {
            offset: at,
            bytes_max: READ_BYTES_MAX,
            at_least_one: true,
            isolation: Isolation::ReadUncommitted,
            current_leader_epoch: offsets.leader_epoch,
        };
        let bytes = partition.load(partition.read(request)?.records).await?;
        for batch in BatchIter::new(&bytes) {
            let letters = source.letters_in(&bytes.slice_ref(batch?.1))?;
            written.extend(letters.into_iter().map(|(offset, _)| offset));
        }
        at = next_offset(&bytes).ok_or(partition::Error::OffsetNotAvailable)?;
        bytes_read += bytes.len();
    }
    Ok(Deposited { written, searched_to: at, is_complete: at >= offsets.log_end })
}
