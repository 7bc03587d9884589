//! The client of the torture workload `state` that acts as an operator under load: it deletes
//! records, moves replicas and recreates a topic.

use super::context::Context;
use super::readers::{ReplicaReader, bounds};
use super::shared::{PARTITIONS, Role, Topic};
use crate::check::Event;
use crate::random_choice::remove_random;
use purlin_base::env::rng::Seeded;
use purlin_base::ordered::Tree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::{NodeId, Offset};
use purlin_client_core::admin::Move;
use purlin_client_core::{Admin, Error};
use std::collections::BTreeMap;
use std::time::Duration;

/// Deletes records, moves replicas and recreates a topic.
pub(crate) struct TopicOperator {
    context: Context,
    /// Reads a topic's replicas before the topic is deleted.
    reader: ReplicaReader,
}

impl TopicOperator {
    pub(super) fn new(context: &Context) -> Self {
        Self { context: context.clone(), reader: ReplicaReader::new(context) }
    }

    pub(super) async fn delete_periodically(self) {
        let mut rng = self.context.new_rng();
        while self.context.sleep_unless_over(2_000 + rng.below(8_000)).await {
            self.delete_records(&mut rng).await;
        }
    }

    /// Deletes up to half of the records in the first partition of two topics. All other partitions
    /// keep their records. Returns true if both deletions were acknowledged.
    pub(crate) async fn delete_records(&self, rng: &mut Seeded) -> bool {
        let mut are_deleted = true;
        for topic in
            [Role::Log, Role::Mixed].into_iter().filter_map(|role| self.context.topic(role))
        {
            let count = |offset_count: u64| offset_count / 2 - rng.below(offset_count / 2 + 1);
            are_deleted &= self.delete_from(&topic, count).await.is_ok();
        }
        are_deleted
    }

    /// Deletes records from the first partition. `count` maps the number of offsets that it holds
    /// to the number to delete.
    pub(super) async fn delete_from(
        &self,
        topic: &Topic,
        count: impl FnOnce(u64) -> u64,
    ) -> Result<(), Error> {
        let cluster = self.context.world.cluster("torture-state").await?;
        let topic_partition = topic.partition(0);
        let bounds = bounds(&cluster, &topic_partition).await?;
        let offset_count = (bounds.end - bounds.start).max(0).unsigned_abs();
        let offset = bounds.start + count(offset_count).cast_signed();
        self.context.record(&Event::Deleting { place: topic_partition.clone(), offset });
        let before = BTreeMap::of([(topic_partition.index, Offset(offset))]);
        for outcome in
            Admin::new(cluster).deletions().delete_records(&topic.name, &before).await.into_values()
        {
            self.context
                .record(&Event::Starts { place: topic_partition.clone(), offset: outcome?.0 });
            self.context.record_reached("records deleted");
        }
        Ok(())
    }

    /// Reads the topic with the role `Recreated`, deletes it, and creates it again. Its writer must
    /// have stopped.
    pub(super) async fn recreate(&self) {
        if let Some(topic) = self.context.topic(Role::Recreated) {
            let _ = self.reader.read_topic(&topic, false).await;
        }
        self.context.known().topics.remove(&Role::Recreated);
        // Each retry deletes the topic first. A creation whose response was lost may have
        // succeeded, but only the response tells the new topic id.
        while self.try_recreate().await.is_err() {
            if !self.context.sleep_unless_over(500).await {
                return;
            }
        }
        self.context.record_reached("topic recreated");
    }

    async fn try_recreate(&self) -> Result<(), Error> {
        let admin = self.context.admin().await?;
        match admin.delete_topic(&self.context.name(Role::Recreated)).await {
            Err(error) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => Err(error),
            _ => self.context.create(&admin, Role::Recreated).await,
        }
    }

    /// Notes that node `new` has replaced `old`, so that later moves go to `new`.
    pub(crate) fn replace_node(&self, old: NodeId, new: NodeId) {
        self.context.known().replaced.push((old, new));
    }

    /// Maps each node that has been replaced to its current successor.
    fn current_ids(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        let follow = |id, &(old, new): &(NodeId, NodeId)| if id == old { new } else { id };
        nodes.iter().map(|id| self.context.known().replaced.iter().fold(*id, follow)).collect()
    }

    pub(super) async fn move_periodically(self) {
        let mut rng = self.context.new_rng();
        while self.context.sleep_unless_over(8_000 + rng.below(12_000)).await {
            let topic = remove_random(&mut self.context.permanent_topics(), &mut rng);
            let index = remove_random(&mut Vec::from_iter(0..PARTITIONS), &mut rng);
            let Some((original_replicas, new_replicas)) =
                self.plan_move(&topic, index, &mut rng).await
            else {
                continue;
            };
            let has_left = self.reassign(&topic, index, &new_replicas).await.is_some();
            self.context.sleep_unless_over(rng.below(4_000)).await;
            // The move is undone even if its request had no response. The undo is tried at least
            // once, even if the run is over.
            while self.reassign(&topic, index, &original_replicas).await.is_none() {
                if !self.context.sleep_unless_over(500).await {
                    return;
                }
            }
            if has_left {
                self.context.record_reached("replica moved away and back");
            }
        }
    }

    /// Returns the partition's replicas, and a new set to move it to. If every node already has a
    /// replica, the new set is the old one without the *victim*, the node whose storage the run's
    /// faults may damage. Dropping another node could leave only one undamaged replica.
    async fn plan_move(
        &self,
        topic: &Topic,
        index: i32,
        rng: &mut Seeded,
    ) -> Option<(Vec<NodeId>, Vec<NodeId>)> {
        let admin = self.context.admin().await.ok()?;
        let info = admin.topic(&topic.name).await.ok()?;
        let original_replicas = self.current_ids(&info.partition(index)?.replicas);
        let mut new_replicas = original_replicas.clone();
        let mut spare = self.current_ids(&self.context.state.tools.nodes);
        spare.retain(|node| !original_replicas.contains(node));
        if spare.is_empty() {
            let victim = self.current_ids(&[self.context.state.tools.victim]);
            new_replicas.retain(|node| !victim.contains(node));
        } else {
            remove_random(&mut new_replicas, rng);
            new_replicas.push(remove_random(&mut spare, rng));
        }
        let is_settled = admin.moving().await.ok()?.is_empty();
        (is_settled && new_replicas.len() >= 2 && new_replicas != original_replicas)
            .then_some((original_replicas, new_replicas))
    }

    /// Moves the partition to `replicas`. Returns `None` unless the move completes soon.
    async fn reassign(&self, topic: &Topic, partition: i32, replicas: &[NodeId]) -> Option<()> {
        let admin = self.context.admin().await.ok()?;
        let reassignment = Move {
            topic: topic.name.clone(),
            partition,
            replicas: Some(self.current_ids(replicas)),
        };
        admin.reassign(&[reassignment]).await.ok()?.pop()?.ok()?;
        for _ in 0..20 {
            tokio::time::sleep(Duration::from_millis(250)).await;
            if !admin.moving().await.ok()?.contains_key(&(topic.name.clone(), partition)) {
                return Some(());
            }
        }
        None
    }
}
