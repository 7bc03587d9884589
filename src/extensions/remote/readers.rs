//! Tracks how fast each partition's remote readers are, and where in a block they will continue.

use super::cache::Key;
use crate::limits::{MARKS_MAX, SLICE_IDLE_MS};
use purlin_base::types::{Offset, PartitionIndex, TopicId};
use std::collections::{HashMap, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// The speed of a partition's readers is measured over one to two such windows.
const SPEED_WINDOW_MS: u64 = 1_000;

/// The start of a batch within a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Mark {
    pub(super) offset: Offset,
    pub(super) position: u32,
}

#[derive(Debug, Default)]
pub(super) struct Readers(HashMap<(TopicId, PartitionIndex), PartitionReaders>);

/// The readers of one partition.
#[derive(Debug)]
pub(super) struct PartitionReaders {
    window: Instant,
    /// The bytes served in the previous window, and in this one.
    served: [u64; 2],
    marks: VecDeque<(Key, Mark)>,
}

impl Readers {
    pub(super) fn of(&mut self, topic: TopicId, index: PartitionIndex) -> &mut PartitionReaders {
        let new =
            || PartitionReaders { window: Instant::now(), served: [0; 2], marks: VecDeque::new() };
        let trail = self.0.entry((topic, index)).or_insert_with(new);
        let windows = trail.window.elapsed().as_millis() / u128::from(SPEED_WINDOW_MS);
        if windows > 0 {
            let previous = if windows == 1 { trail.served[1] } else { 0 };
            (trail.window, trail.served) = (Instant::now(), [previous, 0]);
        }
        trail
    }

    pub(super) fn drop_idle(&mut self) {
        self.0.retain(|_, reader| reader.window.elapsed() < Duration::from_millis(SLICE_IDLE_MS));
    }
}

impl PartitionReaders {
    pub(super) fn recent_bytes(&self) -> u64 {
        self.served.iter().sum()
    }

    pub(super) fn served(&mut self, bytes: u64) {
        self.served[1] += bytes;
    }

    pub(super) fn note(&mut self, block: Key, mark: Mark) {
        self.marks.retain(|entry| *entry != (block, mark));
        self.marks.push_front((block, mark));
        self.marks.truncate(MARKS_MAX);
    }

    /// The last known mark of a block that is not after `offset`.
    pub(super) fn before(&self, block: Key, offset: Offset) -> Option<Mark> {
        self.marks
            .iter()
            .filter(|entry| entry.0 == block && entry.1.offset <= offset)
            .map(|entry| entry.1)
            .max()
    }
}
