//! Background work that keeps stored records intact. It scrubs (rereads and verifies) the logs,
//! repairs damage from peers or from the tiered storage bucket, and syncs `durable-offsets`, the
//! file that records how far each log was flushed.

use super::super::cleaner::Throttle;
use crate::replicas::reconcile::Reconciler;
use crate::tasks::sleep;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::{PartitionIndex, TopicId};
use purlin_replication::partition::{Partition, Sweep, fetcher};
use purlin_rpc::replica::RangeRequest;
use purlin_settings::broker::SCRUB_BYTES_PER_SECOND;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Time between two checks for partitions that need repair, a flush retry or reopening.
const REPAIR_INTERVAL_MS: u64 = 500;

/// The partitions that a repair check may cover per `REPAIR_INTERVAL_MS`. A node with more
/// partitions waits proportionally longer between checks.
const REPAIR_PARTITIONS_PER_INTERVAL: usize = 2_000;

/// Time between two syncs of `durable-offsets`: how far it can lag after a power loss.
const DURABLE_OFFSETS_SYNC_MS: u64 = 1_000;

/// Time from a node's start to its first scrub pass, and the shortest pause between passes.
const SCRUB_PAUSE_MS_MIN: u64 = 15_000;

/// The pause after a scrub pass, as a multiple of the time that the pass took.
const SCRUB_PAUSE_FACTOR: u32 = 10;

/// Removed partitions are pruned from `durable-offsets` less often on large nodes. Only every Nth
/// sync of that file prunes, where N is the number of partitions divided by this, and at least 1.
/// With 10,000 partitions, N is 5.
const PRUNE_PARTITIONS_PER_ROUND: u64 = 2_000;

/// Rounds of [`REPAIR_INTERVAL_MS`] between two counts of the disk space that logs have reserved
/// but not used. The count runs sooner if that space may exceed its limit.
const UNUSED_SPACE_CHECK_ROUNDS: u64 = 120;

const REPAIR_INTERVAL: Duration = Duration::from_millis(REPAIR_INTERVAL_MS);
/// How often a throttled repair checks whether it may continue.
const THROTTLE_POLL: Duration = Duration::from_millis(20);

/// How many repair intervals to wait after checking this many partitions.
fn intervals_to_wait(partitions: usize) -> u32 {
    (partitions / REPAIR_PARTITIONS_PER_INTERVAL).max(1) as u32
}

/// Runs the scrub, repairs, retries and syncs of `durable-offsets`, until the shutdown.
pub(super) async fn run_integrity_tasks(
    reconciler: Arc<Reconciler>,
    metadata: purlin_metadata::Handle,
    shutdown: Shutdown,
) {
    tokio::join!(
        scrub(&reconciler, shutdown.clone()),
        repair(&reconciler, &metadata, shutdown.clone()),
        release_space_and_retry(&reconciler, &metadata, shutdown.clone()),
        keep_durable_offsets_synced(&reconciler, &metadata, shutdown),
    );
}

/// Verifies all logs, pass after pass, at the configured rate.
async fn scrub(reconciler: &Arc<Reconciler>, mut shutdown: Shutdown) {
    let rate = SCRUB_BYTES_PER_SECOND.get(&reconciler.config);
    let pause_min = Duration::from_millis(SCRUB_PAUSE_MS_MIN);
    let mut pause = pause_min;
    while rate > 0 && sleep(pause, &mut shutdown).await {
        let reconciler = Arc::clone(reconciler);
        let stopping = shutdown.clone();
        let began = Instant::now();
        spawn::blocking("scrub", move || {
            let mut throttle = Throttle::new(rate as f64);
            for partition in reconciler.table.all() {
                if let Err(error) = partition.repairs().scrub(&mut |bytes| throttle.pass(bytes, &stopping)) {
                    purlin_base::error!(partition = %partition.topic_partition(), %error, "scrub failed");
                }
            }
            reconciler.shared.note_scrub_pass();
        })
        .await;
        pause = pause_min.max(began.elapsed() * SCRUB_PAUSE_FACTOR);
    }
}

/// Repairs damaged replicas, one at a time.
async fn repair(
    reconciler: &Arc<Reconciler>,
    metadata: &purlin_metadata::Handle,
    mut shutdown: Shutdown,
) {
    let mut sweep = Sweep::default();
    let mut intervals = 1;
    while sleep(REPAIR_INTERVAL * intervals, &mut shutdown).await {
        let partitions = reconciler.table.sweep(&mut sweep);
        intervals = intervals_to_wait(partitions.len());
        let reconciler = Arc::clone(reconciler);
        let metadata = metadata.clone();
        let stopping = shutdown.clone();
        spawn::blocking("repair", move || {
            for partition in partitions {
                if partition.inspect_log(|log| log.corrupt_ranges().needs_repair())
                    && !stopping.has_begun()
                {
                    repair_one(&reconciler, &metadata, &partition, &stopping);
                }
            }
        })
        .await;
    }
}

/// Replaces the corrupt ranges of one replica with records from its peers, or else from the bucket.
fn repair_one(
    reconciler: &Reconciler,
    metadata: &purlin_metadata::Handle,
    partition: &Partition,
    stopping: &Shutdown,
) {
    let name = partition.topic_partition();
    let image = metadata.image();
    let topic = image.topic_by_id(partition.topic_id());
    let Some(partition_state) = topic.and_then(|topic| topic.partition(name.partition)) else {
        return;
    };
    let others = partition_state.replicas.iter().filter(|id| **id != reconciler.node);
    let mut peers: Vec<_> =
        others.filter_map(|id| image.broker(*id)).filter(|peer| !peer.fenced).collect();
    // The leader is asked last, because it is the busiest. Also, a leader that has lost the range
    // reports it as lost, and this replica adopts that loss, although a follower may still have the
    // records. A follower that has lost the range refuses the request.
    peers.sort_dyn_by_key(|peer| partition_state.leader == Some(peer.id));
    let runtime = tokio::runtime::Handle::current();
    let throttles = || reconciler.throttles(&metadata.image());
    let rate = || throttles().rate(partition.topic_id(), name.partition).bytes_per_second;
    let began = Instant::now();
    let now_ms = || began.elapsed().as_millis() as i64;
    let mut throttle = fetcher::Throttle::new(rate(), now_ms());
    let mut fetch = |request: &RangeRequest| {
        let query = async {
            for (rank, peer) in peers.iter().enumerate() {
                match reconciler.fetchers.read_range(peer.id, &peer.rpc, request).await {
                    Ok(batches) => return Some((rank, batches)),
                    Err(error) => {
                        purlin_base::debug!(partition = %name, peer = %peer.id, %error, "a peer cannot supply a range")
                    }
                }
            }
            partition
                .tiered()
                .read_uploaded(request.from..request.upto)
                .await
                .map(|batches| (0, batches))
        };
        let mut shutdown = stopping.clone();
        let (rank, batches) = runtime.block_on(async {
            tokio::select! {
                () = shutdown.wait() => None,
                result = query => result,
            }
        })?;
        // The peer that answered is asked first next time, so that a timeout is not repeated.
        peers.rotate_left(rank);
        throttle.spend(batches.len(), now_ms());
        // The rate is read again while waiting for the throttle, because an operator may raise it.
        while !stopping.has_begun() {
            throttle.set_rate(rate(), now_ms());
            if throttle.is_open(now_ms()) {
                return Some(batches);
            }
            std::thread::sleep(THROTTLE_POLL);
        }
        None
    };
    if let Err(error) = partition.repairs().repair(&mut fetch) {
        purlin_base::warn!(partition = %name, %error, "repair failed; it will be retried");
    }
}

/// Releases the disk space that logs have reserved but not used, retries postponed flushes, and
/// reopens replicas that stopped although their disk works.
async fn release_space_and_retry(
    reconciler: &Arc<Reconciler>,
    metadata: &purlin_metadata::Handle,
    mut shutdown: Shutdown,
) {
    let mut next_check = 0;
    for round in 0_u64.. {
        if !sleep(REPAIR_INTERVAL, &mut shutdown).await {
            return;
        }
        let mut partitions = Vec::new();
        if round >= next_check {
            partitions = reconciler.table.active();
            next_check = round + u64::from(intervals_to_wait(partitions.len()));
        }
        let reconciler = Arc::clone(reconciler);
        let metadata = metadata.clone();
        spawn::blocking("resume", move || {
            if round.is_multiple_of(UNUSED_SPACE_CHECK_ROUNDS)
                || reconciler.shared.may_exceed_unused_limit()
            {
                reconciler.free_preallocated_space();
            }
            let image = metadata.image();
            for partition in partitions {
                partition.retry_flush();
                if reconciler.can_reopen(&image, &partition) {
                    reconciler.reopen(&metadata.image(), &partition);
                }
            }
        })
        .await;
    }
}

/// Periodically syncs `durable-offsets`, and prunes partitions that this node no longer has.
async fn keep_durable_offsets_synced(
    reconciler: &Arc<Reconciler>,
    metadata: &purlin_metadata::Handle,
    mut shutdown: Shutdown,
) {
    let mut pruned_at = None;
    for round in 0_u64.. {
        let reconciler = Arc::clone(reconciler);
        let image = metadata.image();
        let applied = Some(image.applied_count());
        let rounds = (reconciler.table.len() as u64 / PRUNE_PARTITIONS_PER_ROUND).max(1);
        let prunes = pruned_at != applied && round.is_multiple_of(rounds);
        let is_done = spawn::blocking("durable offsets", move || {
            let node = reconciler.node;
            let is_current = image
                .broker(node)
                .is_some_and(|broker| broker.incarnation == reconciler.incarnation);
            let assigned = |topic: TopicId, index: PartitionIndex| {
                let partition_state =
                    || image.topic_by_id(topic).and_then(|topic| topic.partition(index));
                !is_current
                    || reconciler.table.by_id(topic, index).is_some()
                    || partition_state()
                        .is_some_and(|partition_state| partition_state.replicas.contains(&node))
            };
            let logs = &reconciler.shared;
            let refreshed = logs.refresh_quarantine();
            let synced = if prunes {
                logs.sync_durable_offsets(assigned)
            } else {
                logs.sync_all_durable_offsets()
            };
            let Err(error) = refreshed.and(synced) else { return true };
            purlin_base::warn!(%error, "storage bookkeeping failed; it will be retried");
            false
        })
        .await;
        if prunes && is_done == Some(true) {
            pruned_at = applied;
        }
        if !sleep(Duration::from_millis(DURABLE_OFFSETS_SYNC_MS), &mut shutdown).await {
            return;
        }
    }
}
