//! Torture faults in which a node is lost for good, and the cluster has to heal without an
//! operator.
//!
//! The node timeout is how long a node may be down before the cluster rebuilds its replicas
//! elsewhere. A node's number is its position in the test cluster. A replacement keeps the number,
//! but has a new id.

use super::FaultKind;
use super::health::{ADVICE_INTERVAL, Advice};
use super::testbed::{IN_SYNC_WAIT_MAX, Testbed};
use crate::check::{CAVEAT, UNHEALTHY};
use crate::note::State;
use crate::test_cluster::Error;
use crate::workload::REPLICAS;
use purlin_admin_api::rebalance::Order;
use purlin_base::types::NodeId;
use purlin_client_core::cluster::PartitionInfo;
use purlin_settings::broker::REBALANCE_NODE_TIMEOUT_MS;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The short node timeout that is set for a node before it is lost.
pub(super) const TIMEOUT_MS: u64 = 3_000;

/// The default node timeout.
const USUAL_TIMEOUT_MS: u64 = 900_000;

/// Pause between two checks of the metadata.
const POLL: Duration = Duration::from_millis(250);

impl Testbed {
    /// Kills a node and deletes its data. Returns a description of the node, or `None` without
    /// doing so if the cluster could not survive it.
    pub(super) async fn destroy_node(&mut self) -> Result<Option<String>, Error> {
        let (nodes, who) = self.targets(FaultKind::Wipe).await;
        let Some(number) = nodes.first().copied() else { return Ok(None) };
        self.destroy(number, who).await
    }

    pub(super) async fn set_node_timeout(&self, number: usize, ms: u64) -> Result<bool, Error> {
        let id = self.node_id_text(number);
        let timeout = format!("{REBALANCE_NODE_TIMEOUT_MS}={ms}");
        self.run_command(&["cluster", "config", "set", &timeout, "--node", &id]).await
    }

    /// As [`Self::destroy_node`], for a given node that `who` describes.
    pub(super) async fn destroy(
        &mut self,
        number: usize,
        who: &str,
    ) -> Result<Option<String>, Error> {
        let id = self.node_id_text(number);
        self.unpin_all().await;
        if !self.set_node_timeout(number, TIMEOUT_MS).await?
            || !self.wait_in_sync().await
            || !self.quorum_survives_without(number).await
        {
            return Ok(None);
        }
        self.test_cluster.kill(&[number]).await?;
        if let Some(node) = self.test_cluster.node(number) {
            std::fs::remove_dir_all(&node.data)?;
        }
        Ok(Some(format!("{who}: {number}, with id {id}")))
    }

    /// Starts a new node at the lost node's address, either before or after the other nodes have
    /// rebuilt the lost replicas. `fault` names the fault in a failure message. Returns the lost
    /// node's id.
    pub(super) async fn replace_node(&mut self, fault: &str) -> Result<Option<NodeId>, Error> {
        let lost = self.test_cluster.nodes.iter().find(|node| node.state == State::Down);
        let Some((number, id)) = lost.map(|node| (node.number, NodeId(node.id))) else {
            return Ok(None);
        };
        let joins_first = self.test_cluster.nodes.len() <= REPLICAS || self.rng.chance(40);
        if joins_first {
            self.pause(Instant::now() + IN_SYNC_WAIT_MAX, 50).await;
            self.test_cluster.replace(number).await?;
        }
        self.expect_replacement(id, fault).await;
        if !joins_first {
            self.test_cluster.replace(number).await?;
        }
        Ok(Some(id))
    }

    /// Waits until the node has neither replicas nor a vote. If that takes too long, records a
    /// failure in the history and returns false.
    pub(super) async fn expect_replacement(&self, id: NodeId, fault: &str) -> bool {
        let until = Instant::now() + IN_SYNC_WAIT_MAX;
        while !self.is_replaced(id).await {
            if Instant::now() >= until {
                let what = format!(
                    "the node still has replicas or a vote {IN_SYNC_WAIT_MAX:?} after {fault}"
                );
                self.recorder.fault(UNHEALTHY, what, true);
                return false;
            }
            tokio::time::sleep(POLL).await;
        }
        true
    }

    /// Whether the node has no replicas and is no voter of the metadata quorum.
    async fn is_replaced(&self, id: NodeId) -> bool {
        let Some(admin) = self.admin().await else { return false };
        let quorum = admin.describe_quorum().await;
        quorum.is_ok_and(|quorum| quorum.voters.iter().all(|voter| voter.id != id))
            && self
                .every_partition(|partition: &PartitionInfo| !partition.replicas.contains(&id))
                .await
    }

    /// Unpins all topics. The fault `moves` assigns replicas explicitly, which pins them: the
    /// rebalancer leaves them where they are, and would not rebuild them after the loss of a node.
    pub(super) async fn unpin_all(&self) {
        if !self.plan.kinds.contains(&FaultKind::Moves) {
            return;
        }
        let Some(admin) = self.admin().await else { return };
        let Ok(topics) = admin.all_topics().await else { return };
        for topic in topics.topics.keys() {
            // A topic may have been deleted meanwhile.
            let _ = admin
                .rebalancer()
                .submit(&Order::Pin { topic: topic.clone(), pinned: false })
                .await;
        }
    }

    /// Starts all nodes, and restores the default node timeout, so that later faults do not cause a
    /// node to be replaced.
    pub(super) async fn restore_node_timeouts(&mut self) -> Result<(), Error> {
        self.heal_and_follow_advice().await?;
        for number in self.test_cluster.numbers() {
            self.set_node_timeout(number, USUAL_TIMEOUT_MS).await?;
        }
        Ok(())
    }

    /// Does what `purlin cluster health` advises, until that has removed a node.
    pub(super) async fn remove_as_advised(&mut self, fault: &str) -> Result<(), Error> {
        let until = Instant::now() + IN_SYNC_WAIT_MAX;
        while !self
            .apply_current_advice()
            .await?
            .iter()
            .any(|done| matches!(done, Advice::Remove(_)))
        {
            if Instant::now() >= until {
                let what = format!("health's advice removed no node after {fault}");
                self.recorder.fault(CAVEAT, what, true);
                break;
            }
            sleep(ADVICE_INTERVAL).await;
        }
        Ok(())
    }

    /// Removes the node that joined last.
    pub(super) async fn remove_last(&mut self) -> Result<(), Error> {
        let Some(last) = self.test_cluster.nodes.last() else { return Ok(()) };
        let number = last.number;
        let data = last.data.clone();
        self.run_forced(&["node", "remove", &self.node_id_text(number)]).await?;
        // The node is killed even if its removal failed, and the others must cope.
        self.test_cluster.kill(&[number]).await?;
        self.test_cluster.nodes.retain(|node| node.number != number);
        // The next node with this number must start with an empty directory.
        Ok(std::fs::remove_dir_all(data)?)
    }
}
