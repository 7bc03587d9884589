//! The consumers of `purlin bench`. Each group reads the whole topic, and divides its partitions
//! among its members by manual assignment. The backlog is the records that are written before the
//! readers start.

use super::error::Error;
use super::meter::Meter;
use super::options::{Options, Target};
use super::payload;
use super::seen::SeenRecords;
use purlin_base::env::shutdown::{Shutdown, Trigger, channel};
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_client_core::{Consumer, Error as ClientError, StartAt};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// How long the groups may read nothing at the end of a run, before the unread records count as
/// missing.
const STALL_MAX: Duration = Duration::from_secs(10);

/// How often the groups' progress is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What all members of a group have read of the run.
#[derive(Debug, Default)]
struct Group(Mutex<SeenRecords>);

/// What the readers of a run found in the end, all groups together.
#[derive(Debug, Default)]
pub(super) struct ReadResult {
    /// Records that were acknowledged and not read.
    pub(super) missing: u64,
    /// Records that were read again, at another offset.
    pub(super) repeated: u64,
    /// The error of the first reader that failed.
    pub(super) error: Option<ClientError>,
}

/// All readers of a run.
pub(super) struct Readers {
    groups: Vec<Arc<Group>>,
    tasks: Vec<JoinHandle<Option<Result<(), ClientError>>>>,
    /// Tells the readers to stop.
    trigger: Trigger,
}

impl Readers {
    /// Starts the readers at `start`, whose offsets are looked up before this returns.
    pub(super) async fn start(
        cluster: &Target,
        options: &Options,
        topic: &str,
        meter: &Arc<Meter>,
        start: StartAt,
    ) -> Result<Self, Error> {
        let (trigger, shutdown) = channel();
        let mut readers = Self { groups: Vec::new(), tasks: Vec::new(), trigger };
        for _ in 0..options.groups {
            let group = Arc::new(Group::default());
            for member in 0..options.consumers {
                let cluster = cluster.connect().await?;
                let count = cluster.require_topic(topic).await?.partitions.len();
                let all = 0..i32::try_from(count).unwrap_or(i32::MAX);
                let step = usize::try_from(options.consumers).unwrap_or(usize::MAX);
                let share: Vec<i32> = all.skip(member as usize).step_by(step).collect();
                if share.is_empty() {
                    // A member without partitions is not started, because assigning an empty list
                    // would assign every partition.
                    continue;
                }
                let mut consumer = Consumer::new(cluster, options.consumer.clone());
                consumer.assign(topic, &share, start).await?;
                let reading =
                    read_until_stopped(consumer, meter.clone(), group.clone(), shutdown.clone());
                readers.tasks.push(spawn::spawn("bench reader", reading));
            }
            readers.groups.push(group);
        }
        Ok(readers)
    }

    /// How many members there are.
    pub(super) fn count(&self) -> usize {
        self.tasks.len()
    }

    /// Whether every group has read the `records` records of the backlog.
    pub(super) fn have_caught_up(&self, meter: &Meter, records: u64) -> bool {
        self.groups.iter().all(|group| group.0.lock().records_of(meter.backlog_run_id()) >= records)
    }

    /// Whether every group has read `records` records, including those of the backlog.
    fn have_read(&self, records: u64) -> bool {
        self.groups.iter().all(|group| group.0.lock().records >= records)
    }

    /// Waits until every group has read `records` records or has stalled, and stops the readers.
    pub(super) async fn finish(self, records: u64) -> ReadResult {
        let sum = || self.groups.iter().map(|group| group.0.lock().records).sum::<u64>();
        let mut before = sum();
        let mut since = Instant::now();
        while !self.have_read(records) && since.elapsed() < STALL_MAX {
            tokio::time::sleep(POLL_INTERVAL).await;
            let now = sum();
            if now != before {
                (before, since) = (now, Instant::now());
            }
        }
        self.trigger.begin();
        let mut read_result = ReadResult::default();
        for task in self.tasks {
            if let Ok(Some(result)) = task.await {
                read_result.error = read_result.error.or(result.err());
            }
        }
        for group in &self.groups {
            let seen = group.0.lock();
            read_result.missing += records.saturating_sub(seen.records);
            read_result.repeated += seen.repeated;
        }
        read_result
    }
}

/// Reads until the shutdown, and counts this run's records in `meter` and `group`.
async fn read_until_stopped(
    mut consumer: Consumer,
    meter: Arc<Meter>,
    group: Arc<Group>,
    mut shutdown: Shutdown,
) -> Result<(), ClientError> {
    loop {
        // Decoding and copying responses is the client's own work, and does not count as waiting.
        let begun = (!consumer.has_ready()).then(|| (meter.now_ns(), consumer.taking_in_ns()));
        let batch = tokio::select! {
            batch = consumer.next() => batch?,
            () = shutdown.wait() => return Ok(()),
        };
        let Some(batch) = batch else { return Ok(()) };
        if let Some((since_ns, before_ns)) = begun {
            let own_ns = consumer.taking_in_ns().saturating_sub(before_ns);
            meter.add_read_wait((meter.now_ns() - since_ns).saturating_sub(own_ns));
        }
        // A head is the header at the start of a value, which identifies the run and the record.
        let mut heads = Vec::new();
        let mut bytes = 0;
        for record in batch {
            let Some(value) = record?.value else { continue };
            let is_ours = |run| run == meter.run || run == meter.backlog_run_id();
            let Some(head) = payload::head(&value).filter(|head| is_ours(head.run)) else {
                continue;
            };
            heads.push(head);
            bytes += value.len() as u64;
            if head.run == meter.run && meter.is_timed(head.number) {
                meter.arrived(head.due_ns);
            }
        }
        meter.count_read(heads.len() as u64, bytes);
        let mut seen = group.0.lock();
        heads.iter().for_each(|head| seen.add(head));
    }
}
