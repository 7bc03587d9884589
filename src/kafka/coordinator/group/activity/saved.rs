//! Carries origins over to a group's next coordinator.
//!
//! A record of its own for a partition without a commit would show among the group's offsets. So
//! the origins are a tagged field of the commits in the topic's other partitions, and the last one
//! in the log applies. Each entry is a partition as an i32, and the first offset that counts as an
//! i64. A partition without an entry counts from the start of its log.

use crate::group::record::OffsetValue;
use purlin_admin_api::lag::Origin;
use purlin_base::types::{Offset, PartitionIndex, TopicId};

/// It is stored, so the number must not change.
const ORIGINS_TAG: u32 = 10_701;
/// The most entries that one commit carries.
pub(super) const ENTRIES_MAX: usize = 16;
const ENTRY_BYTES: usize = 12;
/// The most bytes that the field adds to a record.
pub(in crate::group) const SAVED_BYTES_MAX: usize = ENTRIES_MAX * ENTRY_BYTES + 8;

/// The origins of one group in one topic, as a commit carries them.
#[derive(Debug)]
pub(super) struct Saved {
    pub(super) topic_id: TopicId,
    pub(super) entries: Vec<(PartitionIndex, Offset)>,
}

impl Saved {
    pub(super) fn of(value: &OffsetValue) -> Option<Self> {
        let (chunks, _) = value.unknown_tagged_fields.get(ORIGINS_TAG)?.as_chunks::<ENTRY_BYTES>();
        let entries = chunks.iter().take(ENTRIES_MAX).filter_map(|chunk| {
            let index = PartitionIndex(i32::from_be_bytes(*chunk.first_chunk()?));
            Some((index, Offset(i64::from_be_bytes(*chunk.last_chunk()?))))
        });
        Some(Self { topic_id: value.topic_id, entries: entries.collect() })
    }

    pub(super) fn tag_record(&self, value: &mut OffsetValue) {
        let mut bytes = Vec::with_capacity(self.entries.len() * ENTRY_BYTES);
        for (index, from) in &self.entries {
            bytes.extend(index.0.to_be_bytes());
            bytes.extend(from.0.to_be_bytes());
        }
        value.unknown_tagged_fields.push(ORIGINS_TAG, bytes.into());
    }

    /// The origin of a partition whose log now begins at `start`.
    pub(super) fn origin(&self, partition: PartitionIndex, start: Offset) -> Origin {
        let entry = self.entries.iter().find(|(index, _)| *index == partition);
        let from = entry.map_or(start, |(_, from)| *from);
        Origin { start: start.min(from), from }
    }
}
