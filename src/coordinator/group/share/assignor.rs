//! The `simple` assignor: members share as many partitions as is cheap, so that no record waits
//! behind a busy member while another is idle. Kafka gives a partition ⌈members ÷ partitions⌉.
//!
//! Topics with the same subscribers form one pool. Within a pool, the members' partition counts
//! differ by at most one, and members keep their partitions as far as that allows.

use crate::limits::share::{PAIRED_PARTITIONS_MAX, SHARED_PARTITIONS_MAX};
use crate::types::{PartitionIndex, TopicId};
use std::collections::{BTreeMap, BTreeSet};

/// A member's partitions.
pub(super) type Assignment = BTreeSet<(TopicId, PartitionIndex)>;

/// A topic and the members that subscribe to it, by their ascending positions.
pub(super) struct Subscribed {
    pub(super) topic: TopicId,
    pub(super) partition_count: i32,
    pub(super) members: Vec<usize>,
}

/// The new assignment of each member, in the order of `current`.
pub(super) fn assign(topics: &[Subscribed], current: &[&Assignment]) -> Vec<Assignment> {
    let mut pools: BTreeMap<&[usize], Assignment> = BTreeMap::new();
    for it in topics.iter().filter(|it| it.partition_count > 0 && !it.members.is_empty()) {
        let partitions = (0..it.partition_count).map(|index| (it.topic, PartitionIndex(index)));
        pools.entry(it.members.as_slice()).or_default().extend(partitions);
    }
    let mut assigned = vec![Assignment::new(); current.len()];
    for (members, partitions) in pools {
        assign_pool(members, &partitions, current, &mut assigned);
    }
    assigned
}

/// The members of each partition. Every fetch looks at all partitions of its member.
fn sharing(members: usize, partitions: usize) -> usize {
    let within = |load: usize| load * members / partitions;
    within(SHARED_PARTITIONS_MAX).max(within(PAIRED_PARTITIONS_MAX).min(2)).clamp(1, members)
}

fn assign_pool(
    members: &[usize],
    partitions: &Assignment,
    current: &[&Assignment],
    assigned: &mut [Assignment],
) {
    let sharing = sharing(members.len(), partitions.len());
    let slots = sharing * partitions.len();
    let (quota, mut extras) = (slots / members.len(), slots % members.len());
    let mut vacancies: BTreeMap<_, usize> = partitions.iter().map(|it| (*it, sharing)).collect();
    // Partitions in this pool, partitions in other pools, member.
    let mut by_load = BTreeSet::new();
    for &member in members {
        let (elsewhere, mut load) = (assigned[member].len(), 0);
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
        by_load.insert((load, elsewhere, member));
    }
    for (partition, vacant) in vacancies {
        let free = by_load.iter().filter(|(_, _, member)| !assigned[*member].contains(&partition));
        let chosen: Vec<(usize, usize, usize)> = free.take(vacant).copied().collect();
        for (load, elsewhere, member) in chosen {
            by_load.remove(&(load, elsewhere, member));
            by_load.insert((load + 1, elsewhere, member));
            assigned[member].insert(partition);
        }
    }
    // The vacancies that were left may all have been in partitions that the idlest member has.
    while let (Some(&idle), Some(&busy)) = (by_load.first(), by_load.last())
        && busy.0 > idle.0 + 1
    {
        let mut movable = assigned[busy.2].difference(&assigned[idle.2]);
        let Some(&partition) = movable.find(|it| partitions.contains(it)) else { break };
        assigned[busy.2].remove(&partition);
        assigned[idle.2].insert(partition);
        by_load.pop_first();
        by_load.pop_last();
        by_load.extend([(idle.0 + 1, idle.1, idle.2), (busy.0 - 1, busy.1, busy.2)]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(partition_count: i32, current: &[Assignment]) -> Vec<Assignment> {
        let members = (0..current.len()).collect();
        let topic = Subscribed { topic: TopicId([1; 16]), partition_count, members };
        assign(&[topic], &current.iter().collect::<Vec<_>>())
    }

    #[test]
    fn assignments_stay_balanced_and_stable_as_members_come_and_go() {
        for partitions in [1, 2, 7, 64, 65, 150_usize] {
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
                    let holders = assigned.iter().flatten().filter(|(_, it)| it.0 == index);
                    assert_eq!(
                        holders.count(),
                        (64 * assigned.len() / partitions).max(2).min(assigned.len())
                    );
                }
                assert_eq!(run(count, &assigned), assigned);
            }
        }
    }

    #[test]
    fn members_get_only_the_topics_that_they_subscribe_to() {
        let topic =
            |id, members| Subscribed { topic: TopicId([id; 16]), partition_count: 2, members };
        let stale = Assignment::from([(TopicId([2; 16]), PartitionIndex(0))]);
        let assigned = assign(&[topic(1, vec![0, 1]), topic(2, vec![1])], &[&stale, &stale]);
        let topics = |member: usize| Vec::from_iter(assigned[member].iter().map(|(id, _)| id.0[0]));
        assert_eq!((topics(0), topics(1)), (vec![1, 1], vec![1, 1, 2, 2]));
    }
}
