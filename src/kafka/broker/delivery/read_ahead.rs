//! How far a leader reads ahead of a group's fetches, in search of delayed jobs. It does no I/O.
//!
//! A *delayed job* is a share group's record whose delivery time lies in the future. Such jobs are
//! read once, and then kept in an index in the share coordinator, so reading them ahead is not
//! limited. Records without a delay use up a budget that only a fetch renews. So if a group has
//! stopped fetching, the leader reads only a little of its backlog.

use super::state::Scan;
use crate::limits::delivery::AHEAD_RECORDS_MAX;
use purlin_base::types::TimestampMs;

/// The most bytes of records without a delay that are read ahead between two fetches.
const BYTES_MAX: usize = 4 << 20;

/// The records without a delay that were read ahead since the last fetch.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    records: usize,
    bytes: usize,
}

impl ReadAhead {
    pub(super) fn is_exhausted(&self) -> bool {
        self.records >= AHEAD_RECORDS_MAX || self.bytes >= BYTES_MAX
    }

    /// Counts the records in `scan` against the budget, and truncates `scan` where the budget ends.
    /// `bytes` is the size of the read that returned those records.
    pub(super) fn admit(&mut self, scan: &mut Scan, bytes: usize, now: TimestampMs) {
        let count = scan.records.len();
        let mut delayed = 0;
        for (index, job) in scan.records.iter().enumerate() {
            if job.deliver_at > Some(now) {
                delayed += 1;
            } else if self.records < AHEAD_RECORDS_MAX {
                self.records += 1;
            } else {
                scan.offsets.end = job.offset;
                scan.records.truncate(index);
                break;
            }
        }
        self.bytes += bytes - bytes * delayed / count.max(1);
    }
}

#[cfg(test)]
mod tests {
    use super::super::state::ScannedRecord;
    use super::*;
    use purlin_base::types::Offset;

    #[test]
    fn only_jobs_that_are_due_use_up_the_allowance() {
        let admit = |count, bytes, due| {
            let seen = |at| ScannedRecord {
                offset: Offset(at),
                key: None,
                deliver_at: Some(TimestampMs(due)),
            };
            let mut scan =
                Scan { offsets: Offset(0)..Offset(count), records: (0..count).map(seen).collect() };
            let mut ahead = ReadAhead::default();
            ahead.admit(&mut scan, bytes, TimestampMs(0));
            (scan.offsets.end.0, ahead.is_exhausted())
        };
        assert_eq!(admit(9_000, BYTES_MAX, 1), (9_000, false));
        assert_eq!(admit(9_000, 100, 0), (2_000, true));
        assert_eq!([admit(1, 100, 0), admit(1, BYTES_MAX, 0)], [(1, false), (1, true)]);
    }
}
