//! The extra topics with which a routine run tests other combinations of replication factor and
//! minimum ISR than the default. Such a combination is called a *pair*.
//!
//! A routine run is a torture run that performs maintenance instead of injecting faults. A run's
//! topics are numbered. The ordinary topics, which the test applications use, come first, and the
//! pairs' topics follow. Even partitions are written with `acks=1`, and odd ones with `acks=all`.

use super::World;
use crate::history::Key;
use purlin_client_core::admin::NewTopic;
use purlin_client_core::{Admin, Error};
use std::collections::BTreeMap;

/// A replication factor and a minimum ISR.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReplicationSettings {
    pub(crate) factor: usize,
    pub(crate) min_isr_size: usize,
}

/// Every pair with up to three replicas, except the pair of the applications' topics.
const PAIRS: [ReplicationSettings; 5] = [
    ReplicationSettings { factor: 1, min_isr_size: 1 },
    ReplicationSettings { factor: 2, min_isr_size: 1 },
    ReplicationSettings { factor: 2, min_isr_size: 2 },
    ReplicationSettings { factor: 3, min_isr_size: 1 },
    DEFAULT_FACTOR_PAIR,
];

/// The pair whose topic is created with the default replication factor, and never given another.
const DEFAULT_FACTOR_PAIR: ReplicationSettings = ReplicationSettings { factor: 3, min_isr_size: 3 };

/// How many replicas a write waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Acks {
    Leader,
    All,
}

/// One partition of a pair's topic. `key` is its number in the run's history.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PairPartition {
    pub(crate) key: Key,
    pub(crate) pair: ReplicationSettings,
    pub(crate) acks: Acks,
}

impl World {
    /// Each pair with the number of its topic. There are none unless this is a routine run.
    fn numbered_pairs(&self) -> impl Iterator<Item = (u32, ReplicationSettings)> {
        (self.load.topics..).zip(PAIRS).filter(|_| self.load.is_routine)
    }

    /// The name and the pair of each topic that tests a pair.
    pub(crate) fn pair_topics(&self) -> Vec<(String, ReplicationSettings)> {
        self.numbered_pairs().map(|(number, pair)| (self.topic(number), pair)).collect()
    }

    /// Whether this pair's topic has an explicitly chosen replication factor. Such a factor, once
    /// lowered, does not grow again when nodes join.
    pub(crate) fn is_chosen(&self, pair: ReplicationSettings) -> bool {
        pair != DEFAULT_FACTOR_PAIR || !self.load.has_default_factor_topic
    }

    /// The run's topics that have no pair, such as those of the applications and the queues.
    pub(crate) async fn other_topics(&self) -> Result<Vec<String>, Error> {
        let all = Admin::new(self.setup_cluster().await?).all_topics().await?;
        let pairs = self.pair_topics();
        let is_other = |name: &String| {
            name.starts_with(&self.name) && pairs.iter().all(|(paired, _)| paired != name)
        };
        Ok(all.topics.keys().map(ToString::to_string).filter(is_other).collect())
    }

    pub(crate) fn pair_partitions(&self) -> Vec<PairPartition> {
        let partitions = self.load.partitions;
        let of_topic = |(number, pair): (u32, ReplicationSettings)| {
            (0..partitions).map(move |partition| PairPartition {
                key: Key(number * partitions + partition),
                pair,
                acks: if partition % 2 == 0 { Acks::Leader } else { Acks::All },
            })
        };
        self.numbered_pairs().flat_map(of_topic).collect()
    }

    /// The history keys of the pairs' partitions that are written with `acks`.
    pub(super) fn pair_keys(&self, acks: Acks) -> Vec<Key> {
        self.pair_partitions()
            .iter()
            .filter(|partition| partition.acks == acks)
            .map(|partition| partition.key)
            .collect()
    }

    pub(super) async fn create_pair_topics(&self, admin: &Admin) -> Result<(), Error> {
        for (name, pair) in self.pair_topics() {
            let config = ("min.insync.replicas".to_owned(), pair.min_isr_size.to_string());
            let topic = NewTopic {
                name,
                partitions: i32::try_from(self.load.partitions).ok(),
                replication_factor: i16::try_from(pair.factor)
                    .ok()
                    .filter(|_| self.is_chosen(pair)),
                configs: vec![config],
            };
            admin.create_topic(&topic, false).await?;
        }
        Ok(())
    }

    /// The ids of the nodes that hold each partition.
    pub(crate) async fn pair_replicas(&self) -> Result<BTreeMap<Key, Vec<i32>>, Error> {
        let admin = Admin::new(self.setup_cluster().await?);
        let mut replicas = BTreeMap::new();
        for (name, _) in self.pair_topics() {
            for (index, partition) in (0..).zip(&admin.topic(&name).await?.partitions) {
                let ids = partition.replicas.iter().map(|id| id.0).collect();
                replicas.extend(self.key(&name, index).map(|key| (key, ids)));
            }
        }
        Ok(replicas)
    }
}
