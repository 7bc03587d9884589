//! Consumer lag in time is the age of the next record that a group will read. This cache holds that
//! record's offset and timestamp, so that the log is read only once for a group that makes no
//! progress. This module does no I/O.

use super::Extents;
use super::leader::{Extent, Next};
use crate::limits::GROUP_LAG_OFFSETS_MAX;
use purlin_admin_api::lag;
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::{Offset, PartitionId, TimestampMs};
use purlin_broker::kafka::CommittedAt;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The most entries in the cache: enough for the committed offsets of one periodic lag measurement,
/// and for as many again that tools have asked about.
const ENTRIES_MAX: usize = 2 * GROUP_LAG_OFFSETS_MAX;

/// The result of one read of the log. It keeps the log's offsets from the time of the read, so that
/// `is_valid_for` can tell whether the result is outdated.
#[derive(Debug)]
struct Entry {
    /// The record that the read found, if any.
    next: Next,
    /// The last stable offset just before the read.
    last_stable: Offset,
    /// The high watermark just before the read.
    end: Offset,
    /// The offset below which compaction may have removed records, just before the read.
    compacted: Offset,
    /// Whether the entry was stored or asked for since the last `forget_unused`.
    is_used: bool,
}

impl Entry {
    /// Whether reading the log again would find the same next record, given the log's current
    /// offsets in `now`.
    fn is_valid_for(&self, now: &Extent) -> bool {
        match self.next {
            Next::Nothing => now.end == self.end,
            Next::Record(offset, _) => {
                let may_be_aborted =
                    offset >= self.last_stable && now.last_stable != self.last_stable;
                let may_be_compacted = offset < now.compacted && now.compacted != self.compacted;
                !may_be_aborted && !may_be_compacted
            }
        }
    }
}

/// The cached next records, by partition and by the offset at which a group will resume.
#[derive(Debug, Default)]
pub(super) struct NextRecords {
    partitions: BTreeMap<PartitionId, BTreeMap<Offset, Entry>>,
    /// The number of entries in all partitions.
    count: usize,
}

impl NextRecords {
    /// Returns the offsets whose next record has to be read from the log, the furthest behind
    /// first. Valid cache entries for the other offsets are marked as used.
    pub(super) fn missing(
        &mut self,
        extents: &Extents,
        offsets: impl Iterator<Item = CommittedAt>,
    ) -> Vec<CommittedAt> {
        let mut missing = Vec::new();
        for (partition_id, committed) in offsets {
            let Some(extent) = extents.get(&partition_id) else { continue };
            let from = committed.max(extent.start);
            match self.partitions.get_mut(&partition_id).and_then(|entries| entries.get_mut(&from))
            {
                Some(entry) if entry.is_valid_for(extent) => entry.is_used = true,
                _ if from < extent.end => {
                    missing.push((Reverse(extent.end.since(from)), partition_id, from))
                }
                _ => {}
            }
        }
        missing.sort_dyn();
        missing.dedup();
        missing.into_iter().map(|(_, partition_id, from)| (partition_id, from)).collect()
    }

    /// Caches the results of log reads. `extents` holds each log's offsets from before the reads.
    pub(super) fn store(&mut self, extents: &Extents, records: Vec<(CommittedAt, Next)>) {
        for ((partition_id, from), next) in records {
            let Some(&Extent { last_stable, end, compacted, .. }) = extents.get(&partition_id)
            else {
                continue;
            };
            if self.count < ENTRIES_MAX {
                let entry = Entry { next, last_stable, end, compacted, is_used: true };
                self.count += usize::from(
                    self.partitions.entry(partition_id).or_default().insert(from, entry).is_none(),
                );
            }
        }
    }

    /// The age of the next record, or 0 if there is none. Returns `None` if the age is unknown, as
    /// when the cache has no valid entry.
    pub(super) fn age_ms(
        &self,
        (partition_id, committed): CommittedAt,
        extent: &Extent,
        now: TimestampMs,
    ) -> Option<i64> {
        match self.next((partition_id, committed), extent)? {
            Next::Record(_, timestamp) => lag::age_ms(timestamp, now),
            Next::Nothing => Some(0),
        }
    }

    /// Whether an open transaction holds the next record back. Returns `None` unless a next record
    /// is known to exist.
    pub(super) fn is_held(&self, at: CommittedAt, extent: &Extent) -> Option<bool> {
        match self.next(at, extent)? {
            Next::Record(offset, _) => Some(offset >= extent.last_stable),
            Next::Nothing => None,
        }
    }

    fn next(&self, (partition_id, committed): CommittedAt, extent: &Extent) -> Option<Next> {
        let from = committed.max(extent.start);
        if from >= extent.end {
            return Some(Next::Nothing);
        }
        let entry = self.partitions.get(&partition_id)?.get(&from)?;
        entry.is_valid_for(extent).then_some(entry.next)
    }

    /// Drops what nobody has asked for since the last call.
    pub(super) fn forget_unused(&mut self) {
        self.partitions.retain(|_, entries| {
            entries.retain(|_, entry| std::mem::take(&mut entry.is_used));
            !entries.is_empty()
        });
        self.count = self.partitions.values().map(BTreeMap::len).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::types::{PartitionIndex, TopicId};

    const PARTITION_ID: PartitionId = PartitionId::new(TopicId::ZERO, PartitionIndex(0));
    const LOG: Extent = Extent {
        start: Offset(2),
        last_stable: Offset(20),
        end: Offset(30),
        compacted: Offset(5),
        bytes: 0,
    };

    /// Whether a group at this offset needs another read, once the log has become `later`.
    fn is_read_again(committed: i64, next: Next, later: Extent) -> bool {
        let mut cache = NextRecords::default();
        let offsets = [(PARTITION_ID, Offset(committed)); 2];
        let extents = Extents::from([(PARTITION_ID, LOG)]);
        let [requested] = cache.missing(&extents, offsets.into_iter())[..] else {
            panic!("one read")
        };
        cache.store(&extents, vec![(requested, next)]);
        cache.forget_unused();
        !cache.missing(&Extents::from([(PARTITION_ID, later)]), offsets.into_iter()).is_empty()
    }

    #[test]
    fn a_record_is_read_again_only_if_it_may_be_gone() {
        let record = |offset| Next::Record(Offset(offset), TimestampMs(1));
        let longer = Extent { last_stable: Offset(40), end: Offset(40), ..LOG };
        assert!(!is_read_again(10, record(10), longer));
        assert!(is_read_again(25, record(25), longer), "its transaction has ended");
        assert!(is_read_again(10, record(10), Extent { start: Offset(11), ..LOG }));
        assert!(is_read_again(10, record(10), Extent { compacted: Offset(11), ..LOG }));
        assert!(!is_read_again(10, record(10), Extent { compacted: Offset(10), ..LOG }));
        assert!(!is_read_again(0, record(3), LOG), "it was found after the last compaction");
    }

    #[test]
    fn markers_are_read_again_only_when_the_log_grows() {
        assert!(!is_read_again(29, Next::Nothing, LOG));
        assert!(is_read_again(29, Next::Nothing, Extent { end: Offset(31), ..LOG }));
    }

    #[test]
    fn an_offset_that_no_group_has_any_more_is_forgotten() {
        let mut cache = NextRecords::default();
        cache.store(
            &Extents::from([(PARTITION_ID, LOG)]),
            vec![((PARTITION_ID, Offset(10)), Next::Nothing)],
        );
        cache.forget_unused();
        cache.forget_unused();
        assert!(cache.partitions.is_empty() && cache.count == 0);
    }
}
