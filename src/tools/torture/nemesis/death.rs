//! A node is lost for good, and the cluster has to heal without an operator.

use super::{FaultKind, Nemesis, SYNC_MAX};
use crate::check::UNHEALTHY;
use crate::note::State;
use crate::site::Error;
use crate::workload::REPLICAS;
use purlin_admin_api::rebalance::Order;
use purlin_base::types::NodeId;
use purlin_client_core::cluster::PartitionInfo;
use purlin_settings::broker::REBALANCE_NODE_TIMEOUT_MS;
use std::time::{Duration, Instant};

/// The victim's node timeout.
pub(super) const TIMEOUT_MS: u64 = 3_000;

/// Pause between two checks of the metadata.
const POLL: Duration = Duration::from_millis(250);

impl Nemesis {
    /// Kills a node and deletes its data. `None` if the cluster could not survive that.
    pub(super) async fn destroy_node(&mut self) -> Result<Option<String>, Error> {
        let (nodes, who) = self.targets(FaultKind::Wipe).await;
        let Some(number) = nodes.first().copied() else { return Ok(None) };
        self.destroy(number, who).await
    }

    pub(super) async fn set_node_timeout(&self, number: usize, ms: u64) -> Result<bool, Error> {
        let id = self.id_of(number);
        let timeout = format!("{REBALANCE_NODE_TIMEOUT_MS}={ms}");
        self.operate(&["cluster", "config", "set", &timeout, "--node", &id]).await
    }

    /// As [`Self::destroy_node`], for a given node that `who` describes.
    pub(super) async fn destroy(
        &mut self,
        number: usize,
        who: &str,
    ) -> Result<Option<String>, Error> {
        let id = self.id_of(number);
        self.unpin_all().await;
        if !self.set_node_timeout(number, TIMEOUT_MS).await?
            || !self.in_sync().await
            || !self.group_outlives(number).await
        {
            return Ok(None);
        }
        self.site.kill(&[number]).await?;
        if let Some(node) = self.site.node(number) {
            std::fs::remove_dir_all(&node.data)?;
        }
        Ok(Some(format!("{who}: {number}, with id {id}")))
    }

    /// A new node joins at the lost one's address, before or after the others have taken over.
    /// Returns the lost node's id.
    pub(super) async fn replace_node(&mut self, fault: &str) -> Result<Option<NodeId>, Error> {
        let lost = self.site.nodes.iter().find(|node| node.state == State::Down);
        let Some((number, id)) = lost.map(|node| (node.number, NodeId(node.id))) else {
            return Ok(None);
        };
        let joins_first = self.site.nodes.len() <= REPLICAS || self.chance.chance(40);
        if joins_first {
            self.pause(Instant::now() + SYNC_MAX, 50).await;
            self.site.replace(number).await?;
        }
        self.expect_replacement(id, fault).await;
        if !joins_first {
            self.site.replace(number).await?;
        }
        Ok(Some(id))
    }

    /// Waits until the node has neither replicas nor a vote. False, with a finding, if it keeps them.
    pub(super) async fn expect_replacement(&self, id: NodeId, fault: &str) -> bool {
        let until = Instant::now() + SYNC_MAX;
        while !self.is_replaced(id).await {
            if Instant::now() >= until {
                let what =
                    format!("the node still has replicas or a vote {SYNC_MAX:?} after {fault}");
                self.recorder.fault(UNHEALTHY, what, true);
                return false;
            }
            tokio::time::sleep(POLL).await;
        }
        true
    }

    async fn is_replaced(&self, id: NodeId) -> bool {
        let Some(admin) = self.admin().await else { return false };
        let quorum = admin.describe_quorum().await;
        quorum.is_ok_and(|quorum| quorum.voters.iter().all(|voter| voter.id != id))
            && self.every_partition(|one: &PartitionInfo| !one.replicas.contains(&id)).await
    }

    /// Unpins all topics. The fault `moves` pins partitions, and those would not be rebuilt.
    pub(super) async fn unpin_all(&self) {
        if !self.plan.kinds.contains(&FaultKind::Moves) {
            return;
        }
        let Some(admin) = self.admin().await else { return };
        let Ok(topics) = admin.all_topics().await else { return };
        for topic in topics.topics.keys() {
            // A topic may have been deleted meanwhile.
            let _ = admin.rebalance(&Order::Pin { topic: topic.clone(), pinned: false }).await;
        }
    }
}
