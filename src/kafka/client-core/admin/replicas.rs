//! Administration of nodes and replicas: the metadata's Raft group (the *metadata group*),
//! partition reassignments (*moves*), leader elections, and the removal of nodes.

mod moves;
mod rebalance;

pub use moves::{Moves, Replication};
pub use rebalance::Rebalancer;

use super::controller::{self, is_not_controller};
use super::errors::{check, omitted_error};
use super::{Admin, ClusterBroker, TopicPartition};
use crate::Error;
use crate::cluster::{Snapshot, TopicInfo};
use purlin_admin_api::tags::{PLANNED_TAG, TIER_USAGE_TAG};
use purlin_admin_api::tier_usage::TierUsage;
use purlin_base::protocol::Str;
use purlin_base::protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use purlin_base::protocol::messages::describe_log_dirs::{
    DescribableLogDirTopic, DescribeLogDirsRequest,
};
use purlin_base::protocol::messages::describe_quorum::{
    DescribeQuorumRequest, PartitionData, ReplicaState, TopicData,
};
use purlin_base::protocol::messages::describe_topic_partitions::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponsePartition, TopicRequest,
};
use purlin_base::protocol::messages::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use purlin_base::protocol::messages::list_partition_reassignments::ListPartitionReassignmentsRequest;
use purlin_base::protocol::messages::unregister_broker::UnregisterBrokerRequest;
use purlin_base::types::{LeaderEpoch, NodeId, PartitionIndex};
use std::collections::BTreeMap;
use std::time::Duration;

/// The most pages that the client requests for one listing.
const CLIENT_PAGES_MAX: usize = 1_000;

/// How long to wait for a node to disappear from the cluster's description, if the response to its
/// removal was lost.
const REMOVAL_WAIT: Duration = Duration::from_secs(5);

/// How long a broker may take to list the moves.
const LISTING_WAIT: Duration = Duration::from_secs(2);

/// The name that the metadata group goes by in Kafka's protocol.
const METADATA_TOPIC: &str = "__cluster_metadata";

/// The metadata group, as its leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumInfo {
    /// The controller.
    pub leader: Option<NodeId>,
    /// Its term.
    pub term: i32,
    /// One more than the last committed entry.
    pub high_watermark: i64,
    /// The members that vote.
    pub voters: Vec<QuorumMember>,
    /// The members that only follow.
    pub learners: Vec<QuorumMember>,
}

/// One member of the metadata group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumMember {
    /// Its node id.
    pub id: NodeId,
    /// One more than the last entry in its log; none when the leader does not know.
    pub log_end: Option<i64>,
    /// When the leader last heard from it, in milliseconds since 1970; none for never.
    pub heard_at_ms: Option<i64>,
    /// When it last had all that the leader had, in milliseconds since 1970; none for never.
    pub caught_up_at_ms: Option<i64>,
}

/// The size and lag of one partition's replica on one broker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReplicaUsage {
    /// Bytes of its segments.
    pub bytes: i64,
    /// Offsets behind the high watermark.
    pub lag: i64,
}

/// A partition's leader and replica sets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionState {
    /// Its number.
    pub partition: i32,
    /// The leader, unless there is none.
    pub leader: Option<NodeId>,
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// All replicas.
    pub replicas: Vec<NodeId>,
    /// The in-sync replicas.
    pub isr: Vec<NodeId>,
    /// The eligible leader replicas, which may lead although they are outside the ISR (KIP-966).
    pub elr: Vec<NodeId>,
    /// The replicas that are unreachable or have lost their storage.
    pub offline: Vec<NodeId>,
}

/// A partition that is moving.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Moving {
    /// The replicas that are being added.
    pub adding: Vec<NodeId>,
    /// The replicas that are being removed.
    pub removing: Vec<NodeId>,
}

/// A request to reassign a partition, or to cancel its reassignment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    /// The topic.
    pub topic: String,
    /// Its partition.
    pub partition: i32,
    /// The target replicas, or `None` to cancel the move.
    pub replicas: Option<Vec<NodeId>>,
}

impl Admin {
    /// The metadata group.
    ///
    /// # Errors
    /// [`Error::Refused`] with the broker's reason, or an error in reaching it.
    pub async fn describe_quorum(&self) -> Result<QuorumInfo, Error> {
        let partition = PartitionData { partition_index: PartitionIndex(0), ..Default::default() };
        let request = DescribeQuorumRequest {
            topics: vec![TopicData {
                topic_name: Str::from(METADATA_TOPIC),
                partitions: vec![partition],
                ..TopicData::default()
            }],
            ..DescribeQuorumRequest::default()
        };
        let response = self.cluster.ask_any(&request).await?;
        let what = || "the metadata quorum".to_owned();
        check(what(), response.error_code, response.error_message.as_deref())?;
        let quorum = response.topics.first().and_then(|topic| topic.partitions.first());
        let Some(quorum) = quorum else { return Err(omitted_error(what())) };
        check(what(), quorum.error_code, quorum.error_message.as_deref())?;
        Ok(QuorumInfo {
            leader: (quorum.leader_id != NodeId::NONE).then_some(quorum.leader_id),
            term: quorum.leader_epoch,
            high_watermark: quorum.high_watermark.0,
            voters: quorum.current_voters.iter().map(quorum_member).collect(),
            learners: quorum.observers.iter().map(quorum_member).collect(),
        })
    }

    /// Whether a broker answers at its address now, on a connection of its own.
    pub async fn answers(&self, broker: &ClusterBroker) -> bool {
        self.cluster.open(&broker.address).await.is_ok()
    }

    /// The size and lag of each replica on one broker, by topic and partition.
    ///
    /// # Errors
    /// [`Error::Refused`] with the broker's reason, or an error in reaching it.
    pub async fn usage(
        &self,
        node: NodeId,
    ) -> Result<BTreeMap<TopicPartition, ReplicaUsage>, Error> {
        let request = DescribeLogDirsRequest { topics: None, ..Default::default() };
        let response = self.cluster.broker(node).await?.call(&request).await?;
        check(format!("the data directories of broker {node}"), response.error_code, None)?;
        let mut usage: BTreeMap<TopicPartition, ReplicaUsage> = BTreeMap::new();
        for topic in response.results.iter().flat_map(|directory| &directory.topics) {
            for partition in &topic.partitions {
                let key = (topic.name.to_string(), partition.partition_index.0);
                let entry = usage.entry(key).or_default();
                entry.bytes += partition.partition_size;
                entry.lag += partition.offset_lag.max(0);
            }
        }
        Ok(usage)
    }

    /// All partitions of a topic, including their eligible leader replicas and offline replicas.
    ///
    /// # Errors
    /// [`Error::Refused`] with the broker's reason, or an error in reaching it.
    pub async fn partitions(&self, topic: &str) -> Result<Vec<PartitionState>, Error> {
        let mut cursor = None;
        let mut states = Vec::new();
        for _ in 0..CLIENT_PAGES_MAX {
            let request = DescribeTopicPartitionsRequest {
                topics: vec![TopicRequest { name: Str::from(topic), ..TopicRequest::default() }],
                cursor,
                ..DescribeTopicPartitionsRequest::default()
            };
            let response = self.cluster.ask_any(&request).await?;
            for row in &response.topics {
                check(format!("topic '{topic}'"), row.error_code, None)?;
                states.extend(row.partitions.iter().map(partition_state));
            }
            let Some(next) = response.next_cursor else { return Ok(states) };
            cursor = Some(next);
        }
        Err(omitted_error(format!("the end of topic '{topic}'")))
    }

    /// Begins moves of partitions, or cancels them. The outcomes are in the order of `moves`. The
    /// partitions are pinned: a rebalance leaves them where they are put.
    ///
    /// # Errors
    /// [`Error::Refused`] when all are refused, or an error in reaching a broker.
    pub async fn reassign(&self, moves: &[Move]) -> Result<Vec<Result<(), Error>>, Error> {
        self.send_moves(moves, None).await
    }

    /// Sends the reassignments, with an empty tagged field `tag` if one is given.
    async fn send_moves(
        &self,
        moves: &[Move],
        tag: Option<u32>,
    ) -> Result<Vec<Result<(), Error>>, Error> {
        let mut topics: BTreeMap<&str, Vec<ReassignablePartition>> = BTreeMap::new();
        for reassignment in moves {
            topics.entry(&reassignment.topic).or_default().push(ReassignablePartition {
                partition_index: PartitionIndex(reassignment.partition),
                replicas: reassignment.replicas.clone(),
                ..ReassignablePartition::default()
            });
        }
        let topic = |(name, partitions)| ReassignableTopic {
            name: Str::from(name),
            partitions,
            ..ReassignableTopic::default()
        };
        let mut request = AlterPartitionReassignmentsRequest {
            timeout_ms: controller::timeout_ms(&self.cluster),
            topics: topics.into_iter().map(topic).collect(),
            ..AlterPartitionReassignmentsRequest::default()
        };
        if let Some(tag) = tag {
            request.unknown_tagged_fields.push(tag, bytes::Bytes::new());
        }
        let response = controller::call(&self.cluster, &request, |response| {
            is_not_controller(response.error_code)
        })
        .await?;
        let what = "moving partitions".to_owned();
        check(what, response.error_code, response.error_message.as_deref())?;
        let mut outcomes: BTreeMap<TopicPartition, Result<(), Error>> = BTreeMap::new();
        for topic in &response.responses {
            for row in &topic.partitions {
                let what = format!("moving {}-{}", topic.name, row.partition_index);
                let outcome = check(what, row.error_code, row.error_message.as_deref());
                outcomes.insert((topic.name.to_string(), row.partition_index.0), outcome);
            }
        }
        Ok(moves
            .iter()
            .map(|Move { topic, partition, .. }| {
                let outcome = outcomes.remove(&(topic.clone(), *partition));
                outcome.unwrap_or_else(|| Err(omitted_error(format!("moving {topic}-{partition}"))))
            })
            .collect())
    }

    /// The partitions that are moving, by topic and number.
    ///
    /// # Errors
    /// [`Error::Refused`] with the broker's reason, or an error in reaching it.
    pub async fn moving(&self) -> Result<BTreeMap<TopicPartition, Moving>, Error> {
        let request = ListPartitionReassignmentsRequest {
            timeout_ms: controller::timeout_ms(&self.cluster),
            topics: None,
            ..ListPartitionReassignmentsRequest::default()
        };
        let response = self.cluster.ask_any(&request).await?;
        let what = "the reassignments in progress".to_owned();
        check(what, response.error_code, response.error_message.as_deref())?;
        let mut moves = BTreeMap::new();
        for topic in &response.topics {
            for row in &topic.partitions {
                let moving = Moving {
                    adding: row.adding_replicas.clone(),
                    removing: row.removing_replicas.clone(),
                };
                moves.insert((topic.name.to_string(), row.partition_index.0), moving);
            }
        }
        Ok(moves)
    }

    /// Elects the preferred leaders of the `selected` partitions, or of all partitions with `None`.
    ///
    /// # Errors
    /// [`Error::Refused`] with the broker's reason, or an error in reaching it. It is not an error
    /// if a partition needs no election, or cannot have one now.
    pub async fn elect_preferred(&self, selected: Option<&[TopicPartition]>) -> Result<(), Error> {
        let mut topics: BTreeMap<String, Vec<i32>> = BTreeMap::new();
        for (topic, partition) in selected.into_iter().flatten() {
            topics.entry(topic.clone()).or_default().push(*partition);
        }
        self.replicas()
            .elect_leaders(selected.map(|_| &topics), false, "electing preferred leaders")
            .await
            .map(drop)
    }

    /// Takes a node out of the cluster for good.
    ///
    /// # Errors
    /// [`Error::Refused`] with the broker's reason, or an error in reaching it.
    pub async fn unregister(&self, node: NodeId) -> Result<(), Error> {
        let request = UnregisterBrokerRequest { broker_id: node, ..Default::default() };
        let response = match controller::call(&self.cluster, &request, |response| {
            is_not_controller(response.error_code)
        })
        .await
        {
            // A node that is asked to remove itself may stop before it responds.
            Err(error) if error.is_outcome_unknown() && self.wait_for_removal(node).await => {
                return Ok(());
            }
            response => response?,
        };
        let what = format!("removing node {node}");
        check(what, response.error_code, response.error_message.as_deref())
    }

    /// Whether the node disappears from the cluster's description within `REMOVAL_WAIT`.
    async fn wait_for_removal(&self, node: NodeId) -> bool {
        let removed = async {
            let mut backoff = self.cluster.backoff();
            while !self
                .describe_cluster()
                .await
                .is_ok_and(|cluster| cluster.brokers.iter().all(|broker| broker.id != node))
            {
                backoff.wait().await;
            }
        };
        tokio::time::timeout(REMOVAL_WAIT, removed).await.is_ok()
    }
}

/// Describes and moves replicas and leaders, in more detail than the client's API does.
#[derive(Debug, Clone, Copy)]
pub struct Replicas<'a> {
    admin: &'a Admin,
}

impl<'a> Replicas<'a> {
    pub(super) fn new(admin: &'a Admin) -> Self {
        Self { admin }
    }

    /// Returns all topics and the running moves. The moves tell which replicas are out of sync only
    /// because they are new. If the broker does not list them in time, no moves are returned, so
    /// such replicas look as if they fell behind.
    pub async fn topics_and_moves(self) -> Result<(Snapshot, Moves), Error> {
        let mut topics = self.admin.all_topics().await?;
        let mut moves = Moves::default();
        if !topics.topics.values().all(|topic| is_in_sync(topic))
            && let Some(earlier) = self.moving_within_timeout().await
        {
            // The moves are read both before and after the topics. A single read could miss a move
            // that ends just after the topics are listed, or begins just before, and its new
            // replicas would look as if they fell behind.
            topics = self.admin.all_topics().await.unwrap_or(topics);
            moves.add(earlier);
            moves.add(self.moving_within_timeout().await.unwrap_or_default());
        }
        Ok((topics, moves))
    }

    /// The moves that explain one topic's replicas which are out of sync.
    pub async fn moves_for(self, topic: &TopicInfo) -> Moves {
        let mut moves = Moves::default();
        if !is_in_sync(topic) {
            moves.add(self.moving_within_timeout().await.unwrap_or_default());
        }
        moves
    }

    async fn moving_within_timeout(self) -> Option<BTreeMap<TopicPartition, Moving>> {
        tokio::time::timeout(LISTING_WAIT, Box::pin(self.admin.moving())).await.ok()?.ok()
    }

    /// For each replica of a topic on one broker: its partition, its local bytes, and its usage of
    /// tiered storage if the broker reports any.
    pub async fn topic_usage(
        self,
        node: NodeId,
        topic: &TopicInfo,
    ) -> Result<Vec<(i32, i64, Option<TierUsage>)>, Error> {
        let partitions = (0..).take(topic.partitions.len()).map(PartitionIndex).collect();
        let topic = Str::from(topic.name.as_str());
        let topics = Some(vec![DescribableLogDirTopic { topic, partitions, ..Default::default() }]);
        let mut request = DescribeLogDirsRequest { topics, ..Default::default() };
        request.unknown_tagged_fields.push(TIER_USAGE_TAG, Default::default());
        let response = self.admin.cluster.broker(node).await?.call(&request).await?;
        check(format!("the data directories of broker {node}"), response.error_code, None)?;
        let topics = response.results.iter().flat_map(|directory| &directory.topics);
        let usage = topics.flat_map(|topic| &topic.partitions).map(|row| {
            let tiers = row.unknown_tagged_fields.get(TIER_USAGE_TAG);
            (
                row.partition_index.0,
                row.partition_size,
                tiers.and_then(|bytes| TierUsage::decode(bytes)),
            )
        });
        Ok(usage.collect())
    }

    /// As [`Admin::reassign`], for replicas that Purlin chose. It does not pin the partitions, so a
    /// later rebalance may move those that were not pinned before.
    pub async fn reassign_planned(self, moves: &[Move]) -> Result<Vec<Result<(), Error>>, Error> {
        self.admin.send_moves(moves, Some(PLANNED_TAG)).await
    }

    /// Elects the preferred replicas, or with `unclean` any live replica of a leaderless partition.
    /// Without `selected` it covers all partitions, and omits those that needed no election. `what`
    /// names the request in an error.
    pub async fn elect_leaders(
        self,
        selected: Option<&BTreeMap<String, Vec<i32>>>,
        unclean: bool,
        what: &str,
    ) -> Result<BTreeMap<TopicPartition, Result<(), Error>>, Error> {
        let topic = |(topic, partitions): (&String, &Vec<i32>)| TopicPartitions {
            topic: Str::from(topic.as_str()),
            partitions: partitions.iter().copied().map(PartitionIndex).collect(),
            ..TopicPartitions::default()
        };
        let request = ElectLeadersRequest {
            election_type: i8::from(unclean),
            topic_partitions: selected.map(|topics| topics.iter().map(topic).collect()),
            timeout_ms: controller::timeout_ms(&self.admin.cluster),
            ..ElectLeadersRequest::default()
        };
        let response = controller::call(&self.admin.cluster, &request, |response| {
            is_not_controller(response.error_code)
        })
        .await?;
        check(what.to_owned(), response.error_code, None)?;
        let mut outcomes = BTreeMap::new();
        for topic in &response.replica_election_results {
            for row in &topic.partition_result {
                let what = format!("electing a leader of {}-{}", topic.topic, row.partition_id);
                let outcome = check(what, row.error_code, row.error_message.as_deref());
                outcomes.insert((topic.topic.to_string(), row.partition_id.0), outcome);
            }
        }
        Ok(outcomes)
    }
}

/// Whether all replicas are in sync, in which case moves do not affect the topic's health.
fn is_in_sync(topic: &TopicInfo) -> bool {
    topic.partitions.iter().all(|partition| partition.isr.len() == partition.replicas.len())
}

fn quorum_member(state: &ReplicaState) -> QuorumMember {
    let known = |number: i64| (number >= 0).then_some(number);
    QuorumMember {
        id: state.replica_id,
        log_end: known(state.log_end_offset.0),
        heard_at_ms: known(state.last_fetch_timestamp),
        caught_up_at_ms: known(state.last_caught_up_timestamp),
    }
}

fn partition_state(row: &DescribeTopicPartitionsResponsePartition) -> PartitionState {
    PartitionState {
        partition: row.partition_index.0,
        leader: (row.leader_id != NodeId::NONE).then_some(row.leader_id),
        leader_epoch: row.leader_epoch,
        replicas: row.replica_nodes.clone(),
        isr: row.isr_nodes.clone(),
        elr: row.eligible_leader_replicas.clone().unwrap_or_default(),
        offline: row.offline_replicas.clone(),
    }
}
