//! Tracks how fast each partition is read from tiered storage, and where its readers will continue
//! within a *block*, which is an uploaded run of record batches.

use super::cache::Key;
use crate::limits::{READ_POSITIONS_MAX, SLICE_IDLE_MS};
use purlin_base::types::{Offset, PartitionId, PartitionIndex, TopicId};
use std::collections::{HashMap, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// The length of one window for measuring read speed. A partition's speed is measured over the
/// previous window and the current one.
const SPEED_WINDOW_MS: u64 = 1_000;

/// The start of a batch within a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BatchPosition {
    pub(super) offset: Offset,
    /// The batch's distance in bytes from the start of the block.
    pub(super) position: u32,
}

#[derive(Debug, Default)]
pub(super) struct Readers(HashMap<PartitionId, PartitionReaders>);

/// The readers of one partition.
#[derive(Debug)]
pub(super) struct PartitionReaders {
    window_start: Instant,
    /// The bytes served in the previous window, and in this one.
    served: [u64; 2],
    /// Where readers are expected to continue, by block, the most recent first.
    positions: VecDeque<(Key, BatchPosition)>,
}

impl Readers {
    /// The readers of a partition. Starts a new window for their speed if the current one is over.
    pub(super) fn of(&mut self, topic: TopicId, index: PartitionIndex) -> &mut PartitionReaders {
        let new = || PartitionReaders {
            window_start: Instant::now(),
            served: [0; 2],
            positions: VecDeque::new(),
        };
        let readers = self.0.entry(PartitionId::new(topic, index)).or_insert_with(new);
        let windows = readers.window_start.elapsed().as_millis() / u128::from(SPEED_WINDOW_MS);
        if windows > 0 {
            let previous = if windows == 1 { readers.served[1] } else { 0 };
            (readers.window_start, readers.served) = (Instant::now(), [previous, 0]);
        }
        readers
    }

    /// Forgets the partitions that have not been read for about `SLICE_IDLE_MS`.
    pub(super) fn drop_idle(&mut self) {
        self.0.retain(|_, reader| {
            reader.window_start.elapsed() < Duration::from_millis(SLICE_IDLE_MS)
        });
    }
}

impl PartitionReaders {
    /// The bytes served in the previous window and in this one together.
    pub(super) fn recent_bytes(&self) -> u64 {
        self.served.iter().sum()
    }

    pub(super) fn add_served(&mut self, bytes: u64) {
        self.served[1] += bytes;
    }

    /// Remembers that a reader is expected to continue at `batch_position` in `block`.
    pub(super) fn record(&mut self, block: Key, batch_position: BatchPosition) {
        self.positions.retain(|entry| *entry != (block, batch_position));
        self.positions.push_front((block, batch_position));
        self.positions.truncate(READ_POSITIONS_MAX);
    }

    /// The last known batch position in a block that is not after `offset`.
    pub(super) fn before(&self, block: Key, offset: Offset) -> Option<BatchPosition> {
        self.positions
            .iter()
            .filter(|entry| entry.0 == block && entry.1.offset <= offset)
            .map(|entry| entry.1)
            .max()
    }
}
