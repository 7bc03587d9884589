//! The requests with which tools and this node control and query rebalancing and self-healing.
//!
//! An `Order` changes the cluster, and is proposed to the controller. A query is served from this
//! node's copy of the metadata.
//!
//! Self-healing replaces dead nodes, relieves full disks and spreads replicas over racks.

use super::Handle;
use super::channel::ControllerChannel;
use crate::Error;
use crate::controller::proposer::Proposer;
use crate::controller::{LocalNode, Rebalancer, proposer};
use crate::limits::METADATA_PROPOSAL_TIMEOUT_MS;
use crate::messages::control::ControlCall;
use crate::state::rebalance::{Change, Disk, Heal};
use crate::state::{AlterReassignments, Response};
use purlin_admin_api::rebalance::{HealingStatus, Order, Query, Reply};
use purlin_base::types::version::Feature;
use purlin_base::types::{NodeId, Offset, TopicPartition};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

const PROPOSAL_TIMEOUT: Duration = Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);

/// The part of a [`Handle`] that concerns rebalancing and self-healing.
#[derive(Clone, Copy)]
pub struct RebalanceClient<'a> {
    proposer: &'a Proposer,
    channel: &'a ControllerChannel,
    rebalancer: &'a Rebalancer,
}

impl fmt::Debug for RebalanceClient<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RebalanceClient").finish_non_exhaustive()
    }
}

impl Handle {
    /// Orders and queries of rebalancing and self-healing.
    #[must_use]
    pub fn rebalance(&self) -> RebalanceClient<'_> {
        RebalanceClient {
            proposer: &self.0.proposer,
            channel: &self.0.channel,
            rebalancer: &self.0.control_service.rebalancer,
        }
    }
}

impl RebalanceClient<'_> {
    /// Gives access to this node's replicas. The node can then report their sizes, transfer its
    /// leaderships to other replicas, and run rebalances while it is the controller.
    pub fn enable(self, node: Arc<dyn LocalNode>) {
        self.proposer.handovers.attach(Arc::clone(&node));
        self.rebalancer.attach(node);
    }

    /// Proposes reassignments that an operator chose, and pins their partitions, so that
    /// rebalancing leaves them where they are.
    pub async fn assign(self, command: AlterReassignments) -> Result<Response, Error> {
        self.propose(Change::Assign(command)).await
    }

    async fn propose(self, change: Change) -> Result<Response, Error> {
        proposer::check_size(&change)?;
        self.channel.commit(ControlCall::Rebalance(change), PROPOSAL_TIMEOUT).await
    }

    /// Carries out an order of `purlin cluster rebalance` or `purlin topic alter`.
    pub async fn order(self, order: Order) -> Result<Reply, Error> {
        let change = match order {
            Order::Start { throttle: Some(0) } => {
                return Ok(Reply::Refused("the throttle must be above zero".to_owned()));
            }
            Order::Start { throttle } => Change::Start { automatic: false, throttle },
            Order::Cancel => Change::Cancel,
            Order::Pin { topic, pinned } => Change::Pin { topic, pinned },
            // This order stops a topic's replication factor from growing as nodes join.
            Order::KeepFactor { topic } => {
                // The order is skipped until the metadata version supports it, because older nodes
                // could not read the command.
                if !self
                    .proposer
                    .publisher
                    .image()
                    .state()
                    .metadata_version()
                    .supports(Feature::GrowingReplication)
                {
                    return Ok(self.query(Query::Status).await);
                }
                Change::KeepFactor { topic }
            }
        };
        if let Response::AlterReassignments(results) = self.propose(change).await?
            && let Some(refusal) = results.into_iter().find_map(Result::err)
        {
            return Ok(Reply::Refused(refusal.message));
        }
        Ok(self.query(Query::Status).await)
    }

    /// Stores how full a node's disk is.
    pub async fn report_disk(self, node: NodeId, disk: Disk) -> Result<(), Error> {
        self.propose(Change::Heal(Heal::Disk(node, disk))).await.map(drop)
    }

    /// The high watermarks of partitions on another node, in order; none if it does not respond.
    pub async fn high_watermarks_on(
        self,
        node: NodeId,
        partitions: Vec<TopicPartition>,
    ) -> Vec<Option<Offset>> {
        self.rebalancer.high_watermarks_on(node, partitions).await
    }

    /// Responds to a tool's query about rebalancing from this node's metadata.
    pub async fn query(self, query: Query) -> Reply {
        self.rebalancer.query(query).await
    }

    /// The state of self-healing. Only the controller knows the nodes that are down, the disks that
    /// are above their threshold, and the partitions whose replicas share a rack.
    pub fn healing_status(self) -> HealingStatus {
        self.rebalancer.healing_status()
    }
}
