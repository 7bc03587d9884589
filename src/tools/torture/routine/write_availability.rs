//! Which partitions must accept writes while a node is stopped, by their replication factor and
//! minimum ISR.

use crate::history::Key;
use crate::workload::pairs::{Acks, PairPartition};
use purlin_base::ordered::CollectTree as _;
use std::collections::{BTreeMap, BTreeSet};

/// The number of metadata voters. A cluster with no more nodes than this loses its quorum when two
/// nodes have stopped.
const VOTERS: usize = 3;

/// Where the replicas are, and which nodes the operator has stopped. Nodes are given by their ids.
#[derive(Debug, Default)]
pub(super) struct WriteAvailability {
    /// The nodes of each partition's replicas. A `Key` is a partition's number in the run.
    replicas: BTreeMap<Key, Vec<i32>>,
    node_count: usize,
    /// For each stopped node, all nodes that were down right after it stopped, itself included.
    /// This shows which of a partition's replicas stopped last.
    stopped_nodes: BTreeMap<i32, BTreeSet<i32>>,
}

impl WriteAvailability {
    /// Whether no node is stopped.
    pub(super) fn are_all_running(&self) -> bool {
        self.stopped_nodes.is_empty()
    }

    pub(super) fn set_replicas(&mut self, replicas: BTreeMap<Key, Vec<i32>>, node_count: usize) {
        self.replicas = replicas;
        self.node_count = node_count;
    }

    /// Records that these nodes stop at the same time, so that any of them may have been the last
    /// to run.
    pub(super) fn stop(&mut self, ids: &[i32]) {
        let stopped: BTreeSet<i32> = self.stopped_nodes.keys().chain(ids).copied().collect_tree();
        self.stopped_nodes.extend(ids.iter().map(|id| (*id, stopped.clone())));
    }

    pub(super) fn start(&mut self, ids: &[i32]) {
        self.stopped_nodes.retain(|id, _| !ids.contains(id));
    }

    /// Whether the partition must accept writes, given that a majority of the voters runs.
    /// `partition.pair` is its replication factor and minimum ISR.
    pub(super) fn must_accept_writes(&self, partition: &PairPartition) -> bool {
        let replicas = self.replicas.get(&partition.key).map_or(&[][..], Vec::as_slice);
        let absent: Vec<_> = replicas.iter().filter_map(|id| self.stopped_nodes.get(id)).collect();
        let needed = match partition.acks {
            Acks::Leader => 1,
            Acks::All => partition.pair.min_isr_size,
        };
        // The partition need not accept writes while the replica that stopped last is down, if that
        // replica could acknowledge writes that the others lack. With three replicas, one of them
        // can acknowledge writes alone only if the minimum ISR is 1 and the metadata quorum
        // survives the stop of the other two.
        let may_serve_alone = partition.pair.factor == 2
            || (partition.pair.min_isr_size == 1 && self.node_count > VOTERS);
        let stopped_last =
            |earlier: &&BTreeSet<i32>| replicas.iter().all(|id| earlier.contains(id));
        partition.pair.factor >= needed + absent.len()
            && !(may_serve_alone && absent.iter().any(stopped_last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::pairs::ReplicationSettings;

    const PAIRS: [(usize, usize); 6] = [(1, 1), (2, 1), (2, 2), (3, 1), (3, 2), (3, 3)];

    /// For each pair, what is owed after these stops and starts: `a` for `acks=all`, `1` for only
    /// `acks=1`, and `-` for nothing. The replicas are the first nodes.
    fn owed(node_count: usize, stops: &[&[i32]], starts: &[i32]) -> String {
        let of_pair = |(factor, min_isr_size)| {
            let mut availability = WriteAvailability::default();
            availability.set_replicas([(Key(0), (1..).take(factor).collect())].into(), node_count);
            stops.iter().for_each(|ids| availability.stop(ids));
            availability.start(starts);
            let pair = ReplicationSettings { factor, min_isr_size };
            let must_accept_writes =
                |acks| availability.must_accept_writes(&PairPartition { key: Key(0), pair, acks });
            match (must_accept_writes(Acks::All), must_accept_writes(Acks::Leader)) {
                (true, _) => 'a',
                (false, true) => '1',
                (false, false) => '-',
            }
        };
        PAIRS.map(of_pair).iter().collect()
    }

    #[test]
    fn one_stopped_node_costs_only_what_the_pair_cannot_promise() {
        assert_eq!(owed(3, &[&[1]], &[]), "-a1aa1");
        assert_eq!(owed(3, &[&[3]], &[]), "aaaaa1");
        assert_eq!(owed(3, &[&[1]], &[1]), "aaaaaa");
        assert_eq!(owed(3, &[&[3], &[2]], &[2]), "aaaaa1");
    }

    #[test]
    fn a_returning_majority_waits_only_for_a_replica_that_could_go_on_alone() {
        assert_eq!(owed(3, &[&[3], &[2], &[1]], &[2, 3]), "---aa1");
        assert_eq!(owed(3, &[&[1], &[2], &[3]], &[2, 3]), "-a1aa1");
        assert_eq!(owed(3, &[&[1, 2, 3]], &[2, 3]), "---aa1");
        assert_eq!(owed(5, &[&[3], &[2], &[1], &[4, 5]], &[2, 3, 4, 5]), "----a1");
    }
}
