//! Calls between nodes about mirrors.

use super::api::{Readiness, Scope, Verification};
use super::logs::{self, End};
use super::site::Size;
use super::{Node, Result, Task, director, fail, groups, pace, readiness, sizes, status, verify};
use crate::limits::{COMMAND_TIMEOUT, RETRY_TIMEOUT, STALL_TIMEOUT};
use futures::future::join_all;
use purlin_base::env::spawn;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{LeaderEpoch, NodeId, Offset};
use purlin_coordinator::group::GroupType;
use purlin_metadata::state::Topic;
use purlin_metadata::state::mirror::PartitionId;
use purlin_rpc::{Declined, Message, Payload, Request, Service};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Call {
    Status(Reply<status::Board>),
    Sync(Reply<Vec<String>>),
    Ends {
        led: Vec<(PartitionId, LeaderEpoch)>,
        aborts: bool,
        reply: Reply<Vec<(PartitionId, End)>>,
    },
    Group(groups::Copy, Reply<Option<String>>),
    Verify(i32, Vec<PartitionId>, Reply<Verification>),
    Sizes(Vec<(PartitionId, Offset)>, Reply<Vec<(PartitionId, Size)>>),
    Held(Reply<bool>),
    Items(Scope, Reply<Readiness>),
    TypedGroup(groups::Copy, GroupType, Reply<Option<String>>),
}

type Reply<T> = purlin_rpc::Reply<Result<T>>;

/// A call, after the name of its mirror.
#[derive(Serialize, Deserialize)]
struct Named(String, Call);

impl Message for Named {
    const SERVICE: Service = Service::Mirror;

    fn limit(&self) -> Duration {
        match self.1 {
            Call::Sync(_) => COMMAND_TIMEOUT,
            Call::Group(..) | Call::TypedGroup(..) => STALL_TIMEOUT,
            Call::Status(_) | Call::Items(..) => Duration::from_secs(2),
            _ => RETRY_TIMEOUT,
        }
    }
}

/// Calls any node, also this one.
pub(super) async fn call<T: DeserializeOwned>(
    task: &Task,
    node: NodeId,
    call: impl FnOnce(Reply<T>) -> Call,
) -> Result<T> {
    let request = Request::new(|reply| Named(task.name.clone(), call(reply)));
    let response = match node == task.node.host.node {
        true => request.serve_by(async |request| serve_peer(&task.node, &request).await.ok()).await,
        false => task.node.host.peers.call(node, request).await.ok(),
    };
    response.unwrap_or_else(|| fail(format!("node {node} does not respond")))
}

pub async fn serve_peer(node: &Arc<Node>, request: &Payload) -> Result<Payload, Declined> {
    let named: Named = request.decode()?;
    node.host.peers.serve(named.limit(), respond(Task::new(node, &named.0), named.1)).await
}

fn respond(task: Task, call: Call) -> futures::future::BoxFuture<'static, Option<Payload>> {
    Box::pin(async move {
        Some(match call {
            Call::Status(reply) => reply.with(&Ok(status::local(&task))),
            Call::Sync(reply) => reply.with(&director::sync_now(&task).await),
            Call::Ends { led, aborts, reply } => {
                let read = move || {
                    Vec::from_iter(led.into_iter().filter_map(|(partition_id, epoch)| {
                        Some((partition_id, logs::end(&task.node, partition_id, epoch, aborts)?))
                    }))
                };
                reply.with(&Ok(spawn::blocking("mirror", read).await?))
            }
            Call::Sizes(starts, reply) => reply
                .with(&spawn::blocking("mirror", move || sizes::led(&task.node, starts)).await?),
            Call::Held(reply) => reply.with(&Ok(pace::is_held(&task))),
            Call::Group(copy, reply) => reply.with(&groups::store(&task, copy, None).await),
            Call::TypedGroup(copy, group_type, reply) => {
                reply.with(&groups::store(&task, copy, Some(group_type)).await)
            }
            Call::Items(scope, reply) => reply.with(&Ok(readiness::local(&task, &scope))),
            Call::Verify(id, partition_ids, reply) => {
                reply.with(&verify::poll(&task, id, partition_ids))
            }
        })
    })
}

/// The ends of the partitions whose leaders respond in the epochs that `topics` have. If it
/// `aborts`, they first abort their open transactions.
pub(super) async fn ends(
    task: &Task,
    topics: &[Topic],
    aborts: bool,
) -> BTreeMap<PartitionId, End> {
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
    let requests = by_leader
        .into_iter()
        .map(|(node, led)| call(task, node, move |reply| Call::Ends { led, aborts, reply }));
    join_all(requests).await.into_iter().flatten().flatten().collect_tree()
}
