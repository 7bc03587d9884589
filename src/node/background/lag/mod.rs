//! Measures the lag, in offsets and in time, of the groups that this node coordinates, for metrics,
//! health and Purlin's tools.
//!
//! Metrics and health show the last measurement, so a scrape reads no log. A value that cannot be
//! measured is reported as unknown. The *next record* of a committed offset is the first record
//! that the group has yet to read. Its age is the group's lag in time.
//!
//! Coordinators read no logs, so this module also tells them where a log ended when a group without
//! a commit began to read it, and at which offsets records wait.
//!
//! | where | what |
//! |---|---|
//! | `leader` | the calls that get offsets and timestamps from partition leaders |
//! | `next_records` | the cache of each committed offset's next record |
//! | `retention_risk` | whether retention is about to overtake a group |

mod leader;
mod next_records;
mod retention_risk;

pub(crate) use leader::serve_peer;

use crate::limits::GROUP_LAG_OFFSETS_MAX;
use leader::Extent;
use next_records::NextRecords;
use purlin_admin_api::lag::{Detail, GroupPosition};
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::sync::Mutex;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::Str;
use purlin_base::types::{PartitionId, TimestampMs};
use purlin_broker::handles::Handles;
use purlin_broker::kafka::CommittedAt;
use purlin_coordinator::group::{PartitionOffset, TopicOffsets};
use purlin_coordinator::observer::Scope;
use purlin_metadata::Image;
use purlin_metadata::state::Topic;
use purlin_metadata::state::configs::TopicConfig;
use retention_risk::RetentionRisk;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Milliseconds between two measurements of the groups' lag.
const GROUP_LAG_INTERVAL_MS: u64 = 10_000;

/// The shortest time between two searches for newly assigned partitions.
const ASSIGNMENTS_PAUSE: Duration = Duration::from_millis(20);

/// A group without members is active for this long after a commit, so that a daily job counts.
const ACTIVE_AFTER_COMMIT_MS: i64 = 25 * 3_600_000;

/// How long the health report shows a loss: records that were deleted before a group read them.
const LOSS_REPORT_MS: i64 = 3_600_000;

/// The offset range and size of each partition's log, as its leader reported them.
type Extents = BTreeMap<PartitionId, Extent>;

/// The measured lag of one group in one topic.
#[derive(Debug)]
pub(crate) struct GroupLag {
    pub(crate) group: Str,
    pub(crate) topic: Str,
    /// The group's lag in offsets and in time, over all partitions of the topic. Where a partition
    /// without a commit leaves a figure unknown, this has its known part, unless that is zero.
    /// Otherwise one idle partition would silence the alerts about all others.
    pub(crate) position: GroupPosition,
    /// The retention limit that the group is close to. This field and `has_lost_recently` are set
    /// only if the group has members or a recent commit.
    pub(crate) retention_risk: Option<RetentionRisk>,
    /// Whether records were deleted before the group read them, within the last `LOSS_REPORT_MS`.
    pub(crate) has_lost_recently: bool,
    /// When records were last found to be deleted before the group read them.
    lost_at: TimestampMs,
}

/// The last measurement, and the cache of next records.
#[derive(Debug, Default)]
pub(crate) struct Lags {
    /// The result of the last measurement, with one entry for each group and topic.
    readings: Mutex<Arc<Vec<GroupLag>>>,
    next_records: Mutex<NextRecords>,
}

impl Lags {
    pub(crate) fn readings(&self) -> Arc<Vec<GroupLag>> {
        Arc::clone(&self.readings.lock())
    }

    /// The age of the next record after each offset.
    pub(crate) async fn ages_ms(
        &self,
        node: &Handles,
        offsets: &[CommittedAt],
    ) -> Vec<Option<i64>> {
        let partition_ids = offsets.iter().map(|(partition_id, _)| *partition_id).collect_tree();
        let extents = leader::extents(node, partition_ids).await;
        self.fetch_uncached_next_records(node, &extents, offsets.iter().copied()).await;
        let cache = self.next_records.lock();
        let now = node.clock.now();
        let age = |&(partition_id, offset): &CommittedAt| {
            cache.age_ms((partition_id, offset), extents.get(&partition_id)?, now)
        };
        offsets.iter().map(age).collect()
    }

    /// Asks the leaders for the next records that the cache lacks, and adds them to it.
    async fn fetch_uncached_next_records(
        &self,
        node: &Handles,
        extents: &Extents,
        offsets: impl Iterator<Item = CommittedAt>,
    ) {
        let missing = self.next_records.lock().missing(extents, offsets);
        let records = leader::next_records(node, missing).await;
        self.next_records.lock().store(extents, records);
    }

    /// Measures the lag of this node's groups, and replaces `readings` with the result.
    async fn measure(&self, node: &Handles) {
        find_origins(node, Scope::All).await;
        // The number of measured offsets is capped to bound the cost. Tools are not affected,
        // because they compute the lag of one group at a time on request.
        let mut group_offsets = node.coordinators.topic_offsets(GROUP_LAG_OFFSETS_MAX);
        let image = node.metadata.image();
        group_offsets.retain_mut(|offsets| {
            let id = image.topic_by_name(&offsets.topic).map(|topic| topic.id);
            let id = id.filter(|id| offsets.topic_id.is_zero() || offsets.topic_id == *id);
            id.inspect(|id| offsets.topic_id = *id).is_some()
        });
        let mut partition_ids = BTreeSet::new();
        partition_ids
            .extend(committed_offsets(&group_offsets).map(|(partition_id, _)| partition_id));
        let extents = leader::extents(node, partition_ids).await;
        self.fetch_uncached_next_records(node, &extents, committed_offsets(&group_offsets)).await;

        let mut waiting = BTreeMap::new();
        waiting.extend(committed_offsets(&group_offsets).filter_map(|at| {
            Some((at, self.next_records.lock().is_held(at, extents.get(&at.0)?)?))
        }));
        node.coordinators.observer().set_waiting(&waiting, GROUP_LAG_OFFSETS_MAX);
        // A group without any commit keeps its position elsewhere, or needs none, as Kafka's
        // console consumer does. It would raise alarms for as long as it runs.
        group_offsets.retain(|offsets| offsets.has_commits);

        let mut cache = self.next_records.lock();
        cache.forget_unused();
        let now = node.clock.now();
        let statics = node.statics();
        let inputs = LagInputs { image: &image, extents: &extents, next_records: &cache, now };
        let last_readings = self.readings();
        let mut earlier = BTreeMap::new();
        earlier.extend(
            last_readings.iter().map(|reading| ((&reading.group, &reading.topic), reading)),
        );
        let mut configs = BTreeMap::new();
        let reading = |offsets: &TopicOffsets| {
            let topic = image.topic_by_id(offsets.topic_id)?;
            let config = || image.topic_config(topic, node.node, &statics);
            let config = configs.entry(topic.id).or_insert_with(config);
            Some(inputs.group_lag(
                offsets,
                (topic, config),
                earlier.get(&(&offsets.group, &offsets.topic)).copied(),
            ))
        };
        *self.readings.lock() = Arc::new(group_offsets.iter().filter_map(reading).collect());
    }
}

/// Tells the coordinators the current offsets of the assigned partitions that have neither a commit
/// nor an origin.
async fn find_origins(node: &Handles, scope: Scope) {
    let observer = node.coordinators.observer();
    let partition_ids = observer.track_assignments(scope, GROUP_LAG_OFFSETS_MAX);
    if !partition_ids.is_empty() {
        let extents = leader::extents(node, partition_ids).await;
        observer.set_origins(&|partition_id| extents.get(&partition_id).map(Extent::range));
    }
}

/// Flattens the groups' offsets into pairs of a partition and a committed offset.
fn committed_offsets(group_offsets: &[TopicOffsets]) -> impl Iterator<Item = CommittedAt> {
    group_offsets.iter().flat_map(|offsets| {
        offsets
            .partitions
            .iter()
            .map(|row| (PartitionId::new(offsets.topic_id, row.index), row.offset))
    })
}

/// The inputs of one measurement.
struct LagInputs<'a> {
    image: &'a Image,
    extents: &'a Extents,
    next_records: &'a NextRecords,
    now: TimestampMs,
}

impl LagInputs<'_> {
    /// Computes one group's lag in one topic. `earlier` is its result in the previous measurement.
    fn group_lag(
        &self,
        offsets: &TopicOffsets,
        (topic, config): (&Topic, &TopicConfig),
        earlier: Option<&GroupLag>,
    ) -> GroupLag {
        let mut retention_risk = None;
        let mut lost_at = TimestampMs::NONE;
        let mut is_losing = false;
        let mut is_lag_partial = offsets.has_unknown_origin;
        let mut is_loss_partial = false;
        let mut position = GroupPosition::total(offsets.partitions.iter().map(|row| {
            let PartitionOffset { index, offset: committed, unread, origin } = *row;
            let partition_id = PartitionId::new(topic.id, index);
            let extent = self.extents.get(&partition_id);
            let log_start = topic.bounds(index).start();
            let detail = Detail {
                age_ms: extent.and_then(|extent| {
                    self.next_records.age_ms((partition_id, committed), extent, self.now)
                }),
                deleted_unread: unread.total(committed, log_start),
                origin,
                ..Detail::default()
            };
            let range = extent.map(Extent::range);
            let position = GroupPosition::new(committed, range, Some(detail));
            if origin.is_some() {
                let exact = GroupPosition::uncommitted(range, Some(detail));
                is_lag_partial |= exact.lag.is_none();
                is_loss_partial |= exact.deleted_unread.is_none();
            }
            // A *pause* is a time that does not count towards retention, such as the time that
            // a restored record spent in a backup. The risk that retention deletes the record
            // is judged by its age minus its pauses.
            let pauses = self.image.retention_pauses(topic, index);
            let effective_age_ms = position.age_ms.map(|age_ms| {
                let written = TimestampMs(self.now.0.saturating_sub(age_ms));
                self.now.since(pauses.aged_from(committed, written)).0
            });
            let effective = GroupPosition { age_ms: effective_age_ms, ..position };
            retention_risk = RetentionRisk::sooner(
                retention_risk,
                extent.and_then(|extent| RetentionRisk::of(config, extent, effective)),
            );
            lost_at = lost_at.max(unread.lost_at());
            is_losing |= unread.is_losing(committed, log_start);
            position
        }));
        position.lag = position.lag.filter(|lag| *lag > 0 || !is_lag_partial);
        position.age_ms = position.age_ms.filter(|age_ms| *age_ms > 0 || !is_lag_partial);
        position.deleted_unread =
            position.deleted_unread.filter(|count| *count > 0 || !is_loss_partial);
        // If retention has deleted exactly one offset that the group had not read, that may have
        // been just a transaction marker. It counts as a loss only if the previous measurement
        // found a record for the group to read. `is_losing` means more than one offset.
        let is_new_loss = earlier.map_or(is_losing, |earlier| {
            position.deleted_unread.unwrap_or(0) > earlier.position.deleted_unread.unwrap_or(0)
                && (is_losing || earlier.position.age_ms > Some(0))
        });
        let lost_at = match is_new_loss {
            true => self.now,
            false => earlier.map_or(lost_at, |earlier| earlier.lost_at.max(lost_at)),
        };
        let is_active = is_active(offsets, self.now);
        GroupLag {
            group: offsets.group.clone(),
            topic: offsets.topic.clone(),
            position,
            retention_risk: retention_risk.filter(|_| is_active),
            has_lost_recently: is_active && is_within(lost_at, self.now, LOSS_REPORT_MS),
            lost_at,
        }
    }
}

/// Whether `time` is less than `span_ms` before or after `now`. Later times count too, because an
/// earlier coordinator's clock may have been ahead.
fn is_within(time: TimestampMs, now: TimestampMs, span_ms: i64) -> bool {
    now.since(time).0.saturating_abs() < span_ms
}

/// Whether the group has members or a recent commit. Warnings about an abandoned group would last
/// for as long as its offsets are kept.
fn is_active(offsets: &TopicOffsets, now: TimestampMs) -> bool {
    offsets.has_members || is_within(offsets.committed_at, now, ACTIVE_AFTER_COMMIT_MS)
}

/// Measures the lag every few seconds, and follows new assignments at once, until the shutdown.
pub(crate) async fn watch(lags: Arc<Lags>, node: Arc<Handles>, mut shutdown: Shutdown) {
    let mut stopping = shutdown.clone();
    let measuring = async {
        let interval = Duration::from_millis(GROUP_LAG_INTERVAL_MS);
        while crate::tasks::sleep(interval, &mut stopping).await {
            lags.measure(&node).await;
        }
    };
    let following = async {
        loop {
            node.coordinators.observer().reassigned().await;
            find_origins(&node, Scope::Reassigned).await;
            tokio::time::sleep(ASSIGNMENTS_PAUSE).await;
        }
    };
    tokio::select! {
        () = shutdown.wait() => {}
        () = measuring => {}
        () = following => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::types::TopicId;

    #[test]
    fn a_daily_job_is_active_and_an_abandoned_group_is_not() {
        let is_active = |(has_members, hours): (bool, i64)| {
            let offsets = TopicOffsets {
                group: "g".into(),
                topic: "t".into(),
                topic_id: TopicId::ZERO,
                has_members,
                has_commits: true,
                committed_at: TimestampMs(0),
                partitions: Vec::new(),
                has_unknown_origin: false,
            };
            is_active(&offsets, TimestampMs(hours * 3_600_000))
        };
        assert_eq!([(false, 24), (false, 48), (true, 48)].map(is_active), [true, false, true]);
    }
}
