//! The final phase of a run, which writes to every partition and reads every record back.
//!
//! A key is the number by which the torture run's history identifies a partition.

use super::driver::Sender;
use super::options::{CLIENT_TIMEOUT_MS, RETRY_BACKOFF, producer_options};
use super::queue::{append_records, consumer_options, send};
use super::{Workload, World, compact, metadata, retry_until, state, topics};
use crate::history::{Action, Assign, Key, Kind, Process, Step};
use purlin_client_core::consumer::{Isolation, OffsetQuery, list_offsets};
use purlin_client_core::{Consumer, Error, Producer, StartAt};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// How long reading everything back may make no progress.
const STALL_MAX: Duration = Duration::from_secs(30);

/// How long every node may take to learn the last value of a setting, or of a topic.
pub(super) const PROPAGATION_MAX: Duration = Duration::from_secs(30);

/// Writes to every key, with retries for up to `timeout`. Returns whether all accepted a write.
pub(crate) async fn write_all(world: &Arc<World>, timeout: Duration) -> bool {
    let until = Instant::now() + timeout;
    let all = world.all_keys().into_iter().map(|key| write_one(world, key, until));
    // The state workload has its own writer, which must succeed too.
    let state_written = async {
        match state::StateWorkload::of(world) {
            Some(run) => run.writer().write_everywhere(until).await,
            None => true,
        }
    };
    let (all, state_written) = tokio::join!(futures::future::join_all(all), state_written);
    state_written && all.into_iter().all(|written| written)
}

/// Writes one record, with a new client for each attempt. True if one was acknowledged.
pub(super) async fn write_one(world: &World, key: Key, until: Instant) -> bool {
    for attempt in (key.0 as usize..).take_while(|_| Instant::now() < until) {
        // A "process" is the number by which the history identifies one client.
        let process = world.new_process();
        let sender = match world.cluster_via(attempt, "torture-end").await {
            Ok(cluster) => Producer::start(cluster, producer_options(CLIENT_TIMEOUT_MS)).await,
            Err(error) => Err(error),
        };
        let value = world.next_value(key);
        match sender.map(Sender::Native) {
            Ok(sender) if send(world, process, &sender, vec![(key, value)]).await => return true,
            Ok(_) => {}
            Err(error) => {
                // The failed send is recorded, so that the checker knows that this key was tried.
                let step = Step::Send { key, value, offset: None };
                let action = Action::Steps(vec![step]);
                world.recorder.record_entry(process, Kind::Invoke, action.clone(), None);
                world.recorder.record_entry(process, Kind::Fail, action, Some(error.to_string()));
            }
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
    false
}

/// Reads every key from its first offset to its end. After an error it starts again, for up to
/// `timeout`.
///
/// # Errors
/// When the reads still fail after `timeout`.
pub(crate) async fn read_all(world: &Arc<World>, timeout: Duration) -> Result<(), Error> {
    retry_until(Instant::now() + timeout, RETRY_BACKOFF, || read_all_once(world)).await
}

async fn read_all_once(world: &Arc<World>) -> Result<(), Error> {
    let process = world.new_process();
    let keys = world.all_keys();
    let assign = Action::Assign(Assign { keys, from_start: true });
    world.recorder.record_entry(process, Kind::Invoke, assign.clone(), None);
    let consumer = consumer_to_current_end(world, &world.all_topics()).await;
    world.recorder.end(process, assign, consumer.as_ref().err().map(Error::to_string));
    let mut consumer = consumer?;
    loop {
        world.recorder.record_entry(process, Kind::Invoke, empty_poll(), None);
        let mut seen = BTreeMap::new();
        let result = read_some(world, &mut consumer, &mut seen).await;
        let error = result.as_ref().err().map(Error::to_string);
        world.recorder.end(process, Action::Steps(vec![Step::Poll(seen)]), error);
        if !result? {
            return Ok(());
        }
    }
}

fn empty_poll() -> Action {
    Action::Steps(vec![Step::Poll(BTreeMap::new())])
}

/// A reader of whole partitions, up to where they end now.
async fn consumer_to_current_end(world: &World, topics: &[String]) -> Result<Consumer, Error> {
    let cluster = world.cluster("torture-end").await?;
    let mut consumer = Consumer::new(cluster.clone(), consumer_options());
    let partitions = &Vec::from_iter(0..i32::try_from(world.load.partitions).unwrap_or_default());
    for topic in topics {
        consumer.assign(topic, partitions, StartAt::Earliest).await?;
        let ends =
            |isolation| list_offsets(&cluster, topic, partitions, OffsetQuery::Latest, isolation);
        let high_watermarks = ends(Isolation::ReadUncommitted).await?;
        for (partition, end) in ends(Isolation::ReadCommitted).await? {
            // An open transaction fails this attempt, and the caller retries. A commit's markers
            // are written only after a while, and an abandoned transaction has to time out.
            if high_watermarks.get(&partition).is_some_and(|mark| end < *mark) {
                return Err(Error::Settings(format!(
                    "a transaction is still open at offset {end} of {topic}-{partition}"
                )));
            }
            consumer.stop_at(topic, partition, end);
        }
    }
    Ok(consumer)
}

/// Reads the batches that are ready. Returns whether more may follow.
async fn read_some(
    world: &World,
    consumer: &mut Consumer,
    seen: &mut BTreeMap<Key, Vec<(i64, u64)>>,
) -> Result<bool, Error> {
    loop {
        let stalled = || Error::Settings("reading everything back has stalled".to_owned());
        match timeout(STALL_MAX, consumer.next()).await.map_err(|_| stalled())?? {
            Some(batch) => append_records(world, batch, seen)?,
            None => return Ok(false),
        };
        if !consumer.has_ready() {
            return Ok(true);
        }
    }
}

/// Reads the final state of everything that workloads overwrite: the last value of each record key
/// in the compacted topic, and each node's view of the test's topic setting and of which topics
/// exist.
///
/// # Errors
/// When the reads still fail after `timeout`.
pub(crate) async fn read_last_values(world: &Arc<World>, timeout: Duration) -> Result<(), Error> {
    let process = world.new_process();
    if world.load.workloads.contains(&Workload::Compact) {
        retry_until(Instant::now() + timeout, RETRY_BACKOFF, || read_compacted(world, process))
            .await?;
    }
    if world.load.workloads.contains(&Workload::Metadata) {
        retry_until(Instant::now() + timeout, RETRY_BACKOFF, || {
            metadata::read_back(world, process)
        })
        .await?;
        retry_until(Instant::now() + timeout, RETRY_BACKOFF, || topics::read_back(world, process))
            .await?;
    }
    Ok(())
}

async fn read_compacted(world: &World, process: Process) -> Result<(), Error> {
    let mut consumer = consumer_to_current_end(world, &[world.compact_topic()]).await?;
    let mut last: BTreeMap<u64, u64> = BTreeMap::new();
    let stalled = || Error::Settings("reading the compacted topic has stalled".to_owned());
    while let Some(batch) = timeout(STALL_MAX, consumer.next()).await.map_err(|_| stalled())?? {
        for record in batch {
            let record = record?;
            let number = |bytes: Option<&[u8]>| {
                std::str::from_utf8(bytes?).ok()?.trim_end().parse::<u64>().ok()
            };
            if let Some(key) = number(record.key.as_deref()) {
                last.insert(key, number(record.value.as_deref()).unwrap_or_default());
            }
        }
    }
    for key in 0..compact::KEYS {
        // The history models each record key of the compacted topic as a register with one value.
        let register = compact::register(key);
        let value = last.get(&key).copied();
        world.recorder.read(process, register, value);
    }
    Ok(())
}
