//! The calls that this cluster's nodes make to each other about a mirror. A *mirror* keeps topics
//! and groups as copies of those of another cluster, its *source*.

use super::Task;
use super::logs::LogEnd;
use super::progress::MirrorProgress;
use crate::api::{Readiness, Scope, Verification};
use crate::error::{Result, fail};
use crate::limits::{COMMAND_TIMEOUT, RETRY_TIMEOUT, STALL_TIMEOUT};
use crate::site::Size;
use futures::future::join_all;
use purlin_admin_api::positions::{CommittedOffset, SharePosition};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{LeaderEpoch, NodeId, Offset, PartitionId};
use purlin_coordinator::group::{CopyMode, GroupType};
use purlin_metadata::state::Topic;
use purlin_rpc::{Message, Request, Service};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// One group's positions, as they are sent to its coordinator.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GroupPositions {
    pub(crate) group: String,
    pub(crate) offsets: Vec<CommittedOffset>,
    /// A share group's progress in each partition.
    pub(crate) shares: Vec<SharePosition>,
    /// Which of the group's offsets the mirror may write.
    pub(crate) mode: CopyMode,
}

/// What one node asks of another. Each variant carries the type of its reply.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Call {
    /// Asks for the progress of the mirror's work on the node.
    Status(Reply<MirrorProgress>),
    /// Asks the controller to copy topics and groups now. The reply lists what was not copied.
    Sync(Reply<Vec<String>>),
    /// Asks a leader where its logs end. With `aborts`, it first aborts open transactions.
    Ends {
        /// The partitions that the node is believed to lead, each with the expected leader epoch.
        led: Vec<(PartitionId, LeaderEpoch)>,
        aborts: bool,
        reply: Reply<Vec<(PartitionId, LogEnd)>>,
    },
    /// Asks a coordinator to store a group's positions. The reply is the cause of a refusal.
    Group(GroupPositions, Reply<Option<String>>),
    /// Starts or polls a comparison of these partitions with their source. The number is the
    /// comparison's id.
    Verify(i32, Vec<PartitionId>, Reply<Verification>),
    /// Asks a leader how much of each partition lies beyond the given offset.
    Sizes(Vec<(PartitionId, Offset)>, Reply<Vec<(PartitionId, Size)>>),
    /// Asks whether a rate limit or quota has recently delayed the node's reads.
    Held(Reply<bool>),
    /// Asks the controller which topics, groups, ACLs and other items still differ from the source.
    Items(Scope, Reply<Readiness>),
    /// Like `Group`, for a group whose type at the source is known.
    TypedGroup(GroupPositions, GroupType, Reply<Option<String>>),
}

type Reply<T> = purlin_rpc::Reply<Result<T>>;

/// A call, with the name of the mirror that it concerns.
#[derive(Serialize, Deserialize)]
pub(crate) struct MirrorCall(pub(crate) String, pub(crate) Call);

impl Message for MirrorCall {
    const SERVICE: Service = Service::ClusterCopy;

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
pub(crate) async fn call<T: DeserializeOwned>(
    task: &Task,
    node: NodeId,
    call: impl FnOnce(Reply<T>) -> Call,
) -> Result<T> {
    let request = Request::new(|reply| MirrorCall(task.name.clone(), call(reply)));
    let response = match node == task.node.host.node {
        true => {
            request
                .call_local_handler(async |request| {
                    (task.node.serve_own)(&task.node, &request).await.ok()
                })
                .await
        }
        false => task.node.host.peers.call(node, request).await.ok(),
    };
    response.unwrap_or_else(|| fail(format!("node {node} does not respond")))
}

/// Asks the leaders where their logs end. A partition is left out unless its leader responds in the
/// epoch that `topics` has for it. With `aborts`, the leaders first abort open transactions.
pub(crate) async fn ends(
    task: &Task,
    topics: &[Topic],
    aborts: bool,
) -> BTreeMap<PartitionId, LogEnd> {
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    for topic in topics {
        for (index, partition_state) in topic.partitions() {
            if let Some(leader) = partition_state.leader {
                by_leader
                    .entry(leader)
                    .or_default()
                    .push((PartitionId::new(topic.id, index), partition_state.leader_epoch));
            }
        }
    }
    let requests = by_leader
        .into_iter()
        .map(|(node, led)| call(task, node, move |reply| Call::Ends { led, aborts, reply }));
    join_all(requests).await.into_iter().flatten().flatten().collect_tree()
}
