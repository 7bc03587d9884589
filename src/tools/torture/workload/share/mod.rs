//! The workload `share`: share groups process queues, with delays, retries and dead letters.
//!
//! Each queue has its own topic, group and dead-letter topic, and the seed chooses its features. A
//! job is a record of a queue. A redrive resends dead letters to their queue.
//!
//! The `World` is what all clients of one torture run share. A *process* is one such client's task.

mod final_phase;
mod http;
mod members;
mod queues;
mod redrives;
mod writers;

pub(crate) use queues::Share;

use super::World;
use super::options::{RETAIN_ALL_CONFIGS, RETRY_BACKOFF};
use super::tier::{LATEST, LOCAL_START, Leader};
use crate::check::REACHED;
use crate::check::share::SHARE;
use crate::check::share::events::{Ack, Event, Job, Queue};
use purlin_base::env::rng::Seeded;
use purlin_base::env::spawn;
use purlin_base::protocol::ErrorCode;
use purlin_client_core::admin::ConfigChange;
use purlin_client_core::consumer::ConsumerRecord;
use purlin_client_core::{Admin, Cluster, Error, requests};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// The partitions of each topic.
const PARTITIONS: i32 = 2;

/// The members of each group.
const MEMBERS: usize = 3;
/// The workers of each queue that take jobs over HTTP, if the run uses HTTP.
const HTTP_WORKERS: usize = 2;

/// How often a partition's leader epoch is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The node setting that lets a group's record locks be as short as one second.
pub(super) const SHORT_LOCKS: &str = "group.share.min.record.lock.duration.ms=1000";

/// Settings of every node: short locks and sessions, and internal topics that roll and compact.
pub(crate) const NODE_SETTINGS: [&str; 8] = [
    SHORT_LOCKS,
    "group.share.min.heartbeat.interval.ms=1000",
    "group.share.heartbeat.interval.ms=1000",
    "group.share.min.session.timeout.ms=6000",
    "group.share.session.timeout.ms=6000",
    "offsets.topic.num.partitions=3",
    "transaction.state.log.num.partitions=3",
    "share.coordinator.state.topic.num.partitions=3",
];

/// Runs the clients of one queue.
#[derive(Debug, Clone)]
pub(crate) struct QueueWorkload {
    world: Arc<World>,
    /// The state that all queues of this workload share.
    share: Arc<Share>,
    queue: Queue,
}

impl QueueWorkload {
    /// One `QueueWorkload` for each queue, or none if the run lacks this workload.
    pub(crate) fn all(world: &Arc<World>) -> Vec<Self> {
        let Some(share) = &world.load.share else { return Vec::new() };
        let run = |&queue| Self { world: world.clone(), share: share.clone(), queue };
        share.queues.iter().map(run).collect()
    }

    /// The name of the topic and of the group.
    fn name(&self) -> String {
        format!("{}-share{}", self.world.name, self.queue.number)
    }

    fn dead_letter_topic(&self) -> String {
        format!("dlq.{}", self.name())
    }

    /// Creates the queue's topic and dead-letter topic, and configures its group.
    pub(super) async fn create(&self) -> Result<(), Error> {
        let world = &self.world;
        let queue = self.queue;
        let admin = Admin::new(world.setup_cluster().await?);
        let mut jobs = RETAIN_ALL_CONFIGS.to_vec();
        jobs.extend(world.tolerates_replica_loss().then_some(("min.insync.replicas", "2")));
        let mut dead = jobs.clone();
        dead.push(("errors.deadletterqueue.group.enable", "true"));
        dead.extend(world.tier_configs());
        if queue.is_compacted {
            jobs.retain(|(key, _)| *key != "cleanup.policy");
            jobs.extend([
                ("cleanup.policy", "compact"),
                ("segment.ms", "1000"),
                ("min.cleanable.dirty.ratio", "0.01"),
            ]);
        } else {
            jobs.extend(world.tier_configs());
        }
        world.create(&admin, self.name(), PARTITIONS.unsigned_abs(), &jobs).await?;
        // The dead-letter topic has one partition. The leaders of both of the queue's partitions
        // write to it, so they often have to send their dead letters to another node.
        world.create(&admin, self.dead_letter_topic(), 1, &dead).await?;
        let mut configs = vec![
            ("share.auto.offset.reset", "earliest".to_owned()),
            ("share.isolation.level", "read_committed".to_owned()),
            ("share.record.lock.duration.ms", queue.lock_ms.to_string()),
            ("share.delivery.count.limit", queue.delivery_limit.to_string()),
            ("share.partition.max.record.locks", "300".to_owned()),
            ("purlin.share.retry.backoff.ms", queue.backoff_ms.to_string()),
            ("errors.deadletterqueue.topic.name", self.dead_letter_topic()),
            ("errors.deadletterqueue.copy.record.enable", queue.copies_records.to_string()),
        ];
        configs.extend(queue.is_ordered.then(|| ("purlin.share.ordering", "key".to_owned())));
        let set = |(key, value): (&str, String)| ConfigChange::Set(key.to_owned(), value);
        let changes: Vec<_> = configs.into_iter().map(set).collect();
        admin.alter_group_configs(&self.name(), &changes, false).await?;
        // Older releases refuse this config. A queue without delays only validates the change, to
        // learn whether the cluster supports delayed jobs and redrives (`has_waiting_jobs`).
        let delays = [set(("purlin.share.delay.enable", "true".to_owned()))];
        let altered = admin.alter_group_configs(&self.name(), &delays, !self.has_delays()).await;
        let has_waiting_jobs = requests::none_if(ErrorCode::InvalidConfig, altered)?.is_some();
        self.share.has_waiting_jobs.store(has_waiting_jobs, Ordering::Relaxed);

        self.record(&Event::Created(Queue { has_waiting_jobs, ..queue }));
        Ok(())
    }

    /// Starts the processes. They end after [`World::stop`].
    pub(super) fn start(&self) -> Vec<JoinHandle<Option<()>>> {
        let mut running = vec![spawn::spawn("torture jobs", self.clone().write())];
        running.push(spawn::spawn("torture redrives", self.clone().keep_redriving()));
        if self.queue.has_transactions {
            running.push(spawn::spawn("torture jobs", self.clone().transact()));
        }
        for partition in 0..PARTITIONS {
            running
                .push(spawn::spawn("torture epochs", self.clone().watch_leader_epoch(partition)));
        }
        if self.is_tiered() {
            running.push(spawn::spawn("torture tiers", self.clone().watch_tier()));
        }
        running.extend((0..MEMBERS).map(|_| spawn::spawn("torture worker", self.clone().work())));
        if let Some(http) = &self.world.load.http {
            let work = || self.clone().work_over_http(http.clone());
            running.extend((0..HTTP_WORKERS).map(|_| spawn::spawn("torture http worker", work())));
        }
        running
    }

    /// Whether jobs may be delayed. The second queue has no delays, to test the broker's cheaper
    /// path, which hands out whole batches instead of tracking each record's delay.
    fn has_delays(&self) -> bool {
        self.queue.number != 1
    }

    fn is_tiered(&self) -> bool {
        self.world.load.tiering.is_some() && !self.queue.is_compacted
    }

    /// Counts how often the group's first unfinished record is only in the bucket.
    async fn watch_tier(self) {
        while !self.world.is_over() {
            if self.is_group_start_only_in_bucket().await == Some(true) {
                self.record_reached("queue waited for remote records");
            }
            tokio::time::sleep(5 * POLL_INTERVAL).await;
        }
    }

    /// Whether the group's start offset in partition 0 is below the leader's local log start.
    async fn is_group_start_only_in_bucket(&self) -> Option<bool> {
        let cluster = self.cluster().await.ok()?;
        let name = self.name();
        let leader = Leader::of(&cluster, &name, 0).await.ok()?;
        let local_start = leader.offset(LOCAL_START).await.ok()?;
        let offsets = Admin::new(cluster).share_offsets(&name).await.ok()?;
        Some(offsets.values().next()?.start?.0 < local_start)
    }

    /// Records each partition's leader and epoch, because a fetch response lacks the epoch.
    async fn watch_leader_epoch(self, partition: i32) {
        while !self.world.is_over() {
            if let Ok(cluster) = self.cluster().await {
                while !self.world.is_over()
                    && self.query_leader(&cluster, partition).await.is_some()
                {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Asks the partition's leader whether it still leads in its epoch, and records that if so.
    async fn query_leader(&self, cluster: &Cluster, partition: i32) -> Option<()> {
        let name = self.name();
        if cluster.topic(&name).is_none() {
            cluster.require_topic(&name).await.ok()?;
        }
        let (node, epoch) = cluster.leader(&name, partition)?;
        let request = requests::list_offsets(&[(&name, partition, epoch)], LATEST, 0);
        let asked = self.now();
        let response = cluster.broker(node).await.ok()?.call(&request).await.ok()?;
        let row = response.topics.first()?.partitions.first()?;
        let queue = self.queue.number;
        let node = node.0;
        let epoch = epoch.0;
        let received = self.now();
        (row.error_code == ErrorCode::None)
            .then(|| self.record(&Event::Led { queue, partition, node, epoch, asked, received }))
    }

    async fn cluster(&self) -> Result<Arc<Cluster>, Error> {
        self.world.cluster("torture-share").await
    }

    /// Identifies a record as a job: its place (queue, partition and offset), its id and its key.
    fn job(&self, record: &ConsumerRecord) -> Job {
        let at = (self.queue.number, record.partition, record.offset.0);
        // A value that is no number gets the id 0. No writer uses that id, so the check of the
        // history reports the record as wrong.
        (at, number(record.value.as_deref()).unwrap_or_default(), number(record.key.as_deref()))
    }

    fn new_rng(&self) -> Seeded {
        self.world.new_rng(self.world.new_process())
    }

    /// Microseconds from the start of the workload to `instant`.
    fn time(&self, instant: Instant) -> u64 {
        instant.duration_since(self.share.begun).as_micros() as u64
    }

    fn now(&self) -> u64 {
        self.time(Instant::now())
    }

    fn record(&self, event: &Event) {
        self.world.recorder.event(SHARE, event);
    }

    /// Records that the run reached a rare state, for the report's coverage counts.
    fn record_reached(&self, state: &str) {
        self.world.recorder.fault(REACHED, state, true);
    }

    /// Waits after an error. False once the run is over.
    async fn back_off(&self) -> bool {
        tokio::time::sleep(RETRY_BACKOFF).await;
        !self.world.is_over()
    }
}

/// Some job ids are planned to fail on every worker. Returns the acknowledgement that fails such a
/// job, and `None` for other jobs. A redriven copy (`is_original` is false) never fails this way.
/// Many jobs fail, so that crashes often coincide with the writing of dead letters.
fn planned_failure_ack((_, id, _): Job, is_original: bool) -> Option<Ack> {
    match id % 50 {
        0 if is_original => Some(Ack::Release),
        1..=6 if is_original => Some(Ack::Reject),
        _ => None,
    }
}

fn number<T: std::str::FromStr>(text: Option<&[u8]>) -> Option<T> {
    std::str::from_utf8(text?).ok()?.parse().ok()
}
