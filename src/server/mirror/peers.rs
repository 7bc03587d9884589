//! Calls between nodes about mirrors. They need `Feature::Mirrors`.

use super::logs::{self, End};
use super::{Node, Result, Task, director, fail, groups, status, verify};
use crate::env::spawn;
use crate::limits::mirror::{COMMAND_TIMEOUT, RETRY_TIMEOUT, STALL_TIMEOUT};
use crate::metadata::state::Topic;
use crate::metadata::state::mirror::Place;
use crate::rpc::{Declined, Payload};
use crate::types::{LeaderEpoch, NodeId};
use futures::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Call {
    Status,
    Sync,
    Ends { led: Vec<(Place, LeaderEpoch)>, aborts: bool },
    Group(groups::Copy),
    Verify(i32, Vec<Place>),
}

impl Call {
    fn limit(&self) -> Duration {
        match self {
            Self::Sync => COMMAND_TIMEOUT,
            Self::Group(_) => STALL_TIMEOUT,
            Self::Status => Duration::from_secs(2),
            _ => RETRY_TIMEOUT,
        }
    }
}

pub(super) async fn call<T: DeserializeOwned>(task: &Task, node: NodeId, call: Call) -> Result<T> {
    exchange(task, node, call)
        .await
        .and_then(|it| it.decode().ok())
        .unwrap_or_else(|| fail(format!("node {node} does not respond")))
}

async fn exchange(task: &Task, node: NodeId, call: Call) -> Option<Payload> {
    let host = &task.node.host;
    if node == host.id {
        return serve(task.clone(), call).await;
    }
    let peer = host.pool.control(node, &task.node.image().broker(node)?.rpc);
    let (request, limit) = (Payload::encode(&(&task.name, &call)), call.limit());
    spawn::run_on(
        &host.control,
        "mirror call",
        async move { peer.mirror(request, limit).await.ok() },
    )
    .await?
}

pub(crate) async fn serve_peer(node: &Arc<Node>, request: &Payload) -> Result<Payload, Declined> {
    let (name, call): (String, Call) = request.decode()?;
    serve(Task::new(node, &name), call)
        .await
        .ok_or_else(|| Declined("the call was not completed".to_owned()))
}

async fn serve(task: Task, call: Call) -> Option<Payload> {
    let data = task.node.host.data.clone();
    spawn::run_on(&data, "mirror call", async { timeout(call.limit(), respond(task, call)).await })
        .await?
        .ok()?
}

fn respond(task: Task, call: Call) -> futures::future::BoxFuture<'static, Option<Payload>> {
    Box::pin(async move {
        Some(match call {
            Call::Status => Payload::encode(&Result::<_>::Ok(status::local(&task))),
            Call::Sync => Payload::encode(&director::sync_now(&task).await),
            Call::Ends { led, aborts } => {
                let read = move || {
                    Vec::from_iter(led.into_iter().filter_map(|(place, epoch)| {
                        Some((place, logs::end(&task.node, place, epoch, aborts)?))
                    }))
                };
                Payload::encode(&Result::<_>::Ok(spawn::blocking("mirror", read).await?))
            }
            Call::Group(copy) => Payload::encode(&groups::store(&task, copy).await),
            Call::Verify(id, places) => Payload::encode(&verify::poll(&task, id, places)),
        })
    })
}

/// The ends of the partitions whose leaders respond in the epochs that `topics` have. If it
/// `aborts`, they first abort their open transactions.
pub(super) async fn ends(task: &Task, topics: &[Topic], aborts: bool) -> BTreeMap<Place, End> {
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    for topic in topics {
        for (index, decided) in topic.partitions() {
            if let Some(leader) = decided.leader {
                by_leader
                    .entry(leader)
                    .or_default()
                    .push(((topic.id, index), decided.leader_epoch));
            }
        }
    }
    let asked = by_leader
        .into_iter()
        .map(|(node, led)| call::<Vec<(Place, End)>>(task, node, Call::Ends { led, aborts }));
    join_all(asked).await.into_iter().flatten().flatten().collect()
}
