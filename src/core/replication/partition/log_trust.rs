//! Tracks where a replica's own log is no reliable evidence of what was committed, such as after a
//! restart, corruption or a missed election (decision 010).
//!
//! A *hole* is a range of offsets whose batches were found corrupt. The *tail* is the records above
//! the high watermark. A commit is *withheld* if the leader must have the metadata record it before
//! the high watermark advances, because the log alone would not prove it later. The log's *ledger*
//! lists its corruption, and knows up to which offset its files prove the leader epochs.

use crate::replica::{self, FetchClaim};
use purlin_base::env::spawn;
use purlin_base::types::bounds::Commit;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{LeaderEpoch, Offset};
use purlin_storage::Log;
use std::ops::Range;

/// How far a replica's log can be trusted as evidence of the partition's history.
#[derive(Debug)]
pub(super) struct LogTrust {
    /// Whether the node proposes withheld commits to the metadata.
    records_commits: bool,
    /// Whether a leader that may lack acknowledged records was elected while this replica was
    /// absent.
    missed_election: bool,
    /// Whether the log had corrupt batches when it was opened, so that the leader epochs which
    /// recovery derived from the batches may be wrong.
    was_corrupt: bool,
    /// The records below this offset predate the opening of the log. They may be committed although
    /// the local high watermark does not say so.
    recovered_end: Offset,
    /// The leader epoch in which the records above the high watermark were last verified.
    tail_verified_in: Option<LeaderEpoch>,
}

impl LogTrust {
    pub(super) fn of(log: &Log) -> Self {
        Self {
            records_commits: false,
            missed_election: false,
            was_corrupt: log.corrupt_ranges().first_offset().is_some(),
            recovered_end: log.log_end_offset(),
            tail_verified_in: None,
        }
    }

    pub(super) fn configure(&mut self, records_commits: bool, missed_election: bool) {
        self.records_commits = records_commits;
        self.missed_election = missed_election;
    }

    /// Whether the node proposes withheld commits to the metadata.
    pub(super) fn records_commits(&self) -> bool {
        self.records_commits
    }

    /// Whether the record at `offset` is from before the log was opened.
    pub(super) fn was_recovered(&self, offset: Offset) -> bool {
        offset < self.recovered_end
    }

    /// Notes that the log was truncated to `end`.
    pub(super) fn truncate(&mut self, end: Offset) {
        self.recovered_end = self.recovered_end.min(end);
    }

    /// Notes that the tail is being verified in `epoch`. Returns false if that was noted before.
    pub(super) fn begin_verifying(&mut self, epoch: LeaderEpoch) -> bool {
        self.tail_verified_in.replace(epoch) != Some(epoch)
    }

    /// Whether records that the leader lacks may have been acknowledged.
    pub(super) fn missed_election(&self) -> bool {
        self.missed_election
    }

    /// The range of offsets whose commit the leader of `epoch` must withhold. Its records are at
    /// least two leader epochs old, and the metadata has no commit for them yet. `recorded` is the
    /// last commit that the metadata has recorded.
    pub(super) fn barrier(
        &self,
        log: &Log,
        epoch: LeaderEpoch,
        recorded: Option<Commit>,
    ) -> Range<Offset> {
        if !self.records_commits {
            return Range::default();
        }
        let end_of = |last| log.epochs().first_after(last).unwrap_or(log.log_end_offset());
        replica::unrecorded(epoch, recorded, end_of, |end| log.epochs().epoch_for(end.plus(-1)))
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
