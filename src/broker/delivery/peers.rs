//! Calls between partition leaders. Only a cluster with `Feature::ShareGroups` makes them.

use super::Delivery;
use super::deposit::{Deposit, Deposited, Failure};
use crate::env::spawn;
use crate::limits::delivery::{DEAD_LETTER_CALL_MS, FIGURES_CALL_MS, PEER_CALLS_MAX};
use crate::rpc::{Declined, Payload, Pool};
use crate::types::NodeId;
use crate::types::queues::Waits;
use crate::types::queues::{ClusterQueues, QueueFigures};
use crate::types::version::Feature;
use futures::future::BoxFuture;
use futures::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Variants are only ever appended.
#[derive(Debug, Serialize, Deserialize)]
enum Request {
    /// The response is `Result<Deposited, Failure>`.
    Deposit(Deposit),
    /// The response is `Vec<QueueFigures>`.
    Figures,
    /// The response is `Vec<(Waits, QueueFigures)>`. Needs `Feature::WaitingJobs`.
    FiguresWithWaits,
}

/// The connections to other nodes, and the node's two runtimes.
#[derive(Debug)]
pub struct Peers {
    pool: Pool,
    control: Handle,
    data: Handle,
    /// Heartbeats share the connections, so deposits must leave room for them.
    slots: Semaphore,
}

impl Peers {
    pub fn new(pool: Pool, control: Handle, data: Handle) -> Self {
        Self { pool, control, data, slots: Semaphore::new(PEER_CALLS_MAX) }
    }
}

async fn run_on<T: Send + 'static>(
    runtime: &Handle,
    work: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let task = {
        let _inside = runtime.enter();
        spawn::spawn("delivery call", work)
    };
    task.await.ok().flatten()
}

impl Delivery {
    /// Serves another node's call.
    pub fn serve_peer<'a>(
        self: &'a Arc<Self>,
        call: &'a Payload,
    ) -> BoxFuture<'a, Result<Payload, Declined>> {
        Box::pin(self.serve_peer_unboxed(call))
    }

    async fn serve_peer_unboxed(self: &Arc<Self>, call: &Payload) -> Result<Payload, Declined> {
        let (this, request) = (Arc::clone(self), call.decode()?);
        // Partition locks must not block the threads that serve Raft.
        let response = run_on(&self.host.peers.data, async move {
            match request {
                Request::Deposit(deposit) => Payload::encode(&this.deposit_here(deposit).await),
                Request::Figures => Payload::encode(&this.figures()),
                Request::FiguresWithWaits => Payload::encode(&Vec::from_iter(
                    this.figures().into_iter().map(|it| (it.waits.clone(), it)),
                )),
            }
        });
        response.await.ok_or_else(|| Declined("this node is stopping".to_owned()))
    }

    async fn call<T: DeserializeOwned>(
        &self,
        node: NodeId,
        request: &Request,
        deadline_ms: u64,
    ) -> Result<T, String> {
        let peers = &self.host.peers;
        let image = self.host.metadata.image();
        let broker = image.broker(node).ok_or("it is not registered")?;
        let (peer, payload) = (peers.pool.control(node, &broker.rpc), Payload::encode(request));
        let deadline = Duration::from_millis(deadline_ms);
        // The call may open the connection, which belongs on the control runtime.
        let response =
            run_on(&peers.control, async move { peer.delivery(payload, deadline).await });
        let response = response.await.ok_or("this node is stopping")?;
        response.and_then(|payload| payload.decode()).map_err(|error| error.to_string())
    }

    /// Runs a deposit on the leader of its partition.
    pub(super) async fn deposit(&self, deposit: Deposit) -> Result<Deposited, Failure> {
        let image = self.host.metadata.image();
        let topic = image.topic_by_id(deposit.topic);
        let topic = topic.ok_or_else(|| Failure::Transient("the topic was deleted".to_owned()))?;
        let name = format!("{}-{}", topic.name, deposit.partition.0);
        let result = match topic.partition(deposit.partition).and_then(|state| state.leader) {
            None => Err(Failure::Transient("it has no leader".to_owned())),
            Some(leader) if leader == self.host.node_id => self.deposit_here(deposit).await,
            Some(leader) => self.deposit_on(leader, deposit).await,
        };
        result.map_err(|failure| match failure {
            Failure::Transient(why) => Failure::Transient(format!("{name}: {why}")),
            Failure::Refused(why) => Failure::Refused(format!("{name}: {why}")),
        })
    }

    async fn deposit_on(&self, node: NodeId, deposit: Deposit) -> Result<Deposited, Failure> {
        let failed = |why: &str| Failure::Transient(format!("node {node} did not respond: {why}"));
        let wait = Duration::from_millis(DEAD_LETTER_CALL_MS);
        let slot = timeout(wait, self.host.peers.slots.acquire()).await;
        let _slot = slot.map_err(|_| failed("too many calls are in flight"))?;
        let response = self.call(node, &Request::Deposit(deposit), DEAD_LETTER_CALL_MS).await;
        response.map_err(|why| failed(&why))?
    }

    async fn figures_of(&self, node: NodeId) -> Result<Vec<QueueFigures>, String> {
        if !self.host.shares.has_waiting_jobs() {
            return self.call(node, &Request::Figures, FIGURES_CALL_MS).await;
        }
        let all: Vec<(Waits, QueueFigures)> =
            self.call(node, &Request::FiguresWithWaits, FIGURES_CALL_MS).await?;
        Ok(all.into_iter().map(|(waits, figures)| QueueFigures { waits, ..figures }).collect())
    }

    /// The figures of all nodes that are alive.
    pub async fn cluster_figures(&self) -> ClusterQueues {
        let image = self.host.metadata.image();
        let mut all = ClusterQueues { partitions: self.figures(), unreachable: Vec::new() };
        if !image.state().metadata_version().supports(Feature::ShareGroups) {
            return all;
        }
        let others = image.brokers_alive().map(|broker| broker.id);
        let calls = others
            .filter(|node| *node != self.host.node_id)
            .map(|node| async move { (node, self.figures_of(node).await) });
        for (node, figures) in join_all(calls.collect::<Vec<_>>()).await {
            match figures {
                Ok(figures) => all.partitions.extend(figures),
                Err(_) => all.unreachable.push(node),
            }
        }
        all
    }
}
