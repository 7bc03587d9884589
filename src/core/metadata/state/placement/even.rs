//! Chooses the brokers for the replicas of new partitions in a cluster with several racks.
//!
//! Round-robin placement skips a broker whose rack already has a replica of the partition, and so
//! loads the next broker twice. Here each replica goes to the broker with the fewest replicas of
//! the topic, in a rack with the fewest replicas of the partition. The brokers of one rack then
//! differ by one replica at most.

use super::super::plan::LayoutBroker;
use super::super::rebalance::planner::{Item, balance_leaders};
use super::{Candidate, spread_over_racks};
use crate::state::record_format::fingerprint;
use purlin_base::types::NodeId;
use std::collections::BTreeMap;

/// What each broker holds of one topic, while partitions are added to it.
pub(super) struct EvenPlacement<'a> {
    loads: Vec<BrokerLoad<'a>>,
    /// The replicas of each partition that the topic already had.
    earlier: &'a [Vec<NodeId>],
}

/// How many of the topic's replicas one broker holds and leads.
struct BrokerLoad<'a> {
    /// The broker, which is eligible for new replicas.
    candidate: &'a Candidate,
    /// A hash of the placement's seed and the broker's id, which breaks ties between brokers.
    seed: u64,
    replicas: u64,
    leaders: u64,
}

impl<'a> BrokerLoad<'a> {
    fn rack(&self) -> Option<&'a str> {
        self.candidate.rack.as_deref()
    }
}

impl<'a> EvenPlacement<'a> {
    /// Returns `None` if all candidate brokers (`ring`) are in one rack. `earlier` are the replicas
    /// of the topic's partitions so far.
    pub(super) fn new(
        ring: &[&'a Candidate],
        seed: u64,
        earlier: &'a [Vec<NodeId>],
    ) -> Option<Self> {
        if ring.windows(2).all(|pair| pair[0].rack == pair[1].rack) {
            return None;
        }
        let load = |candidate: &&'a Candidate| BrokerLoad {
            candidate,
            seed: fingerprint(&seed.to_le_bytes(), &candidate.id.0.to_le_bytes()),
            replicas: 0,
            leaders: 0,
        };
        let mut this = Self { loads: ring.iter().map(load).collect(), earlier };
        earlier.iter().for_each(|replicas| this.count(replicas));
        Some(this)
    }

    /// Up to `count` replicas of the next partition.
    pub(super) fn next(&mut self, count: usize) -> Vec<NodeId> {
        let mut racks: BTreeMap<Option<&str>, (u64, u64)> = BTreeMap::new();
        for load in &self.loads {
            let (replicas, brokers) = racks.entry(load.rack()).or_default();
            *replicas += load.replicas;
            *brokers += 1;
        }
        self.loads.sort_by_cached_key(|load| {
            // Among brokers with equally many replicas, those in the rack with the lower mean go
            // first. Otherwise the least loaded brokers could end up all in one rack, where a
            // partition cannot use them all.
            let mean =
                racks.get(&load.rack()).map(|(replicas, brokers)| (replicas << 10) / brokers);
            // The remaining ties are broken pseudo-randomly. This spreads topics that have few
            // partitions, and varies which brokers share a partition.
            let jitter = fingerprint(&load.seed.to_le_bytes(), &load.replicas.to_le_bytes());
            (load.replicas, mean, jitter)
        });
        let mut chosen =
            spread_over_racks(self.loads.iter().map(|load| load.candidate).collect(), count);
        let holders = self.loads.iter().filter(|load| chosen.contains(&load.candidate.id));
        let leader = holders.min_by_key(|load| load.leaders).map(|load| load.candidate.id);
        chosen.sort_by_key(|id| Some(*id) != leader);
        self.count(&chosen);
        chosen
    }

    /// Reorders the new partitions' replicas so that the leaders are even. `next` alone cannot
    /// ensure that, because the brokers that lead least may hold no replica of the last partitions.
    pub(super) fn with_even_leaders(self, new: Vec<Vec<NodeId>>) -> Vec<Vec<NodeId>> {
        let broker = |load: &BrokerLoad<'_>| LayoutBroker {
            id: load.candidate.id,
            rack: None,
            active: true,
            draining: false,
        };
        let brokers: Vec<LayoutBroker> = self.loads.iter().map(broker).collect();
        let item = |replicas: Vec<NodeId>, fixed: bool| Item {
            topic: 0,
            replicas,
            leader: None,
            bytes: 0,
            fixed,
        };
        let earlier = self.earlier.iter().map(|replicas| item(replicas.clone(), true));
        let new = new.into_iter().map(|replicas| item(replicas, false));
        let items: Vec<Item> = earlier.chain(new).collect();
        balance_leaders(&brokers, &items).split_off(self.earlier.len())
    }

    /// Adds one partition's replicas, the first of which leads, to the brokers' loads.
    fn count(&mut self, replicas: &[NodeId]) {
        for load in self.loads.iter_mut().filter(|load| replicas.contains(&load.candidate.id)) {
            load.replicas += 1;
            load.leaders += u64::from(replicas.first() == Some(&load.candidate.id));
        }
    }
}
