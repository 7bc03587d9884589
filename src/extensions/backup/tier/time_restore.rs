//! Chooses the offsets (the *extent*) that a restore with `--at TIME` copies of each partition, and
//! reports those that the bucket lacks.
//!
//! A *restore point* has the offsets of all saved partitions as of one moment, and names
//! *snapshots*, the records that were uploaded for it. A *head* says what a tiered partition has
//! uploaded.
//!
//! A compacted topic ends where it ended at that time, because later records would replace its
//! values. Any other topic also gets all later records, so one restore has everything that was
//! deleted since.
//!
//! Invariant: only a restore point or a head shows that a record was deleted before that time. It
//! is not inferred from the grace period, for which deleted data stays in the bucket, because that
//! setting may have changed.

use super::bucket_history::{BucketHistory, TopicAtPoint, ignore_lost};
use super::contents::Contents;
use super::extent::{Extent, Source};
use super::live::LiveOffsets;
use super::missing_topics;
use super::range_assembler::RangeAssembler;
use super::timestamp_scan::{ScanStop, TimestampScan};
use crate::missing::Missing;
use crate::plan::has_flag;
use crate::{Later, Meter, TopicFilter};
use purlin_base::ordered::{SortDyn as _, Tree as _};
use purlin_base::protocol::records::BatchIter;
use purlin_base::types::point::Saved;
use purlin_base::types::tier::{Head, TopicFacts};
use purlin_base::types::{Offset, PartitionId, PartitionIndex, TimestampMs, TopicId};
use purlin_client_core::bulk::concurrently;
use purlin_settings::{SingleLayer, topic};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The reported cause for missing records that the bucket should once have had.
const CAUSE_GONE: &str =
    "their grace period is over, or they were deleted before an upload, or are lost";
/// The reported cause for records that compaction removed before they reached the bucket.
const CAUSE_COMPACTED: &str = "some were compacted before an upload";
/// The reported cause for records that have not reached the bucket.
const CAUSE_NOT_UPLOADED: &str = "they are not uploaded";

/// One restore with `--at`: a request for the topics as they were at an earlier time.
pub(super) struct TimeRestore<'a> {
    pub(super) at: TimestampMs,
    /// The `--later` option. With `All`, compacted topics also get their later records.
    pub(super) later: Later,
    /// The restore points of each topic, and the retired heads of each partition. A retired head is
    /// one that was kept from before a deletion.
    pub(super) past: &'a BucketHistory,
    /// The current offsets in the running source, which is the cluster that wrote the bucket, or
    /// `None` if the restore goes to another cluster.
    pub(super) live: Option<&'a LiveOffsets>,
    /// What the bucket has of the selected topics.
    pub(super) contents: &'a Contents<'a>,
    /// Collects the restore's progress and warnings.
    pub(super) meter: &'a Meter<'a>,
}

impl TimeRestore<'_> {
    /// Returns the extent of each partition, and a report of what the bucket lacks.
    pub(super) async fn extents(
        &self,
        filter: &TopicFilter,
    ) -> Result<(BTreeMap<PartitionId, Extent>, Vec<Missing>), purlin_remote::Error> {
        let mut jobs = Vec::new();
        let mut missing = missing_topics::topics(self, filter);
        for (id, facts) in &self.contents.topics {
            if self.past.states_from(*id, self.at).is_empty() && !uses_bucket(facts) {
                missing.push(Missing::of_topic(&facts.name, "it has no tier and no snapshots"));
                continue;
            }
            let partition_ids =
                (0..facts.partitions).map(|index| PartitionId::new(*id, PartitionIndex(index)));
            jobs.extend(partition_ids.map(|partition_id| (partition_id, facts)));
        }
        // All partitions of a topic have to end at the same time. So if one of them ends at the
        // requested time, the whole topic is restored as a compacted one.
        let checks = jobs.iter().filter(|_| self.later != Later::All).map(
            |&(partition_id, facts)| async move {
                Ok::<_, purlin_remote::Error>(
                    Timeline::new(self, partition_id, facts)
                        .ends_at_requested_time()
                        .await?
                        .then_some(partition_id.topic_id),
                )
            },
        );
        let compacted_topics = &BTreeSet::of(concurrently(checks).await?.into_iter().flatten());
        let jobs = jobs.into_iter().map(|(partition_id, facts)| async move {
            let mut timeline = Timeline::new(self, partition_id, facts);
            let extent = if compacted_topics.contains(&partition_id.topic_id) {
                timeline.compacted_extent().await?
            } else {
                timeline.full_extent().await?
            };
            Ok::<_, purlin_remote::Error>((partition_id, extent, timeline))
        });
        let mut extents = BTreeMap::new();
        let mut warnings = BTreeSet::new();
        for (partition_id, extent, timeline) in concurrently(jobs).await? {
            extents.insert(partition_id, extent);
            missing.extend(timeline.missing);
            warnings.extend(timeline.warnings);
        }
        warnings.into_iter().for_each(|warning| self.meter.warn(warning));
        missing.sort_dyn();
        missing.dedup();
        Ok((extents, missing))
    }

    /// The time of the latest restore point, up to the requested time, that has one of the topics.
    /// A point's `cut_ms` is the time when all its offsets had been read.
    pub(super) fn point_ms(&self) -> Option<TimestampMs> {
        let first = |id: &TopicId| Some(self.past.states_from(*id, self.at).first()?.moment.cut_ms);
        self.contents.topics.keys().filter_map(first).filter(|point_ms| *point_ms <= self.at).max()
    }
}

fn uses_bucket(facts: &TopicFacts) -> bool {
    has_flag(&facts.configs, topic::REMOTE_STORAGE_ENABLE)
        || has_flag(&facts.configs, topic::REMOTE_SNAPSHOT_ENABLE)
}

fn is_compacted(facts: &TopicFacts) -> bool {
    topic::CLEANUP_POLICY.has(&SingleLayer(Some(&facts.configs)), "compact")
}

fn saved_partition(state: &TopicAtPoint, index: PartitionIndex) -> Saved {
    state.topic.partitions.get(index.0 as usize).copied().unwrap_or_default()
}

/// Consecutive points may name the same snapshot, which grows with each of them. This picks the
/// last such entry, which has the most of that snapshot. The pointer's `cluster` is the snapshot's
/// id.
fn last_of_each_snapshot(saved_states: &[Saved]) -> impl Iterator<Item = &Saved> {
    let id = |saved: &Saved| saved.snapshot.map(|snapshot| snapshot.pointer.cluster);
    saved_states.chunk_by(move |earlier, next| id(earlier) == id(next)).filter_map(<[_]>::last)
}

/// One partition's restore points around the requested time.
struct Timeline<'a> {
    restore: &'a TimeRestore<'a>,
    /// Where the partition's objects are in the bucket.
    source: Source<'a>,
    /// The topic's name, partition count and configs.
    facts: &'a TopicFacts,
    /// The last point up to the requested time.
    before: Option<&'a TopicAtPoint>,
    /// The later points, for as long as they continue the same log.
    later: &'a [TopicAtPoint],
    /// Whether the partition has since got other records at the same offsets.
    is_forked: bool,
    /// The records that were found to be missing from the bucket.
    missing: Vec<Missing>,
    /// The warnings that all partitions of a topic share.
    warnings: Vec<String>,
}

impl<'a> Timeline<'a> {
    fn new(restore: &'a TimeRestore<'a>, partition_id: PartitionId, facts: &'a TopicFacts) -> Self {
        let all_states = restore.past.states_from(partition_id.topic_id, restore.at);
        let continues = |earlier: &TopicAtPoint, next: &TopicAtPoint| {
            !earlier.ends_history && !saved_partition(next, partition_id.partition).follows_loss
        };
        let states = all_states.chunk_by(continues).next().unwrap_or_default();
        let before = states.first().filter(|state| state.precedes(restore.at));
        let source = restore.contents.source(partition_id);
        let later = &states[usize::from(before.is_some())..];
        let is_forked = states.len() < all_states.len();
        Self {
            restore,
            source,
            facts,
            before,
            later,
            is_forked,
            missing: Vec::new(),
            warnings: Vec::new(),
        }
    }

    /// What the point `state` has saved of this partition, or the default without a point. The
    /// result's `cut` is the partition's offsets at that point.
    fn saved_at(&self, state: Option<&TopicAtPoint>) -> Saved {
        state
            .map(|state| saved_partition(state, self.source.partition_id.partition))
            .unwrap_or_default()
    }

    /// The index in `later` of the first point that has all that was written until the requested
    /// time.
    fn first_point_covering_time(&self) -> Option<usize> {
        self.later.iter().position(|state| state.moment.taken_ms >= self.restore.at)
    }

    /// The topic's description at the requested time, if it had snapshots.
    fn facts_at_time(&self) -> Option<&TopicFacts> {
        self.before.or(self.later.first())?.topic.facts.as_ref()
    }

    /// Whether the topic was not compacted at the requested time, so that later compaction has lost
    /// records.
    fn was_uncompacted(&self) -> bool {
        self.facts_at_time().is_some_and(|facts| !is_compacted(facts))
    }

    /// Whether the partition is restored as a compacted topic, which ends at the requested time.
    /// The cleanup policy can change and change back between two points, so every kept point is
    /// checked, and so are the gaps that compaction has left.
    async fn ends_at_requested_time(&self) -> Result<bool, purlin_remote::Error> {
        let mut facts = self
            .restore
            .past
            .states(self.source.partition_id.topic_id)
            .iter()
            .flat_map(|state| &state.topic.facts);
        Ok(self.facts_at_time().is_some()
            && (facts.any(is_compacted) || self.later_compacted_range().await?.is_some()))
    }

    /// The range in which records were compacted before their upload, after the point `before`. The
    /// records are downloaded only if a later point has recorded gaps in its upload, or was written
    /// by a release that did not record them.
    async fn later_compacted_range(&self) -> Result<Option<Range<Offset>>, purlin_remote::Error> {
        let last_gaps_ms = self.before.and_then(|state| state.topic.gaps_ms);
        if self.later.iter().all(|state| !state.is_legacy && state.topic.gaps_ms == last_gaps_ms) {
            return Ok(None);
        }
        let from = self.saved_at(self.before).cut.end;
        let end = self.saved_at(self.later.last()).cut.end.max(from);
        let mut assembler = RangeAssembler::new(self.source, self.restore.meter, from..end);
        let saved_states =
            Vec::from_iter(self.later.iter().map(|state| self.saved_at(Some(state))));
        for saved in last_of_each_snapshot(&saved_states) {
            assembler.add_snapshot(saved, from).await?;
        }
        let mut scan = TimestampScan::without_time_limit(from);
        find_stop(&assembler, from, &mut scan).await?;
        Ok(scan.compacted())
    }

    /// The partition's offsets in the running source, unless the partition has since got other
    /// records at the same offsets.
    fn live(&self) -> Option<Range<Offset>> {
        self.restore
            .live?
            .offsets
            .get(&self.source.partition_id)
            .filter(|_| !self.is_forked)?
            .clone()
    }

    /// Reports the topic as incomplete if it was deleted and its last records may not be uploaded.
    fn report_if_deleted(&mut self) {
        let cause = missing_topics::unsaved_tail_cause(
            self.restore,
            self.source.partition_id.topic_id,
            self.facts,
        );
        self.missing.extend(cause.map(|cause| Missing::of_topic(&self.facts.name, cause)));
    }

    /// Adds the warnings for a compacted partition that ends at `end`. `points` is the text of the
    /// `--at` options that select the nearest restore points.
    fn warn_of_compacted(&mut self, end: Offset, scan: &TimestampScan, points: &str) {
        let name = &self.facts.name;
        if scan.trusts_producers() {
            self.warnings.push(format!(
                "'{name}' ends by its producers' timestamps; if those are not the times of writing, \
                 {points} gives a restore point"));
        }
        let last = self.saved_at(self.later.last()).cut;
        let Range { start, end: last_end } = self.live().unwrap_or(last.start..last.end);
        if self.was_uncompacted() && last_end > end {
            self.warnings.push(format!("'{name}' has been compacted, so it ends at that time; --later all adds its later records"));
        }
        if start > end {
            self.warnings.push(format!("'{name}' has also lost records that were written after that time; --later all restores them"));
        }
    }

    /// Records that the offsets from `start` to `end` are missing.
    fn record_missing(&mut self, start: Offset, end: Option<Offset>, cause: &str) {
        if end.is_none_or(|end| start < end) {
            let partition = Some(self.source.partition_id.partition.0);
            let start = Some(start);
            let topic = Missing::of_topic(&self.facts.name, cause);
            self.missing.push(Missing { partition, start, end, ..topic });
        }
    }

    /// Reports the gaps within `needed` as missing, and returns the assembled extent.
    fn finish(&mut self, assembler: RangeAssembler<'_>, needed: Range<Offset>) -> Extent {
        for gap in assembler.gaps_in(&needed) {
            self.record_missing(gap.start, Some(gap.end), CAUSE_GONE);
        }
        assembler.finish(needed.end)
    }

    /// Reports the records from `end` on that may be missing. It is used when no restore point
    /// shows where the partition ended at the requested time.
    fn report_missing_tail(&mut self, end: Offset) {
        let TimeRestore { live, contents, .. } = self.restore;
        let partition_id = self.source.partition_id;
        let lag = contents
            .point()
            .and_then(|point| point.lag.as_ref())
            .filter(|lag| lag.has_topic(partition_id.topic_id));
        match (live.and_then(|live| live.offsets.get(&partition_id)), lag) {
            _ if self.is_forked => self.restore.meter.warn(format!(
                "{}-{} ends at offset {end}, after which it lost records or another copy of the \
                 cluster took over; a later --at gives what it has since",
                self.facts.name, partition_id.partition
            )),
            (Some(Some(offsets)), _) => {
                self.record_missing(end, Some(offsets.start), CAUSE_GONE);
                self.record_missing(end.max(offsets.start), Some(offsets.end), CAUSE_NOT_UPLOADED);
            }
            (Some(None), _) => self.record_missing(end, None, "it has no leader to upload them"),
            (None, Some(lag)) => self.record_missing(end, None, &lag.describe()),
            (None, None)
                if contents.point().is_some_and(|point| {
                    point.saved(partition_id.topic_id, partition_id.partition).is_none()
                }) =>
            {
                self.record_missing(end, None, "the topic is no longer saved");
            }
            (None, None) => {}
        }
    }

    /// The extent of a compacted partition, as it was at the requested time.
    async fn compacted_extent(&mut self) -> Result<Extent, purlin_remote::Error> {
        let base = self.saved_at(self.before);
        let meter = self.restore.meter;
        let is_exact = self.before.is_some_and(|state| state.moment.cut_ms == self.restore.at);
        let count = self.first_point_covering_time().map_or(self.later.len(), |index| index + 1);
        let window = &self.later[..if is_exact { 0 } else { count }];
        let saved_states = Vec::from_iter(
            self.before.into_iter().chain(window).map(|state| self.saved_at(Some(state))),
        );
        let Range { start, mut end } =
            base.cut.start..self.saved_at(window.last()).cut.end.max(base.cut.end);

        // Each snapshot supplies only the offsets after the previous point. If an earlier snapshot
        // is lost, its offsets are reported as missing. A later snapshot may cover them too, but it
        // was uploaded after more compaction, and may lack values of the requested time.
        let mut assembler = RangeAssembler::new(self.source, meter, start..end);
        let mut from = start;
        for saved in &saved_states {
            assembler.add_snapshot(saved, from).await?;
            from = saved.cut.end;
        }
        let earliest = self.before.map_or(self.facts.created, |state| state.moment.taken_ms);
        let latest = window.last().map_or(earliest, |state| state.moment.cut_ms);
        let mut scan = TimestampScan::new(self.restore.at, base.cut.end, earliest..latest);
        let stop = find_stop(&assembler, base.cut.end, &mut scan).await?;

        let nearest = self.before.into_iter().chain(window.last());
        let nearest =
            Vec::from_iter(nearest.map(|state| format!("--at {}", state.moment.cut_ms.0)));
        let cause = |cause| format!("{cause}; {} gives a restore point", nearest.join(" or "));
        if let Some(ScanStop::Undated(offset)) = stop {
            self.record_missing(
                offset,
                Some(end),
                &cause("their timestamps do not tell when they were written"),
            );
        }
        if let Some(ScanStop::Later(offset) | ScanStop::Undated(offset)) = stop {
            end = offset;
        }
        if let Some(gap) = scan.compacted().filter(|_| stop.is_some() || self.was_uncompacted()) {
            self.record_missing(gap.start, Some(gap.end), &cause(CAUSE_COMPACTED));
        } else if scan.compacted().is_some() {
            // Records were compacted before their upload, but the scan found none from after the
            // requested time. So the range is assembled again, newest snapshot first: that one has
            // the values of the requested time, while an older one may have a key whose tombstone
            // has expired.
            assembler = RangeAssembler::new(self.source, meter, start..end);
            let mut limit = end;
            for saved in saved_states.iter().rev() {
                let mut clipped = *saved;
                (clipped.cut.end, limit) = (saved.cut.end.min(limit), saved.cut.start);
                assembler.add_snapshot(&clipped, saved.cut.start).await?;
            }
        }
        if stop.is_none() && !is_exact && self.first_point_covering_time().is_none() {
            self.report_missing_tail(end);
            self.report_if_deleted();
        }
        self.warn_of_compacted(end, &scan, &nearest.join(" or "));
        Ok(self.finish(assembler, start..end))
    }

    /// The last head that was retired up to the time, and all later ones of that history.
    async fn heads(&mut self) -> Result<Vec<Head>, purlin_remote::Error> {
        let Source { store, partition_id, tier, .. } = self.source;
        let at = self.restore.at;
        let mut heads = Vec::new();
        for retired in self.restore.past.retired_from(partition_id, at) {
            heads.extend(ignore_lost(retired.read(store).await)?);
        }
        heads.extend(tier.map(|tier| tier.head.clone()));
        heads.sort_dyn_by_key(|head| head.pointer.manifest.generation);
        let is_truncated =
            |pair: &[Head]| pair[0].written > at && pair[1].pointer.end < pair[0].pointer.end;
        if let Some(index) = heads.windows(2).position(is_truncated) {
            heads.truncate(index + 1);
            (self.is_forked, self.later) = (true, &[]);
        }
        Ok(heads)
    }

    /// The extent with the records of the requested time, and all later ones.
    async fn full_extent(&mut self) -> Result<Extent, purlin_remote::Error> {
        let heads = self.heads().await?;
        let at = self.restore.at;
        let states = self.before.into_iter().chain(self.later);
        let saved_states = Vec::from_iter(states.map(|state| self.saved_at(Some(state))));
        let earlier = heads.iter().filter(|head| head.written <= at).map(|head| head.start);
        let start = earlier.fold(self.saved_at(self.before).cut.start, Offset::max);
        // The oldest head was retired just before a deletion that preceded the requested time. Its
        // deleted records are copied if they exist, but are not reported as missing.
        let needed_from = match &heads[..] {
            [oldest, next, ..] if oldest.written <= at && self.has_retired_head_before() => {
                oldest.pointer.end.min(next.pointer.first.0).max(start)
            }
            _ => start,
        };
        let live = self.live();
        let end = saved_states
            .iter()
            .map(|saved| if saved.snapshot.is_some() { saved.cut.end } else { saved.cut.start })
            .chain(heads.last().map(|head| head.pointer.end))
            .chain(live.as_ref().map(|offsets| offsets.start))
            .fold(needed_from, Offset::max);

        let mut assembler = RangeAssembler::new(self.source, self.restore.meter, start..end);
        // Heads are added newest first, because the newest has any records that were uploaded
        // again. Snapshots are added oldest first, because the oldest is the least compacted.
        for head in heads.iter().rev() {
            assembler.add_head(head).await?;
        }
        for saved in last_of_each_snapshot(&saved_states) {
            assembler.add_snapshot(saved, start).await?;
        }
        // If the topic still exists in the running source, records that are not uploaded count as
        // missing only up to the first point after the requested time.
        let after = self.first_point_covering_time().map(|later_index| &self.later[later_index]);
        let required = after.filter(|_| live.is_some()).or(self.later.last()).or(self.before);
        let required = self.saved_at(required).cut.end;
        self.record_missing(end, Some(required), CAUSE_NOT_UPLOADED);
        if after.is_none() || self.is_forked {
            self.report_missing_tail(end.max(required));
        } else if let Some(live) = live.filter(|offsets| offsets.end > end.max(required)) {
            let name = &self.facts.name;
            let index = self.source.partition_id.partition;
            self.restore.meter.warn(format!("{name}-{index} has the later offsets {end} to {}, which are not uploaded, and so are left out", live.end.plus(-1)));
        }
        // Gaps from compaction are reported here only with `--later all`. Without it, a topic with
        // such gaps is restored by `compacted_extent`.
        if self.restore.later == Later::All
            && self.was_uncompacted()
            && let Some(gap) = self.later_compacted_range().await?
        {
            self.record_missing(gap.start, Some(gap.end), CAUSE_COMPACTED);
        }
        self.report_if_deleted();
        Ok(Extent { may_grow: true, ..self.finish(assembler, needed_from..end) })
    }

    /// Whether a head that was retired by the requested time still exists. Retired heads expire in
    /// order, so all later ones then exist too.
    fn has_retired_head_before(&self) -> bool {
        let TimeRestore { past, at, .. } = self.restore;
        past.retired_from(self.source.partition_id, *at)
            .first()
            .is_some_and(|retired| retired.since <= *at)
    }
}

/// Reads the batches from `from` on, up to the first that was written after the requested time, or
/// whose timestamp does not tell. Returns that batch's position, if there is one.
async fn find_stop(
    assembler: &RangeAssembler<'_>,
    from: Offset,
    scan: &mut TimestampScan,
) -> Result<Option<ScanStop>, purlin_remote::Error> {
    for piece in assembler.pieces() {
        for block in piece.entries.iter().filter(|block| block.end > from) {
            scan.skip_to(block.start);
            let batches = piece.objects().batches(block).await?;
            let stop = BatchIter::new(&batches)
                .flatten()
                .take_while(|(header, _)| header.base_offset < block.end)
                .find_map(|(header, _)| scan.push(&header));
            if stop.is_some() {
                return Ok(stop);
            }
        }
    }
    Ok(None)
}
