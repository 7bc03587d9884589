//! Creates and deletes topics, and asks every node whether they exist. On each node a topic must
//! appear once and disappear once.
//!
//! The torture run's history models each topic as a register: a named variable to which a creation
//! or a deletion writes, and which each query of a node reads.

use super::World;
use super::final_phase::PROPAGATION_MAX;
use super::options::RETRY_BACKOFF;
use crate::history::{Action, Kind, Op, Process, Register};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::NodeId;
use purlin_client_core::admin::NewTopic;
use purlin_client_core::{Admin, Cluster, Error, requests};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The values of a topic's register.
const CREATED: u64 = 1;
const DELETED: u64 = 2;

/// How many topics exist at one time.
const LIVE_TOPICS: usize = 4;

/// The pause between two changes, and between two rounds of reads.
const PAUSE: Duration = Duration::from_millis(200);

/// What the names of these registers begin with.
const REGISTER: &str = "topic ";

fn prefix(world: &World) -> String {
    format!("{}-topic-", world.name)
}

fn name(world: &World, number: u64) -> String {
    format!("{}{number}", prefix(world))
}

/// The register of topic `number`. `node` is the node whose view is read, if the read concerns one.
fn register(number: u64, node: Option<i32>) -> Register {
    Register { name: format!("{REGISTER}{number}"), node }
}

/// Creates and deletes topics until the run is over.
pub(super) async fn write(world: Arc<World>) {
    let process = world.new_process();
    let mut existing = VecDeque::new();
    while !world.is_over() {
        let Ok(admin) = world.admin("torture-topics").await else {
            tokio::time::sleep(RETRY_BACKOFF).await;
            continue;
        };
        let mut succeeded = true;
        while succeeded && !world.is_over() {
            // If a creation returns an error, the topic may still appear later. Such a topic is
            // never changed again.
            let number = world.topics_created.load(Ordering::Relaxed) + 1;
            succeeded = change(&world, process, &admin, number, CREATED).await;
            world.topics_created.store(number, Ordering::Relaxed);
            existing.extend(succeeded.then_some(number));
            if existing.len() > LIVE_TOPICS
                && succeeded
                && let Some(number) = existing.pop_front()
            {
                world.topics_deleted.store(number, Ordering::SeqCst);
                succeeded = change(&world, process, &admin, number, DELETED).await;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Creates or deletes a topic, and returns whether that was acknowledged.
async fn change(world: &World, process: Process, admin: &Admin, number: u64, value: u64) -> bool {
    let action = Action::Write(register(number, None), value);
    world.recorder.record_entry(process, Kind::Invoke, action.clone(), None);
    let name = name(world, number);
    let result = if value == CREATED {
        let replication_factor = world.load.replicas;
        let topic = NewTopic { name, partitions: Some(1), replication_factor, configs: Vec::new() };
        admin.create_topic(&topic, false).await.map(drop)
    } else {
        admin.delete_topic(&name).await
    };
    world.recorder.end(process, action, result.as_ref().err().map(Error::to_string));
    result.is_ok()
}

/// Asks each node in turn until the run is over.
pub(super) async fn read(world: Arc<World>) {
    let process = world.new_process();
    // A missing topic counts as deleted only on a node that has shown it before.
    let mut seen: BTreeSet<(NodeId, u64)> = BTreeSet::new();
    while !world.is_over() {
        let Ok(cluster) = world.cluster("torture-topics").await else {
            tokio::time::sleep(RETRY_BACKOFF).await;
            continue;
        };
        let nodes: Vec<NodeId> = cluster.snapshot().brokers.keys().copied().collect();
        let newest = world.topics_created.load(Ordering::Relaxed);
        let numbers = newest.saturating_sub(2 * LIVE_TOPICS as u64) + 1..=newest;
        for (node, number) in
            nodes.iter().flat_map(|node| numbers.clone().map(|number| (*node, number)))
        {
            let querying = async {
                if query(&world, &cluster, node, number).await? {
                    seen.insert((node, number));
                    return Ok(Some(CREATED));
                }
                let may_be_deleted = number <= world.topics_deleted.load(Ordering::SeqCst);
                Ok((may_be_deleted && seen.contains(&(node, number))).then_some(DELETED))
            };
            let read =
                |value: Option<_>| Action::Read(register(number, Some(node.0)), value.flatten());
            if world.recorder.query(process, read, querying).await.is_err() {
                break;
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Whether a node has the topic.
async fn query(world: &World, cluster: &Cluster, node: NodeId, number: u64) -> Result<bool, Error> {
    let request = requests::metadata(Some(&[&name(world, number)]), false);
    let response = cluster.broker(node).await?.call(&request).await?;
    // A node without a quorum lists topics from its last metadata, which may be stale, so its
    // response counts as an error. It marks such a topic by giving it no partitions, or by listing
    // a leader as offline.
    let is_read_only = response.topics.iter().any(|topic| {
        (topic.error_code == ErrorCode::LeaderNotAvailable && topic.partitions.is_empty())
            || topic
                .partitions
                .iter()
                .any(|partition| partition.offline_replicas.contains(&partition.leader_id))
    });
    match response.topics.first().map(|topic| topic.error_code) {
        _ if is_read_only => {
            Err(Error::refused("the topics of a node", ErrorCode::LeaderNotAvailable, None))
        }
        Some(ErrorCode::UnknownTopicOrPartition) => Ok(false),
        // A topic without a leader still exists.
        Some(ErrorCode::None | ErrorCode::LeaderNotAvailable) => Ok(true),
        code => {
            let code = code.unwrap_or(ErrorCode::UnknownServerError);
            Err(Error::refused("the topics of a node", code, None))
        }
    }
}

/// Reads the run's topics from every node, once that node has had time to learn of them. A topic is
/// left out if the outcome of its last change is unknown.
///
/// # Errors
/// When a node does not answer.
pub(super) async fn read_back(world: &World, process: Process) -> Result<(), Error> {
    let last_changes = world.recorder.with_ops(last_changes);
    let cluster = world.cluster("torture-topics").await?;
    let nodes: Vec<NodeId> = cluster.snapshot().brokers.keys().copied().collect();
    for node in nodes {
        let until = Instant::now() + PROPAGATION_MAX;
        let mut existing = all(world, &cluster, node).await?;
        let is_wrong = |existing: &BTreeSet<u64>| {
            last_changes
                .iter()
                .any(|(number, last_change)| existing.contains(number) != (*last_change == CREATED))
        };
        while is_wrong(&existing) && Instant::now() < until {
            tokio::time::sleep(RETRY_BACKOFF).await;
            existing = all(world, &cluster, node).await?;
        }
        for (number, last_change) in &last_changes {
            let value = match (existing.contains(number), *last_change) {
                (true, _) => Some(CREATED),
                (false, DELETED) => Some(DELETED),
                (false, _) => None,
            };
            world.recorder.read(process, register(*number, None), value);
        }
    }
    Ok(())
}

/// The last change (`CREATED` or `DELETED`) of each topic by its number, unless the outcome of that
/// change is unknown.
fn last_changes(ops: &[Op]) -> BTreeMap<u64, u64> {
    let mut last_changes = BTreeMap::new();
    for op in ops.iter().filter(|op| op.kind != Kind::Invoke) {
        let Action::Write(register, value) = &op.action else { continue };
        let number = register.name.strip_prefix(REGISTER).and_then(|number| number.parse().ok());
        let Some(number) = number else { continue };
        if op.kind == Kind::Ok {
            last_changes.insert(number, *value);
        } else {
            last_changes.remove(&number);
        }
    }
    last_changes
}

/// The numbers of the topics that a node has.
async fn all(world: &World, cluster: &Cluster, node: NodeId) -> Result<BTreeSet<u64>, Error> {
    let response = cluster.broker(node).await?.call(&requests::metadata(None, false)).await?;
    let prefix = prefix(world);
    let names = response.topics.iter().filter_map(|topic| topic.name.as_deref());
    Ok(names.filter_map(|name| name.strip_prefix(&prefix)?.parse().ok()).collect_tree())
}
