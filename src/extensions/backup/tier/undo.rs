//! Chooses what `--at` copies of each partition, and accounts for every offset that it cannot.
//!
//! A compacted topic ends where it ended at that time, because later records would replace its values.
//! Any other topic also gets all later records, so one restore has everything that was deleted since.
//!
//! Invariant: only a restore point or a head shows that a record was deleted before that time. The
//! grace period shows nothing, because it may have changed.

use super::absence;
use super::contents::{Contents, Key};
use super::dating::{Stop, TimestampScan};
use super::extent::{Extent, Source};
use super::live::Live;
use super::past::{Past, Stage, unless_lost};
use super::patchwork::RangeAssembler;
use crate::missing::Missing;
use crate::plan::has_flag;
use crate::{Later, Meter, TopicFilter};
use purlin_base::ordered::{SortDyn as _, Tree as _};
use purlin_base::protocol::records::BatchIter;
use purlin_base::types::point::Saved;
use purlin_base::types::tier::{Head, TopicFacts};
use purlin_base::types::{Offset, PartitionIndex, TimestampMs, TopicId};
use purlin_client_core::bulk::concurrently;
use purlin_settings::{Only, topic};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

const GONE: &str = "their grace period is over, or they were deleted before an upload, or are lost";
const COMPACTED: &str = "some were compacted before an upload";
const NOT_UPLOADED: &str = "they are not uploaded";

/// One restore with `--at`: a request for the topics as they were at an earlier time.
pub(super) struct Undo<'a> {
    pub(super) at: TimestampMs,
    pub(super) later: Later,
    pub(super) past: &'a Past,
    /// `None` if the source is another cluster.
    pub(super) live: Option<&'a Live>,
    pub(super) contents: &'a Contents<'a>,
    pub(super) meter: &'a Meter<'a>,
}

impl Undo<'_> {
    pub(super) async fn extents(
        &self,
        filter: &TopicFilter,
    ) -> Result<(BTreeMap<Key, Extent>, Vec<Missing>), purlin_remote::Error> {
        let mut jobs = Vec::new();
        let mut missing = absence::topics(self, filter);
        for (id, facts) in &self.contents.topics {
            if self.past.stages_from(*id, self.at).is_empty() && !uses_bucket(facts) {
                missing.push(Missing::of_topic(&facts.name, "it has no tier and no snapshots"));
                continue;
            }
            let keys = (0..facts.partitions).map(|index| (*id, PartitionIndex(index)));
            jobs.extend(keys.map(|key| (key, facts)));
        }
        // All partitions of a topic have to end at the same time.
        let checks =
            jobs.iter().filter(|_| self.later != Later::All).map(|&(key, facts)| async move {
                Ok::<_, purlin_remote::Error>(
                    Timeline::new(self, key, facts).is_table().await?.then_some(key.0),
                )
            });
        let tables = &BTreeSet::of(concurrently(checks).await?.into_iter().flatten());
        let jobs = jobs.into_iter().map(|(key, facts)| async move {
            let mut one = Timeline::new(self, key, facts);
            let extent =
                if tables.contains(&key.0) { one.table().await? } else { one.log().await? };
            Ok::<_, purlin_remote::Error>((key, extent, one))
        });
        let mut extents = BTreeMap::new();
        let mut warnings = BTreeSet::new();
        for (key, extent, one) in concurrently(jobs).await? {
            extents.insert(key, extent);
            missing.extend(one.missing);
            warnings.extend(one.warnings);
        }
        warnings.into_iter().for_each(|warning| self.meter.warn(warning));
        missing.sort_dyn();
        missing.dedup();
        Ok((extents, missing))
    }

    /// The latest restore point up to the time that has one of the topics.
    pub(super) fn point_ms(&self) -> Option<TimestampMs> {
        let first = |id: &TopicId| Some(self.past.stages_from(*id, self.at).first()?.moment.cut_ms);
        self.contents.topics.keys().filter_map(first).filter(|point_ms| *point_ms <= self.at).max()
    }
}

fn uses_bucket(facts: &TopicFacts) -> bool {
    has_flag(&facts.configs, topic::REMOTE_STORAGE_ENABLE)
        || has_flag(&facts.configs, topic::REMOTE_SNAPSHOT_ENABLE)
}

fn is_compacted(facts: &TopicFacts) -> bool {
    topic::CLEANUP_POLICY.has(&Only(Some(&facts.configs)), "compact")
}

fn saved(stage: &Stage, index: PartitionIndex) -> Saved {
    stage.topic.partitions.get(index.0 as usize).copied().unwrap_or_default()
}

fn last_of_each_snapshot(all: &[Saved]) -> impl Iterator<Item = &Saved> {
    let id = |saved: &Saved| saved.snapshot.map(|snapshot| snapshot.pointer.cluster);
    all.chunk_by(move |one, next| id(one) == id(next)).filter_map(<[_]>::last)
}

/// One partition's restore points around the requested time.
struct Timeline<'a> {
    undo: &'a Undo<'a>,
    source: Source<'a>,
    facts: &'a TopicFacts,
    /// The last point up to the requested time.
    before: Option<&'a Stage>,
    /// The later points, for as long as they continue the same log.
    later: &'a [Stage],
    /// The partition has since got other records at the same offsets.
    is_forked: bool,
    missing: Vec<Missing>,
    /// The warnings that all partitions of a topic share.
    warnings: Vec<String>,
}

impl<'a> Timeline<'a> {
    fn new(undo: &'a Undo<'a>, key: Key, facts: &'a TopicFacts) -> Self {
        let all = undo.past.stages_from(key.0, undo.at);
        let goes_on =
            |one: &Stage, next: &Stage| !one.ends_history && !saved(next, key.1).follows_loss;
        let stages = all.chunk_by(goes_on).next().unwrap_or_default();
        let before = stages.first().filter(|stage| stage.precedes(undo.at));
        let source = undo.contents.source(key);
        let later = &stages[usize::from(before.is_some())..];
        let is_forked = stages.len() < all.len();
        Self {
            undo,
            source,
            facts,
            before,
            later,
            is_forked,
            missing: Vec::new(),
            warnings: Vec::new(),
        }
    }

    fn saved(&self, stage: Option<&Stage>) -> Saved {
        stage.map(|stage| saved(stage, self.source.key.1)).unwrap_or_default()
    }

    /// The index in `later` of the first point that has all that was written until the requested
    /// time.
    fn first_after(&self) -> Option<usize> {
        self.later.iter().position(|stage| stage.moment.taken_ms >= self.undo.at)
    }

    /// The topic's description at the requested time, if it had snapshots.
    fn facts_at_time(&self) -> Option<&TopicFacts> {
        self.before.or(self.later.first())?.topic.facts.as_ref()
    }

    /// Whether the topic was not compacted at the requested time, so that later compaction has lost
    /// records.
    fn was_log(&self) -> bool {
        self.facts_at_time().is_some_and(|facts| !is_compacted(facts))
    }

    /// Whether the partition is restored as a compacted topic, which ends at the requested time.
    /// The cleanup policy can change and change back between two points, so every kept point is
    /// checked, and so are the gaps that compaction has left.
    async fn is_table(&self) -> Result<bool, purlin_remote::Error> {
        let mut facts =
            self.undo.past.stages(self.source.key.0).iter().flat_map(|stage| &stage.topic.facts);
        Ok(self.facts_at_time().is_some()
            && (facts.any(is_compacted) || self.later_gaps().await?.is_some()))
    }

    /// The range in which records were compacted before their upload, after the point `before`. The
    /// records are downloaded only if a later point has seen gaps, or is too old to tell.
    async fn later_gaps(&self) -> Result<Option<Range<Offset>>, purlin_remote::Error> {
        let known = self.before.and_then(|stage| stage.topic.gaps_ms);
        if self.later.iter().all(|stage| !stage.is_legacy && stage.topic.gaps_ms == known) {
            return Ok(None);
        }
        let from = self.saved(self.before).cut.end;
        let end = self.saved(self.later.last()).cut.end.max(from);
        let mut patchwork = RangeAssembler::new(self.source, self.undo.meter, from..end);
        let all = Vec::from_iter(self.later.iter().map(|stage| self.saved(Some(stage))));
        for saved in last_of_each_snapshot(&all) {
            patchwork.add_snapshot(saved, from).await?;
        }
        let mut dating = TimestampScan::endless(from);
        find_stop(&patchwork, from, &mut dating).await?;
        Ok(dating.compacted())
    }

    /// The partition's offsets in the running source, unless those are of another history.
    fn live(&self) -> Option<Range<Offset>> {
        self.undo.live?.offsets.get(&self.source.key).filter(|_| !self.is_forked)?.clone()
    }

    /// Accounts for the last records of a deleted topic.
    fn check_deletion(&mut self) {
        let cause = absence::unsaved_end(self.undo, self.source.key.0, self.facts);
        self.missing.extend(cause.map(|cause| Missing::of_topic(&self.facts.name, cause)));
    }

    /// Gives the warnings for a compacted partition that ends at `end`. `points` are the flags for
    /// the nearest restore points.
    fn warn_of_table(&mut self, end: Offset, dating: &TimestampScan, points: &str) {
        let name = &self.facts.name;
        if dating.trusts_producers() {
            self.warnings.push(format!(
                "'{name}' ends by its producers' timestamps; if those are not the times of writing, \
                 {points} gives a restore point"));
        }
        let last = self.saved(self.later.last()).cut;
        let Range { start, end: last_end } = self.live().unwrap_or(last.start..last.end);
        if self.was_log() && last_end > end {
            self.warnings.push(format!("'{name}' has been compacted, so it ends at that time; --later all adds its later records"));
        }
        if start > end {
            self.warnings.push(format!("'{name}' has also lost records that were written after that time; --later all restores them"));
        }
    }

    /// Records that the offsets from `start` to `end` are missing.
    fn lacks(&mut self, start: Offset, end: Option<Offset>, cause: &str) {
        if end.is_none_or(|end| start < end) {
            let partition = Some(self.source.key.1.0);
            let start = Some(start);
            let topic = Missing::of_topic(&self.facts.name, cause);
            self.missing.push(Missing { partition, start, end, ..topic });
        }
    }

    fn finish(&mut self, patchwork: RangeAssembler<'_>, needed: Range<Offset>) -> Extent {
        for gap in patchwork.gaps_in(&needed) {
            self.lacks(gap.start, Some(gap.end), GONE);
        }
        patchwork.finish(needed.end)
    }

    /// Accounts for records from `end` on, when no point shows where the partition ended at the time.
    fn check_tail(&mut self, end: Offset) {
        let Undo { live, contents, .. } = self.undo;
        let key = self.source.key;
        let lag = contents
            .point()
            .and_then(|point| point.lag.as_ref())
            .filter(|lag| lag.has_topic(key.0));
        match (live.and_then(|live| live.offsets.get(&key)), lag) {
            _ if self.is_forked => self.undo.meter.warn(format!(
                "{}-{} ends at offset {end}, after which it lost records or another copy of the \
                 cluster took over; a later --at gives what it has since",
                self.facts.name, key.1
            )),
            (Some(Some(offsets)), _) => {
                self.lacks(end, Some(offsets.start), GONE);
                self.lacks(end.max(offsets.start), Some(offsets.end), NOT_UPLOADED);
            }
            (Some(None), _) => self.lacks(end, None, "it has no leader to upload them"),
            (None, Some(lag)) => self.lacks(end, None, &lag.describe()),
            (None, None)
                if contents.point().is_some_and(|point| point.saved(key.0, key.1).is_none()) =>
            {
                self.lacks(end, None, "the topic is no longer saved");
            }
            (None, None) => {}
        }
    }

    /// The extent of a compacted partition, as it was at the requested time.
    async fn table(&mut self) -> Result<Extent, purlin_remote::Error> {
        let base = self.saved(self.before);
        let meter = self.undo.meter;
        let is_exact = self.before.is_some_and(|stage| stage.moment.cut_ms == self.undo.at);
        let count = self.first_after().map_or(self.later.len(), |index| index + 1);
        let window = &self.later[..if is_exact { 0 } else { count }];
        let all = Vec::from_iter(
            self.before.into_iter().chain(window).map(|stage| self.saved(Some(stage))),
        );
        let Range { start, mut end } =
            base.cut.start..self.saved(window.last()).cut.end.max(base.cut.end);

        // A later snapshot must not stand in for a lost one: compaction may have changed it.
        let mut patchwork = RangeAssembler::new(self.source, meter, start..end);
        let mut from = start;
        for saved in &all {
            patchwork.add_snapshot(saved, from).await?;
            from = saved.cut.end;
        }
        let earliest = self.before.map_or(self.facts.created, |stage| stage.moment.taken_ms);
        let latest = window.last().map_or(earliest, |stage| stage.moment.cut_ms);
        let mut dating = TimestampScan::new(self.undo.at, base.cut.end, earliest..latest);
        let stop = find_stop(&patchwork, base.cut.end, &mut dating).await?;

        let nearest = self.before.into_iter().chain(window.last());
        let nearest =
            Vec::from_iter(nearest.map(|stage| format!("--at {}", stage.moment.cut_ms.0)));
        let cause = |cause| format!("{cause}; {} gives a restore point", nearest.join(" or "));
        if let Some(Stop::Undated(offset)) = stop {
            self.lacks(
                offset,
                Some(end),
                &cause("their timestamps do not tell when they were written"),
            );
        }
        if let Some(Stop::Later(offset) | Stop::Undated(offset)) = stop {
            end = offset;
        }
        if let Some(gap) = dating.compacted().filter(|_| stop.is_some() || self.was_log()) {
            self.lacks(gap.start, Some(gap.end), &cause(COMPACTED));
        } else if dating.compacted().is_some() {
            // The last snapshot has the values of that time, and an expired tombstone is in none.
            patchwork = RangeAssembler::new(self.source, meter, start..end);
            let mut upto = end;
            for saved in all.iter().rev() {
                let mut below = *saved;
                (below.cut.end, upto) = (saved.cut.end.min(upto), saved.cut.start);
                patchwork.add_snapshot(&below, saved.cut.start).await?;
            }
        }
        if stop.is_none() && !is_exact && self.first_after().is_none() {
            self.check_tail(end);
            self.check_deletion();
        }
        self.warn_of_table(end, &dating, &nearest.join(" or "));
        Ok(self.finish(patchwork, start..end))
    }

    /// The last head that was retired up to the time, and all later ones of that history.
    async fn heads(&mut self) -> Result<Vec<Head>, purlin_remote::Error> {
        let Source { store, key, tier, .. } = self.source;
        let at = self.undo.at;
        let mut heads = Vec::new();
        for retired in self.undo.past.retired_from(key, at) {
            heads.extend(unless_lost(retired.read(store).await)?);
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
    async fn log(&mut self) -> Result<Extent, purlin_remote::Error> {
        let heads = self.heads().await?;
        let at = self.undo.at;
        let stages = self.before.into_iter().chain(self.later);
        let all = Vec::from_iter(stages.map(|stage| self.saved(Some(stage))));
        let earlier = heads.iter().filter(|head| head.written <= at).map(|head| head.start);
        let start = earlier.fold(self.saved(self.before).cut.start, Offset::max);
        // A head is retired just before its deletion. So its records are taken, but not required.
        let needed_from = match &heads[..] {
            [one, next, ..] if one.written <= at && self.has_retired_head_before() => {
                one.pointer.end.min(next.pointer.first.0).max(start)
            }
            _ => start,
        };
        let live = self.live();
        let end = all
            .iter()
            .map(|saved| if saved.snapshot.is_some() { saved.cut.end } else { saved.cut.start })
            .chain(heads.last().map(|head| head.pointer.end))
            .chain(live.as_ref().map(|offsets| offsets.start))
            .fold(needed_from, Offset::max);

        let mut patchwork = RangeAssembler::new(self.source, self.undo.meter, start..end);
        // The newest head has what was uploaded again, and the oldest snapshot is the least compacted.
        for head in heads.iter().rev() {
            patchwork.add_head(head).await?;
        }
        for saved in last_of_each_snapshot(&all) {
            patchwork.add_snapshot(saved, start).await?;
        }
        // What a live topic has not uploaded is required only up to the time.
        let after = self.first_after().map(|later_index| &self.later[later_index]);
        let required = after.filter(|_| live.is_some()).or(self.later.last()).or(self.before);
        let required = self.saved(required).cut.end;
        self.lacks(end, Some(required), NOT_UPLOADED);
        if after.is_none() || self.is_forked {
            self.check_tail(end.max(required));
        } else if let Some(live) = live.filter(|offsets| offsets.end > end.max(required)) {
            let name = &self.facts.name;
            let index = self.source.key.1;
            self.undo.meter.warn(format!("{name}-{index} has the later offsets {end} to {}, which are not uploaded, and so are left out", live.end.plus(-1)));
        }
        // Without `--later all`, such gaps would have made `is_table` true.
        if self.undo.later == Later::All
            && self.was_log()
            && let Some(gap) = self.later_gaps().await?
        {
            self.lacks(gap.start, Some(gap.end), COMPACTED);
        }
        self.check_deletion();
        Ok(Extent { may_grow: true, ..self.finish(patchwork, needed_from..end) })
    }

    /// Whether a head that was retired by the requested time still exists. Retired heads expire in
    /// order, so all later ones then exist too.
    fn has_retired_head_before(&self) -> bool {
        let Undo { past, at, .. } = self.undo;
        past.retired_from(self.source.key, *at).first().is_some_and(|retired| retired.since <= *at)
    }
}

/// Reads the batches from `from` on, up to the first that is left out.
async fn find_stop(
    patchwork: &RangeAssembler<'_>,
    from: Offset,
    dating: &mut TimestampScan,
) -> Result<Option<Stop>, purlin_remote::Error> {
    for piece in patchwork.pieces() {
        for block in piece.entries.iter().filter(|block| block.end > from) {
            dating.skip_to(block.start);
            let batches = piece.objects().batches(block).await?;
            let stop = BatchIter::new(&batches)
                .flatten()
                .take_while(|(header, _)| header.base_offset < block.end)
                .find_map(|(header, _)| dating.push(&header));
            if stop.is_some() {
                return Ok(stop);
            }
        }
    }
    Ok(None)
}
