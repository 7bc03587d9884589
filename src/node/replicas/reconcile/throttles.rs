//! Decides how fast this node's replicas may catch up.
//!
//! `kafka-reassign-partitions --throttle` sets a rate on the brokers, lists the moving replicas on
//! their topics, and leaves both until someone runs `--verify`. A rate that was left behind must
//! not slow other replicas, so while any topic lists replicas, the rate applies only to the listed
//! ones. Without a list it applies to every replica.
//!
//! A *move* is the reassignment of one partition. Its throttle, from `purlin partition reassign`,
//! is a further limit, and changes no other rate.

use purlin_base::types::{NodeId, PartitionId, PartitionIndex, TopicId};
use purlin_metadata::Image;
use purlin_metadata::state::configs::{ConfigResource, StaticConfigs};
use purlin_replication::partition::fetcher::ListedReplicas;
use purlin_settings::SingleLayer;
use purlin_settings::broker::FOLLOWER_REPLICATION_THROTTLED_RATE as RATE;
use purlin_settings::topic::{
    FOLLOWER_REPLICATION_THROTTLED_REPLICAS, LEADER_REPLICATION_THROTTLED_REPLICAS,
};
use std::collections::{BTreeMap, BTreeSet};

/// Where a rate is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RateOrigin {
    /// The throttle of one partition's move.
    Move,
    /// The throttle of the cluster's rebalancing.
    Rebalance,
    /// This broker's dynamic config.
    Broker,
    /// The dynamic default for all brokers.
    Cluster,
    /// The static settings with which the node started.
    NodeSettings,
    /// The built-in default.
    Default,
}

/// A limit on how fast a replica copies from its leader, and where that limit is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CopyRate {
    pub(crate) bytes_per_second: u64,
    pub(crate) origin: RateOrigin,
}

/// The rates of one node.
#[derive(Debug)]
pub(crate) struct Throttles {
    /// The rate of the replicas that are not listed.
    pub(super) general: CopyRate,
    /// This node's replicas that topics list as throttled, with their rate and its origin. It is
    /// `None` if no topic has such a list.
    pub(super) listed: Option<(ListedReplicas, RateOrigin)>,
    /// The replicas that throttled moves are adding to this node, with one entry for each rate.
    pub(super) moves: Vec<ListedReplicas>,
}

impl Throttles {
    /// Resolves the rates from the metadata and the node's settings. It visits every topic.
    pub(crate) fn new(image: &Image, node: NodeId, statics: &StaticConfigs) -> Self {
        let rate = |bytes: u64, origin| CopyRate { bytes_per_second: bytes.max(1), origin };
        let default = rate(RATE.default(), RateOrigin::Default);
        let layers = image.config_layers(None, node, statics);
        let candidates = [
            (layers.broker, RateOrigin::Broker),
            (layers.broker_default, RateOrigin::Cluster),
            (Some(&statics.0), RateOrigin::NodeSettings),
        ];
        let given = |(configs, origin)| Some(rate(RATE.given(&SingleLayer(configs))?, origin));
        let configured = candidates.into_iter().find_map(given).unwrap_or(default);
        let rebalance =
            image.state().rebalancing().throttle().map(|bytes| rate(bytes, RateOrigin::Rebalance));
        let moves = throttled_moves(image, node);
        let Some(partitions) = listed_partitions(image, node) else {
            return Self { general: rebalance.unwrap_or(configured), listed: None, moves };
        };
        let CopyRate { bytes_per_second, origin } =
            rebalance.map_or(configured, |rebalance_rate| rebalance_rate.min(configured));
        // Unlisted replicas get the default rate, or the configured rate if that is higher, because
        // the existence of a list must not slow them.
        let general = rebalance.unwrap_or(default.max(configured));
        Self {
            general,
            listed: Some((ListedReplicas { bytes_per_second, partitions }, origin)),
            moves,
        }
    }

    /// The lowest rate that applies to a replica.
    pub(crate) fn rate(&self, topic: TopicId, index: PartitionIndex) -> CopyRate {
        let shared = match &self.listed {
            Some((listed, origin)) if listed.contains(PartitionId::new(topic, index)) => {
                CopyRate { bytes_per_second: listed.bytes_per_second, origin: *origin }
            }
            _ => self.general,
        };
        let moves =
            self.moves.iter().filter(|replicas| replicas.contains(PartitionId::new(topic, index)));
        moves
            .map(|replicas| CopyRate {
                bytes_per_second: replicas.bytes_per_second,
                origin: RateOrigin::Move,
            })
            .fold(shared, Ord::min)
    }
}

/// The replicas that throttled moves are adding to `node`. Those with the same rate share it.
fn throttled_moves(image: &Image, node: NodeId) -> Vec<ListedReplicas> {
    let mut by_rate: BTreeMap<u64, BTreeSet<_>> = BTreeMap::new();
    for topic in image.topics() {
        for (index, rate) in image.state().move_throttles(topic) {
            if topic.partition(index).is_some_and(|partition| partition.adding.contains(&node)) {
                by_rate.entry(rate).or_default().insert((topic.id, Some(index)));
            }
        }
    }
    by_rate
        .into_iter()
        .map(|(bytes_per_second, partitions)| ListedReplicas { bytes_per_second, partitions })
        .collect()
}

/// The listed replicas of `node`; `None` if no topic lists a replica of any node. Both the follower
/// and the leader list of throttled replicas count, because Kafka's tool puts a moving partition's
/// existing replicas into the leader list.
fn listed_partitions(
    image: &Image,
    node: NodeId,
) -> Option<BTreeSet<(TopicId, Option<PartitionIndex>)>> {
    let mut partitions = None;
    for topic in image.topics() {
        let configs =
            SingleLayer(image.state().configs(&ConfigResource::Topic(topic.name.clone())));
        let lists =
            [FOLLOWER_REPLICATION_THROTTLED_REPLICAS, LEADER_REPLICATION_THROTTLED_REPLICAS];
        for entry in lists.iter().filter_map(|list| list.given(&configs)).flatten() {
            let listed = partitions.get_or_insert_with(BTreeSet::new);
            match entry.split_once(':') {
                // The only valid entry without a colon is `*`.
                None => listed.extend([(topic.id, None)]),
                Some((index, broker)) if broker.parse() == Ok(node.0) => {
                    listed
                        .extend(index.parse().map(|index| (topic.id, Some(PartitionIndex(index)))));
                }
                Some(_) => {}
            }
        }
    }
    partitions
}
