//! Writes a topic's setting again and again, and reads it from every node. Its value must not
//! regress on any node, but nodes may lag. Between faults the writer pauses and every node must
//! return the last value, because a later write would hide a lost one.
//!
//! The same request sets a second setting for odd values and deletes it for even ones. Both changes
//! must apply, or neither.

use super::final_phase::PROPAGATION_MAX;
use super::options::RETRY_BACKOFF;
use super::{Workload, World};
use crate::history::{Action, Kind, Process, Register};
use purlin_base::protocol::ErrorCode;
use purlin_base::types::NodeId;
use purlin_client_core::admin::{ConfigChange, Resource};
use purlin_client_core::requests::{TOPIC_RESOURCE, check, describe_configs};
use purlin_client_core::{Cluster, Error};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// A setting that takes any large number and changes nothing for a run.
const SETTING: &str = "retention.ms";

/// The second setting, which is set for odd values and deleted for even ones. Its default differs
/// from every value that a run writes.
const COMPANION_SETTING: &str = "max.compaction.lag.ms";

/// Added to a value that is read if the two settings disagree. The run's checker then sees a value
/// that nobody wrote, and reports it.
const TORN_FLAG: u64 = 1 << 40;

/// Added to each value, so that the retention is too long to delete anything.
const BASE: u64 = 1_000_000_000_000;

/// The name under which the history tracks the setting: as `node` sees it, or for the whole
/// cluster.
fn register(node: Option<i32>) -> Register {
    Register { name: SETTING.to_owned(), node }
}

/// Writes until the run is over.
pub(super) async fn write(world: Arc<World>) {
    let process = world.new_process();
    let resource = Resource::Topic(world.settings_topic());
    let mut value = 0;
    while !world.is_over() {
        let Ok(admin) = world.admin("torture-settings").await else {
            tokio::time::sleep(RETRY_BACKOFF).await;
            continue;
        };
        let mut error = None;
        while error.is_none() && !world.is_over() {
            // The gate is closed while `check_settings_propagated` pauses the writer.
            if !world.write_gate.begin() {
                tokio::time::sleep(RETRY_BACKOFF).await;
                continue;
            }
            value += 1;
            let action = Action::Write(register(None), value);
            world.recorder.record_entry(process, Kind::Invoke, action.clone(), None);
            let set = |name: &str| ConfigChange::Set(name.to_owned(), (BASE + value).to_string());
            let second = match value % 2 {
                1 => set(COMPANION_SETTING),
                _ => ConfigChange::Delete(COMPANION_SETTING.to_owned()),
            };
            let result = admin.alter_configs(&resource, &[set(SETTING), second], false).await;
            error = result.err().map(|error| error.to_string());
            if error.is_none() {
                world.mark_succeeded(Workload::Metadata);
                world.write_gate.acknowledged.store(value, Ordering::SeqCst);
            }
            world.recorder.end(process, action, error.clone());
            world.write_gate.end();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Reads from each node in turn until the run is over.
pub(super) async fn read(world: Arc<World>) {
    let process = world.new_process();
    while !world.is_over() {
        let Ok(cluster) = world.cluster("torture-settings").await else {
            tokio::time::sleep(RETRY_BACKOFF).await;
            continue;
        };
        for node in cluster.snapshot().brokers.into_keys() {
            let read = |value: Option<_>| Action::Read(register(Some(node.0)), value.flatten());
            // The error is ignored, because `recorder.query` has already recorded it in the
            // history.
            let _ = world.recorder.query(process, read, query(&world, &cluster, node)).await;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Pauses the writer, and asks every node for the value that was written last. Call it only while
/// no fault is active.
pub(crate) async fn check_settings_propagated(world: &World) {
    if !world.load.workloads.contains(&Workload::Metadata) {
        return;
    }
    let until = Instant::now() + PROPAGATION_MAX;
    world.write_gate.is_paused.store(true, Ordering::SeqCst);
    while world.write_gate.is_writing.load(Ordering::SeqCst) && Instant::now() < until {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    // An error is ignored, because every node is asked again at the end of the run.
    let _ = read_back(world, world.new_process()).await;
    world.write_gate.is_paused.store(false, Ordering::SeqCst);
}

/// Records each node's value, after waiting a limited time for it to reach the newest value that
/// was acknowledged or that any node has.
///
/// # Errors
/// When a node does not answer.
pub(super) async fn read_back(world: &World, process: Process) -> Result<(), Error> {
    let cluster = world.cluster("torture-end").await?;
    let nodes: Vec<NodeId> = cluster.snapshot().brokers.keys().copied().collect();
    let mut newest_value = Some(world.write_gate.acknowledged.load(Ordering::SeqCst))
        .filter(|newest_value| *newest_value > 0);
    for node in &nodes {
        newest_value = newest_value.max(query(world, &cluster, *node).await?);
    }
    let until = Instant::now() + PROPAGATION_MAX;
    for node in nodes {
        let mut value = query(world, &cluster, node).await?;
        while value < newest_value && Instant::now() < until {
            tokio::time::sleep(RETRY_BACKOFF).await;
            value = query(world, &cluster, node).await?;
        }
        world.recorder.read(process, register(None), value);
    }
    Ok(())
}

/// Reads the value from one node. Returns `None` if it was never written.
async fn query(world: &World, cluster: &Cluster, node: NodeId) -> Result<Option<u64>, Error> {
    let topic = world.settings_topic();
    let request = describe_configs(TOPIC_RESOURCE, &[&topic], Some(&[SETTING, COMPANION_SETTING]));
    let response = cluster.broker(node).await?.call(&request).await?;
    let missing = || Error::refused("the setting", ErrorCode::UnknownServerError, None);
    let result = response.results.first().ok_or_else(missing)?;
    check(result.error_code, "the setting")?;
    let value_of = |name: &str| {
        let config = result.configs.iter().find(|config| &*config.name == name)?;
        let value = config.value.as_deref()?.parse::<u64>().ok()?.checked_sub(BASE)?;
        Some(value).filter(|value| *value < TORN_FLAG)
    };
    let first = value_of(SETTING);
    let second = value_of(COMPANION_SETTING);
    let is_consistent = |value: u64| second == (value % 2 == 1).then_some(value);
    Ok(first.map(|value| if is_consistent(value) { value } else { value + TORN_FLAG }))
}
