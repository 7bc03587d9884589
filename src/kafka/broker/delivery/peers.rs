//! The RPCs between nodes for share groups: appending dead letters on their partition's leader, and
//! collecting the *figures* (metrics) of each node's *queues* (loaded share-partitions).
//!
//! A *dead letter* is the record that is written to another topic for a record that a share group
//! has given up.

use super::Delivery;
use super::append_letters::{AppendLettersRequest, AppendLettersResponse, Failure};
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

/// Deadline of a call for another node's queue metrics.
const FIGURES_CALL_MS: u64 = 2_000;

const APPEND_LETTERS_TIMEOUT: Duration = Duration::from_millis(DEAD_LETTER_CALL_MS);

#[derive(Debug, Serialize, Deserialize)]
enum Call {
    /// Asks the leader of a dead-letter partition to append letters.
    AppendLetters(AppendLettersRequest, Reply<Result<AppendLettersResponse, Failure>>),
    /// This call was replaced by `FiguresWithWaits` and is declined. It stays so that the variants
    /// keep their indexes on the wire.
    Figures(Reply<Vec<QueueFigures>>),
    /// Asks for the metrics of the receiver's queues. `QueueFigures::waits` describes the records
    /// that wait for delivery. Release 0.1.1 lacks that field, so it is sent next to the
    /// `QueueFigures`, and not within it.
    FiguresWithWaits(Reply<Vec<(Waits, QueueFigures)>>),
}

impl Message for Call {
    const SERVICE: Service = Service::Delivery;

    fn limit(&self) -> Duration {
        match self {
            Self::AppendLetters(..) => APPEND_LETTERS_TIMEOUT,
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
                Call::AppendLetters(request, reply) => {
                    reply.with(&this.append_letters_locally(request).await)
                }
                Call::Figures(_) => return None,
                Call::FiguresWithWaits(reply) => reply.with(&Vec::from_iter(
                    this.figures().into_iter().map(|figures| (figures.waits.clone(), figures)),
                )),
            })
        };
        Box::pin(async move {
            let call = call.decode()?;
            // The call gets no timeout here. An append has its own deadlines, and must not be
            // cancelled, because it has to keep its lock until its letters are stored.
            self.handles.peers.serve(Duration::MAX, async move { respond(call).await }).await
        })
    }

    /// Appends dead letters on the leader of their partition.
    pub(super) async fn append_letters(
        &self,
        request: AppendLettersRequest,
    ) -> Result<AppendLettersResponse, Failure> {
        let image = self.handles.metadata.image();
        let topic = image.topic_by_id(request.topic);
        let topic = topic.ok_or_else(|| Failure::Transient("the topic was deleted".to_owned()))?;
        let name = format!("{}-{}", topic.name, request.partition.0);
        let result = match topic.partition(request.partition).and_then(|state| state.leader) {
            None => Err(Failure::Transient("it has no leader".to_owned())),
            Some(leader) if leader == self.handles.node => {
                self.append_letters_locally(request).await
            }
            Some(leader) => self.append_letters_on(leader, request).await,
        };
        result.map_err(|failure| match failure {
            Failure::Transient(why) => Failure::Transient(format!("{name}: {why}")),
            Failure::Refused(why) => Failure::Refused(format!("{name}: {why}")),
        })
    }

    async fn append_letters_on(
        &self,
        node: NodeId,
        request: AppendLettersRequest,
    ) -> Result<AppendLettersResponse, Failure> {
        let failed = |why: &str| Failure::Transient(format!("node {node} did not respond: {why}"));
        let slot = timeout(APPEND_LETTERS_TIMEOUT, self.peer_call_permits.acquire()).await;
        let _slot = slot.map_err(|_| failed("too many calls are in flight"))?;
        let response = self
            .handles
            .peers
            .call(node, Request::new(|reply| Call::AppendLetters(request, reply)))
            .await;
        response.map_err(|error| failed(&error.to_string()))?
    }

    async fn figures_of(&self, node: NodeId) -> Result<Vec<QueueFigures>, purlin_rpc::Error> {
        let all = self.handles.peers.call(node, Request::new(Call::FiguresWithWaits)).await?;
        Ok(all.into_iter().map(|(waits, figures)| QueueFigures { waits, ..figures }).collect())
    }

    /// The queue metrics of all nodes that are alive.
    pub async fn cluster_figures(&self) -> ClusterQueues {
        let image = self.handles.metadata.image();
        let mut all = ClusterQueues { partitions: self.figures(), unreachable: Vec::new() };
        let others = image.brokers_alive().map(|broker| broker.id);
        let calls = others
            .filter(|node| *node != self.handles.node)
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
