//! The torture workload `compact`, which overwrites a few record keys in a compacted topic. The set
//! of keys being written rotates, so that a key rests for long enough that its last value goes
//! through compaction too. The run's recorded history models each key as a register, a variable
//! that must hold its last written value in the end.

use super::options::{RETRY_BACKOFF, producer_options};
use super::{Workload, World};
use crate::history::{Action, Kind, Process, Register};
use bytes::Bytes;
use purlin_client_core::{Producer, ProducerRecord};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The number of record keys.
pub(super) const KEYS: u64 = 200;

/// The number of records in flight at once, each with another key.
const BURST: u64 = 50;

/// How long one set of keys is written before the workload rotates to the next set.
const KEY_ROTATION_PERIOD: Duration = Duration::from_secs(3);

/// The size of a record's value, which is large enough for segments to fill within a run.
const VALUE_BYTES: usize = 2_000;

/// The register of a record key.
pub(super) fn register(key: u64) -> Register {
    Register { name: format!("record {key}"), node: None }
}

/// Writes bursts of records until the run is over.
pub(super) async fn run(world: Arc<World>) {
    let process = world.new_process();
    let mut written: BTreeMap<u64, u64> = BTreeMap::new();
    let begun = Instant::now();
    while !world.is_over() {
        let Ok(cluster) = world.cluster("torture-compact").await else {
            tokio::time::sleep(RETRY_BACKOFF).await;
            continue;
        };
        let Ok(producer) = Producer::start(cluster, producer_options(8_000)).await else {
            continue;
        };
        let mut rng = world.new_rng(process);
        while !world.is_over() {
            let rotations = begun.elapsed().as_millis() / KEY_ROTATION_PERIOD.as_millis();
            let first = u64::try_from(rotations).unwrap_or_default() * BURST + rng.below(BURST);
            let keys = (first..first + BURST).map(|key| key % KEYS);
            write(&world, process, &producer, keys, &mut written).await;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

/// Writes the next value to each of `keys`, and records the outcomes. `written` has the last value
/// that was sent for each key.
async fn write(
    world: &World,
    process: Process,
    producer: &Producer,
    keys: impl Iterator<Item = u64>,
    written: &mut BTreeMap<u64, u64>,
) {
    let topic: Arc<str> = Arc::from(world.compact_topic());
    let mut in_flight = Vec::new();
    for key in keys {
        let value = written.entry(key).or_default();
        *value += 1;
        let action = Action::Write(register(key), *value);
        world.recorder.record_entry(process, Kind::Invoke, action.clone(), None);
        let record = ProducerRecord {
            partition: i32::try_from(key % u64::from(world.load.partitions)).ok(),
            key: Some(Bytes::from(key.to_string())),
            ..ProducerRecord::new(topic.clone(), format!("{value:<VALUE_BYTES$}"))
        };
        in_flight.push((action, producer.send(record).await));
    }
    for (action, sent) in in_flight {
        let (kind, error) = match sent {
            Ok(delivery) => match delivery.wait().await {
                Ok(_) => {
                    world.mark_succeeded(Workload::Compact);
                    (Kind::Ok, None)
                }
                Err(error) => (Kind::Info, Some(error)),
            },
            Err(error) => (Kind::Fail, Some(error)),
        };
        world.recorder.record_entry(process, kind, action, error.map(|error| error.to_string()));
    }
}
