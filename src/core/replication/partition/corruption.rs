//! Handles corruption in a replica's log: it is never served, and is repaired from another replica.
//!
//! Usually a replica keeps its role, and [`super::repair`] replaces the corrupt range. This module
//! has the *refetch*, which truncates the log and fetches it again. That is needed for compacted
//! ranges, for ranges that end inside a batch of the leader, and for contents that are wrong
//! despite their checksums.
//!
//! During a refetch, a leader resigns if there is another in-sync replica. A follower fetches from
//! where the corruption begins, which makes the leader remove it from the ISR and the ELR (eligible
//! leader replicas). It truncates its log only once it is out of both, and the leader has confirmed
//! that it relies on nothing above that offset. It must not truncate while it can still be elected.

use super::follow::view_of;
use super::{Inner, Partition};
use crate::limits::REPAIR_READ_BYTES_MAX;
use crate::replica::{FlushReport, Input};
use bytes::Bytes;
use purlin_base::env::spawn;
use purlin_base::protocol::records::{BatchHeader, BatchIter};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{LeaderEpoch, NodeId, Offset};
use purlin_rpc::replica::ReplicaError;
use purlin_storage::{CorruptRange, Log, ReadPlan, Reason};

/// Bytes above the high watermark that a replica verifies before it reports for an election.
const ELECTION_VERIFY_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The offsets, epochs and corrupt ranges of a replica's log, for elections and health reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogSummary {
    /// The leader epoch of the last record; [`LeaderEpoch::NONE`] for an empty log.
    pub last_epoch: LeaderEpoch,
    /// The leader epochs that have records, each with its first offset.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// The log start offset.
    pub start: Offset,
    /// The log end offset.
    pub end: Offset,
    /// See [`Log::corrupt_ranges`].
    pub corruption: Vec<CorruptRange>,
}

/// The leader epoch in which the *tail*, the records above the high watermark, was last verified.
///
/// Invariant: at most one verification begins in each leader epoch, so repeated reports for an
/// election do not read the tail again.
#[derive(Debug, Default)]
pub(super) struct TailVerification(Option<LeaderEpoch>);

impl TailVerification {
    /// Notes that the tail is being verified in `epoch`. Returns false if that was noted before.
    fn begin(&mut self, epoch: LeaderEpoch) -> bool {
        self.0.replace(epoch) != Some(epoch)
    }
}

/// Detects and records corruption in a replica's log.
#[derive(Debug)]
pub struct Integrity<'a>(&'a Partition);

impl Partition {
    /// Gives access to the detection of corruption in this replica's log.
    #[must_use]
    pub fn integrity(&self) -> Integrity<'_> {
        Integrity(self)
    }
}

impl Integrity<'_> {
    /// The state of the log; `None` if the replica is stopped or closed.
    #[must_use]
    pub fn log_summary(&self) -> Option<LogSummary> {
        let inner = self.0.lock();
        let log = inner.log.as_ref().filter(|_| inner.condition.failure().is_none())?;
        let epochs = log.epochs_with_records();
        Some(LogSummary {
            last_epoch: epochs.last().map_or(LeaderEpoch::NONE, |last| last.0),
            epochs,
            start: log.log_start_offset(),
            end: log.log_end_offset(),
            corruption: log.corrupt_ranges().all(),
        })
    }

    /// The first offset at which this replica's log is corrupt, if there is one.
    #[must_use]
    pub fn corrupt_from(&self) -> Option<Offset> {
        self.0.lock().log.as_ref().and_then(|log| log.corrupt_ranges().first_offset())
    }

    /// Reads the records above the high watermark, once in a leader epoch. No other replica may
    /// have them, so an election has to know whether they are intact. May wait for the disk.
    pub fn verify_tail(&self) {
        let mut from = {
            let mut inner = self.0.lock();
            let epoch = inner.replica.leader_epoch();
            if !inner.tail_verification.begin(epoch) || Mutant::DamagedTailOutranks.is_active() {
                return;
            }
            inner.replica.high_watermark()
        };
        let mut budget = ELECTION_VERIFY_BYTES_MAX;
        while budget > 0 {
            let plan =
                |log: &Log| log.read(from, log.log_end_offset(), REPAIR_READ_BYTES_MAX, true);
            let Some(Ok(plan)) = self.0.lock().log.as_ref().map(plan) else { return };
            let batches = match plan.execute() {
                Ok(batches) => batches,
                Err(error) => return self.record_corruption(&error),
            };
            let Some(next) = super::next_offset(&batches) else { return };
            (from, budget) = (next, budget.saturating_sub(batches.len()));
        }
    }

    /// Marks the log as corrupt where it has a leader epoch after `newest`, the last one that the
    /// controller has assigned. No checksum covers the epoch of a batch. `newest` must come from
    /// metadata that is newer than everything this node wrote before its restart. With older
    /// metadata, valid batches of later epochs would be marked as corrupt.
    pub fn distrust_epochs_after(&self, newest: LeaderEpoch) {
        let mut inner = self.0.lock();
        let is_sole_isr_member =
            inner.replica.leader().is_some_and(|leader| leader.isr().len() == 1);
        let Some(log) = inner.log.as_mut() else { return };
        let Some(offset) = log.epochs().first_after(newest) else { return };
        let name = &self.0.name;
        purlin_base::error!(partition = %name, %offset, %newest, "the log has a leader epoch that never was");
        if is_sole_isr_member {
            // This leader is the whole ISR, so no replica has better records to fetch.
            log.epochs_mut().forget_after(newest);
            let end = log.log_end_offset();
            log.epochs_mut().assign(newest, end);
            return;
        }
        inner.condition.begin_refetch();
        inner.note_corruption_at(offset);
        self.0.release(inner);
    }

    /// Notes that the leader of `epoch` relies on nothing above `offset` in this replica's log, and
    /// truncates the corrupt records if that is now safe. See
    /// [`Fetched::unneeded_above`](purlin_rpc::replica::Fetched::unneeded_above).
    pub(super) fn truncate_if_unneeded(&self, epoch: LeaderEpoch, offset: Offset) {
        spawn::in_place(|| {
            self.0.change(|inner| inner.truncate_corrupt_records(self.0.node, epoch, offset))
        });
    }

    /// Reads records from disk for a follower. May wait for the disk.
    pub(super) fn read_for_replica(&self, plan: &ReadPlan) -> Result<Bytes, ReplicaError> {
        match plan.execute() {
            // The records were deleted meanwhile, or the first batch does not fit the response.
            Ok(bytes) if bytes.is_empty() => Err(ReplicaError::ResendPosition),
            Ok(bytes) => Ok(bytes),
            Err(purlin_storage::Error::Moved) => Err(ReplicaError::ResendPosition),
            Err(error) => {
                self.read_failed(&error);
                Err(if error.is_shortage() { ReplicaError::Busy } else { ReplicaError::Storage })
            }
        }
    }

    /// Handles a failed read: corruption is recorded, and any other disk fault stops the replica.
    pub(super) fn read_failed(&self, error: &purlin_storage::Error) {
        match error {
            purlin_storage::Error::Corrupt { .. } => self.record_corruption(error),
            // A shortage of resources is no fault of the disk, so the replica keeps running.
            _ if error.is_shortage() => {}
            _ => self.0.change(|inner| inner.fail_with(error)),
        }
    }

    /// Remembers corruption that a read has found.
    pub(super) fn record_corruption(&self, error: &purlin_storage::Error) {
        let purlin_storage::Error::Corrupt { offset, .. } = error else { return };
        let mut inner = self.0.lock();
        if !inner.log.as_ref().is_some_and(|log| log.ledger().knows(*offset)) {
            purlin_base::error!(partition = %self.0.name, %error, "corrupt records are not served");
        }
        inner.note_corruption_at(*offset);
        self.0.release(inner);
    }
}

impl Inner {
    /// Records that the log is corrupt at `offset`.
    fn note_corruption_at(&mut self, offset: Offset) {
        let Some(log) = self.log.as_mut() else { return };
        if let Err(error) = log.corruption_marks().mark_corrupt(offset) {
            let dir = log.dir().display();
            purlin_base::error!(%dir, %error, "the corruption could not be recorded");
        }
        self.on_corruption_changed()
    }

    /// Begins a refetch if the leader's `records` were refused because this log ends inside
    /// their first batch. The leader would otherwise send the same batch forever.
    pub(super) fn refetch_if_split(&mut self, records: &Bytes) {
        let Some(log) = self.log.as_ref() else { return };
        let Some(Ok((first, _))) = BatchIter::new(records).next() else { return };
        let end = log.log_end_offset();
        // A refetch replaces the end of this log with the leader's batch. If that batch has no
        // records, it is an improvement only where this log ends in a hole anyway.
        let is_better =
            first.record_count > 0 || log.corrupt_ranges().holes().any(|hole| hole.upto >= end);
        if splits(end, &first) && is_better {
            spawn::in_place(|| self.refetch_misaligned_batches(first.base_offset));
        }
    }

    /// Begins a refetch, because the batches from `from` on may not end where the leader's do.
    pub(super) fn refetch_misaligned_batches(&mut self, from: Offset) {
        let Some(log) = self.log.as_ref() else { return };
        let dir = log.dir().display();
        purlin_base::warn!(%dir, %from, "the log does not fit the leader's batches, and will be fetched again from its damage");
        self.condition.begin_refetch();
        self.note_corruption_at(from);
    }

    /// Ends the refetch once a truncation or the log start has removed the corruption.
    pub(super) fn end_refetch_if_intact(&mut self) {
        if self.condition.must_refetch()
            && let Some(log) =
                self.log.as_ref().filter(|log| log.corrupt_ranges().first_offset().is_none())
        {
            self.condition.end_refetch();
            log.log_dir().forget_fresh_copy();
        }
    }

    /// Whether corruption is repaired in place, rather than by truncating and fetching again.
    pub(super) fn repairs_in_place(&self) -> bool {
        !self.condition.must_refetch()
            && self.log.as_ref().is_some_and(|log| {
                log.corrupt_ranges()
                    .first_offset()
                    .is_none_or(|from| !self.history.would_mix_compaction(log, from))
            })
    }

    /// Reacts to a change of the log's corrupt ranges. It requests a flush of the placeholders that
    /// stand in for them, and begins a refetch if they cannot be repaired in place.
    pub(super) fn on_corruption_changed(&mut self) {
        self.activity.wake(&mut self.replica, &*self.clock);
        self.deferred.flush = true;
        let from = self.log.as_ref().and_then(|log| log.corrupt_ranges().first_offset());
        if let Some(from) = from.filter(|_| !self.repairs_in_place()) {
            // The leader must learn that this follower now fetches from `from`, below its log end.
            // The report makes the fetcher send that position, which it would otherwise never do
            // for an idle partition.
            self.deferred.report = self.replica.follower().map(|follower| FlushReport {
                leader: follower.leader(),
                leader_epoch: follower.epoch(),
                end: from,
                flushed: from,
                agreed: false,
            });
            self.yield_leadership(from);
        }
    }

    /// Stops a leader if another in-sync replica can take over. The node reopens it as a follower.
    pub(super) fn yield_leadership(&mut self, corrupt_at: Offset) {
        if self.replica.leader().is_some_and(|leader| leader.isr().len() != 1) {
            self.resign(corrupt_at);
        }
    }

    /// Stops a leader, which also takes it out of the ISR and the ELR.
    pub(super) fn resign(&mut self, corrupt_at: Offset) {
        self.stop_for_reopening(&format!("corrupt at {corrupt_at}; another replica takes over"))
    }

    /// Removes the note that the end of this log was lost, once this follower has every committed
    /// record again.
    pub(super) fn forget_missing_tail(&mut self) {
        if let Some(Err(error)) =
            self.log.as_mut().map(|log| log.corruption_marks().forget_missing_tail())
        {
            purlin_base::warn!(%error, "the record of a repaired loss was not removed");
        }
    }

    /// Makes a leader whose log has lost its tail continue after the missing offsets. It was
    /// elected because no replica had a better log.
    pub(super) fn skip_missing_tail(&mut self) {
        let (Some(leader), Some(log)) = (self.replica.leader(), self.log.as_mut()) else {
            return;
        };
        let before = log.log_end_offset();
        if let Err(error) = log.skip_missing_tail(leader.epoch()) {
            // It must not take writes at the missing offsets. Reopening tries again.
            return self.stop_for_reopening(&error.to_string());
        }
        let end = log.log_end_offset();
        if end > before {
            self.step(Input::Appended { end });
        }
    }

    /// The log end that this follower reports to its leader. During a refetch, that is where the
    /// corruption begins, provided that the leader can do without this replica.
    pub(super) fn trusted_end(&self, log: &Log, node: NodeId) -> Offset {
        let end = log.log_end_offset();
        // This replica may always leave an ISR that has all replicas. Without that rule, it could
        // never leave if `min.insync.replicas` equals the number of replicas.
        let is_isr_full = self.replicas.are_all_in_sync();
        let is_dispensable = is_isr_full
            || self.replicas.has_min_isr_without(node, self.replica.settings().min_insync_replicas);
        self.refetch_start_offset(log).filter(|_| is_dispensable).unwrap_or(end)
    }

    /// Where the refetch fetches from, or `None` if no refetch is needed. The offset is at least
    /// the log start, because a leader serves nothing below that.
    pub(super) fn refetch_start_offset(&self, log: &Log) -> Option<Offset> {
        let from = log.corrupt_ranges().first_offset().filter(|_| !self.repairs_in_place())?;
        Some(from.max(self.history.log_start()).min(log.log_end_offset()))
    }

    /// Truncates the corrupt records, if this replica follows and cannot be elected. The metadata
    /// must list it in neither the ISR nor the ELR, and the leader must have said that it relies on
    /// nothing above `unneeded_above`, where the corruption begins. The metadata alone is not enough:
    /// the leader may have seen a fetch at the full log end, and be about to propose this replica
    /// for the ISR.
    fn truncate_corrupt_records(
        &mut self,
        node: NodeId,
        epoch: LeaderEpoch,
        unneeded_above: Offset,
    ) {
        let is_unelectable = !self.replicas.is_electable(node);
        let follows = self.replica.follower().is_some_and(|follower| follower.epoch() == epoch);
        let from = self.log.as_ref().and_then(|log| log.corrupt_ranges().first_offset());
        let requested = self.log.as_ref().and_then(|log| self.refetch_start_offset(log));
        let usable = self.condition.is_usable();
        let (Some(from), Some(log)) = (from, self.log.as_mut()) else {
            return;
        };
        let end = log.log_end_offset();
        if !(is_unelectable && follows && usable && requested == Some(unneeded_above)) {
            return;
        }
        let dir = log.dir().display();
        purlin_base::warn!(%dir, %from, %end, "truncating corrupt records, to fetch them from the leader");
        match log.quarantine_from(from, Reason::Corrupt).and_then(|()| log.truncate_to(from)) {
            Ok(()) => {
                let view = view_of(log);
                self.on_truncated(view)
            }
            Err(error) => drop(self.stop_or_retry(&error)),
        }
    }
}

/// Whether the offset `bound` lies inside the batch, after its first offset.
fn splits(bound: Offset, batch: &BatchHeader) -> bool {
    batch.base_offset < bound && bound < batch.next_offset()
}

/// Whether `bound` splits a batch that has records. A batch without records may span any offsets.
pub(super) fn splits_records(bound: Offset, batch: &BatchHeader) -> bool {
    batch.record_count > 0 && splits(bound, batch)
}
