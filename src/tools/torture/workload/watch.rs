//! Background clients of a torture run. They poll high watermarks and committed offsets, which must
//! not regress, and partition leaders, which the report draws. A key is the number of a partition
//! in the run's history.

use super::World;
use super::options::RETRY_BACKOFF;
use super::tier::LATEST;
use super::world::by_key;
use crate::history::{Action, Key, LogOffset, Offsets, Watermark};
use crate::note::Note;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::{LeaderEpoch, NodeId};
use purlin_client_core::{Cluster, Error, requests};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The pause between two requests for a high watermark.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How often the leaders are polled.
const LEADERS_EVERY: Duration = Duration::from_millis(250);

/// Records each change of a leader of the main topics, and of the controller if `with_controller`
/// is set.
pub(super) async fn leaders(world: Arc<World>, with_controller: bool) {
    let mut client = None;
    let mut newest = BTreeMap::new();
    let mut last_note = None;
    while !world.is_over() {
        let note = match query_leaders(&world, &mut client, &mut newest).await {
            Ok(controller) => Note::Leaders {
                controller: controller.filter(|_| with_controller).map(|id| id.0),
                leaders: newest.values().filter_map(|(_, leader)| Some((*leader)?.0)).collect(),
            },
            Err(_) => Note::Leaders { controller: None, leaders: Vec::new() },
        };
        if last_note.as_ref() != Some(&note) {
            world.recorder.annotate(last_note.insert(note));
        }
        tokio::time::sleep(LEADERS_EVERY).await;
    }
}

/// Updates each key's leader, and returns the controller. After a failure `client` is left empty,
/// so that the next call connects again.
async fn query_leaders(
    world: &World,
    client: &mut Option<Arc<Cluster>>,
    newest: &mut BTreeMap<Key, (LeaderEpoch, Option<NodeId>)>,
) -> Result<Option<NodeId>, Error> {
    let cluster = match client.take() {
        Some(cluster) => cluster,
        None => world.cluster("torture-leaders").await?,
    };
    let topics = world.topics();
    cluster.refresh(Some(&topics.iter().map(String::as_str).collect::<Vec<_>>())).await?;
    let snapshot = client.insert(cluster).snapshot();
    for key in world.keys() {
        let (topic, index) = world.topic_partition(key);
        // A leader with an older epoch is ignored, because a node that is cut off reports leaders
        // that have been replaced.
        if let Some(partition) =
            snapshot.topics.get(&topic).and_then(|topic| topic.partition(index))
            && newest.get(&key).is_none_or(|(epoch, _)| *epoch <= partition.leader_epoch)
        {
            newest.insert(key, (partition.leader_epoch, partition.leader));
        }
    }
    Ok(snapshot.controller)
}

/// Polls each partition's high watermark in turn, and records the responses until the run is over.
pub(super) async fn watermarks(world: Arc<World>) {
    let process = world.new_process();
    let mut cluster = None;
    let keys = world.keys();
    for key in keys.iter().cycle() {
        if world.is_over() {
            return;
        }
        let client = match &cluster {
            Some(cluster) => Arc::clone(cluster),
            None => match world.cluster("torture-watch").await {
                Ok(connected) => Arc::clone(cluster.insert(connected)),
                Err(_) => {
                    tokio::time::sleep(RETRY_BACKOFF).await;
                    continue;
                }
            },
        };
        let action = |reported| Action::Watermark(Watermark { key: *key, reported });
        if world.recorder.query(process, action, query(&world, &client, *key)).await.is_err() {
            let (topic, _) = world.topic_partition(*key);
            // The refresh sends the next request to the current leader.
            let _ = client.refresh(Some(&[&topic])).await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Asks the partition's leader for its leader epoch and high watermark.
async fn query(world: &World, cluster: &Cluster, key: Key) -> Result<(i32, LogOffset), Error> {
    let (topic, partition) = world.topic_partition(key);
    cluster.require_topic(&topic).await?;
    let no_leader = || Error::refused("the leader", ErrorCode::LeaderNotAvailable, None);
    let (leader, _) = cluster.leader(&topic, partition).ok_or_else(no_leader)?;
    let request = requests::list_offsets(&[(&topic, partition, LeaderEpoch::NONE)], LATEST, 0);
    let response = cluster.broker(leader).await?.call(&request).await?;
    let row =
        response.topics.first().and_then(|topic| topic.partitions.first()).ok_or_else(no_leader)?;
    requests::check(row.error_code, "the high watermark")?;
    Ok((row.leader_epoch.0, row.offset.0))
}

/// Polls the group's committed offsets, and records the responses until the run is over.
pub(super) async fn committed(world: Arc<World>) {
    let process = world.new_process();
    let group = world.group();
    while !world.is_over() {
        tokio::time::sleep(10 * POLL_INTERVAL).await;
        let Ok(admin) = world.admin("torture-watch").await else { continue };
        // A new client connects after 20 requests, so that other nodes are asked too.
        for _ in 0..20 {
            let querying = async {
                let rows = admin.committed(&group).await?.into_iter();
                Ok(by_key(
                    &world,
                    rows.map(|(topic_partition, row)| (topic_partition, row.offset.0)),
                ))
            };
            let action = |all: Option<_>| {
                Action::Committed(Offsets {
                    group: group.clone(),
                    offsets: all.unwrap_or_default(),
                })
            };
            if world.recorder.query(process, action, querying).await.is_err() {
                break;
            }
            if world.is_over() {
                return;
            }
            tokio::time::sleep(10 * POLL_INTERVAL).await;
        }
    }
}
