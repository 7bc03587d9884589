//! The task that uploads, evicts and expires one partition's records during one leader epoch.
//!
//! The *tier* is the partition's records in the bucket, in blocks that a *manifest* lists. The
//! metadata has a pointer to the manifest, and each new manifest has the next *generation*. A
//! *head* repeats the pointer in the bucket, for restores.

use super::change::PartitionTier;
use super::handle::{Flush, Handle, TaskSettings, TaskState};
use super::policy::{ExpiryPolicy, GracePeriod, Schedule, Upload, interval_with_restore_points};
use super::proof::AccessIntent;
use super::sweep::{remove_old_heads, sweep};
use super::{Error, Tiering};
use crate::limits::{BACKOFF_MS_MAX, CHECK_INTERVAL_MS, CLAIM_RENEW_MS, EARLY_SWEEP_MS};
use purlin_base::env::backoff::Backoff;
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::types::bounds::LogBounds;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::pauses::PartitionPauses;
use purlin_base::types::tier::{Head, Pointer, Retention, TierConfig, TopicFacts};
use purlin_base::types::{Offset, PartitionId};
use purlin_broker::delivery::DeadLetterTopics;
use purlin_metadata::state::bounds::Bound;
use purlin_metadata::state::configs::ConfigResource;
use purlin_remote::heads::RetiredHead;
use purlin_remote::{Entry, Manifest, format};
use purlin_replication::partition::{LocalLog, Partition};
use purlin_settings::SingleLayer;
use purlin_settings::topic::{REMOTE_DELETE_ATTACHED, RETENTION_BYTES, RETENTION_MS};
use purlin_storage::SegmentPosition;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tracing::Instrument as _;

/// The number of sweeps per grace period, while deleted records wait for that period to end. The
/// grace period is the time for which they stay in the bucket, so that their deletion can be
/// undone. A sweep deletes orphans, the objects that no manifest needs, and finds lost blocks.
const SWEEPS_PER_GRACE: u64 = 4;
/// Pause after a failed rebuild of a manifest, which may have downloaded the whole partition.
const REBUILD_RETRY_MS: u64 = 600_000;

pub(super) fn start(
    tiering: Arc<Tiering>,
    key: PartitionId,
    task_settings: TaskSettings,
) -> Handle {
    let shared = TaskState {
        task_settings: Mutex::new(task_settings),
        report: Mutex::default(),
        flush: Mutex::default(),
        pending_deletion_upto: Mutex::default(),
        lost: Mutex::default(),
        wake: Arc::default(),
    };
    let shared = Arc::new(shared);
    let leader = LeaderTask {
        shared: Arc::clone(&shared),
        task_settings,
        schedule: Schedule::default(),
        position: None,
        published: None,
        objects_to_delete: Vec::new(),
        swept_at: Instant::now(),
        sweep_within_ms: EARLY_SWEEP_MS,
        needs_commit: false,
        rebuild_failed_at: None,
        has_retired: false,
        is_sweep_deferred: false,
        deletes_attached: false,
    };
    let span = tracing::info_span!(target: purlin_base::log_target!(), "tiering", topic_id = %key.topic_id, index = %key.partition);
    let task = async move { leader.run(&tiering, key).await }.instrument(span);
    Handle::new(shared, spawn::spawn("tiering", task).abort_handle())
}

/// The manifest whose head this task has written.
struct PublishedManifest {
    pointer: Pointer,
    /// The manifest's first entry, cached so that retention needs no request while nothing expires.
    first: Option<Entry>,
}

/// The state of one partition's task.
struct LeaderTask {
    /// The state that the task shares with its `Handle`.
    shared: Arc<TaskState>,
    task_settings: TaskSettings,
    /// Decides when the next upload is due.
    schedule: Schedule,
    /// Where the first record that is not uploaded lies in the segment files, cached between scans.
    position: Option<SegmentPosition>,
    /// The latest manifest whose head this task has written.
    published: Option<PublishedManifest>,
    /// The objects that the last commit has dropped. They are deleted once its head is written.
    objects_to_delete: Vec<Entry>,
    /// When the last sweep ended, or when the task started.
    swept_at: Instant,
    /// An upper bound on the time between sweeps, which is lowered while orphans are likely.
    sweep_within_ms: u64,
    /// Whether a manifest must be committed even if nothing has changed. It is set when a sweep
    /// finds orphans of the next generation. They could belong to an upload in progress, so they
    /// may be deleted only once that generation is committed.
    needs_commit: bool,
    /// When rebuilding a lost manifest from its objects last failed.
    rebuild_failed_at: Option<Instant>,
    /// Whether deleted records are waiting for the end of their grace period.
    has_retired: bool,
    /// Whether deletions were put off because another copy of the cluster may need the objects. A
    /// copy is a second set of nodes with the same cluster id, which competes for the bucket.
    is_sweep_deferred: bool,
    /// Whether attached objects, which a restore has taken over from another cluster, are deleted
    /// too. Unlike the other configs, this still applies once tiering is turned off.
    deletes_attached: bool,
}

impl LeaderTask {
    async fn run(mut self, tiering: &Tiering, id: PartitionId) {
        let mut backoff = Backoff::between(CHECK_INTERVAL_MS, BACKOFF_MS_MAX);
        loop {
            let Some(partition) = tiering.host.table.by_id(id.topic_id, id.partition) else {
                sleep(Duration::from_millis(CHECK_INTERVAL_MS)).await;
                continue;
            };
            let watch = partition.watch(Arc::clone(&self.shared.wake));
            self.task_settings = *self.shared.task_settings.lock();
            // Boxed, so that an idle partition's task is small.
            let step_result = Box::pin(self.step(tiering, &partition)).await;
            self.report_problem(&partition, step_result.as_ref().err());
            match step_result {
                Ok(true) => backoff.reset(),
                Ok(false) => {
                    sleep(Duration::from_millis(CHECK_INTERVAL_MS)).await;
                    let needs_polling = watch.is_none()
                        || self.is_sweep_deferred
                        || partition.tiers.unreadable().is_some();
                    let _ = timeout(
                        self.idle_time(tiering, needs_polling),
                        self.shared.wake.notified(),
                    )
                    .await;
                }
                Err(error) => {
                    self.sweep_within_ms = self.sweep_within_ms.min(EARLY_SWEEP_MS);
                    // After a repeated failure of the bucket, the task also tests whether the
                    // partition's remote records can still be read.
                    if error.is_unavailable() && backoff.attempts() > 0 {
                        Box::pin(partition.tiered().probe_reads()).await;
                    }
                    if error.is_race() {
                        backoff.reset();
                    }
                    backoff.wait().await;
                }
            }
        }
    }

    fn report_problem(&self, partition: &Partition, error: Option<&Error>) {
        let problem = error.filter(|error| !error.is_race()).map(Error::to_string);
        let mut report = self.shared.report.lock();
        if let (None, Some(problem)) = (&report.problem, &problem) {
            purlin_base::warn!(partition = %partition.topic_partition(), problem, "tiering is held up");
        }
        report.problem = problem;
    }

    fn time_until_sweep(&self) -> Duration {
        let mut interval_ms = self.sweep_within_ms.min(self.task_settings.sweep_interval_ms);
        if self.has_retired {
            interval_ms = interval_ms
                .min((self.task_settings.grace_ms / SWEEPS_PER_GRACE).max(CHECK_INTERVAL_MS));
        }
        Duration::from_millis(interval_ms).saturating_sub(self.swept_at.elapsed())
    }

    /// How long the task may sleep unless it is woken.
    fn idle_time(&self, tiering: &Tiering, needs_polling: bool) -> Duration {
        let upload_ms = self
            .schedule
            .wait_ms()
            .map(|ms| ms.saturating_sub(CHECK_INTERVAL_MS).min(CLAIM_RENEW_MS));
        let limits = upload_ms.into_iter().chain(needs_polling.then_some(BACKOFF_MS_MAX));
        let longest = self
            .time_until_sweep()
            .min(Duration::from_millis(tiering.host.config.retention_check_interval_ms()));
        limits.map(Duration::from_millis).fold(longest, Duration::min)
    }

    /// Does what is due. Returns whether the tier changed, which calls for another step.
    async fn step(&mut self, tiering: &Tiering, partition: &Arc<Partition>) -> Result<bool, Error> {
        let epoch = self.task_settings.epoch;
        let index = partition.topic_partition().partition;
        let (bounds, pauses, is_mirrored) = {
            let image = tiering.metadata.image();
            let topic = image.topic_by_id(partition.topic_id()).ok_or(Error::Superseded)?;
            // The configs are read anew, because outdated retention settings could delete records
            // that the user now wants to keep.
            self.task_settings.config =
                image.tier_config(topic, tiering.host.node, &tiering.host.statics());
            let topic_configs =
                SingleLayer(image.state().configs(&ConfigResource::Topic(topic.name.clone())));
            self.deletes_attached =
                REMOTE_DELETE_ATTACHED.get(&topic_configs) && !image.state().bucket().has_left();
            // While another copy of the cluster may need the objects, the grace period is at least
            // 1 ms. That leaves all deletions to the sweeps, which can put them off.
            let grace_ms_min = u64::from(tiering.competitors.blocks_deletions());
            self.task_settings.grace_ms = tiering.settings(&image).grace_ms.max(grace_ms_min);
            let is_mirrored = image.state().has_upstream(topic.id);
            (topic.bounds(index), image.retention_pauses(topic, index), is_mirrored)
        };
        let Some(config) = self.task_settings.config else {
            return self.step_with_tiering_off(tiering, partition, bounds).await;
        };
        let (local, upload) =
            self.scan_local_log(tiering, partition, config, pauses.clone(), bounds).await?;
        let _round = tiering.begin_round(partition.topic_id()).await;
        let tier = PartitionTier::new(tiering, partition, epoch, bounds)?;
        if let Some(pointer) = bounds.pointer()
            && !self.publish_head(&tier, pointer).await?
        {
            return self.rebase(&tier, pointer, &local).await.map(|()| true);
        }
        let uploaded = bounds.pointer().map_or(local.start, |pointer| pointer.end.max(local.start));
        self.shared.report.lock().uploaded = uploaded;
        self.shared
            .flush
            .lock()
            .take_if(|flush| matches!(*flush, Flush::Upto(end) if end <= uploaded));
        // An error is returned only after the upload below, because a bucket that refuses to list
        // or delete must not stop uploads.
        let swept = match self.evict_and_sweep(&tier, &local).await {
            Ok(true) => return Ok(true),
            result => result.map(drop),
        };
        let clock = &tiering.host.clock;
        let source_start =
            if is_mirrored { partition.upstream_start.offset() } else { Offset(i64::MAX) };
        let expiry = ExpiryPolicy {
            log_start: if bounds.pointer().is_some() { bounds.start() } else { local.start },
            limit: config.total,
            pauses,
            held_from: held_from(tiering, partition).min(source_start),
            now: clock.expiry_time(clock.now()),
            pending_bytes: local.pending_bytes,
        };

        // A partition that was emptied before its first upload still gets a head. Otherwise, an
        // older copy of the cluster that adopts the bucket would use the deleted offsets again. A
        // mirrored topic gets none: it takes its offsets from its source, and a pointer would keep
        // it from copying afresh.
        let is_emptied = local.start > Offset::ZERO && local.pending_bytes == 0;
        let needs_head =
            is_emptied && bounds.pointer().is_none() && !config.copy_disabled && !is_mirrored;
        if (upload.is_some() || needs_head || self.needs_commit || self.has_expired(&expiry))
            && self.expire_and_upload(&tier, &expiry, upload).await?
        {
            return swept.map(|()| true);
        }
        // Records that will never be uploaded expire once those before them have.
        let is_local = bounds.pointer().is_none_or(|pointer| pointer.end <= bounds.start());
        let expire_upto = local.expire_upto.min(expiry.held_from);
        if config.copy_disabled && is_local && expire_upto > local.start {
            tiering.commit(partition, epoch, &[Bound::LogStart(expire_upto)]).await?;
            let partition = partition.topic_partition();
            let upto = expire_upto.0;
            purlin_base::warn!(%partition, upto, "retention removed records that remote.log.copy.disable kept from the bucket");
        }
        swept.map(|()| false)
    }

    /// Examines the local log, and returns its state with the upload that is due, if any.
    async fn scan_local_log(
        &mut self,
        tiering: &Tiering,
        partition: &Arc<Partition>,
        mut config: TierConfig,
        pauses: PartitionPauses,
        bounds: LogBounds,
    ) -> Result<(LocalLog, Option<Upload>), Error> {
        let uploaded =
            bounds.pointer().map_or(Offset::ZERO, |pointer| pointer.end.max(bounds.start()));
        let partition = Arc::clone(partition);
        let epoch = self.task_settings.epoch;
        let mut position = self.position;
        let has_restore_points =
            config.copy_lag.is_none() && tiering.metadata.image().state().bucket().point() != 0;
        config.copy_lag.take_if(|_| *self.shared.pending_deletion_upto.lock() > uploaded);
        let is_requested = *self.shared.flush.lock() == Some(Flush::Requested);
        let scan = move || {
            partition.tiered().retry_unreadable();
            partition
                .uploads(epoch)
                .local_log(&config, &pauses, uploaded, &mut position)
                .map(|log| (log, position))
        };
        let (local, position) =
            spawn::blocking("tiering", scan).await.ok_or(Error::Superseded)??;
        self.position = position;
        let now_ms = tiering.host.clock.monotonic_ms();
        if is_requested {
            *self.shared.flush.lock() = Some(Flush::Upto(local.copy_upto));
        }
        let interval_ms = match *self.shared.flush.lock() {
            // A flush is a request to upload the records below `end` at once. When they are
            // uploaded, the flush stays set until the head is written, but newer records wait for
            // the usual interval.
            Some(Flush::Upto(end)) if end > uploaded => 0,
            _ if has_restore_points => {
                interval_with_restore_points(self.task_settings.upload_interval_ms)
            }
            _ => self.task_settings.upload_interval_ms,
        };
        let upload = self.schedule.due(&local, uploaded, interval_ms, now_ms);
        let upload = upload.filter(|_| !config.copy_disabled);
        let mut report = self.shared.report.lock();
        report.pending_bytes = if config.copy_disabled { 0 } else { local.pending_bytes };
        report.due_since_ms = upload.as_ref().map(|_| report.due_since_ms.unwrap_or(now_ms));
        Ok((local, upload))
    }

    /// The step for a topic whose tiering is off: it removes the pointer, and then sweeps the
    /// objects. Returns whether another step is needed.
    async fn step_with_tiering_off(
        &mut self,
        tiering: &Tiering,
        partition: &Arc<Partition>,
        bounds: LogBounds,
    ) -> Result<bool, Error> {
        if let Some(pointer) = bounds.pointer()
            && let Ok(tier) =
                PartitionTier::new(tiering, partition, self.task_settings.epoch, bounds)
        {
            // The head is written first, because once the pointer is removed, nothing else names
            // the tier's manifest. A failure is ignored, because turning tiering off must work
            // without the bucket.
            let _ =
                timeout(Duration::from_millis(BACKOFF_MS_MAX), self.publish_head(&tier, pointer))
                    .await;
        }
        self.schedule = Schedule::default();
        self.objects_to_delete.clear();
        partition.tiered().retry_unreadable();
        {
            let mut report = self.shared.report.lock();
            (report.pending_bytes, report.due_since_ms) = (0, None);
        }
        let _round = tiering.begin_round(partition.topic_id()).await;
        if bounds.pointer().is_some() || std::mem::take(&mut self.needs_commit) {
            if held_from(tiering, partition).max(bounds.start()) < bounds.log_start {
                // The tier still has dead letters that must not be deleted yet, so it stays.
                // `Superseded` is retried soon, and is not reported.
                return Err(Error::Superseded);
            }
            if let Err(fenced @ Error::Fenced(_)) = tiering.store() {
                // Nothing is committed while another copy of the cluster has the bucket. This
                // cluster detects that it is outdated by finding a head with a higher generation
                // than its metadata has, and a commit would raise the generation in the metadata.
                return Err(fenced);
            }
            self.published = None;
            let off = Bound::Pointer(bounds.generation(), None);
            let committed = tiering.commit(partition, self.task_settings.epoch, &[off]).await?;
            if let Some(pointer) = bounds.pointer().filter(|_| committed.pointer().is_none()) {
                self.log_dropped_records(
                    partition,
                    pointer.first.0..pointer.end,
                    "tiering was turned off",
                );
            }
            self.sweep_within_ms = 0;
            return committed.pointer().is_none().then_some(true).ok_or(Error::Superseded);
        }
        self.sweep(&PartitionTier::new(tiering, partition, self.task_settings.epoch, bounds)?)
            .await?;
        Ok(self.needs_commit)
    }

    /// Writes the head of a new pointer, and then deletes what it replaces. Returns false if the
    /// manifest is lost or another cluster's.
    async fn publish_head(
        &mut self,
        tier: &PartitionTier<'_>,
        pointer: Pointer,
    ) -> Result<bool, Error> {
        if self.published.as_ref().is_some_and(|published| published.pointer == pointer) {
            return Ok(true);
        }
        let PartitionTier { store, home, index, .. } = tier;
        let first = match tier.manifest().await {
            _ if pointer.cluster != home.cluster => return Ok(false),
            Err(Error::Remote(error)) if error.is_loss() => return Ok(false),
            manifest => manifest?.entries().first().cloned(),
        };
        let head = format::seal(
            &build_head(tier, pointer, self.task_settings.config).ok_or(Error::Superseded)?,
        );
        tier.check_claim().await?;
        store.put(&home.head(*index, pointer.manifest.generation), vec![head]).await?;
        if pointer.manifest.generation == 1
            && first.as_ref().is_some_and(|entry| entry.home.is_some())
        {
            // A sweep runs at once, so that health shows whether the restored objects exist.
            self.sweep_within_ms = 0;
        }
        let before = self.published.replace(PublishedManifest { pointer, first });

        if !self.objects_to_delete.is_empty() && !tier.may_delete().await? {
            self.objects_to_delete.clear();
            self.is_sweep_deferred = true;
        }
        let (not_attached, attached): (Vec<_>, Vec<_>) =
            self.objects_to_delete.drain(..).partition(|entry| entry.home.is_none());
        let old_head =
            before.map(|published| home.head(*index, published.pointer.manifest.generation));
        let names =
            old_head.into_iter().chain(not_attached.iter().map(|entry| home.object(*index, entry)));
        store.remove(&names.collect::<Vec<_>>()).await?;
        if self.deletes_attached {
            tier.objects().remove(&attached).await?;
        }
        Ok(true)
    }

    /// Replaces a manifest that is lost or another cluster's by the newest one in the bucket, or
    /// rebuilds it. After a failed rebuild, the next one waits for `REBUILD_RETRY_MS`.
    async fn rebase(
        &mut self,
        tier: &PartitionTier<'_>,
        pointer: Pointer,
        local: &LocalLog,
    ) -> Result<(), Error> {
        let pause = Duration::from_millis(REBUILD_RETRY_MS);
        let may_rebuild = self.rebuild_failed_at.is_none_or(|at| at.elapsed() >= pause);
        let result = tier.rebase(pointer, local, may_rebuild).await;
        if may_rebuild && result.as_ref().is_err_and(Error::is_loss) {
            self.rebuild_failed_at = Some(Instant::now());
        }
        // What the new manifest lacks is uploaded at once.
        self.schedule = Schedule::default();
        result
    }

    /// Evicts and sweeps, and repairs what either finds lost. Returns whether the tier changed.
    async fn evict_and_sweep(
        &mut self,
        tier: &PartitionTier<'_>,
        local: &LocalLog,
    ) -> Result<bool, Error> {
        if self.schedule.wait_ms().is_some() {
            tier.tiering.check_claim(tier.home.cluster, AccessIntent::Wait).await?;
        }
        let Some(pointer) = tier.bounds.pointer() else {
            return self.sweep(tier).await.map(|_| false);
        };
        let checked = match evict(tier, pointer, local).await {
            Ok(lost) if lost.is_empty() => self.sweep(tier).await,
            checked => checked,
        };
        match checked {
            Err(error) if error.is_loss() => {
                self.rebase(tier, pointer, local).await?;
                // The next sweep is delayed. If downloads kept arriving corrupt, each sweep would
                // otherwise find a loss and commit another manifest without a pause.
                (self.swept_at, self.sweep_within_ms) = (Instant::now(), EARLY_SWEEP_MS);
                Ok(true)
            }
            lost => self.upload_again(tier, &lost?, local).await,
        }
    }

    /// Uploads lost blocks again if their records are still local, and reports the others as
    /// faults. Returns whether the tier changed.
    async fn upload_again(
        &mut self,
        tier: &PartitionTier<'_>,
        lost: &[Entry],
        local: &LocalLog,
    ) -> Result<bool, Error> {
        // An eviction may have moved the local log start during this step.
        let image = tier.tiering.metadata.image();
        let committed =
            image.topic_by_id(tier.home.topic).ok_or(Error::Superseded)?.bounds(tier.index);
        let local_start = committed.log_start.max(local.start);
        let last_evicted = |block: &Entry| block.end.min(local_start).plus(-1);
        if let Some(block) =
            lost.iter().find(|block| last_evicted(block) >= block.start.max(committed.start()))
        {
            let error =
                tier.objects().batches(block).await.err().filter(purlin_remote::Error::is_loss);
            let error =
                error.unwrap_or_else(|| purlin_remote::Error::Missing(tier.objects().name(block)));
            tier.partition.tiered().note_fault(last_evicted(block), error);
        }
        let Some(block) = lost.iter().find(|block| block.end > local_start) else {
            return Ok(false);
        };
        let mut change = tier.change(Manifest::clone(&*tier.manifest().await?));
        change.truncate(block.start.max(local_start)).await?;
        change.refill(local).await?;
        self.retire_head(tier).await?;
        change.commit(false).await?;
        let partition = tier.partition.topic_partition();
        let object = tier.objects().name(block);
        purlin_base::error!(%partition, object, "an object was lost; uploaded again from there");
        Ok(true)
    }

    /// Retires the current head: stores a copy of it, which keeps its objects from being swept
    /// during the grace period. Must precede a commit that drops records.
    async fn retire_head(&mut self, tier: &PartitionTier<'_>) -> Result<(), Error> {
        let Some(pointer) = tier.bounds.pointer().filter(|_| self.task_settings.grace_ms > 0)
        else {
            return Ok(());
        };
        let head = build_head(tier, pointer, self.task_settings.config).ok_or(Error::Superseded)?;
        self.has_retired = true;
        tier.check_claim().await?;
        Ok(RetiredHead::write(&tier.store, &tier.home, tier.index, &head).await?)
    }

    fn log_dropped_records(&self, partition: &Partition, offsets: Range<Offset>, reason: &str) {
        let partition = partition.topic_partition();
        let grace_ms = self.task_settings.grace_ms;
        let from = offsets.start.0;
        let upto = offsets.end.0;
        purlin_base::info!(%partition, from, upto, reason, grace_ms, "dropped records from the tier");
    }

    /// Whether the published manifest may have records that `expiry` drops.
    fn has_expired(&self, expiry: &ExpiryPolicy) -> bool {
        self.published.as_ref().is_some_and(|PublishedManifest { pointer, first }| {
            let is_due =
                |first: &Entry| !first.is_block() || expiry.has_expired_block(first, pointer.bytes);
            expiry.log_start > pointer.first.0 || first.as_ref().is_some_and(is_due)
        })
    }

    /// Expires and uploads records, and returns whether it committed a manifest. After a partial
    /// failure, it still commits the part that succeeded.
    async fn expire_and_upload(
        &mut self,
        tier: &PartitionTier<'_>,
        expiry: &ExpiryPolicy,
        upload: Option<Upload>,
    ) -> Result<bool, Error> {
        if tier.bounds.pointer().is_none() && tier.bounds.generation() > 0 {
            // Tiering was turned off and on. The old heads are removed before the first new commit,
            // because `remove_old_heads` retires the last of them only while there is no pointer.
            let heads = tier.store.list(&tier.home.heads(tier.index)).await?;
            remove_old_heads(tier, heads.into_keys().collect()).await?;
        }
        let before = tier.manifest().await.inspect_err(|_| self.published = None)?;
        let mut change = tier.change(Manifest::clone(&before));
        let unchanged = change.manifest.clone();
        change.manifest.raise_start(expiry.log_start);
        let mut outcome = change.expire(expiry).await;
        let mut is_fully_uploaded = false;
        let mut has_uploaded = false;
        if let Some(plan) = upload {
            let end = plan.offsets.end;
            let bytes = change.manifest.bytes() + plan.bytes - plan.remainder_bytes_min;
            outcome = change.upload(plan).await.and(outcome);
            is_fully_uploaded = change.manifest.end() >= end;
            has_uploaded = is_fully_uploaded || change.manifest.bytes() > bytes;
        }
        if change.manifest == unchanged && !self.needs_commit {
            return outcome.map(|()| false);
        }
        let dropped = before.start()..change.manifest.start().min(before.end());
        if !dropped.is_empty() {
            self.retire_head(tier).await?;
        }
        self.objects_to_delete = change.commit(false).await?;
        if self.task_settings.grace_ms > 0 {
            // A retired head may still need these objects, so the sweeps delete them later.
            self.objects_to_delete.clear();
        }
        if !dropped.is_empty() {
            let reason =
                if dropped.end <= expiry.log_start { "DeleteRecords" } else { "retention" };
            self.log_dropped_records(tier.partition, dropped, reason);
        }
        self.needs_commit = false;
        if is_fully_uploaded {
            self.schedule.caught_up();
        }
        if has_uploaded {
            self.shared.report.lock().due_since_ms = None;
        }
        outcome.map(|()| true)
    }

    /// Sweeps if that is due, and returns the lost blocks.
    async fn sweep(&mut self, tier: &PartitionTier<'_>) -> Result<Vec<Entry>, Error> {
        let corrupt = self.shared.lost.lock().take();
        let may_resume_deletions =
            self.is_sweep_deferred && !tier.tiering.competitors.blocks_deletions();
        if !self.time_until_sweep().is_zero() && corrupt.is_none() && !may_resume_deletions {
            return Ok(Vec::new());
        }
        let grace = GracePeriod::new(self.task_settings.grace_ms, &*tier.tiering.host.clock);
        let swept = sweep(tier, grace, self.deletes_attached).await?;
        self.is_sweep_deferred = swept.is_deferred;
        (self.needs_commit, self.has_retired, self.swept_at) =
            (swept.needs_commit, swept.has_retired, Instant::now());
        self.sweep_within_ms = if self.needs_commit { EARLY_SWEEP_MS } else { u64::MAX };
        if !swept.has_head && self.published.take().is_some() {
            self.shared.wake.notify_one();
        }
        let mut lost = [swept.lost, corrupt.unwrap_or_default()].concat();
        lost.sort_dyn_by_key(|block| block.start);
        Ok(lost)
    }
}

/// The offset from which the records of a dead-letter topic must not be deleted yet. It is the
/// maximum offset if there is no such limit.
fn held_from(tiering: &Tiering, partition: &Partition) -> Offset {
    let host = &tiering.host;
    let image = tiering.metadata.image();
    let topics = DeadLetterTopics::of(&image, host.node, &host.statics);
    topics.held_from(partition).unwrap_or(Offset(i64::MAX))
}

/// Deletes the local records that are past local retention and that the published `pointer` covers.
/// If blocks with those records are lost, it evicts nothing and returns the lost blocks.
async fn evict(
    tier: &PartitionTier<'_>,
    pointer: Pointer,
    local: &LocalLog,
) -> Result<Vec<Entry>, Error> {
    let limit = if Mutant::EvictedBeforeUpload.is_active() { local.copy_upto } else { pointer.end };
    let upto = local.evict_upto.min(limit);
    if upto > tier.bounds.log_start {
        let objects = tier.objects();
        let offsets = local.start.max(tier.bounds.log_start)..upto;
        let blocks = objects.within(tier.manifest().await?.entries(), offsets).await?.blocks;
        let lost = objects.lost(&blocks, &BTreeMap::new()).await?;
        tier.tiering.check_claim(tier.home.cluster, AccessIntent::Evict).await?;
        if !lost.is_empty() && !Mutant::EvictedUnchecked.is_active() {
            return Ok(lost);
        }
        let newest = spawn::in_place(|| tier.partition.tiered().max_timestamp_below(upto));
        let newest =
            newest.map_or(pointer.max_timestamp, |timestamp| timestamp.min(pointer.max_timestamp));
        let bound = Bound::LocalStart(upto, newest);
        tier.tiering.commit(tier.partition, tier.epoch, &[bound]).await?;
    }
    Ok(Vec::new())
}

/// Builds the head for `pointer`, with what a restore needs to recreate the topic. Returns `None`
/// if the topic is gone.
fn build_head(
    tier: &PartitionTier<'_>,
    pointer: Pointer,
    config: Option<TierConfig>,
) -> Option<Head> {
    let host = &tier.tiering.host;
    let image = tier.tiering.metadata.image();
    let topic = image.topic_by_id(tier.home.topic)?;
    let topic_configs = image.state().configs(&ConfigResource::Topic(topic.name.clone()));
    let topic_configs =
        topic_configs.into_iter().flatten().map(|(name, value)| (name.clone(), value.clone()));
    // The effective retention is stored, because otherwise the defaults of the cluster that
    // restores the topic could delete its records.
    let total = config.map_or(Retention { ms: -1, bytes: -1 }, |config| config.total);
    let retention = [(RETENTION_MS.name, total.ms), (RETENTION_BYTES.name, total.bytes)];
    let retention = retention.into_iter().map(|(name, value)| (name.to_owned(), value.to_string()));
    let topic = TopicFacts {
        name: topic.name.to_string(),
        created: topic.created_at,
        partitions: i32::try_from(topic.partition_count()).ok()?,
        replication_factor: topic.replication_factor_intended(),
        configs: retention.chain(topic_configs).collect_tree(),
    };
    Some(Head { pointer, start: tier.bounds.start(), written: host.clock.now(), topic })
}
