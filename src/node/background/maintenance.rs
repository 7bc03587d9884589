//! A node's periodic maintenance: checkpoints, ISR checks, and retries of partitions that did not
//! open.

mod integrity;

use crate::replicas::controller_requests::ControllerRequests;
use crate::replicas::reconcile::Reconciler;
use crate::tasks::sleep;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::{coalesced_timer, spawn};
use purlin_base::types::{PartitionId, TopicId, TopicPartition};
use purlin_replication::partition::Notices;
use purlin_replication::partition::fetcher::Manager;
use purlin_replication::replica::{FlushReport, IsrProposal};
use purlin_settings::broker::REPLICA_LAG_TIME_MAX_MS;
use purlin_storage::SharedResources;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Time between two retries of partitions that did not open, and the longest time between two
/// checks for lagging followers.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);
/// How many checks for lagging followers are made within `replica.lag.time.max.ms`.
const CHECKS_PER_LAG_TIME: u64 = 4;

/// The delay before a moved log start is checkpointed, so that one write covers several moves.
const CHECKPOINT_DELAY: Duration = Duration::from_millis(500);

/// Time between two checks of how many bytes were flushed.
const FLUSHED_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Receives the partitions' notifications, and passes them to the controller queue, the fetchers
/// and the checkpoint task.
#[derive(Debug, Default)]
pub(crate) struct NodeNotices {
    /// Wakes the checkpoint task when a log start has moved.
    checkpoint_soon: Notify,
    /// The queue of this node's requests to the controller, such as ISR changes.
    pub(crate) controller_requests: Arc<ControllerRequests>,
    /// The reconciler, which owns this node's replicas and writes their checkpoint files. It is set
    /// by `connect`.
    reconciler: OnceLock<Weak<Reconciler>>,
    /// The replica fetchers. They are set by `connect`.
    fetchers: OnceLock<Arc<Manager>>,
}

impl NodeNotices {
    /// Sets the reconciler and the fetchers, which need this object and so are created after it. It
    /// must be called once, before any partition opens.
    pub(crate) fn connect(&self, reconciler: &Arc<Reconciler>, fetchers: Arc<Manager>) {
        let first = self.reconciler.set(Arc::downgrade(reconciler)).is_ok()
            && self.fetchers.set(fetchers).is_ok();
        assert!(first, "a node's notices are connected once");
    }
}

impl Notices for NodeNotices {
    fn isr_wanted(&self, partition: &TopicPartition, topic_id: TopicId, proposal: IsrProposal) {
        self.controller_requests.isr(PartitionId::new(topic_id, partition.partition), proposal);
    }

    fn storage_failed(&self, partition: &TopicPartition, topic_id: TopicId, reason: &str) {
        purlin_base::error!(
            %partition, reason,
            "the partition is stopped on this node, and others take over; unless it reopens by \
             itself, check the disk and restart the node"
        );
        self.controller_requests.failed(PartitionId::new(topic_id, partition.partition));
    }

    fn commit_withheld(&self, partition: &TopicPartition, topic_id: TopicId) {
        self.controller_requests.commits.add([PartitionId::new(topic_id, partition.partition)]);
    }

    fn log_start_moved(&self, _: &TopicPartition) {
        self.checkpoint_soon.notify_one();
    }

    fn flushed_as_follower(
        &self,
        partition: &TopicPartition,
        topic_id: TopicId,
        report: FlushReport,
    ) {
        if let Some(fetchers) = self.fetchers.get() {
            fetchers.flushed(topic_id, partition.partition, report);
        }
    }

    fn recovery_point_lowered(&self, _: &TopicPartition) {
        if let Some(reconciler) = self.reconciler.get().and_then(Weak::upgrade) {
            reconciler.write_checkpoints_for_truncation();
        }
    }
}

/// Writes the checkpoint files until the shutdown: at the configured interval, soon after a log
/// start has moved, and whenever `RECOVERY_POINT_BYTES` more have been flushed.
pub(crate) async fn checkpoint(
    reconciler: Arc<Reconciler>,
    notices: Arc<NodeNotices>,
    mut shutdown: Shutdown,
) {
    let interval = Duration::from_millis(reconciler.config.checkpoint_interval_ms());
    let mut due = Instant::now() + interval;
    loop {
        tokio::select! {
            () = shutdown.wait() => return,
            () = tokio::time::sleep_until(due) => {}
            () = wait_for_flushed_bytes(purlin_storage::limits::RECOVERY_POINT_BYTES, &reconciler.shared) => {}
            () = notices.checkpoint_soon.notified() => {
                if !sleep(CHECKPOINT_DELAY, &mut shutdown).await {
                    return;
                }
            }
        }
        let is_due = Instant::now() >= due;
        if is_due {
            due = Instant::now() + interval;
        }
        let reconciler = Arc::clone(&reconciler);
        spawn::blocking("checkpoint", move || {
            // This is the only periodic flush of topics with `write.caching`.
            if is_due {
                reconciler.table.active().iter().for_each(|partition| partition.request_flush());
            }
            reconciler.checkpoint();
        })
        .await;
    }
}

/// Waits until the node's logs together have flushed another `bytes` bytes.
async fn wait_for_flushed_bytes(bytes: u64, logs: &SharedResources) {
    let before = logs.flushed_bytes();
    while logs.flushed_bytes() - before < bytes {
        coalesced_timer::sleep(FLUSHED_CHECK_INTERVAL).await;
    }
}

/// Keeps the replicas in sync, open and intact, until the shutdown.
pub(crate) async fn maintain_replicas(
    reconciler: Arc<Reconciler>,
    metadata: purlin_metadata::Handle,
    shutdown: Shutdown,
) {
    let _ = tokio::join!(
        spawn::spawn(
            "integrity",
            integrity::run_integrity_tasks(
                Arc::clone(&reconciler),
                metadata.clone(),
                shutdown.clone()
            )
        ),
        super::rebalance::run(&reconciler, &metadata, shutdown.clone()),
        check_isrs_and_retry_opens(Arc::clone(&reconciler), metadata.clone(), shutdown)
    );
}

/// Periodically removes lagging followers from ISRs and retries partitions that did not open, until
/// the shutdown.
async fn check_isrs_and_retry_opens(
    reconciler: Arc<Reconciler>,
    metadata: purlin_metadata::Handle,
    mut shutdown: Shutdown,
) {
    let lag_ms_max = u64::try_from(REPLICA_LAG_TIME_MAX_MS.get(&reconciler.config)).unwrap_or(0);
    let interval = Duration::from_millis((lag_ms_max / CHECKS_PER_LAG_TIME).max(50));
    let interval = interval.min(UPKEEP_INTERVAL);
    let mut last_retry_at = Instant::now();
    while sleep(interval, &mut shutdown).await {
        reconciler.table.tick();
        if reconciler.not_yet_open_count() > 0 && last_retry_at.elapsed() >= UPKEEP_INTERVAL {
            last_retry_at = Instant::now();
            let reconciler = Arc::clone(&reconciler);
            let metadata = metadata.clone();
            let retry = move || reconciler.retry_failed(|| metadata.image());
            spawn::blocking("open partition", retry).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::env::clock::SystemClock;
    use purlin_base::env::disk_memory::MemoryDisk;
    use purlin_base::protocol::records::{BatchBuilder, Compression};
    use purlin_base::types::{LeaderEpoch, TimestampMs};
    use purlin_storage::{Log, LogConfig, OpenHints, Origin};
    use std::path::Path;
    use std::task::Poll;

    #[tokio::test(start_paused = true)]
    async fn what_is_flushed_in_any_log_brings_the_next_recovery_point_near() {
        let disk = Arc::new(MemoryDisk::new());
        let logs = SharedResources::new(disk.clone(), Path::new("/data"));
        let open = |name: &str| {
            let hints = OpenHints { shared: Some(Arc::clone(&logs)), ..OpenHints::default() };
            let dir = Path::new("/data").join(name);
            let clock = Arc::new(SystemClock);
            Log::open(disk.clone(), &dir, LogConfig::default(), clock, hints).expect("open").0
        };
        let append = |log: &mut Log| {
            let mut batch = BatchBuilder::new(Compression::None);
            batch.append(TimestampMs(1), None, Some(&[0; 1000]), &[]);
            log.append_as_leader(batch.build(), LeaderEpoch(0), Origin::Client).expect("append");
            let job = log.flushing().start_flush().expect("there is something to flush");
            let result = job.run();
            log.flushing().finish_flush(job, result).expect("flush");
        };
        let mut one = open("one-0");
        let mut two = open("two-0");
        append(&mut one);
        let mut wait = std::pin::pin!(wait_for_flushed_bytes(2000, &logs));
        assert_eq!(futures::poll!(&mut wait), Poll::Pending);
        append(&mut one);
        tokio::time::sleep(2 * FLUSHED_CHECK_INTERVAL).await;
        assert_eq!(futures::poll!(&mut wait), Poll::Pending, "a thousand bytes");
        append(&mut two);
        wait.await;
    }
}
