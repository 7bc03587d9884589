//! Calls between partition leaders.

use super::Delivery;
use super::deposit::{Deposit, Deposited, Failure};
use crate::limits::delivery::DEAD_LETTER_CALL_MS;
use futures::future::BoxFuture;
use futures::future::join_all;
use purlin_admin_api::queues::{ClusterQueues, QueueFigures, Waits};
use purlin_base::types::NodeId;
use purlin_rpc::{Declined, Message, Payload, Reply, Request, Service};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Deadline of a call for another node's figures.
const FIGURES_CALL_MS: u64 = 2_000;

const DEPOSIT_LIMIT: Duration = Duration::from_millis(DEAD_LETTER_CALL_MS);

#[derive(Debug, Serialize, Deserialize)]
enum Call {
    Deposit(Deposit, Reply<Result<Deposited, Failure>>),
    /// This call was replaced by `FiguresWithWaits` and is declined. It stays so that the variants
    /// keep their indexes on the wire.
    Figures(Reply<Vec<QueueFigures>>),
    FiguresWithWaits(Reply<Vec<(Waits, QueueFigures)>>),
}

impl Message for Call {
    const SERVICE: Service = Service::Delivery;

    fn limit(&self) -> Duration {
        match self {
            Self::Deposit(..) => DEPOSIT_LIMIT,
            _ => Duration::from_millis(FIGURES_CALL_MS),
        }
    }
}

impl Delivery {
    /// Serves another node's call.
    pub fn serve_peer<'a>(
        self: &'a Arc<Self>,
        call: &'a Payload,
    ) -> BoxFuture<'a, Result<Payload, Declined>> {
        let this = Arc::clone(self);
        let respond = async move |call| {
            Some(match call {
                Call::Deposit(deposit, reply) => reply.with(&this.deposit_here(deposit).await),
                Call::Figures(_) => return None,
                Call::FiguresWithWaits(reply) => reply.with(&Vec::from_iter(
                    this.figures().into_iter().map(|figures| (figures.waits.clone(), figures)),
                )),
            })
        };
        Box::pin(async move {
            let call = call.decode()?;
            // A deposit bounds its own waits, and keeps its lock until its letters are stored.
            self.host.peers.serve(Duration::MAX, async move { respond(call).await }).await
        })
    }

    /// Runs a deposit on the leader of its partition.
    pub(super) async fn deposit(&self, deposit: Deposit) -> Result<Deposited, Failure> {
        let image = self.host.metadata.image();
        let topic = image.topic_by_id(deposit.topic);
        let topic = topic.ok_or_else(|| Failure::Transient("the topic was deleted".to_owned()))?;
        let name = format!("{}-{}", topic.name, deposit.partition.0);
        let result = match topic.partition(deposit.partition).and_then(|state| state.leader) {
            None => Err(Failure::Transient("it has no leader".to_owned())),
            Some(leader) if leader == self.host.node => self.deposit_here(deposit).await,
            Some(leader) => self.deposit_on(leader, deposit).await,
        };
        result.map_err(|failure| match failure {
            Failure::Transient(why) => Failure::Transient(format!("{name}: {why}")),
            Failure::Refused(why) => Failure::Refused(format!("{name}: {why}")),
        })
    }

    async fn deposit_on(&self, node: NodeId, deposit: Deposit) -> Result<Deposited, Failure> {
        let failed = |why: &str| Failure::Transient(format!("node {node} did not respond: {why}"));
        let slot = timeout(DEPOSIT_LIMIT, self.peer_slots.acquire()).await;
        let _slot = slot.map_err(|_| failed("too many calls are in flight"))?;
        let response =
            self.host.peers.call(node, Request::new(|reply| Call::Deposit(deposit, reply))).await;
        response.map_err(|error| failed(&error.to_string()))?
    }

    async fn figures_of(&self, node: NodeId) -> Result<Vec<QueueFigures>, purlin_rpc::Error> {
        let all = self.host.peers.call(node, Request::new(Call::FiguresWithWaits)).await?;
        Ok(all.into_iter().map(|(waits, figures)| QueueFigures { waits, ..figures }).collect())
    }

    /// The figures of all nodes that are alive.
    pub async fn cluster_figures(&self) -> ClusterQueues {
        let image = self.host.metadata.image();
        let mut all = ClusterQueues { partitions: self.figures(), unreachable: Vec::new() };
        let others = image.brokers_alive().map(|broker| broker.id);
        let calls = others
            .filter(|node| *node != self.host.node)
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
