//! The log start and the compaction horizon, as one replica knows them. Both are *decided* in the
//! metadata, so that all replicas discard the same records. The horizon is the offset below which
//! tombstones and transaction markers may be dropped. See decision 050 in `docs/decisions`.
//!
//! A tiered log has two tiers: the local log, and the remote tier in an object store (the bucket).
//! To evict records is to delete their local copy after the upload.
//!
//! Invariants:
//! - A leader serves nothing below the decided log start, and assigns no offset below the horizon.
//! - A replica drops tombstones and markers only below the horizon.
//! - A replica continues a log that ends below the horizon only if it copied all of it from the
//!   current leader, and that leader drops nothing until every follower has passed the horizon.
//! - A repair of corrupt records copies no offsets from a peer if they lie below the horizon, or
//!   below what this replica has compacted.

use purlin_base::types::bounds::{LogBounds, Writers};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::tier::Pointer;
use purlin_base::types::{LeaderEpoch, Offset, TimestampMs};
use purlin_storage::Log;
use std::ops::Range;

/// The offsets that only the bucket has.
pub(super) struct RemoteOnlyRange {
    /// Where the remote tier's manifest is, and what it covers.
    pub(super) pointer: Pointer,
    pub(super) offsets: Range<Offset>,
    /// An upper bound of the timestamps of the records at these offsets.
    pub(super) max_timestamp: TimestampMs,
}

/// The leader epoch in which this follower copied its whole log from the leader, if there is one.
///
/// Invariant: an epoch is noted only while the log is empty, and any truncation forgets it. So in
/// that epoch, every record of the log has come from that epoch's leader.
#[derive(Debug, Default)]
pub(super) struct FullCopy(Option<LeaderEpoch>);

impl FullCopy {
    /// Whether `log` may lack a tombstone or marker below `horizon` that the leader of `epoch` can
    /// no longer send. It is called before each response of that leader is appended.
    pub(super) fn may_lack_tombstones(
        &mut self,
        log: &Log,
        epoch: LeaderEpoch,
        horizon: Offset,
    ) -> bool {
        if log.is_completely_empty() {
            self.0 = Some(epoch);
        }
        log.log_end_offset() < horizon
            && self.0 != Some(epoch)
            // A `Mutant` is a deliberate bug that only tests turn on.
            && !Mutant::HorizonIgnored.is_active()
    }

    pub(super) fn on_truncated(&mut self) {
        self.0 = None;
    }
}

/// A replica's copy of the log bounds in the metadata.
///
/// Invariant: every value comes from the metadata, through [`super::shared_history`]. Nothing that
/// happens to the local log changes it.
#[derive(Debug, Default)]
pub(super) struct History {
    bounds: LogBounds,
    /// Who may append to the partition. That is restricted while a mirror fills it, and after its
    /// topic has moved to another cluster.
    writers: Writers,
    /// The offset below which tombstones could be dropped when the leader epoch began. An earlier
    /// run of this node, or the leader that this log was copied from, may have dropped any
    /// tombstone below it.
    inherited_horizon: Offset,
}

impl History {
    pub(super) fn writers(&self) -> Writers {
        self.writers
    }

    /// The offset to which a rewind truncates `log`, or `None` if no truncation is needed. In a
    /// rewind, a mirror withdraws the last records that it copied from another cluster. `epoch` is
    /// the replica's leader epoch before the new metadata is applied.
    pub(super) fn rewind_offset(&self, log: &Log, epoch: LeaderEpoch) -> Option<Offset> {
        let rewind = self.bounds.rewind?;
        let start = log.log_start_offset();
        let decided_start = self.bounds.log_start;
        if start == log.log_end_offset() {
            // The log is empty after eviction or deletion, and the rewind may have lowered the log
            // start.
            return (decided_start < start && epoch < rewind.leader_epoch).then_some(decided_start);
        }
        let from = rewind.end.max(start);
        (from < log.log_end_offset() && log.epochs().epoch_for(from)? < rewind.leader_epoch)
            .then_some(if rewind.end < start { decided_start.min(start) } else { from })
    }

    pub(super) fn bounds(&self) -> &LogBounds {
        &self.bounds
    }

    /// The log start over both tiers, for a replica with this local start.
    pub(super) fn start_across_tiers(&self, local: Offset) -> Offset {
        self.bounds.pointer().map_or(local, |_| self.bounds.start().min(local))
    }

    /// The end of the remote tier, if `log` lacks the tier's last record or has a different one
    /// there. Only an unclean election lets such a log lead.
    pub(super) fn remote_end_if_not_in_log(&self, log: &Log) -> Option<Offset> {
        let pointer = self.bounds.pointer()?;
        let is_same = pointer.end <= log.log_end_offset()
            && log.epochs().epoch_for(pointer.end.plus(-1)) == Some(pointer.last_epoch);
        (!is_same).then_some(pointer.end)
    }

    pub(super) fn log_start(&self) -> Offset {
        self.bounds.log_start
    }

    pub(super) fn horizon(&self) -> Offset {
        self.bounds.horizon
    }

    /// Whether another replica may lack a tombstone or marker at `offset` that this one has, or the
    /// other way round.
    pub(super) fn may_differ_at(&self, offset: Offset) -> bool {
        offset < self.bounds.horizon && !Mutant::RepairMixesCompaction.is_active()
    }

    /// Whether a peer's batches at `offset` may be compacted to a different extent than the rest of
    /// `log`.
    pub(super) fn would_mix_compaction(&self, log: &Log, offset: Offset) -> bool {
        let is_compacted = log.config().compact && offset < log.compaction_progress().upto();
        self.may_differ_at(offset) || (is_compacted && !Mutant::RepairMixesCompaction.is_active())
    }

    pub(super) fn set_writers(&mut self, writers: Writers) {
        self.writers = writers;
    }

    /// Takes newer bounds from the metadata. Returns whether a tiered log's start has moved.
    pub(super) fn merge_bounds(&mut self, bounds: LogBounds) -> bool {
        let current = &mut self.bounds;
        let before = std::mem::replace(current, current.merged(bounds));
        before.tier.is_some() && before.start() != current.start()
    }

    /// Notes the horizon with which a new leader epoch begins.
    pub(super) fn begin_epoch(&mut self) {
        self.inherited_horizon = self.bounds.tombstone_horizon();
    }

    /// The offset below which tombstones could be dropped when the leader epoch began.
    pub(super) fn inherited_horizon(&self) -> Offset {
        self.inherited_horizon
    }

    /// The offsets before the local start of `log` that the bucket still has, if there are any.
    pub(super) fn evicted(&self, log: &Log) -> Option<RemoteOnlyRange> {
        let bounds = self.bounds();
        let tier = bounds.tier?;
        let offsets = self.start_across_tiers(log.log_start_offset())..log.log_start_offset();
        let pointer = tier.pointer.filter(|_| !offsets.is_empty())?;
        // After an unclean election, the local start can be ahead of the one in the metadata. The
        // metadata's timestamp for evicted records then covers too few of them.
        let is_decided = offsets.end <= bounds.log_start;
        let max_timestamp =
            if is_decided { tier.evicted_max_timestamp } else { pointer.max_timestamp };
        Some(RemoteOnlyRange { pointer, offsets, max_timestamp })
    }
}
