//! Tracks where a replica's own log is no reliable evidence of what was committed, such as after a
//! restart or corruption (decision 010).
//!
//! A *hole* is a range of offsets whose batches were found corrupt. The log's *ledger* lists its
//! corruption, and knows up to which offset its files prove the leader epochs.

use crate::replica::FetchClaim;
use purlin_base::env::spawn;
use purlin_base::types::Offset;
use purlin_base::types::mutant::Mutant;
use purlin_storage::Log;
use std::ops::Range;

/// How far a replica's log can be trusted as evidence of the partition's history.
///
/// Invariant: both fields describe the log as it was opened. Only a truncation changes that, by
/// lowering `recovered_end`, so a record that was appended since never counts as recovered.
#[derive(Debug)]
pub(super) struct LogTrust {
    /// Whether the log had corrupt batches when it was opened, so that the leader epochs which
    /// recovery derived from the batches may be wrong.
    was_corrupt: bool,
    /// The records below this offset predate the opening of the log. They may be committed although
    /// the local high watermark does not say so.
    recovered_end: Offset,
}

impl LogTrust {
    pub(super) fn of(log: &Log) -> Self {
        Self {
            was_corrupt: log.corrupt_ranges().first_offset().is_some(),
            recovered_end: log.log_end_offset(),
        }
    }

    /// Whether the record at `offset` is from before the log was opened.
    pub(super) fn was_recovered(&self, offset: Offset) -> bool {
        offset < self.recovered_end
    }

    /// Notes that the log was truncated to `end`.
    pub(super) fn truncate(&mut self, end: Offset) {
        self.recovered_end = self.recovered_end.min(end);
    }

    /// Whether recovery left only corrupt ranges at `offsets`, and no file proves their leader
    /// epochs. This replica then does not know of the epochs that began in those holes. Its leader
    /// may report a divergence even though the leader has the records, so truncating these offsets
    /// does not count as a loss.
    pub(super) fn has_only_holes(&self, log: &Log, offsets: Range<Offset>) -> bool {
        self.was_corrupt
            && self.was_recovered(offsets.start)
            && log.ledger().epochs_proven_upto() < offsets.end
            && spawn::in_place(|| log.corrupt_ranges().is_corrupt_throughout(offsets))
    }

    /// Returns the start of a corrupt range that keeps this leader from checking a follower's log
    /// for divergence. The check needs the offset at which the follower's last epoch ends. That
    /// offset is unknown if a corrupt range lies just before the next epoch's records, and no file
    /// proves where that epoch began.
    pub(super) fn hidden_epoch(&self, log: &Log, claim: &FetchClaim) -> Option<Offset> {
        if !claim.last_epoch.is_known() || Mutant::HiddenEpochIgnored.is_active() {
            return None;
        }
        let newer =
            log.epochs().first_after(claim.last_epoch).filter(|at| self.was_recovered(*at))?;
        let proven = log.ledger().epochs_proven_upto();
        // The first epoch is taken to begin at the log start, also if a hole lies there.
        let hole = log.corrupt_ranges().holes().filter(|hole| hole.upto > proven).find(|hole| {
            hole.upto == newer || (hole.from == newer && newer == log.log_start_offset())
        });
        // `reported` is an offset at which corruption was noticed. A scrub, which rereads the log,
        // has yet to find its exact range.
        let reported = log.ledger().reported().filter(|at| *at < newer && newer > proven);
        let mut from = hole.map(|hole| hole.from).or(reported)?;
        // A hole never crosses a segment's end, so one corrupt range can consist of several holes.
        while let Some(earlier) = log
            .corrupt_ranges()
            .holes()
            .find(|hole| hole.upto == from && from > proven.max(hole.from))
        {
            from = earlier.from;
        }
        (claim.end > from).then_some(from)
    }
}
