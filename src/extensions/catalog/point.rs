//! Takes restore points: decides when, reads a consistent cut of the offsets, and waits until the
//! leaders have uploaded its records.
//!
//! A *cut* is the offsets of all groups and partitions as of one moment, read while transaction
//! commits are paused. A *restore point* (or *point*) is a cut whose records are in the bucket. The
//! one node that takes points stores it there in the *catalog*. A topic that a point leaves out
//! *lags*: it keeps its offsets from an earlier point.

use super::consistent_cut::{CutOffsets, Leaders, OffsetPoll, saved_topics};
use super::failure::Failure;
use super::lagging_topics::LaggingTopics;
use super::peers::{Call, call};
use super::service::CatalogService;
use super::slow::{Orders, SlowTopics};
use crate::limits::CATALOG_PAUSE_MS_MAX;
use futures::future::{join_all, try_join_all};
use purlin_backup::tier::catalog::Catalog;
use purlin_backup::tier::lag::{Lag, Tie};
use purlin_backup::tier::point::Point;
use purlin_base::env::rng;
use purlin_base::ordered::{CollectTree as _, Tree as _};
use purlin_base::types::{ClusterId, NodeId};
use purlin_metadata::Image;
use purlin_metadata::state::bucket::Change;
use purlin_tiering::{LedPartition, UploadOrder};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// After a cut has paused commits, they are owed `(pause - TOLERATED_COMMIT_PAUSE_MS)` times this
/// factor of undisturbed time. A pause of 150 ms earns them 1 s.
const DELAY_PER_EXCESS_PAUSE: u32 = 20;
/// A pause of commits up to this length does not delay the next point.
const TOLERATED_COMMIT_PAUSE_MS: u64 = 100;
/// The most cuts in a row that are abandoned because a group's next records were deleted before
/// their upload.
const CUTS_LOST_TO_DELETION_MAX: u32 = 2;

/// The time that commits are still owed for all pauses is `total_delay`. The next attempt waits
/// only for `total_delay / COMMIT_PAUSE_INSTALMENTS`, so that one slow cut does not stop the points
/// for long.
const COMMIT_PAUSE_INSTALMENTS: u32 = 4;

/// What a new version of the catalog is based on.
#[derive(Clone, Copy)]
pub(super) struct CatalogInputs<'a> {
    pub(super) image: &'a Image,
    /// Whether the offsets of all groups could be read.
    pub(super) has_all_groups: bool,
    /// Whether a point was explicitly requested, by a stopping node or a deletion for example.
    pub(super) is_requested: bool,
}

/// A cut whose records are still being uploaded.
struct PendingPoint {
    point: Point,
    /// The partition leaders from which the cut was read.
    leaders: Leaders,
    /// The orders for each leader. An *order* asks it to upload one partition up to the cut.
    orders: Orders,
    /// When reading the cut began.
    begun: Instant,
    /// Whether the last point is known to come from this cluster, and not from another *copy of the
    /// cluster*: one with the same id that has written to the same bucket.
    continues_last_point: bool,
    /// Whether the next point could leave topics out.
    allows_lag: bool,
}

/// The state with which a node takes one restore point after another.
#[derive(Default)]
pub(super) struct PointScheduler {
    /// The point whose uploads are running, if any.
    pending: Option<PendingPoint>,
    /// The earliest time of the next attempt, so that commits and the cleaner can run in between.
    next_attempt_at: Option<Instant>,
    /// When commits will have run long enough to make up for all pauses so far.
    pauses_compensated_at: Option<Instant>,
    /// Why the last attempt failed.
    failure: Option<Failure>,
    /// The number of cuts in a row that count towards `CUTS_LOST_TO_DELETION_MAX`.
    cuts_lost_to_deletion: u32,
    /// Whether a point was begun, and none has been completed since.
    has_unfinished_point: bool,
    /// When a point was last taken before its time, because it needed no upload.
    last_early_point_at: Option<Instant>,
    /// The recent failures that decide which topics the next point leaves out.
    lagging_topics: LaggingTopics,
    /// The *slow* topics, whose uploads take so long that points go on without them. Those uploads
    /// continue in the background.
    slow: SlowTopics,
    /// A message that names the slow topics that the points leave out.
    slow_topics_message: Option<String>,
    /// The id of the last point that is known to be in the bucket.
    stored: u64,
    /// The topics that the latest point leaves out, and why.
    lag: Option<Lag>,
}

/// Returns a random id for the point that follows `last`. An id is committed to the metadata before
/// its point is written, so the bucket can be behind. The new id therefore names the last point
/// that is known to be in the bucket: its upper 32 bits are the lower 32 bits of that point's id.
fn new_id(last: Option<&Point>, stored: u64) -> u64 {
    let random = u128::from_be_bytes(rng::id_bytes()) as u64;
    let link =
        last.map_or(random, |point| if point.id == stored { point.id } else { point.id >> 32 });
    (link << 32) | (random >> 32)
}

/// Whether `point` has the id `committed`, or is the predecessor that this id names (see `new_id`).
/// Otherwise another copy of the cluster may have taken it.
fn is_own_point(point: &Point, committed: u64) -> bool {
    point.id == committed || point.id as u32 == (committed >> 32) as u32
}

fn upload_interval(service: &CatalogService, image: &Image) -> Duration {
    let settings = image.tier_settings(service.node, &service.statics());
    Duration::from_millis(settings.upload_interval_ms)
}

/// What the next point is made of, besides offsets.
struct PointInputs<'a> {
    service: &'a Arc<CatalogService>,
    image: &'a Image,
    leaders: Leaders,
    /// The last point. It is `None` if it may come from another copy of the cluster, whose
    /// snapshots have other records at the same offsets.
    last: Option<Point>,
    /// The topics that the point must leave out, and why.
    lag: Option<Lag>,
    slow: &'a SlowTopics,
}

impl PointInputs<'_> {
    /// Builds a point from these offsets, without any uploads. Lagging topics keep their offsets
    /// from the last point. A *tie* lists the topics and the shards of consumer groups that one
    /// transaction wrote to, which must lag together.
    fn draft(&self, id: u64, catalog: &Catalog, poll: &OffsetPoll, ties: &BTreeSet<Tie>) -> Point {
        let cuts = poll.iter().map(|(led, (_, row))| (led.topic, row.cut));
        let mut point = Point::new(id, catalog, cuts, |id| {
            self.image.topic_by_id(id).is_some_and(|topic| self.image.has_snapshots(topic))
        });
        if let Some((lag, last)) = self.lag.clone().zip(self.last.as_ref()) {
            let shard_of = |group: &str| self.service.coordinators.partition_of(group);
            point.hold_back(lag, last, catalog, ties, &shard_of);
        }
        point
    }

    /// Turns a cut that has just been read into a point, and the uploads that it needs.
    async fn point(
        &self,
        id: u64,
        catalog: &mut Catalog,
        cut: Result<CutOffsets, Failure>,
    ) -> Result<(Point, Orders), Failure> {
        let Self { service, leaders, last, .. } = self;
        let cut_ms = service.clock.now();
        leaders.confirm(service).await?;
        let CutOffsets { groups, poll, transaction_ends } = cut?;
        let mut ends =
            last.as_ref().map(|point| point.transaction_ends.clone()).unwrap_or_default();
        let ties = match self.lag {
            Some(_) => leaders.ties(service, &ends, &transaction_ends).await?,
            None => BTreeSet::new(),
        };
        if !leaders.is_empty() {
            catalog.set_consumer_groups(&groups);
            ends = transaction_ends;
        }
        let mut point = self.draft(id, catalog, &poll, &ties);
        if let Some(lag) = point.lag.as_ref().filter(|lag| lag.tie_count() > super::ties::TIES_MAX)
        {
            return Err(format!("{}, and too many transactions", lag.describe()).into());
        }
        point.cut_ms = Some(cut_ms);
        point.transaction_ends = ends;
        last.iter().for_each(|last| point.inherit_gaps(last));
        let mut orders = Orders::new();
        for (led, (node, row)) in &poll {
            // Every leader gets an entry, even without uploads, because the call for its uploads
            // also lets it resume compaction.
            let orders = orders.entry(*node).or_default();
            let uploaded = self.slow.uploaded(*led).map(|copied| copied.saved);
            let previous = uploaded.or_else(|| last.as_ref()?.saved(led.topic, led.index));
            let previous = previous.and_then(|saved| saved.snapshot);
            if point.lag.as_ref().is_none_or(|lag| !lag.has_topic(led.topic)) {
                orders.push(UploadOrder { led: *led, cut: row.cut, previous });
            }
        }
        Ok((point, orders))
    }
}

impl PointScheduler {
    /// Notes that the bucket now has this catalog, and so its point.
    pub(super) fn record_stored(&mut self, catalog: &Catalog) {
        self.stored = catalog.point.as_ref().map_or(0, |point| point.id);
    }

    pub(super) fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    /// Why the point that is due is not there yet.
    pub(super) fn delay(&self) -> Option<String> {
        let failure = self.failure.as_ref().map(Failure::to_string);
        failure.or_else(|| self.is_pending().then(|| "its uploads go on".to_owned()))
    }

    /// Why the points leave out some topics.
    pub(super) fn lag(&self) -> Option<String> {
        self.lag.as_ref().map(Lag::describe).or_else(|| self.slow_topics_message.clone())
    }

    /// Whether the bucket may have snapshots that only a later point will reference.
    pub(super) fn has_unreferenced_uploads(&self) -> bool {
        self.slow.has_uploads()
    }

    /// Begins or continues a point, and puts a complete one into the catalog.
    pub(super) async fn step(
        &mut self,
        service: &Arc<CatalogService>,
        inputs: CatalogInputs<'_>,
        catalog: &mut Catalog,
        busy_time: &mut Duration,
    ) {
        self.poll_slow_uploads(service).await;
        if self.pending.is_none()
            && (inputs.is_requested
                || self.next_attempt_at.is_none_or(|until| until <= Instant::now()))
        {
            let begun = Instant::now();
            self.failure = self.begin(service, inputs, catalog).await.err();
            if let Some(cause) = &self.failure {
                self.lagging_topics.record_failure(cause);
            }
            *busy_time += if self.failure.is_none() && self.pending.is_none() {
                begun.elapsed()
            } else {
                Duration::ZERO
            };
        }
        let Some(pending) = self.pending.take() else { return };
        match self.complete(service, &pending).await.map_err(Failure::Other) {
            Ok(None) => {
                if self.defer_slow_topics(service, inputs.image, &pending).await {
                    pending.leaders.abandon(service, pending.point.id).await;
                    self.failure = Some("some topics upload too slowly".to_owned().into());
                } else {
                    self.pending = Some(pending);
                }
            }
            Ok(Some(point)) => {
                self.slow.record_point(&pending.orders);
                self.lagging_topics.record_success(&point);
                self.lag.clone_from(&point.lag);
                if let Some(last) = &catalog.point {
                    catalog.history.push(
                        ClusterId(rng::id_bytes()),
                        last,
                        &point,
                        pending.continues_last_point,
                    );
                }
                catalog.set_point(point, pending.continues_last_point);
            }
            Err(cause) => {
                pending.leaders.abandon(service, pending.point.id).await;
                self.delay_next_attempt(pending.begun.elapsed());
                self.lagging_topics.record_failure(&cause);
                self.failure = Some(cause);
            }
        }
    }

    /// Returns whether to abandon the point in favour of one without the topics that still upload.
    async fn defer_slow_topics(
        &mut self,
        service: &Arc<CatalogService>,
        image: &Image,
        pending: &PendingPoint,
    ) -> bool {
        let PendingPoint { point, orders, begun, allows_lag, .. } = pending;
        let interval = upload_interval(service, image);
        if !*allows_lag || begun.elapsed() < SlowTopics::min_wait(interval) {
            return false;
        }
        let query = |node: &NodeId| call(service, *node, |reply| Call::Uploading(point.id, reply));
        // An error is ignored here, because the next `step` calls the same leaders and reports it.
        let Ok(running) = try_join_all(orders.keys().map(query)).await else { return false };
        let running = running.into_iter().flatten().collect_tree();
        if !self.slow.defer(point.id, orders, &running, *begun..Instant::now(), interval) {
            return false;
        }
        // Abandoning the point would make the leaders drop its uploads. This call first tells them
        // to keep those of the slow topics running.
        self.poll_slow_uploads(service).await;
        true
    }

    /// Keeps the uploads of slow topics running, and collects those that have ended.
    async fn poll_slow_uploads(&mut self, service: &Arc<CatalogService>) {
        let image = service.metadata.image();
        let is_led = |led: LedPartition| {
            let partition_state =
                image.topic_by_id(led.topic).and_then(|topic| topic.partition(led.index));
            partition_state.is_some_and(|partition_state| partition_state.leader_epoch == led.epoch)
        };
        let is_saved = |id| image.topic_by_id(id).is_some_and(|topic| image.uses_bucket(topic));
        self.slow.retain(is_led, is_saved);
        // A job is a leader's running upload of one topic for one point.
        let jobs = self.slow.jobs();
        let calls = jobs
            .iter()
            .map(|(node, jobs)| call(service, *node, |reply| Call::Follow(jobs.clone(), reply)));
        // A leader that does not respond is asked again, until its leadership ends.
        for ((node, jobs), outcomes) in jobs.iter().zip(join_all(calls).await) {
            for ((_, topic), outcome) in jobs.iter().zip(outcomes.unwrap_or_default()) {
                if let Some(outcome) = outcome {
                    self.slow.record_outcome(*node, *topic, outcome, Instant::now());
                }
            }
        }
    }

    fn delay_next_attempt(&mut self, time: Duration) {
        let until = Instant::now() + time.min(Duration::from_millis(CATALOG_PAUSE_MS_MAX));
        self.next_attempt_at = self.next_attempt_at.max(Some(until));
    }

    /// Delays the next attempt in proportion to how long this one paused commits.
    fn delay_after_commit_pause(&mut self, pause: Duration) {
        let now = Instant::now();
        let longest = Duration::from_millis(CATALOG_PAUSE_MS_MAX);
        let earlier = self
            .pauses_compensated_at
            .map_or(Duration::ZERO, |at| at.saturating_duration_since(now));
        let excess = pause.saturating_sub(Duration::from_millis(TOLERATED_COMMIT_PAUSE_MS));
        let total_delay =
            (earlier + excess * DELAY_PER_EXCESS_PAUSE).min(longest * COMMIT_PAUSE_INSTALMENTS);
        self.pauses_compensated_at = Some(now + total_delay);
        self.delay_next_attempt(total_delay / COMMIT_PAUSE_INSTALMENTS);
    }

    /// Reads a cut and makes it the pending point, if a point is due.
    async fn begin(
        &mut self,
        service: &Arc<CatalogService>,
        inputs: CatalogInputs<'_>,
        catalog: &mut Catalog,
    ) -> Result<(), Failure> {
        let CatalogInputs { image, has_all_groups, is_requested } = inputs;
        let interval = upload_interval(service, image);
        let longest_pause = interval.min(Duration::from_millis(CATALOG_PAUSE_MS_MAX));
        self.lagging_topics.retry_after(if is_requested { Duration::ZERO } else { longest_pause });
        let committed = image.state().bucket().point();
        let last = catalog.point.clone().filter(|point| is_own_point(point, committed));
        // A point from another copy of the cluster has no offsets that a lagging topic could keep.
        let allows_lag = last.is_some() == catalog.point.is_some();
        let mut lag = last.as_ref().and_then(|_| self.lagging_topics.lag(image));
        let mut unsaved = BTreeSet::new();
        self.slow_topics_message = None;
        let slow = BTreeSet::of(self.slow.topics().filter(|_| allows_lag));
        let slow = Vec::from_iter(saved_topics(image).filter(|topic| slow.contains(&topic.id)));
        if let Some(first) = slow.first() {
            let others = match slow.len() - 1 {
                0 => "is".to_owned(),
                count => format!("and {count} more are"),
            };
            let cause = self
                .slow_topics_message
                .insert(format!("{} {others} still uploading a backlog", first.name));
            for topic in slow {
                if last.as_ref().is_some_and(|last| last.can_hold_back(topic.id)) {
                    lag.get_or_insert_default().add(topic.id, topic.name.as_str(), cause);
                } else {
                    unsaved.insert(topic.id);
                }
            }
        }

        let leaders = Leaders::of(image, lag.clone().unwrap_or_default(), unsaved)?;
        let point_inputs = PointInputs { service, image, leaders, last, lag, slow: &self.slow };
        let leaders = &point_inputs.leaders;
        let poll = point_inputs.leaders.poll(service, None).await?;
        if let Some(last) = point_inputs
            .last
            .as_ref()
            .filter(|point| !self.has_unfinished_point && point.id == committed)
        {
            let draft = point_inputs.draft(0, catalog, &poll, &BTreeSet::new());
            self.lag.clone_from(&draft.lag);
            let lags = |topic| draft.lag.as_ref().is_some_and(|lag| lag.has_topic(topic));
            let rows = Vec::from_iter(
                poll.iter().filter(|(led, _)| !lags(led.topic)).map(|(_, (_, row))| row),
            );
            let wants_check = rows.iter().any(|row| row.wants_check);
            let is_late =
                Duration::from_millis(catalog.taken_ms.0.abs_diff(last.taken_ms.0)) >= interval;
            let needs_no_upload = rows.iter().all(|row| row.is_saved);
            let is_due = is_requested
                || is_late
                || draft.is_urgent(last, catalog)
                || (needs_no_upload && !draft.has_same_topics(last));
            // A point that needs no upload may be taken before it is due, but only once per
            // interval. Otherwise a group that reads old records would cause a point at every
            // update.
            let is_early = needs_no_upload
                && self.last_early_point_at.is_none_or(|at| at.elapsed() >= interval);
            if !wants_check && (draft.repeats(last) || !(is_due || is_early)) {
                self.lagging_topics.record_success(&draft);
                return Ok(());
            }
            self.last_early_point_at =
                if is_due || wants_check { self.last_early_point_at } else { Some(Instant::now()) };
        }
        if !leaders.is_empty() && !has_all_groups {
            return Err("a group coordinator is unavailable".to_owned().into());
        }
        let id = new_id(point_inputs.last.as_ref(), self.stored);
        let begun = Instant::now();
        self.has_unfinished_point = true;
        let cut = leaders.cut(service, id).await;
        let pause = begun.elapsed();
        let drafted = point_inputs.point(id, catalog, cut).await;
        if drafted.is_err() {
            leaders.abandon(service, id).await;
        }
        let leaders = point_inputs.leaders;
        let continues_last_point = point_inputs.last.is_some();
        self.delay_after_commit_pause(pause);
        let (point, orders) = drafted?;
        self.pending =
            Some(PendingPoint { point, leaders, orders, begun, continues_last_point, allows_lag });
        Ok(())
    }

    /// Asks the leaders for the pending point's uploads, and returns `None` while those go on. Once
    /// they are done, commits the point's id to the metadata, and returns the point.
    async fn complete(
        &mut self,
        service: &Arc<CatalogService>,
        pending: &PendingPoint,
    ) -> Result<Option<Point>, String> {
        let mut point = pending.point.clone();
        let calls = pending.orders.iter().map(|(node, orders)| {
            call(service, *node, |reply| Call::Copy(pending.point.id, orders.clone(), reply))
        });
        let Some(saved) = try_join_all(calls).await?.into_iter().collect::<Option<Vec<_>>>() else {
            return Ok(None);
        };
        let now = service.clock.now();
        for (order, mut copied) in
            pending.orders.values().flatten().zip(saved.into_iter().flatten())
        {
            self.slow.carry_over(order.led, &mut copied);
            point.set_saved(order.led.topic, order.led.index, copied.saved, now);
            if copied.has_gaps {
                point.note_gaps(order.led.topic);
            }
        }
        // The cut is given up if records that a group has yet to read were deleted before their
        // upload. This happens only a few times in a row, so that one such group cannot prevent all
        // points.
        if point.count_positions_below_start() > pending.point.count_positions_below_start()
            && self.cuts_lost_to_deletion < CUTS_LOST_TO_DELETION_MAX
        {
            self.cuts_lost_to_deletion += 1;
            return Err("records that a group needs are deleted before their upload".to_owned());
        }
        self.cuts_lost_to_deletion = 0;
        service
            .metadata
            .change_bucket(Change::Point(point.id))
            .await
            .map_err(|error| error.to_string())?;
        self.has_unfinished_point = false;
        Ok(Some(point))
    }
}
