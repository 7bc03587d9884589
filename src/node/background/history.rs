//! Decides what this node's partitions discard: retention, and the expiry of tombstones and markers.
//!
//! A partition's leader proposes a new log start or horizon, the metadata quorum commits it, and
//! every replica then adopts it (decision 050). The horizon is the offset below which compaction
//! may drop tombstones and transaction markers. The functions that are not async are also called by
//! the simulation.
//!
//! An `Image` is one version of the metadata. A partition's *bounds* are its decided log start and
//! horizon.

use crate::replicas::reconcile::Reconciler;
use crate::vitals::Vitals;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_base::types::PartitionId;
use purlin_base::types::bounds::LogBounds;
use purlin_broker::delivery::DeadLetterTopics;
use purlin_catalog::{CatalogService, SavedEnds};
use purlin_metadata::Image;
use purlin_metadata::limits::METADATA_PROPOSAL_TIMEOUT_MS;
use purlin_metadata::state::bounds::{Advance, AdvanceBounds, Bound};
use purlin_replication::partition::{self, Partition, Table};
use purlin_storage::RemovedSegment;
use purlin_storage::compact::Expiry;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Applies retention at each interval, until the shutdown.
pub(crate) async fn run_retention(
    reconciler: Arc<Reconciler>,
    metadata: purlin_metadata::Handle,
    catalog: Arc<CatalogService>,
    vitals: Arc<Vitals>,
    mut shutdown: Shutdown,
) {
    let interval = Duration::from_millis(reconciler.config.retention_check_interval_ms());
    while crate::tasks::sleep(interval, &mut shutdown).await {
        let is_disk_full = vitals.conditions.is_disk_full();
        let saved = tokio::select! {
            () = shutdown.wait() => return,
            saved = catalog.retention_limits(is_disk_full) => saved,
        };
        let node = Arc::clone(&reconciler);
        let handle = metadata.clone();
        let decide =
            move || retain(&node, &handle.image(), !handle.may_be_fenced(), saved.as_ref());
        let commands = spawn::blocking("retention", decide).await.unwrap_or_default();
        if propose_bounds(&metadata, commands, &mut shutdown).await {
            let partitions = Arc::clone(&reconciler.table);
            let image = metadata.image();
            spawn::blocking("retention", move || adopt(&partitions, &image)).await;
        }
    }
}

/// Advances the horizons of the partitions that this node leads, so that the cleaner's next rounds
/// can drop what has expired.
pub(crate) async fn advance_horizons(
    table: &Arc<Table>,
    metadata: &purlin_metadata::Handle,
    shutdown: &mut Shutdown,
) {
    let table = Arc::clone(table);
    let image = metadata.image();
    let commands = spawn::blocking("horizons", move || horizons(&table, &image)).await;
    propose_bounds(metadata, commands.unwrap_or_default(), shutdown).await;
}

/// Proposes `commands` to the metadata quorum, and returns whether they were committed. A failed
/// proposal is made again in the next pass.
async fn propose_bounds(
    metadata: &purlin_metadata::Handle,
    commands: Vec<AdvanceBounds>,
    shutdown: &mut Shutdown,
) -> bool {
    if commands.is_empty() {
        return false;
    }
    let deadline = Instant::now() + Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);
    tokio::select! {
        () = shutdown.wait() => false,
        committed = metadata.advance_bounds(commands, deadline) => committed
            .inspect_err(|error| purlin_base::warn!(%error, "retention and tombstone expiry wait for the controller"))
            .is_ok(),
    }
}

/// One retention pass: removes what was decided earlier, and returns this leader's new decisions.
/// `saved` has the offset up to which each partition is backed up in object storage. If it is
/// given, a topic with such backups (snapshots) keeps every record beyond that offset. `has_lease`
/// says that this node is sure not to be fenced. Without it, nothing new is decided.
pub(crate) fn retain<P>(
    node: &Reconciler<P>,
    image: &Image,
    has_lease: bool,
    saved: Option<&SavedEnds>,
) -> Vec<AdvanceBounds> {
    let table = &node.table;
    // The new log start stays at or below the records that dead letters still need, the end of the
    // backup, and for a mirrored topic the source's log start.
    let dead_letter_topics = DeadLetterTopics::of(image, node.node, &node.statics);
    adopt(table, image);
    let mut advances = Vec::new();
    for partition in table.all().iter().filter(|partition| has_lease && partition.is_leader()) {
        let topic_id = partition.topic_id();
        let index = partition.topic_partition().partition;
        // A tiered topic is skipped, because its retention spans both tiers and waits for uploads.
        let Some(topic) = image.topic_by_id(topic_id).filter(|topic| !image.is_tiered(topic))
        else {
            continue;
        };
        // A topic that is being restored is skipped. The time that its records spent in the backup
        // is a pause, which does not count towards their age. The log may already have the
        // retention settings of a later image while `image` still lacks the pauses, and retention
        // would then delete the restored records too early.
        if image.running_restore(&topic.name).is_some() {
            continue;
        }
        let is_mirrored = image.state().mirrors().is_mirrored(topic_id);
        let saved = saved.filter(|_| image.has_snapshots(topic));
        let saved_end = saved
            .map(|ends| ends.get(&PartitionId::new(topic_id, index)).copied().unwrap_or_default());
        match partition.history().retention_start(&image.retention_pauses(topic, index)) {
            Ok(Some((start, epoch))) => {
                let start =
                    dead_letter_topics.held_from(partition).map_or(start, |from| from.min(start));
                let start = saved_end.map_or(start, |end| end.min(start));
                let start =
                    if is_mirrored { start.min(partition.upstream_start.offset()) } else { start };
                if start > bounds(image, partition).log_start {
                    let advance = Advance::log_start(topic_id, index, epoch, start);
                    advances.extend(
                        advance.with_commit(|start| partition.commits().commit_deleted_by(start)),
                    );
                }
            }
            Ok(None) => {}
            Err(error) => report(partition, Err(error)),
        }
    }
    AdvanceBounds::batches(advances)
}

/// Deletes the records below each decided log start, on leaders and followers alike.
pub(crate) fn adopt(table: &Table, image: &Image) {
    for partition in table.all() {
        partition.history().set_bounds(bounds(image, &partition));
        partition.history().adopt_log_start();
        report(&partition, partition.reclaim().remove_deleted());
    }
}

/// Logs the segments that retention has removed from the partition, or its failure.
fn report(partition: &Partition, removed: Result<Vec<RemovedSegment>, partition::Error>) {
    let partition = partition.topic_partition();
    match removed {
        Ok(removed) if removed.is_empty() => {}
        Ok(removed) => purlin_base::info!(
            %partition,
            segments = removed.len(),
            bytes = removed.iter().map(|segment| segment.bytes).sum::<u64>(),
            "retention removed old segments"
        ),
        Err(error) => purlin_base::error!(%partition, %error, "retention failed"),
    }
}

/// Returns the horizons to propose for the partitions that this node leads. A horizon is the offset
/// below which tombstones and transaction markers may be dropped.
pub(crate) fn horizons(table: &Table, image: &Image) -> Vec<AdvanceBounds> {
    let proposal = |partition: Arc<Partition>| {
        matches!(expiry(image, &partition), Expiry::Below(_)).then_some(())?;
        let (horizon, epochs) = partition.history().wanted_horizon()?;
        let index = partition.topic_partition().partition;
        let bound =
            Bound::Horizons(horizon, epochs.1, partition.history().tombstones_below(horizon));
        Some(Advance::new(partition.topic_id(), index, epochs.0, bound))
    };
    AdvanceBounds::batches(table.all().into_iter().filter_map(proposal).collect())
}

/// Which tombstones and markers the next round of compaction may drop. While a replica is out of
/// sync, none are dropped. That replica could otherwise miss one, and would have to copy the whole
/// log again when it returns.
pub(crate) fn expiry(image: &Image, partition: &Partition) -> Expiry {
    let partition_state = image.partition(partition.topic_partition());
    if partition_state
        .is_none_or(|partition_state| partition_state.isr.len() < partition_state.replicas.len())
    {
        return Expiry::Deferred;
    }
    // The bounds are passed to the partition here, because the task that normally applies metadata
    // to partitions may not have seen this image yet.
    let bounds = bounds(image, partition);
    partition.history().set_bounds(bounds);
    Expiry::Below(bounds.horizon)
}

/// The partition's bounds in `image`, or the defaults if the image lacks its topic.
fn bounds(image: &Image, partition: &Partition) -> LogBounds {
    let topic = image.topic_by_id(partition.topic_id());
    topic.map(|topic| topic.bounds(partition.topic_partition().partition)).unwrap_or_default()
}
