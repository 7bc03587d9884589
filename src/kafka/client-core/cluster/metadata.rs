//! The client's cache of metadata responses, in a form that is easy to query.

use super::majority::lacks_quorum;
use crate::{Address, limits};
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::metadata::{
    MetadataResponse, MetadataResponsePartition, MetadataResponseTopic,
};
use purlin_base::types::{LeaderEpoch, NodeId, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// One broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerInfo {
    /// Where it listens for clients, as it advertises.
    pub address: Address,
    /// The rack, if it has one.
    pub rack: Option<String>,
}

/// One topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicInfo {
    /// The name.
    pub name: String,
    /// Its id; all zero from brokers that have none.
    pub id: TopicId,
    /// Whether it is an internal topic.
    pub internal: bool,
    /// The partitions by number, without gaps.
    pub partitions: Vec<PartitionInfo>,
}

/// One partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionInfo {
    /// The leader, unless there is none at the moment.
    pub leader: Option<NodeId>,
    /// Its epoch, or [`LeaderEpoch::NONE`].
    pub leader_epoch: LeaderEpoch,
    /// All replicas.
    pub replicas: Vec<NodeId>,
    /// The in-sync replicas.
    pub isr: Vec<NodeId>,
    /// The offline replicas.
    pub offline: Vec<NodeId>,
}

/// The brokers and topics that metadata responses have reported so far.
#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    /// The cluster's id, if the broker tells it.
    pub cluster_id: Option<String>,
    /// The broker to send administrative requests to.
    pub controller: Option<NodeId>,
    /// The brokers that are alive.
    pub brokers: BTreeMap<NodeId, BrokerInfo>,
    /// The topics that were asked for.
    pub topics: BTreeMap<String, Arc<TopicInfo>>,
}

impl PartitionInfo {
    /// Whether `leader` only serves reads, in place of a real leader. Such a node lists itself as
    /// offline.
    #[doc(hidden)]
    pub fn is_read_only(&self) -> bool {
        self.leader.is_some_and(|leader| self.offline.contains(&leader))
    }
}

impl TopicInfo {
    /// One partition by number.
    #[must_use]
    pub fn partition(&self, partition: i32) -> Option<&PartitionInfo> {
        self.partitions.get(usize::try_from(partition).ok()?)
    }
}

#[doc(hidden)]
impl Snapshot {
    /// The replicas of the `__consumer_offsets` partitions that have no working leader, and whose
    /// groups therefore have no coordinator.
    pub fn absent_group_coordinators(&self) -> BTreeSet<NodeId> {
        self.replicas_without_leader("__consumer_offsets")
    }

    /// The replicas of the `__transaction_state` partitions that have no working leader, and whose
    /// transactional ids therefore have no coordinator.
    pub fn absent_transaction_coordinators(&self) -> BTreeSet<NodeId> {
        self.replicas_without_leader("__transaction_state")
    }

    fn replicas_without_leader(&self, topic: &str) -> BTreeSet<NodeId> {
        let partitions = self.topics.get(topic).into_iter().flat_map(|info| &info.partitions);
        let leaderless =
            partitions.filter(|partition| partition.leader.is_none() || partition.is_read_only());
        leaderless.flat_map(|partition| partition.replicas.iter().copied()).collect_tree()
    }

    /// The broker that advertises an address, if one does.
    pub(super) fn node_at(&self, address: &Address) -> Option<NodeId> {
        let mut brokers = self.brokers.iter();
        brokers.find(|(_, broker)| broker.address == *address).map(|(node, _)| *node)
    }

    /// Merges a response into the snapshot. `requested` are the topics of the request, and `None`
    /// means all.
    pub(super) fn merge_response(
        &mut self,
        response: &MetadataResponse,
        requested: Option<&[&str]>,
    ) {
        if let Some(id) = &response.cluster_id {
            self.cluster_id = Some(id.to_string());
        }
        self.controller =
            (response.controller_id != NodeId::NONE).then_some(response.controller_id);
        // A response without brokers comes from a broker that has only just started.
        if !response.brokers.is_empty() {
            let broker =
                |broker: &purlin_base::protocol::messages::metadata::MetadataResponseBroker| {
                    let port = u16::try_from(broker.port).ok()?;
                    let address = Address::new(broker.host.to_string(), port);
                    let rack = broker.rack.as_ref().map(ToString::to_string);
                    Some((broker.node_id, BrokerInfo { address, rack }))
                };
            let brokers = response.brokers.iter().filter_map(broker);
            self.brokers = brokers.take(limits::CLIENT_BROKERS_MAX).collect_tree();
        }
        // A node without a quorum may have outdated metadata, so a known topic that its response
        // omits, or lists with another id, keeps its entry.
        let is_outdated = lacks_quorum(response);
        let requested = if is_outdated { Some(&[][..]) } else { requested };
        let mut previous = std::mem::take(&mut self.topics);
        for topic in &response.topics {
            let Some(name) = &topic.name else { continue };
            let known = previous.remove(name.as_str());
            // A topic with a transient error keeps its old entry.
            let info = match topic.error_code {
                _ if is_outdated
                    && known.as_ref().is_some_and(|known| known.id != topic.topic_id) =>
                {
                    known
                }
                ErrorCode::None => Some(Arc::new(topic_info(topic, known.as_deref()))),
                ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId => None,
                _ => known,
            };
            if let Some(info) = info {
                self.topics.insert(name.to_string(), info);
            }
        }
        if requested.is_some() {
            // Topics that were not asked for stay as they were.
            for (name, info) in previous {
                if !requested.is_some_and(|requested| requested.contains(&name.as_str())) {
                    self.topics.insert(name, info);
                }
            }
        }
    }
}

impl Snapshot {
    /// Records a new leader and its address from a broker's response (KIP-951). Returns whether the
    /// client can go to that leader without refreshing the metadata.
    pub(super) fn learn_leader(
        &mut self,
        topic: &str,
        partition: i32,
        (leader, epoch): (NodeId, LeaderEpoch),
        address: Option<Address>,
    ) -> bool {
        let Some(info) = self.topics.get_mut(topic) else { return false };
        let index = usize::try_from(partition).unwrap_or(usize::MAX);
        let Some(old) = info.partitions.get(index) else { return false };
        if old.leader_epoch == epoch && old.leader == Some(leader) {
            // The leader is known already, as when several batches were sent to the old leader, and
            // the response to each names the new one.
            return self.brokers.contains_key(&leader);
        }
        if leader == NodeId::NONE || epoch <= old.leader_epoch {
            return false;
        }
        match (address, self.brokers.contains_key(&leader)) {
            (Some(address), _) if self.brokers.len() < limits::CLIENT_BROKERS_MAX => {
                let rack = self.brokers.get(&leader).and_then(|known| known.rack.clone());
                self.brokers.insert(leader, BrokerInfo { address, rack });
            }
            (_, true) => {}
            // The leader's address is unknown, so the metadata has to be refreshed.
            (_, false) => return false,
        }
        let mut changed = TopicInfo::clone(info);
        if let Some(partition) = changed.partitions.get_mut(index) {
            (partition.leader, partition.leader_epoch) = (Some(leader), epoch);
            partition.offline.retain(|node| *node != leader);
        }
        *info = Arc::new(changed);
        true
    }
}

/// Converts a topic of a response. `known` is its cached entry, whose leaders are kept where they
/// have a newer epoch.
fn topic_info(topic: &MetadataResponseTopic, known: Option<&TopicInfo>) -> TopicInfo {
    let name = topic.name.as_ref().map(ToString::to_string).unwrap_or_default();
    let known = known.filter(|known| known.id == topic.topic_id);
    let mut sorted: Vec<&MetadataResponsePartition> = topic.partitions.iter().collect();
    sorted.sort_dyn_by_key(|partition| partition.partition_index);
    // Brokers number partitions without gaps. Any partition after a gap is ignored.
    let usable = sorted
        .iter()
        .enumerate()
        .take_while(|(index, partition)| partition.partition_index.0 as usize == *index)
        .map(|(index, partition)| {
            let fresh = partition_info(partition);
            // A broker that lags may name a leader that was replaced: the newer epoch stays.
            match known.and_then(|known| known.partitions.get(index)) {
                Some(old) if old.leader_epoch > fresh.leader_epoch && old.leader.is_some() => {
                    let PartitionInfo { leader, leader_epoch, offline, .. } = old.clone();
                    PartitionInfo { leader, leader_epoch, offline, ..fresh }
                }
                _ => fresh,
            }
        })
        .collect();
    TopicInfo { name, id: topic.topic_id, internal: topic.is_internal, partitions: usable }
}

fn partition_info(partition: &MetadataResponsePartition) -> PartitionInfo {
    PartitionInfo {
        leader: (partition.leader_id != NodeId::NONE).then_some(partition.leader_id),
        leader_epoch: partition.leader_epoch,
        replicas: partition.replica_nodes.clone(),
        isr: partition.isr_nodes.clone(),
        offline: partition.offline_replicas.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::protocol::Str;
    use purlin_base::protocol::messages::metadata::MetadataResponseBroker;
    use purlin_base::types::PartitionIndex;

    fn response(leader: i32, epoch: i32, error_code: ErrorCode) -> MetadataResponse {
        MetadataResponse {
            brokers: vec![MetadataResponseBroker {
                node_id: NodeId(leader),
                host: Str::from("b"),
                port: 9092,
                ..Default::default()
            }],
            controller_id: NodeId(leader),
            topics: vec![MetadataResponseTopic {
                error_code,
                name: Some(Str::from("t")),
                topic_id: TopicId([1; 16]),
                partitions: vec![MetadataResponsePartition {
                    partition_index: PartitionIndex(0),
                    leader_id: NodeId(leader),
                    leader_epoch: LeaderEpoch(epoch),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    fn leader(snapshot: &Snapshot) -> Option<i32> {
        Some(snapshot.topics.get("t")?.partition(0)?.leader?.0)
    }

    #[test]
    fn a_hint_counts_when_it_is_newer_and_says_where_to_go() {
        let mut snapshot = Snapshot::default();
        snapshot.merge_response(&response(1, 5, ErrorCode::None), Some(&["t"]));
        let hint = |epoch| (NodeId(9), LeaderEpoch(epoch));
        let there = || Some(Address::new("h", 1));
        assert!(!snapshot.learn_leader("t", 0, hint(5), there()), "as old as what is known");
        assert!(!snapshot.learn_leader("t", 0, hint(6), None), "nobody knows node 9");
        assert!(!snapshot.learn_leader("t", 7, hint(6), there()), "no such partition");
        assert_eq!(leader(&snapshot), Some(1));
        assert!(snapshot.learn_leader("t", 0, hint(6), there()));
        assert!(snapshot.learn_leader("t", 0, hint(6), there()), "known already");
        assert_eq!(leader(&snapshot), Some(9));
        snapshot.merge_response(&response(1, 5, ErrorCode::None), Some(&["t"]));
        assert_eq!(leader(&snapshot), Some(9), "a broker that lags does not take it back");
    }

    #[test]
    fn trap_2_epoch_an_older_leader_epoch_does_not_bring_an_old_leader_back() {
        let mut snapshot = Snapshot::default();
        snapshot.merge_response(&response(1, 5, ErrorCode::None), Some(&["t"]));
        snapshot.merge_response(&response(2, 4, ErrorCode::None), Some(&["t"]));
        assert_eq!(leader(&snapshot), Some(1));
        snapshot.merge_response(&response(3, 6, ErrorCode::None), Some(&["t"]));
        assert_eq!(leader(&snapshot), Some(3));
    }

    #[test]
    fn trap_2_brokers_an_empty_broker_list_does_not_empty_the_clients() {
        let mut snapshot = Snapshot::default();
        snapshot.merge_response(&response(1, 5, ErrorCode::None), Some(&["t"]));
        snapshot.merge_response(&MetadataResponse::default(), Some(&[]));
        assert_eq!(snapshot.brokers.len(), 1);
        assert_eq!(leader(&snapshot), Some(1), "topics that were not asked for stay");
    }

    #[test]
    fn a_topic_that_is_gone_is_forgotten_and_one_in_trouble_is_not() {
        let mut snapshot = Snapshot::default();
        snapshot.merge_response(&response(1, 5, ErrorCode::None), Some(&["t"]));
        snapshot.merge_response(&response(1, 5, ErrorCode::LeaderNotAvailable), Some(&["t"]));
        assert_eq!(leader(&snapshot), Some(1));
        snapshot.merge_response(&response(1, 5, ErrorCode::UnknownTopicOrPartition), Some(&["t"]));
        assert_eq!(leader(&snapshot), None);
        snapshot.merge_response(&response(1, 5, ErrorCode::None), Some(&["t"]));
        snapshot.merge_response(
            &MetadataResponse { topics: vec![], ..response(1, 5, ErrorCode::None) },
            None,
        );
        assert_eq!(leader(&snapshot), None);
    }
}
