//! Runs one round of compaction over one log, almost entirely without the log's lock.
//!
//! The dirty range is the part of the log that no earlier round has compacted. The rest is clean.
//!
//! A round's `Plan` lists its *sources*, the old segments that it reads. The plan is *stale* once
//! the log has been truncated or rewritten by anything else.

use super::filter::{AbortedTransactions, Filter};
use super::keys::KeyMap;
use super::output::{CompactedSegment, SegmentWriter, discard};
use super::plan::{Plan, SourceSegment};
use super::replace::swap_marker_path;
use super::{CompactTarget, CompactionLimits, CompactionStats, Expiry};
use crate::directory::job_memory::Queueing;
use crate::directory::walk::{End, Extent, Item, Walker};
use crate::error::{Error, is_full};
use crate::file::access::FileKind;
use crate::limits::COMPACT_BATCH_BYTES_MAX;
use purlin_base::protocol::records::{BatchHeader, RawRecords, unpack_records};
use purlin_base::types::Offset;
use std::io;

/// The bytes that compaction reads or writes between two calls of its `Pace` callback.
const COMPACT_PACE_BYTES: u64 = 256 * 1024;

/// A callback that gets the bytes read or written since its last call. It may sleep to leave the
/// disk to others, or return `false` to end the round.
type Pace<'a> = &'a mut dyn FnMut(u64) -> bool;

/// Counts bytes for a [`Pace`].
struct Throttle<'a> {
    pace: Pace<'a>,
    bytes: u64,
}

impl Throttle<'_> {
    /// Reports the bytes that were counted since the last call.
    fn report_remainder(&mut self) {
        if self.bytes > 0 {
            // The work is done, so a cancellation is ignored.
            let _ = (self.pace)(std::mem::take(&mut self.bytes));
        }
    }

    fn count_and_pace(&mut self, bytes: usize) -> Result<(), Error> {
        self.bytes += bytes as u64;
        if self.bytes < COMPACT_PACE_BYTES || (self.pace)(std::mem::take(&mut self.bytes)) {
            Ok(())
        } else {
            Err(Error::Cancelled)
        }
    }
}

/// Compacts the dirty range of a log, as far as the keys fit into memory. `None` when there is
/// nothing to do. What was done before an error stays done, and the next round begins where this
/// one did.
///
/// # Errors
/// [`Error::Moved`] if the log was truncated, closed or abandoned meanwhile, [`Error::Cancelled`]
/// if `pace` returned false, [`Error::Corrupt`] for a corrupt batch, and I/O errors.
pub fn compact(
    target: &impl CompactTarget,
    limits: &CompactionLimits,
    expiry: Expiry,
    pace: &mut dyn FnMut(u64) -> bool,
) -> Result<Option<CompactionStats>, Error> {
    let lacks_space = |result: &Result<_, Error>| matches!(result, Err(Error::Io { source, .. }) if is_full(source));
    let full_round = plan_and_run_round(target, limits, expiry, 0, pace);
    if !lacks_space(&full_round) {
        return full_round;
    }
    // The disk is too full for a whole round, so rounds that skip the first 1, 2, 4, … segments are
    // tried. A round needs space only for the records that it keeps, so it may fit if newer records
    // supersede most of those in the later segments.
    let mut partial_rounds = (0..usize::BITS)
        .map(|power| plan_and_run_round(target, limits, Expiry::Deferred, 1 << power, pace));
    match partial_rounds.find(|result| !lacks_space(result)) {
        Some(Ok(Some(stats))) if stats.bytes_after < stats.bytes_before => Ok(Some(stats)),
        Some(Err(error)) => Err(error),
        _ => full_round,
    }
}

/// Plans and runs one round, which leaves out the first `skipped` segments.
fn plan_and_run_round(
    target: &impl CompactTarget,
    limits: &CompactionLimits,
    expiry: Expiry,
    skipped: usize,
    pace: Pace<'_>,
) -> Result<Option<CompactionStats>, Error> {
    let planned = target.with_log(|log| log.compaction().plan(limits)).ok_or(Error::Moved)?;
    let Some(mut plan) = planned?.and_then(|plan| plan.skip_first_segments(skipped)) else {
        return Ok(None);
    };
    let mut throttle = Throttle { pace, bytes: 0 };
    let stats = run(target, &mut plan, limits, expiry, &mut throttle);
    throttle.report_remainder();
    match stats {
        // If the log changed during the round, the error is reported as `Moved`, because it does
        // not show a disk fault.
        Err(Error::Corrupt { .. } | Error::Io { .. }) if plan.is_stale() => Err(Error::Moved),
        Err(Error::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
            Err(Error::Moved)
        }
        Err(error) => Err(error),
        Ok(stats) => Ok(Some(stats)),
    }
}

/// Carries out a plan: reads the keys, then rewrites the segments and installs the new ones.
fn run(
    target: &impl CompactTarget,
    plan: &mut Plan,
    limits: &CompactionLimits,
    expiry: Expiry,
    throttle: &mut Throttle<'_>,
) -> Result<CompactionStats, Error> {
    let (keys, upto) = read_keys(plan, limits.keys_bytes_max, throttle)?;
    let mut stats = CompactionStats { upto, keys: keys.len(), ..CompactionStats::default() };
    let aborted: AbortedTransactions = std::mem::take(&mut plan.aborted);
    let times = (plan.now, plan.delete_retention_ms, expiry);
    let mut filter =
        Filter::new(keys, upto, times, (&plan.producers, plan.committed_upto), aborted);
    filter.is_partial = plan.is_partial;
    let count = plan.sources.iter().take_while(|source| source.files.base < upto).count();
    let mut at = 0;
    while at < count {
        let written = write_next_segment(plan, &plan.sources[at..count], &mut filter, throttle);
        let (source_count, finished) = match written {
            Ok(written) => written,
            Err(error) => {
                discard(plan, plan.sources[at].files.base);
                return Err(error);
            }
        };
        let before: u64 =
            plan.sources[at..at + source_count].iter().map(|source| source.size).sum();
        stats.segments_before += source_count;
        stats.segments_after += 1;
        stats.bytes_before += before;
        stats.bytes_after += finished.as_ref().map_or(before, |finished| finished.size);
        at += source_count;
        if let Some(finished) = finished {
            let base = finished.base;
            let expired_tombstones_end = std::mem::take(&mut filter.has_removed_expired)
                .then_some(filter.tombstones_removed_below);
            install_segment(target, plan, finished, expired_tombstones_end)
                .inspect_err(|_| discard(plan, base))?;
        }
    }
    stats.records_removed = filter.records_removed;
    let was_recorded = target.with_log(|log| {
        let is_current = !plan.is_stale();
        if is_current && !plan.is_partial {
            log.compacted.end_round(upto, filter.delete_horizons);
        }
        is_current
    });
    if was_recorded == Some(true) { Ok(stats) } else { Err(Error::Moved) }
}

/// Notes the newest offset of every key in the dirty part. Also returns the offset up to which the
/// map is complete.
fn read_keys(
    plan: &Plan,
    bytes_max: usize,
    throttle: &mut Throttle<'_>,
) -> Result<(KeyMap, Offset), Error> {
    let mut keys = KeyMap::new(bytes_max);
    if plan.is_hint
        && let Some(full_at) = read_tombstones(plan, &mut keys, throttle)?
    {
        return Ok((keys, full_at));
    }
    let mut upto = plan.first_dirty;
    for source in plan.sources.iter().filter(|source| source.end > plan.first_dirty) {
        let mut full_at = None;
        for_each_batch(plan, source, |header, batch, _| {
            throttle.count_and_pace(batch.len())?;
            if header.last_offset() < plan.first_dirty {
                return Ok(true);
            }
            let fits = note_keys(plan, header, batch, &mut keys);
            if !fits && upto > plan.first_dirty {
                full_at = Some(header.base_offset);
                return Ok(false);
            }
            upto = header.next_offset();
            if !fits {
                // One batch alone has more keys than fit, and must not hold up all that follow.
                keys.remove_memory_limit();
                note_keys(plan, header, batch, &mut keys);
                full_at = Some(upto);
                return Ok(false);
            }
            Ok(true)
        })?;
        if let Some(full_at) = full_at {
            return Ok((keys, full_at));
        }
        upto = source.end;
    }
    Ok((keys, upto))
}

/// Notes the tombstones of the clean part. This is needed if `plan.is_hint` is set, which means
/// that the start of the dirty range comes from a checkpoint file. If the checkpoint is wrong, a
/// tombstone could otherwise expire before the values that it deletes. Returns the offset at which
/// they no longer fit.
fn read_tombstones(
    plan: &Plan,
    keys: &mut KeyMap,
    throttle: &mut Throttle<'_>,
) -> Result<Option<Offset>, Error> {
    let mut full_at = None;
    for source in plan.sources.iter().take_while(|source| source.files.base < plan.first_dirty) {
        for_each_batch(plan, source, |header, batch, _| {
            throttle.count_and_pace(batch.len())?;
            let is_clean = header.base_offset < plan.first_dirty;
            if is_clean && !note_keys(plan, header, batch, keys) {
                full_at = Some(header.base_offset);
            }
            Ok(is_clean && full_at.is_none())
        })?;
        if full_at.is_some() {
            break;
        }
    }
    Ok(full_at)
}

/// Notes the keys of a batch's dirty records, and also of its clean tombstones if the clean range
/// is known only from a checkpoint. Returns false if they do not all fit into the map. The entries
/// that were made stay valid.
fn note_keys(plan: &Plan, header: &BatchHeader, batch: &[u8], keys: &mut KeyMap) -> bool {
    if header.is_control() || plan.aborted.covers(header) {
        return true;
    }
    let Ok((records, count)) = unpack_records(batch, COMPACT_BATCH_BYTES_MAX) else {
        // The batch cannot be decompressed, so no key is noted. It will stay as it is, and so will
        // the records that it supersedes.
        return true;
    };
    let is_well_formed = RawRecords::new(&records, count).all(|record| record.is_ok());
    !is_well_formed
        || RawRecords::new(&records, count).map_while(Result::ok).all(|record| {
            let offset = header.base_offset.plus(i64::from(record.offset_delta));
            let is_already_compacted =
                offset < plan.first_dirty && (record.has_value || !plan.is_hint);
            record.key.is_none_or(|key| is_already_compacted || keys.note(key, offset))
        })
}

/// Writes the next segment from as many old ones as fit. Returns how many those are, and the new
/// segment unless nothing has changed.
fn write_next_segment(
    plan: &Plan,
    sources: &[SourceSegment],
    filter: &mut Filter,
    throttle: &mut Throttle<'_>,
) -> Result<(usize, Option<CompactedSegment>), Error> {
    let mut output = SegmentWriter::create(plan, sources[0].files.base)?;
    filter.kept_aborted_transactions.clear();
    let mut source_count = 0;
    for source in sources {
        if source_count > 0 && !output.has_capacity_for(source) {
            break;
        }
        for_each_batch(plan, source, |header, batch, position| {
            let filtered =
                filter.filter_batch(header, batch, output.growth_max(source.size - position));
            output.add(header, batch, filtered)?;
            // The batch counts twice, because it is read and mostly written again.
            throttle.count_and_pace(2 * batch.len())?;
            Ok(true)
        })?;
        output.note_source_added(source);
        source_count += 1;
    }
    Ok((source_count, output.finish(&filter.kept_aborted_transactions)?))
}

/// Passes each verified batch of a segment to `visit`, until that returns false.
fn for_each_batch(
    plan: &Plan,
    source: &SourceSegment,
    mut visit: impl FnMut(&BatchHeader, &[u8], u64) -> Result<bool, Error>,
) -> Result<(), Error> {
    let path = || source.files.path(FileKind::Log);
    let io = |error| Error::Io { path: path(), source: error };
    let file = source.files.log().map_err(io)?;
    let extent =
        Extent { base: source.files.base, size: source.size, end: End::Sealed(source.end) };
    let mut walker = Walker::new(&*file, extent)
        .with_gap_index(source.files.gap_index())
        .with_required_epochs(&plan.required_epochs);
    loop {
        if plan.is_stale() || source.files.is_removed() {
            return Err(Error::Moved);
        }
        let (position, mut header) = match walker.step().map_err(io)? {
            Some(Item::Batch { position, header }) => (position, header),
            Some(Item::Hole(hole)) if !hole.offsets.is_empty() => {
                return Err(Error::Corrupt {
                    offset: hole.offsets.start,
                    path: path(),
                    what: hole.describe(),
                });
            }
            _ => return Ok(()),
        };
        // Without memory the round ends, and the next one tries again.
        let reserved = plan.shared.job_memory.reserve(header.total_bytes(), Queueing::Wait);
        let lease = reserved.map_err(|_| Error::Cancelled)?;
        let batch = walker.bytes(position, header.total_bytes()).map_err(io)?;
        // The leader epoch is taken from the log's list of epochs. No checksum covers that header
        // field, and it decides which batch stays as the first of its epoch.
        header.leader_epoch =
            plan.epochs.epoch_for(header.base_offset).unwrap_or(header.leader_epoch);
        let should_continue = visit(&header, batch, position);
        if lease.is_some() {
            walker.free_buffer();
        }
        if !should_continue? {
            return Ok(());
        }
    }
}

/// Puts a finished segment in the place of the old ones. Recovery can complete the replacement
/// after any step, and the directory is synced without the lock. `expired_tombstones_end` is set if
/// expired tombstones or markers were removed, and holds the offset after the last such tombstone.
fn install_segment(
    target: &impl CompactTarget,
    plan: &mut Plan,
    finished: CompactedSegment,
    expired_tombstones_end: Option<Offset>,
) -> Result<(), Error> {
    let swap_marker = swap_marker_path(&plan.dir, finished.base);
    let replaced = target.with_log(|log| {
        if let Some(tombstones_below) = expired_tombstones_end {
            log.compacted.note_expiry(tombstones_below);
        }
        log.editor().replace_segments(finished, &plan.rewrites)
    });
    plan.rewrites = match replaced.unwrap_or(Err(Error::Moved)) {
        Err(Error::Moved) => {
            // No segment was replaced, so the `.swap` file is removed. If that fails, it only makes
            // the next start check the segment and rebuild its indexes.
            let _ = plan.disk.remove_file(&swap_marker);
            return Err(Error::Moved);
        }
        replaced => replaced?,
    };
    // The new segment's names must be durable before the old segments are removed.
    sync_directory(target, plan)?;
    let deleted_paths =
        target.with_log(|log| log.editor().rename_replaced()).ok_or(Error::Moved)??;
    if !deleted_paths.is_empty() {
        sync_directory(target, plan)?;
    }
    target.with_log(|log| log.editor().remove_swap_marker()).ok_or(Error::Moved)??;
    for path in deleted_paths {
        if let Err(error) = plan.disk.remove_file(&path) {
            purlin_base::warn!(path = %path.display(), %error, "cannot be removed; the next start does");
        }
    }
    Ok(())
}

fn sync_directory(target: &impl CompactTarget, plan: &Plan) -> Result<(), Error> {
    let synced = plan.disk.sync_dir(&plan.dir).map_err(Error::io(&plan.dir));
    if let Err(error) = &synced
        && !error.is_descriptor_shortage()
        && !plan.is_stale()
    {
        // After a failed sync, it is unknown which renames are durable.
        target.with_log(|log| log.dir.fail(&format!("syncing the names of segments: {error}")));
    }
    synced
}
