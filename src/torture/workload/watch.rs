//! Questions beside the load, whose answers must not go back.

use super::tier::LATEST;
use super::{REST, World, by_key};
use crate::client::{Cluster, Error, requests};
use crate::protocol::ErrorCode;
use crate::torture::history::{Action, Key, LogOffset, Offsets, Watermark};
use crate::types::LeaderEpoch;
use std::sync::Arc;
use std::time::Duration;

/// Between two questions.
const ASK_EVERY: Duration = Duration::from_millis(20);

/// Asks leaders for high watermarks, in turn.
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
                Ok(made) => Arc::clone(cluster.insert(made)),
                Err(_) => {
                    tokio::time::sleep(REST).await;
                    continue;
                }
            },
        };
        let action = |told| Action::Watermark(Watermark { key: *key, told });
        if world.recorder.ask(process, action, ask(&world, &client, *key)).await.is_err() {
            let (topic, _) = world.place(*key);
            // The next question goes to whoever leads by then.
            let _ = client.refresh(Some(&[&topic])).await;
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

async fn ask(world: &World, cluster: &Cluster, key: Key) -> Result<(i32, LogOffset), Error> {
    let (topic, partition) = world.place(key);
    cluster.require_topic(&topic).await?;
    let closed = || Error::refused("the leader", ErrorCode::LeaderNotAvailable, None);
    let (leader, _) = cluster.leader(&topic, partition).ok_or_else(closed)?;
    let request = requests::list_offsets(&[(&topic, partition, LeaderEpoch::NONE)], LATEST, 0);
    let answer = cluster.broker(leader).await?.call(&request).await?;
    let row =
        answer.topics.first().and_then(|topic| topic.partitions.first()).ok_or_else(closed)?;
    requests::check(row.error_code, "the high watermark")?;
    Ok((row.leader_epoch.0, row.offset.0))
}

/// Asks for the group's committed offsets.
pub(super) async fn committed(world: Arc<World>) {
    let process = world.new_process();
    let group = world.group();
    while !world.is_over() {
        tokio::time::sleep(10 * ASK_EVERY).await;
        let Ok(admin) = world.admin("torture-watch").await else { continue };
        // Anew for each connection, so that every node gets asked.
        for _ in 0..20 {
            let asking = async {
                let rows = admin.committed(&group).await?.into_iter();
                Ok(by_key(&world, rows.map(|(place, row)| (place, row.offset.0))))
            };
            let action = |all: Option<_>| {
                Action::Committed(Offsets {
                    group: group.clone(),
                    offsets: all.unwrap_or_default(),
                })
            };
            if world.recorder.ask(process, action, asking).await.is_err() {
                break;
            }
            if world.is_over() {
                return;
            }
            tokio::time::sleep(10 * ASK_EVERY).await;
        }
    }
}
