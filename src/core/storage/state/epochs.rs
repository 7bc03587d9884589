//! Tracks the offset at which each leader epoch of a log began (KIP-101, KIP-279), and encodes that
//! as the file `leader-epoch-checkpoint`. An *entry* is an epoch with its start offset.
//!
//! The file is written now and then, not with every flush: otherwise an election would cost three
//! more syncs before its first acknowledgement. Until it is written, recovery has to read the
//! batches from the offset at which the file may be wrong ([`Epochs::unsaved_from`]).
//!
//! Invariant: epochs ascend strictly, and start offsets never descend. The last epoch may have no
//! records yet, and then begins where the log ends.

use crate::checkpoint::{encode_rows, parse_rows};
use purlin_base::protocol::records::BatchHeader;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{LeaderEpoch, Offset};

/// The file's name.
pub(crate) const FILE: &str = "leader-epoch-checkpoint";

/// The epoch at `offset`, according to `entries`, which are sorted.
fn epoch_at(entries: &[(LeaderEpoch, Offset)], offset: Offset) -> Option<LeaderEpoch> {
    let later = entries.partition_point(|entry| entry.1 <= offset);
    later.checked_sub(1).map(|index| entries[index].0)
}

/// The epoch that a batch must have. The entries begin at the log start. If that lies inside the
/// batch, no entry covers the batch's base offset, so its last offset is looked up instead.
pub(crate) fn epoch_of(
    entries: &[(LeaderEpoch, Offset)],
    batch: &BatchHeader,
) -> Option<LeaderEpoch> {
    epoch_at(entries, batch.base_offset).or_else(|| epoch_at(entries, batch.last_offset()))
}

/// Whether the batch has another epoch than the entries say.
pub(crate) fn has_wrong_epoch(entries: &[(LeaderEpoch, Offset)], batch: &BatchHeader) -> bool {
    batch.leader_epoch != LeaderEpoch::NONE
        && epoch_of(entries, batch).is_some_and(|epoch| epoch != batch.leader_epoch)
}

/// Whether `successor`, the batch after one with an unexpected epoch, has the expected epoch. That
/// shows that only the earlier batch's epoch field is corrupt.
pub(crate) fn successor_confirms_epoch(
    entries: &[(LeaderEpoch, Offset)],
    successor: Option<BatchHeader>,
) -> bool {
    successor
        .is_some_and(|header| epoch_at(entries, header.base_offset) == Some(header.leader_epoch))
}

/// The epochs of one log.
#[derive(Debug, Clone, Default)]
pub struct Epochs {
    entries: Vec<(LeaderEpoch, Offset)>,
    /// Whether the file is older than the entries.
    dirty: bool,
    /// The offset from which the file may give wrong epochs, or `None` if it gives none.
    unsaved_from: Option<Offset>,
    /// Counts the changes, so that `note_saved` notices a change that happened while the file was
    /// written.
    change_count: u64,
}

impl Epochs {
    /// Reads the file's text. `None` when it is malformed or not in order.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let rows = parse_rows(text)?;
        let mut epochs = Self::default();
        for row in rows {
            let (epoch, start) = row.split_once(' ')?;
            let entry = (LeaderEpoch(epoch.parse().ok()?), Offset(start.parse().ok()?));
            if epochs.entries.last().is_some_and(|last| entry.0 <= last.0 || entry.1 < last.1) {
                return None;
            }
            epochs.entries.push(entry);
        }
        Some(epochs)
    }

    /// Whether the file is older than the entries.
    pub(crate) fn is_dirty(&self) -> bool {
        self.dirty
    }

    /// Where the batches have to be read at recovery, since the file may be wrong from there on.
    pub(crate) fn unsaved_from(&self) -> Option<Offset> {
        self.unsaved_from
    }

    /// A number that changes whenever the entries do.
    pub(crate) fn version(&self) -> u64 {
        self.change_count
    }

    /// Notes that the file now holds the entries of `version`.
    pub(crate) fn note_saved(&mut self, version: u64) {
        if version == self.change_count {
            self.dirty = false;
            self.unsaved_from = None;
        }
    }

    fn note_changed_from(&mut self, offset: Offset) {
        self.unsaved_from = Some(self.unsaved_from.map_or(offset, |from| from.min(offset)));
        self.note_changed();
    }

    fn note_changed(&mut self) {
        self.dirty = true;
        self.change_count += 1;
    }

    /// The file's text.
    pub(crate) fn encode(&self) -> String {
        encode_rows(self.entries.iter().map(|(epoch, start)| format!("{epoch} {start}")))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Where the oldest epoch that is known begins.
    pub(crate) fn first_start(&self) -> Option<Offset> {
        self.entries.first().map(|(_, start)| *start)
    }

    /// Appends the entries of `later`, which were read from the file and so do not count as
    /// unsaved.
    pub(crate) fn continue_with(&mut self, later: &Self) {
        let dirty = self.dirty;
        let unsaved_from = self.unsaved_from;
        for (epoch, start) in &later.entries {
            self.assign(*epoch, *start);
        }
        (self.dirty, self.unsaved_from) = (dirty, unsaved_from);
    }

    /// The newest leader epoch that was assigned or appended.
    pub fn latest(&self) -> Option<LeaderEpoch> {
        self.entries.last().map(|(epoch, _)| *epoch)
    }

    /// Records that `epoch` begins at `start`. Entries that begin there or later are removed.
    /// Nothing changes if the epoch is `NONE`, or is not newer than the latest.
    ///
    /// A leader calls this at its election, even before a write (KAFKA-7415). The entry is written
    /// with the next checkpoint.
    pub fn assign(&mut self, epoch: LeaderEpoch, start: Offset) {
        if !epoch.is_known() || self.entries.last().is_some_and(|last| last.0 >= epoch) {
            return;
        }
        while self.entries.last().is_some_and(|last| last.1 >= start) {
            self.entries.pop();
        }
        self.entries.push((epoch, start));
        self.note_changed_from(start);
    }

    /// Notes that the batches at `offsets` belong to `epoch`. The caller has learned that from
    /// repaired batches.
    pub(crate) fn record_repaired_range(
        &mut self,
        epoch: LeaderEpoch,
        offsets: std::ops::Range<Offset>,
    ) {
        let start = offsets.start;
        if !epoch.is_known()
            || matches!(self.between(start, offsets.end)[..], [known] if known.0 == epoch && known.1 <= start)
        {
            return;
        }
        let mut entries = std::mem::take(&mut self.entries);
        let later = entries.split_off(entries.partition_point(|entry| entry.0 <= epoch));
        entries.retain(|entry| entry.1 < start);
        self.entries = entries;
        self.assign(epoch, start);
        for (newer, from) in later {
            self.assign(newer, from.max(offsets.end));
        }
        self.note_changed_from(start);
    }

    /// Where the first epoch that is newer than `newest` begins.
    pub fn first_after(&self, newest: LeaderEpoch) -> Option<Offset> {
        let later = self.entries.partition_point(|entry| entry.0 <= newest);
        self.entries.get(later).map(|entry| entry.1)
    }

    /// The epochs that [`Self::epoch_for`] gives for the offsets in `from..upto`, each with its
    /// start.
    pub(crate) fn between(&self, from: Offset, upto: Offset) -> Vec<(LeaderEpoch, Offset)> {
        let first = self.entries.partition_point(|entry| entry.1 <= from).saturating_sub(1);
        let later = self.entries.iter().skip(first);
        later.take_while(|entry| entry.1 < upto).copied().collect()
    }

    /// Returns the largest known epoch up to `epoch`, and the offset at which it ended. For the
    /// latest epoch that is `end`, the log's end. Both are `NONE` if `epoch` is `NONE` or newer
    /// than all entries.
    pub(crate) fn end_offset(&self, epoch: LeaderEpoch, end: Offset) -> (LeaderEpoch, Offset) {
        let later = self.entries.partition_point(|entry| entry.0 <= epoch);
        let before = later.checked_sub(1).and_then(|index| self.entries.get(index));
        match (before, self.entries.get(later)) {
            _ if !epoch.is_known() => (LeaderEpoch::NONE, Offset::NONE),
            (Some(last), None) if last.0 == epoch => (epoch, end),
            (_, None) => (LeaderEpoch::NONE, Offset::NONE),
            // The epoch is older than all that are left, so the follower continues at the log
            // start.
            (None, Some(next)) => (epoch, next.1),
            (Some(found), Some(next)) => (found.0, next.1),
        }
    }

    /// The epoch in which the record at `offset` was appended.
    pub fn epoch_for(&self, offset: Offset) -> Option<LeaderEpoch> {
        epoch_at(&self.entries, offset)
    }

    /// Forgets what began at `end` or later.
    pub(crate) fn truncate_from_end(&mut self, end: Offset) {
        if Mutant::EpochsNotRolledBack.is_active() {
            return;
        }
        while self.entries.last().is_some_and(|last| last.1 >= end) {
            self.entries.pop();
            self.note_changed_from(end);
        }
    }

    /// Forgets the epochs that ended before `start`, and makes the first remaining one begin there,
    /// even if it began later. That is right because compaction keeps a batch of each epoch, so any
    /// records that it removed at the log start belonged to the first remaining epoch.
    pub(crate) fn truncate_from_start(&mut self, start: Offset) {
        let later = self.entries.partition_point(|entry| entry.1 <= start);
        if later > 1 {
            self.entries.drain(..later - 1);
            // Surplus entries in the file do no harm, because they are dropped when it is read.
            self.note_changed();
        }
        if let Some(first) = self.entries.first_mut()
            && first.1 != start
        {
            first.1 = start;
            self.note_changed();
        }
    }

    /// Avoids a rewrite of the file if it holds the same entries already.
    pub(crate) fn mark_saved_if_equal(&mut self, in_file: &Self) {
        if self.entries == in_file.entries {
            self.dirty = in_file.dirty;
            self.unsaved_from = in_file.unsaved_from;
        }
    }

    /// Forgets the epochs that are newer than `newest`, which can only come from corruption. Their
    /// records then count as part of the epoch before. A leader calls this if it is the whole ISR,
    /// because no other replica can then supply the right epochs.
    pub fn forget_after(&mut self, newest: LeaderEpoch) {
        if let Some(from) = self.first_after(newest) {
            self.entries.retain(|entry| entry.0 <= newest);
            self.note_changed_from(from);
        }
    }

    /// Forgets everything; the log then begins at `offset`.
    pub(crate) fn clear(&mut self, offset: Offset) {
        self.entries.clear();
        self.note_changed_from(offset);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs(entries: &[(i32, i64)]) -> Epochs {
        let mut epochs = Epochs::default();
        for (epoch, start) in entries {
            epochs.assign(LeaderEpoch(*epoch), Offset(*start));
        }
        epochs
    }

    fn entries(epochs: &Epochs) -> Vec<(i32, i64)> {
        epochs.entries.iter().map(|(epoch, start)| (epoch.0, start.0)).collect()
    }

    #[test]
    fn an_epoch_ends_where_the_next_begins() {
        let epochs = epochs(&[(2, 10), (4, 20), (7, 30)]);
        let query = |epoch| {
            let (found, end) = epochs.end_offset(LeaderEpoch(epoch), Offset(45));
            (found.0, end.0)
        };
        assert_eq!(query(7), (7, 45));
        assert_eq!(query(6), (4, 30));
        assert_eq!(query(4), (4, 30));
        assert_eq!(query(2), (2, 20));
        assert_eq!(query(1), (1, 10), "older than all that is left");
        assert_eq!(query(8), (-1, -1));
        assert_eq!(query(-1), (-1, -1));
    }

    #[test]
    fn a_newer_epoch_is_found() {
        let last = epochs(&[(8, 0), (65544, 5)]);
        assert_eq!(last.first_after(LeaderEpoch(9)), Some(Offset(5)), "only others know better");
        assert_eq!(last.first_after(LeaderEpoch(65544)), None);
    }

    #[test]
    fn a_range_of_offsets_knows_its_epochs() {
        let epochs = epochs(&[(1, 0), (2, 10), (3, 20)]);
        let between = |from, upto| {
            let found = epochs.between(Offset(from), Offset(upto)).into_iter();
            found.map(|(epoch, start)| (epoch.0, start.0)).collect::<Vec<_>>()
        };
        assert_eq!(between(0, 10), [(1, 0)]);
        assert_eq!(between(9, 11), [(1, 0), (2, 10)]);
        assert_eq!(between(20, 99), [(3, 20)]);
        assert_eq!(Epochs::default().between(Offset(0), Offset(9)), []);
    }

    /// KAFKA-7415: an election without a write leaves an entry at the log's end, and the next one
    /// takes its place.
    #[test]
    fn an_epoch_without_records_gives_way() {
        let mut epochs = epochs(&[(1, 0), (2, 10), (3, 10)]);
        assert_eq!(entries(&epochs), [(1, 0), (3, 10)]);
        epochs.assign(LeaderEpoch(3), Offset(50));
        assert_eq!(entries(&epochs), [(1, 0), (3, 10)], "known already");
        epochs.truncate_from_end(Offset(10));
        assert_eq!(entries(&epochs), [(1, 0)], "truncating at the end still trims");
    }

    #[test]
    fn both_ends_can_be_cut() {
        let mut truncated = epochs(&[(1, 0), (2, 10), (3, 20)]);
        truncated.dirty = false;
        truncated.truncate_from_start(Offset(15));
        assert_eq!(entries(&truncated), [(2, 15), (3, 20)]);
        assert!(truncated.dirty);
        assert_eq!(truncated.epoch_for(Offset(14)), None);
        assert_eq!(truncated.epoch_for(Offset(19)), Some(LeaderEpoch(2)));
        assert_eq!(truncated.epoch_for(Offset(99)), Some(LeaderEpoch(3)));
        truncated.truncate_from_start(Offset(20));
        assert_eq!(entries(&truncated), [(3, 20)]);
    }

    /// `PURLIN_TEST_SEED=3 PURLIN_CUT=183 cargo test --test property log_compaction --
    /// --include-ignored` found offsets without an epoch.
    #[test]
    fn epochs_built_from_what_compaction_left_reach_down_to_the_log_start() {
        let mut built = epochs(&[(3, 20), (4, 30)]);
        built.truncate_from_start(Offset(18));
        assert_eq!(entries(&built), [(3, 18), (4, 30)]);
        assert_eq!(built.epoch_for(Offset(18)), Some(LeaderEpoch(3)));
    }

    #[test]
    fn the_text_is_kafkas_and_bad_text_is_refused() {
        let original = epochs(&[(1, 0), (5, 77)]);
        assert_eq!(original.encode(), "0\n2\n1 0\n5 77\n");
        let read = Epochs::parse(&original.encode()).expect("valid");
        assert_eq!(entries(&read), [(1, 0), (5, 77)]);
        for bad in ["", "1\n0\n", "0\n2\n1 0\n", "0\n1\nx 0\n", "0\n2\n5 0\n4 9\n", "0\n1\n\0\0"] {
            assert!(Epochs::parse(bad).is_none(), "{bad:?}");
        }
    }
}
