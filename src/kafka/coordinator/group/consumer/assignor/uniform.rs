//! The `uniform` assignor: members with the same subscription get equally many partitions, give or
//! take one, and keep their partitions as far as that allows. Members with the same subscription
//! form a *class*, and a member's *load* is its number of partitions.

use super::AssignmentInput;
use crate::group::consumer::partitions::Partitions;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{PartitionId, PartitionIndex};
use std::collections::BTreeSet;

/// The most rounds of balancing, as in Kafka. One suffices if all members have the same
/// subscription.
const ROUNDS_MAX: usize = 16;

/// The most partitions that all rounds of balancing together examine.
const EXAMINED_PARTITIONS_MAX: usize = 4_000_000;

/// The owner of a partition that is not assigned.
const UNASSIGNED: u32 = u32::MAX;

/// Computes the target assignment of each member.
pub(in crate::group::consumer) fn uniform(input: &AssignmentInput<'_>) -> Vec<Partitions> {
    let mut builder = AssignmentBuilder::new(input);
    // Topics with the most partitions per subscriber go first, so that later ones can even the
    // load.
    let sizes: Vec<usize> = input.members_by_class().iter().map(Vec::len).collect();
    let subscribers =
        |topic: usize| builder.classes[topic].iter().map(|class| sizes[*class]).sum::<usize>();
    let mut topics: Vec<(usize, usize)> =
        (0..input.topics.len()).map(|topic| (topic, subscribers(topic))).collect();
    topics.sort_by(|&(a, subscribers_a), &(b, subscribers_b)| {
        let partitions = |topic: usize| i64::from(input.topics[topic].1);
        let load_of = |topic: usize, other: usize| partitions(topic) * other as i64;
        load_of(b, subscribers_a)
            .cmp(&load_of(a, subscribers_b))
            .then(subscribers_a.cmp(&subscribers_b))
            .then(a.cmp(&b))
    });

    if input.classes.len() == 1 {
        builder.unassign_excess();
    }
    for &(topic, _) in &topics {
        builder.assign_unowned(topic);
    }
    let partitions: usize = builder.owners.iter().map(Vec::len).sum();
    let rounds = (EXAMINED_PARTITIONS_MAX / partitions.max(1)).clamp(1, ROUNDS_MAX);
    for _ in 0..rounds {
        let mut has_moved = false;
        for &(topic, subscribers) in &topics {
            has_moved |= subscribers > 1 && builder.balance_topic(topic);
        }
        if !has_moved {
            break;
        }
    }
    builder.into_result(input)
}

/// An assignment that is being made.
struct AssignmentBuilder {
    /// For each topic, the classes that subscribe to it. Topics, classes and members are indexes
    /// into the input.
    classes: Vec<Vec<usize>>,
    /// The class of each member.
    class_of: Vec<usize>,
    /// How many partitions each member has.
    loads: Vec<usize>,
    /// For each class, its members as pairs of load and member.
    by_load: Vec<BTreeSet<(usize, usize)>>,
    /// The member that has each partition of each topic.
    owners: Vec<Vec<u32>>,
}

impl AssignmentBuilder {
    /// Starts from the previous target assignment. It drops a partition that already has an owner,
    /// or whose topic the member no longer subscribes to.
    fn new(input: &AssignmentInput<'_>) -> Self {
        let mut owners: Vec<Vec<u32>> = input
            .topics
            .iter()
            .map(|(_, count)| vec![UNASSIGNED; usize::try_from(*count).unwrap_or(0)])
            .collect();
        let mut loads = vec![0; input.members.len()];
        for (member, candidate) in input.members.iter().enumerate() {
            let wanted = &input.classes[candidate.class];
            // `held` is the member's previous target assignment.
            for held in candidate.held {
                let topic = input.topics.binary_search_by_key(&held.topic_id, |(id, _)| *id);
                let Some(topic) = topic.ok().filter(|topic| wanted.binary_search(topic).is_ok())
                else {
                    continue;
                };
                let index = usize::try_from(held.partition.0).unwrap_or(usize::MAX);
                if let Some(owner) =
                    owners[topic].get_mut(index).filter(|owner| **owner == UNASSIGNED)
                {
                    *owner = to_owner(member);
                    loads[member] += 1;
                }
            }
        }
        let mut by_load = vec![BTreeSet::new(); input.classes.len()];
        for (member, candidate) in input.members.iter().enumerate() {
            by_load[candidate.class].insert((loads[member], member));
        }
        Self {
            classes: input.classes_by_topic(),
            class_of: input.members.iter().map(|member| member.class).collect(),
            loads,
            by_load,
            owners,
        }
    }

    /// Takes the least loaded member from each class that subscribes to the topic. Returns them as
    /// pairs of load and member.
    fn least_loaded_per_class(&self, topic: usize) -> BTreeSet<(usize, usize)> {
        let classes = self.classes[topic].iter();
        classes.filter_map(|class| self.by_load[*class].first().copied()).collect_tree()
    }

    fn set_load(&mut self, member: usize, load: usize) {
        let members = &mut self.by_load[self.class_of[member]];
        members.remove(&(self.loads[member], member));
        members.insert((load, member));
        self.loads[member] = load;
    }

    /// Unassigns what exceeds each member's share, so that `assign_unowned` gives those partitions
    /// straight to their final owners. All members must have the same subscription. With 10
    /// partitions and 3 members, the shares are 4, 3 and 3, and the most loaded member gets the 4.
    fn unassign_excess(&mut self) {
        let partitions: usize = self.owners.iter().map(Vec::len).sum();
        let share = partitions / self.loads.len();
        let larger_share_count = partitions % self.loads.len();
        let by_load = self.by_load.iter().flatten().rev().map(|(_, member)| *member);
        let mut shares = vec![share; self.loads.len()];
        by_load.take(larger_share_count).for_each(|member| shares[member] += 1);
        for topic in (0..self.owners.len()).rev() {
            for partition in (0..self.owners[topic].len()).rev() {
                let owner = self.owners[topic][partition];
                if owner != UNASSIGNED && self.loads[owner as usize] > shares[owner as usize] {
                    self.set_load(owner as usize, self.loads[owner as usize] - 1);
                    self.owners[topic][partition] = UNASSIGNED;
                }
            }
        }
    }

    /// Assigns a topic's unassigned partitions to the least loaded members.
    fn assign_unowned(&mut self, topic: usize) {
        let mut receivers = self.least_loaded_per_class(topic);
        for partition in 0..self.owners[topic].len() {
            if self.owners[topic][partition] != UNASSIGNED {
                continue;
            }
            let Some((load, member)) = receivers.pop_first() else { return };
            self.set_load(member, load + 1);
            receivers.extend(self.by_load[self.class_of[member]].first());
            self.owners[topic][partition] = to_owner(member);
        }
    }

    /// Moves a topic's partitions from the most to the least loaded members, while their loads
    /// differ by two or more. Returns whether any moved.
    fn balance_topic(&mut self, topic: usize) -> bool {
        let mut receivers = self.least_loaded_per_class(topic);
        // The topic's assigned partitions, as pairs of owner and partition.
        let mut owned: Vec<(usize, usize)> = Vec::with_capacity(self.owners[topic].len());
        for (partition, owner) in self.owners[topic].iter().enumerate() {
            if *owner != UNASSIGNED {
                owned.push((*owner as usize, partition));
            }
        }
        owned.sort_unstable();
        let mut most_loaded: BTreeSet<(usize, usize, usize)> = BTreeSet::new();
        for (index, (member, _)) in owned.iter().enumerate() {
            // Each member has one entry in the set, for its last partition in `owned`. When that
            // partition moves away, the member's previous partition takes its place.
            if owned.get(index + 1).is_none_or(|(next, _)| next != member) {
                most_loaded.insert((self.loads[*member], *member, index));
            }
        }
        let mut has_moved = false;
        while let Some((load, member, index)) = most_loaded.pop_last() {
            if load != self.loads[member] {
                // The entry is inserted again with the member's current load, which has changed.
                most_loaded.insert((self.loads[member], member, index));
                continue;
            }
            let Some((least_load, receiver)) = receivers.first().copied() else { break };
            if least_load != self.loads[receiver] {
                receivers.pop_first();
                receivers.extend(self.by_load[self.class_of[receiver]].first());
                continue;
            }
            if load < least_load + 2 {
                break;
            }
            receivers.pop_first();
            self.owners[topic][owned[index].1] = to_owner(receiver);
            self.set_load(member, load - 1);
            self.set_load(receiver, least_load + 1);
            receivers.extend(self.by_load[self.class_of[receiver]].first());
            has_moved = true;
            if index > 0 && owned[index - 1].0 == member {
                most_loaded.insert((load - 1, member, index - 1));
            }
        }
        has_moved
    }

    fn into_result(self, input: &AssignmentInput<'_>) -> Vec<Partitions> {
        let mut result = vec![Vec::new(); input.members.len()];
        for ((id, _), owners) in input.topics.iter().zip(&self.owners) {
            for (index, owner) in (0..).zip(owners) {
                if *owner != UNASSIGNED {
                    result[*owner as usize].push(PartitionId::new(*id, PartitionIndex(index)));
                }
            }
        }
        result.into_iter().map(|partitions| partitions.into_iter().collect_tree()).collect()
    }
}

/// Converts a member's index to the compact form that `owners` stores.
fn to_owner(member: usize) -> u32 {
    u32::try_from(member).expect("invariant: groups have far fewer than four billion members")
}
