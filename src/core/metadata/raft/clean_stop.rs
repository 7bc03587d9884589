//! The file in which a Raft member records that it stopped cleanly (decision 021). At the next
//! start, the file proves that the directory was not copied while the member ran. Such a copy could
//! lack the votes and entries that the member stored afterwards.
//!
//! Invariant: the record is the last write of a run of the process, and the next run removes it
//! before it votes or appends. A copy of a running member therefore has none.

use super::super::MetadataOptions;
use super::super::state::codec;
use super::checked_file::{self, Magic};
use super::rules::Trust;
use super::vote::{VERSION, read_as};
use crate::messages::types::{LogId, Vote};
use purlin_base::env::disk::Disk;
use purlin_base::types::TimestampMs;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::version::MetadataVersion;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// After a clean stop, `fresh_term` skips one Raft term for each interval of this length that has
/// passed since the stop.
const SKIPPED_TERM_MS: u64 = 500;
/// The most terms that are skipped at one per `SKIPPED_TERM_MS`, which takes six days. After that,
/// the skip grows only with the square root of the further time, up to twice this number in all.
const SKIPPED_TERMS_MAX: u64 = 1 << 20;

const FILE: &str = "stopped";
pub(super) const MAGIC: Magic = *b"PURLSTOP";

/// A member's term and last entry when it stopped. The order of fields is a stored format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CleanStop {
    term: u64,
    last: Option<LogId>,
    at: TimestampMs,
    /// The term at `at`, the time of the clean stop. Later runs that met no leader may have raised
    /// `term`, but keep this value.
    term_at_stop: u64,
}

impl CleanStop {
    /// Whether a member that stops cleanly writes a record at all. A faulty member writes none. Nor
    /// does one whose metadata is not migrated yet, because an old release may run again, and would
    /// not remove the record.
    pub(super) fn is_recorded(version: MetadataVersion, is_faulty: bool) -> bool {
        !version.needs_migration() && !is_faulty
    }

    /// The record to write when a run stops that found `previous` at its start. `is_cold` means
    /// that the run has neither led nor caught up with a leader. A cold run creates no record, and
    /// only updates the term and last entry in `previous`. Otherwise, starting and stopping an
    /// outdated copy of the directory would give that copy a record, and so make it trusted.
    pub(super) fn next(
        previous: Option<Self>,
        is_cold: bool,
        vote: Vote,
        last: Option<LogId>,
        at: TimestampMs,
    ) -> Option<Self> {
        let term = vote.leader_id.term;
        match is_cold && !Mutant::StopRecordRenewed.is_active() {
            true => previous.map(|previous| Self { term, last, ..previous }),
            false => Some(Self { term, last, at, term_at_stop: term }),
        }
    }

    /// Whether this record describes the files with which a member starts. `trust` is `Lost` if the
    /// member may have lost votes or entries.
    pub(super) fn matches_files(self, trust: Trust, vote: Vote, last: Option<LogId>) -> bool {
        trust != Trust::Lost
            && self.term == vote.leader_id.term
            && self.last == last
            && !Mutant::CleanStopIgnored.is_active()
    }

    /// Describes the record for `purlin log dump`.
    pub(super) fn describe(self) -> Vec<(&'static str, String)> {
        vec![
            ("stopped_at_ms", self.at.0.to_string()),
            ("term", self.term.to_string()),
            ("last_log_id", self.last.map_or("none".to_owned(), |id| id.to_string())),
        ]
    }

    /// The term to which a candidate skips when another member is absent.
    ///
    /// If this directory was restored from a backup, an earlier run may have started from the same
    /// record, and the absent member may hold that run's entries. If both runs used the same term,
    /// Raft would take their different entries for equal. The term therefore grows with the time
    /// since the stop, so that the later run gets a higher one.
    pub(super) fn fresh_term(self, now: TimestampMs) -> u64 {
        let steps = now.0.abs_diff(self.at.0) / SKIPPED_TERM_MS;
        // There are only 2^31 terms, which a wrong clock must not use up.
        let beyond = steps.saturating_sub(SKIPPED_TERMS_MAX).isqrt();
        self.term_at_stop + steps.min(SKIPPED_TERMS_MAX) + beyond.min(SKIPPED_TERMS_MAX)
    }
}

/// The file that holds a member's clean-stop record.
#[derive(Debug, Clone)]
pub(super) struct StopFile {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
}

impl StopFile {
    pub(super) fn of(options: &MetadataOptions) -> Self {
        Self { disk: Arc::clone(&options.disk), dir: options.dir.clone() }
    }

    pub(super) fn write(&self, stop: CleanStop) -> io::Result<()> {
        checked_file::replace(&*self.disk, &self.dir, FILE, MAGIC, &codec::encode(VERSION, &stop))
    }

    /// Removes the record durably, and returns it if it is intact.
    pub(super) fn take(&self) -> io::Result<Option<CleanStop>> {
        let found = read_as::<CleanStop>(&*self.disk, &self.dir, FILE, MAGIC);
        if !matches!(found, Ok(None)) {
            checked_file::remove(&*self.disk, &self.dir, FILE)?;
        }
        Ok(found.ok().flatten())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STOP: CleanStop =
        CleanStop { term: 9, last: None, at: TimestampMs(100), term_at_stop: 7 };

    #[test]
    fn the_format_is_stable() {
        assert_eq!(codec::encode(VERSION, &STOP), [1, 9, 0, 200, 7]);
    }

    #[test]
    fn a_later_start_gets_a_higher_term_and_a_wrong_clock_a_bounded_one() {
        let terms = [100, 10_100, 40_100, i64::MIN].map(|ms| STOP.fresh_term(TimestampMs(ms)));
        assert_eq!(terms, [7, 27, 87, 7 + 2 * SKIPPED_TERMS_MAX]);
    }
}
