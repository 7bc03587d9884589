//! The `simple` assignor of share groups (KIP-932): each partition goes to ⌈members ÷ partitions⌉
//! members.
//!
//! Topics with the same subscribers form one pool. Within a pool, the members' partition counts
//! differ by at most one, and members keep their partitions as far as that allows.

use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{PartitionId, PartitionIndex, TopicId};
use std::collections::{BTreeMap, BTreeSet};

/// A member's partitions.
pub(super) type Assignment = BTreeSet<PartitionId>;

/// A topic and the members that subscribe to it, as ascending indexes into the `current` argument
/// of `assign`.
pub(super) struct TopicSubscribers {
    pub(super) topic: TopicId,
    pub(super) partition_count: i32,
    pub(super) members: Vec<usize>,
}

/// The new assignment of each member, in the order of `current`.
pub(super) fn assign(topics: &[TopicSubscribers], current: &[&Assignment]) -> Vec<Assignment> {
    let mut pools: BTreeMap<&[usize], Assignment> = BTreeMap::new();
    for subscribed in
        topics.iter().filter(|topic| topic.partition_count > 0 && !topic.members.is_empty())
    {
        let partitions = (0..subscribed.partition_count)
            .map(|index| PartitionId::new(subscribed.topic, PartitionIndex(index)));
        pools.entry(subscribed.members.as_slice()).or_default().extend(partitions);
    }
    let mut assigned = vec![Assignment::new(); current.len()];
    for (members, partitions) in pools {
        assign_pool(members, &partitions, current, &mut assigned);
    }
    assigned
}

/// Adds one pool's `partitions` to its members' entries in `assigned`. Members first keep what they
/// have in `current`, and the places that stay vacant go to the least loaded members.
fn assign_pool(
    members: &[usize],
    partitions: &Assignment,
    current: &[&Assignment],
    assigned: &mut [Assignment],
) {
    let members_per_partition = members.len().div_ceil(partitions.len());
    let slots = members_per_partition * partitions.len();
    // Each member gets `quota` partitions, and `extras` of the members get one more.
    let quota = slots / members.len();
    let mut extras = slots % members.len();
    let mut vacancies: BTreeMap<_, usize> =
        partitions.iter().map(|partition| (*partition, members_per_partition)).collect_tree();
    // Each entry is a member's partition count in this pool, its count in other pools, and its
    // index.
    let mut by_load = BTreeSet::new();
    for &member in members {
        let other_pools_load = assigned[member].len();
        let mut load = 0;
        for partition in current[member] {
            if load > quota || (load == quota && extras == 0) {
                break;
            }
            if let Some(vacant) = vacancies.get_mut(partition).filter(|vacant| **vacant > 0) {
                *vacant -= 1;
                extras -= usize::from(load == quota);
                load += 1;
                assigned[member].insert(*partition);
            }
        }
        by_load.insert((load, other_pools_load, member));
    }
    for (partition, vacant) in vacancies {
        let free = by_load.iter().filter(|(_, _, member)| !assigned[*member].contains(&partition));
        let chosen: Vec<(usize, usize, usize)> = free.take(vacant).copied().collect();
        for (load, other_pools_load, member) in chosen {
            by_load.remove(&(load, other_pools_load, member));
            by_load.insert((load + 1, other_pools_load, member));
            assigned[member].insert(partition);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(partition_count: i32, current: &[Assignment]) -> Vec<Assignment> {
        let members = (0..current.len()).collect();
        let topic = TopicSubscribers { topic: TopicId([1; 16]), partition_count, members };
        assign(&[topic], &current.iter().collect::<Vec<_>>())
    }

    #[test]
    fn assignments_stay_balanced_and_stable_as_members_come_and_go() {
        for partitions in 1..=12_usize {
            let count = i32::try_from(partitions).unwrap();
            let mut assigned = Vec::new();
            for step in 0..59 {
                match step {
                    ..30 => assigned.insert(step / 2, Assignment::new()),
                    _ => drop(assigned.remove(step * 7 % assigned.len())),
                }
                assigned = run(count, &assigned);
                let loads: BTreeSet<usize> = assigned.iter().map(BTreeSet::len).collect();
                assert!(!loads.contains(&0) && loads.last().unwrap() - loads.first().unwrap() <= 1);
                for index in 0..count {
                    let holders = assigned.iter().flatten().filter(|id| id.partition.0 == index);
                    assert_eq!(holders.count(), assigned.len().div_ceil(partitions));
                }
                assert_eq!(run(count, &assigned), assigned);
            }
        }
    }

    #[test]
    fn members_get_only_the_topics_that_they_subscribe_to() {
        let topic = |id, members| TopicSubscribers {
            topic: TopicId([id; 16]),
            partition_count: 2,
            members,
        };
        let stale = Assignment::from([PartitionId::new(TopicId([2; 16]), PartitionIndex(0))]);
        let assigned = assign(&[topic(1, vec![0, 1]), topic(2, vec![1])], &[&stale, &stale]);
        let topics =
            |member: usize| Vec::from_iter(assigned[member].iter().map(|id| id.topic_id.0[0]));
        assert_eq!((topics(0), topics(1)), (vec![1], vec![1, 2, 2]));
    }
}
