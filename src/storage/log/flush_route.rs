//! Whether a log's flushes are a stream, which is cheaper to write once, to its segment, than to the
//! write-ahead log first (decision 041).
//!
//! Streams that sync their segments fall out of step, so the flusher never sees their commit group
//! whole. Instead, a node numbers its streams' flushes. The distance between two of one log is the
//! size of the group.
//!
//! Pure. Both routes are durable, so a wrong guess only costs time.

use crate::limits::wal::{STREAM_FLUSH_BYTES_MIN, STREAMS_MAX, WAL_ENTRY_BYTES_MAX};

/// A common cloud volume.
const BYTES_PER_SECOND: f64 = 125e6;
const WRITES_PER_SECOND: f64 = 3_000.0;
const SYNC_SECONDS: f64 = 0.001;

const PAGE_BYTES: f64 = 4096.0;

/// One for each of the flusher's threads.
const CONCURRENT_SYNCS: f64 = 4.0;

/// How much longer the segments may take. Flushes grow while they wait, which makes up for it.
const SLACK: f64 = 1.25;

/// The weight of the newest flush in the means.
const WEIGHT: f64 = 1.0 / 16.0;

/// A larger group counts as this, so that a log's pause is soon forgotten.
const GROUP_LOGS_MAX: u64 = 1024;

/// What a commit group costs the volume.
struct Cost {
    bytes: f64,
    writes: f64,
}

impl Cost {
    /// One write now. The same bytes reach the segments later, in a few large writes.
    fn of_wal(logs: f64, bytes_each: f64) -> Self {
        Self { bytes: 2.0 * logs * bytes_each, writes: 1.0 }
    }

    /// Each log writes its last partial page again, and journals its inode. Concurrent syncs share
    /// a commit of the file system's journal, which adds two pages and two writes.
    fn of_segments(logs: f64, bytes_each: f64) -> Self {
        let commits = (logs / CONCURRENT_SYNCS).max(1.0);
        let pages = 2.0 * (logs + commits);
        Self { bytes: logs * bytes_each + pages * PAGE_BYTES, writes: logs + 2.0 * commits }
    }

    fn seconds(&self) -> f64 {
        (self.bytes / BYTES_PER_SECOND).max(self.writes / WRITES_PER_SECOND).max(SYNC_SECONDS)
    }
}

/// One log's recent flushes.
#[derive(Debug, Default)]
pub(super) struct FlushRoute {
    mean_bytes: f64,
    /// Flushes of other streams between two of this log.
    mean_others: f64,
    last_number: Option<u64>,
}

impl FlushRoute {
    /// Notes a flush by either route. A trickle takes no number, so it enlarges nobody's group.
    pub(super) fn note_flush(&mut self, bytes: u64, take_number: impl FnOnce() -> u64) {
        self.mean_bytes += (bytes.min(WAL_ENTRY_BYTES_MAX) as f64 - self.mean_bytes) * WEIGHT;
        let number = (self.mean_bytes >= STREAM_FLUSH_BYTES_MIN as f64).then(take_number);
        if let Some((last, number)) = self.last_number.zip(number) {
            let others = number.saturating_sub(last + 1).min(GROUP_LOGS_MAX);
            self.mean_others += (others as f64 - self.mean_others) * WEIGHT;
        }
        self.last_number = number;
    }

    /// Whether the next flush, of `bytes`, should sync the segment.
    pub(super) fn prefers_segment(&self, bytes: u64) -> bool {
        let logs = 1.0 + self.mean_others;
        if bytes < STREAM_FLUSH_BYTES_MIN || logs > STREAMS_MAX as f64 {
            return false;
        }
        let once = Cost::of_segments(logs, self.mean_bytes);
        let twice = Cost::of_wal(logs, self.mean_bytes);
        once.bytes < twice.bytes && once.seconds() <= twice.seconds() * SLACK
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A full batch of the Java producer, with records of 1 KiB. Five are in flight.
    const BATCH: u64 = 15_556;

    fn after(flushes: u64, logs: u64, sizes: [u64; 2]) -> FlushRoute {
        let mut route = FlushRoute::default();
        for (round, bytes) in (0..flushes).zip(sizes.into_iter().cycle()) {
            route.note_flush(bytes, || round * logs);
        }
        route
    }

    #[test]
    fn the_whole_group_decides() {
        for (logs, batches, expected) in [
            (1, [1, 1], false),
            (1, [1, 2], true),
            (2, [2, 3], true),
            (6, [1, 2], false),
            (6, [1, 4], true),
            (16, [2, 3], true),
            (1_000, [5, 5], false),
        ] {
            let route = after(100, logs, batches.map(|count| count * BATCH));
            assert_eq!(route.prefers_segment(BATCH), expected, "{logs} logs, {batches:?}");
        }
    }

    #[test]
    fn a_burst_is_no_stream_and_a_few_records_never_sync_a_segment() {
        assert!(!after(2, 1, [1 << 30; 2]).prefers_segment(5 * BATCH));
        assert!(!after(100, 1, [5 * BATCH; 2]).prefers_segment(1_000));
    }
}
