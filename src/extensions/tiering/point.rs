//! A leader's part in a restore point: it reports its offsets, and then uploads the records up to
//! them (decision 082). The messages travel between nodes, so the order of their fields must not
//! change.
//!
//! A *restore point* (or *point*) is a state of the cluster that is saved in the bucket. One node,
//! the *keeper*, coordinates it. A partition's *cut* is its offsets in the point. A *snapshot* is
//! an uploaded copy of records that tiering has not uploaded.

use super::change::PartitionTier;
use super::jobs::{Outcome, UploadResult, UploadStarted};
use super::point_state::{CheckedSnapshot, CurrentPoint, LedPartition, RestorePoints};
use super::turns::FairQueue;
use super::{Error, Tiering, snapshot};
use crate::limits::CHECK_INTERVAL_MS;
use futures::future::try_join_all;
use purlin_base::types::point::{OffsetSnapshot, Saved, Snapshot};
use purlin_base::types::{Offset, PartitionId};
use purlin_replication::partition::{CompactionPause, Partition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

/// How long `RestorePoints::save` waits for the uploads. After that, the keeper has to call again.
const SAVE_WAIT_MS: u64 = 1_500;
/// How long a restore point waits for open transactions to end, before it copies their records.
const OPEN_TRANSACTION_WAIT_MS: u64 = 500;
/// The most snapshots that a node extends at once.
const CONCURRENT_COPIES_MAX: usize = 16;

/// A leader's offsets for one partition, from which the keeper plans a restore point.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct PolledOffsets {
    /// The partition's offsets at the time of the poll.
    pub cut: OffsetSnapshot,
    /// Whether the bucket already has all that a point at these offsets needs.
    pub is_saved: bool,
    /// Whether it is time to check that the bucket still has the objects of the partition's
    /// snapshot.
    pub wants_check: bool,
}

/// The keeper's request to upload a partition's records up to `cut`, extending `previous`.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct UploadOrder {
    /// The partition, in the epoch in which the receiver leads it.
    pub led: LedPartition,
    pub cut: OffsetSnapshot,
    /// The partition's snapshot in the previous restore point.
    pub previous: Option<Snapshot>,
}

/// How a partition's records get into a restore point.
#[derive(Clone, Copy, PartialEq)]
enum SaveMode {
    /// The topic is not tiered, so its records are copied to a snapshot.
    Snapshot,
    /// The topic is tiered, so the point waits for the regular uploads to reach the cut.
    Tier,
    /// The topic's configs delay or stop uploads, so a point does not wait for its records.
    Delayed,
}

/// Looks up the partition, and how a restore point saves its records.
fn find_partition_and_mode(
    tiering: &Tiering,
    led_partition: LedPartition,
) -> Result<(Arc<Partition>, SaveMode), Error> {
    let partition = tiering
        .host
        .table
        .by_id(led_partition.topic, led_partition.index)
        .ok_or(Error::Superseded)?;
    let image = tiering.metadata.image();
    let topic = image.topic_by_id(led_partition.topic).ok_or(Error::Superseded)?;
    let mode = match image.tier_config(topic, tiering.host.node, &tiering.host.statics()) {
        None if image.has_snapshots(topic) => SaveMode::Snapshot,
        None => return Err(Error::Superseded),
        Some(config) if config.copy_disabled || config.copy_lag.is_some() => SaveMode::Delayed,
        Some(_) => SaveMode::Tier,
    };
    Ok((partition, mode))
}

/// Formats `error` with the partition's name in front.
fn error_with_partition(tiering: &Tiering, led_partition: LedPartition, error: &Error) -> String {
    let image = tiering.metadata.image();
    let name = image
        .topic_by_id(led_partition.topic)
        .map_or("a deleted topic", |topic| topic.name.as_str());
    format!("{name}-{}: {error}", led_partition.index)
}

impl RestorePoints {
    /// Returns the current offsets of these partitions. If `point` is given, each partition that
    /// needs a snapshot gets a *hold*, which pauses its compaction so that its records stay
    /// available for [`Self::save`]. May wait for the disk.
    pub fn poll_offsets(
        &self,
        tiering: &Tiering,
        point: Option<u64>,
        partitions: &[LedPartition],
    ) -> Result<Vec<PolledOffsets>, String> {
        let image = tiering.metadata.image();
        let interval_ms = tiering.settings(&image).sweep_interval_ms;
        let mut holds = BTreeMap::new();
        let mut poll_partition = |led_partition: LedPartition| {
            let (partition, mode) = find_partition_and_mode(tiering, led_partition)?;
            let (cut, hold) = partition
                .uploads(led_partition.epoch)
                .snapshot_offsets(point.is_some() && mode == SaveMode::Snapshot)?;
            holds.extend(hold.map(|hold| (led_partition, hold)));
            let checked_snapshot = self.checked(led_partition, interval_ms);
            let is_empty = cut.start == cut.end;
            let pointer = image
                .topic_by_id(led_partition.topic)
                .and_then(|topic| topic.bounds(led_partition.index).pointer());
            let is_saved = is_empty
                || match mode {
                    SaveMode::Snapshot => {
                        checked_snapshot.is_some_and(|snapshot| snapshot.saved.cut.end == cut.end)
                    }
                    SaveMode::Tier => pointer.is_some_and(|pointer| pointer.end >= cut.end),
                    SaveMode::Delayed => true,
                };
            Ok(PolledOffsets {
                cut,
                is_saved,
                wants_check: mode == SaveMode::Snapshot && checked_snapshot.is_none(),
            })
        };
        let offsets = partitions
            .iter()
            .map(|led_partition| {
                poll_partition(*led_partition)
                    .map_err(|error| error_with_partition(tiering, *led_partition, &error))
            })
            .collect::<Result<_, _>>()?;
        if let Some(id) = point {
            let mut current = self.current.lock();
            *current = Some(CurrentPoint { id, requested_at: Instant::now(), holds: Some(holds) });
            self.jobs.retain(Some(id));
        }
        Ok(offsets)
    }

    /// Starts the uploads unless they are running, and waits briefly. Returns `None` until they
    /// end.
    pub async fn save(
        &self,
        tiering: &Arc<Tiering>,
        point: u64,
        orders: Vec<UploadOrder>,
    ) -> Result<Option<Vec<UploadResult>>, String> {
        let by_topic = || orders.chunk_by(|order, next| order.led.topic == next.led.topic);
        let topics = Vec::from_iter(by_topic().map(|orders| orders[0].led.topic));
        {
            let runtime = tiering.runtime().map_err(|error| error.to_string())?;
            let mut current = self.current.lock();
            let current = current
                .as_mut()
                .filter(|current| current.id == point)
                .ok_or("a leader has given it up")?;
            current.requested_at = Instant::now();
            if let Some(mut holds) = current.holds.take() {
                let _runtime_guard = runtime.enter();
                let saver = Arc::new(PointSaver::new(Arc::clone(tiering)));
                for (topic, orders) in topics.iter().zip(by_topic()) {
                    let held = orders.iter().map(|order| (*order, holds.remove(&order.led)));
                    let upload_started = UploadStarted::default();
                    let work =
                        Arc::clone(&saver).save_topic(held.collect(), upload_started.clone());
                    self.jobs.start(point, *topic, upload_started, work);
                }
            }
        }
        let outcomes = topics.into_iter().map(|topic| self.jobs.outcome(point, topic));
        match timeout(Duration::from_millis(SAVE_WAIT_MS), try_join_all(outcomes)).await {
            Ok(copied) => Ok(Some(copied?.concat())),
            Err(_) => Ok(None),
        }
    }
}

/// What the uploads of one point share.
struct PointSaver {
    tiering: Arc<Tiering>,
    /// Limits how many partitions are copied at once.
    copy_permits: Semaphore,
    /// Makes topics take turns for the `copy_permits`.
    turns: FairQueue,
    /// The deadline for open transactions to end, after which their records are copied.
    transaction_deadline: Instant,
    /// How often a snapshot's objects are checked for losses.
    snapshot_check_ms: u64,
}

impl PointSaver {
    fn new(tiering: Arc<Tiering>) -> Self {
        let snapshot_check_ms = tiering.settings(&tiering.metadata.image()).sweep_interval_ms;
        let transaction_deadline = Instant::now() + Duration::from_millis(OPEN_TRANSACTION_WAIT_MS);
        let copy_permits = Semaphore::new(CONCURRENT_COPIES_MAX);
        Self {
            tiering,
            copy_permits,
            turns: FairQueue::default(),
            transaction_deadline,
            snapshot_check_ms,
        }
    }

    /// Saves the partitions of one topic, and waits until each tier has reached its required
    /// offset.
    async fn save_topic(
        self: Arc<Self>,
        orders: Vec<(UploadOrder, Option<CompactionPause>)>,
        upload_started: UploadStarted,
    ) -> Outcome {
        let tiering = &*self.tiering;
        let mut copies = Vec::new();
        for (order, hold) in orders {
            let this = &self;
            let upload_started = &upload_started;
            copies.push(async move {
                let _permit = this.turns.wait(order.led.topic, this.copy_permits.acquire()).await;
                upload_started.set();
                // Boxed, so that a partition that waits takes little memory.
                match Box::pin(save_partition(
                    tiering,
                    order,
                    hold,
                    this.transaction_deadline,
                    this.snapshot_check_ms,
                ))
                .await
                {
                    Ok(copied) => Ok((order.led, copied)),
                    Err(error) => Err(error_with_partition(tiering, order.led, &error)),
                }
            });
        }
        let mut results = Vec::new();
        for (led_partition, (UploadResult { mut saved, has_gaps }, upto)) in
            try_join_all(copies).await?
        {
            if let Some(end) = upto {
                let start = wait_until_uploaded(tiering, led_partition, end)
                    .await
                    .map_err(|error| error_with_partition(tiering, led_partition, &error))?;
                saved.cut.start = saved.cut.start.max(start);
            }
            results.push(UploadResult { saved, has_gaps });
        }
        Ok(results)
    }
}

/// Takes the partition's snapshot if it needs one. Also returns the offset that its tier must reach.
async fn save_partition(
    tiering: &Tiering,
    order: UploadOrder,
    hold: Option<CompactionPause>,
    transaction_deadline: Instant,
    snapshot_check_ms: u64,
) -> Result<(UploadResult, Option<Offset>), Error> {
    let UploadOrder { led: led_partition, mut cut, previous } = order;
    let (partition, mode) = find_partition_and_mode(tiering, led_partition)?;
    let tier = || PartitionTier::new(tiering, &partition, led_partition.epoch, Default::default());
    match mode {
        _ if hold.is_some() != (mode == SaveMode::Snapshot) => Err(Error::Superseded),
        SaveMode::Delayed => Ok((Saved { cut, ..Saved::default() }.into(), None)),
        SaveMode::Snapshot => {
            let points = &tiering.points;
            let tier = tier()?;
            // This is true if the log has lost records that the previous snapshot contains.
            let follows_loss = previous.map_or(Ok(false), |previous| {
                snapshot::has_lost(&tier, &previous, cut.start..cut.end)
            })?;
            if follows_loss {
                purlin_base::error!(partition = %partition.topic_partition(), "the log lacks records of its snapshot");
            }
            // The partition repairs corrupt local records from its snapshot. It is given the
            // previous snapshot now, because such records may make taking the new one fail.
            partition.restore_point.set_snapshot(
                led_partition.epoch,
                tier.home.cluster,
                previous.filter(|_| !follows_loss),
            );
            let is_corrupt = points
                .snapshots
                .lock()
                .get(&led_partition)
                .is_some_and(|snapshot| snapshot.is_corrupt);
            let checked_snapshot = points
                .checked(led_partition, snapshot_check_ms)
                .filter(|cached| cached.saved.snapshot == previous);
            let taken = snapshot::take(
                &tier,
                cut.start..cut.end,
                previous.filter(|_| !is_corrupt),
                checked_snapshot.is_none(),
            )
            .await?;
            let snapshot = taken.map(|taken| taken.snapshot);
            partition.restore_point.set_snapshot(led_partition.epoch, tier.home.cluster, snapshot);
            cut.start =
                snapshot.map_or(cut.end, |snapshot| snapshot.pointer.first.0.max(cut.start));
            let saved = Saved { cut, snapshot, follows_loss };
            let checked = checked_snapshot.map_or_else(Instant::now, |cached| cached.checked);
            points
                .snapshots
                .lock()
                .insert(led_partition, CheckedSnapshot { saved, checked, is_corrupt: false });
            Ok((UploadResult { saved, has_gaps: taken.is_some_and(|taken| taken.has_gaps) }, None))
        }
        SaveMode::Tier => {
            let is_open = || {
                partition
                    .in_epoch(led_partition.epoch)
                    .offsets()
                    .map(|offsets| offsets.last_stable < cut.end)
            };
            while is_open()? && Instant::now() < transaction_deadline {
                sleep(Duration::from_millis(CHECK_INTERVAL_MS / 10)).await;
            }
            let snapshot = match is_open()? {
                true => snapshot::take(&tier()?, cut.stable..cut.end, previous, true)
                    .await?
                    .map(|taken| taken.snapshot),
                false => None,
            };
            let upto =
                snapshot.map_or(cut.end, |snapshot| snapshot.pointer.first.0.max(cut.stable));
            request_upload(tiering, led_partition, upto)?;
            Ok((Saved { cut, snapshot, follows_loss: false }.into(), Some(upto)))
        }
    }
}

/// Asks the partition's task to upload the records below `end`. Returns whether they are uploaded.
fn request_upload(
    tiering: &Tiering,
    led_partition: LedPartition,
    end: Offset,
) -> Result<bool, Error> {
    let flushed = tiering
        .leaders
        .lock()
        .get(&PartitionId::new(led_partition.topic, led_partition.index))
        .map(|leader| leader.flush_upto(end));
    Ok(flushed.unwrap_or(Ok(false)).map_err(purlin_remote::Error::Unavailable)?)
}

/// Waits until the tier reaches `end`. Returns the log start at that time, because records that
/// were deleted during the wait may never have been uploaded.
async fn wait_until_uploaded(
    tiering: &Tiering,
    led_partition: LedPartition,
    end: Offset,
) -> Result<Offset, Error> {
    loop {
        let is_done = request_upload(tiering, led_partition, end)?;
        let (partition, SaveMode::Tier) = find_partition_and_mode(tiering, led_partition)? else {
            return Err(Error::Superseded);
        };
        let start = partition.in_epoch(led_partition.epoch).offsets()?.log_start;
        if is_done {
            return Ok(start);
        }
        sleep(Duration::from_millis(CHECK_INTERVAL_MS / 20)).await;
    }
}
