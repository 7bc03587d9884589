//! The `uniform` assignor: members with the same subscription get equally many partitions, give or
//! take one, and keep their partitions as far as that allows.

use super::AssignmentInput;
use crate::group::consumer::partitions::Partitions;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::PartitionIndex;
use std::collections::BTreeSet;

/// Rounds of balancing. One is enough when all members want the same; Kafka stops after as many.
const ROUNDS_MAX: usize = 16;

/// Partitions that may be looked at while balancing, in all rounds together.
const BALANCED_PARTITIONS_MAX: usize = 4_000_000;

/// Nobody has this partition.
const NOBODY: u32 = u32::MAX;

/// What each member should have.
pub(in crate::group::consumer) fn uniform(problem: &AssignmentInput<'_>) -> Vec<Partitions> {
    let mut balance = Balance::new(problem);
    // Topics with the most partitions per subscriber go first, so that later ones can even the
    // load.
    let sizes: Vec<usize> = problem.members_by_class().iter().map(Vec::len).collect();
    let subscribers =
        |topic: usize| balance.classes[topic].iter().map(|class| sizes[*class]).sum::<usize>();
    let mut topics: Vec<(usize, usize)> =
        (0..problem.topics.len()).map(|topic| (topic, subscribers(topic))).collect();
    topics.sort_by(|&(a, of_a), &(b, of_b)| {
        let partitions = |topic: usize| i64::from(problem.topics[topic].1);
        let load_of = |topic: usize, other: usize| partitions(topic) * other as i64;
        load_of(b, of_a).cmp(&load_of(a, of_b)).then(of_a.cmp(&of_b)).then(a.cmp(&b))
    });

    if problem.classes.len() == 1 {
        balance.take_excess();
    }
    for &(topic, _) in &topics {
        balance.assign_unowned(topic);
    }
    let partitions: usize = balance.owners.iter().map(Vec::len).sum();
    let rounds = (BALANCED_PARTITIONS_MAX / partitions.max(1)).clamp(1, ROUNDS_MAX);
    for _ in 0..rounds {
        let mut has_moved = false;
        for &(topic, subscribers) in &topics {
            has_moved |= subscribers > 1 && balance.level(topic);
        }
        if !has_moved {
            break;
        }
    }
    balance.into_result(problem)
}

/// An assignment that is being made.
struct Balance {
    /// The classes that want each topic.
    classes: Vec<Vec<usize>>,
    /// The class of each member.
    class_of: Vec<usize>,
    /// How many partitions each member has.
    loads: Vec<usize>,
    /// The members of each class, by load.
    by_load: Vec<BTreeSet<(usize, usize)>>,
    /// The member that has each partition of each topic.
    owners: Vec<Vec<u32>>,
}

impl Balance {
    /// Starts from the previous targets, less duplicates and topics that are no longer subscribed.
    fn new(problem: &AssignmentInput<'_>) -> Self {
        let mut owners: Vec<Vec<u32>> = problem
            .topics
            .iter()
            .map(|(_, count)| vec![NOBODY; usize::try_from(*count).unwrap_or(0)])
            .collect();
        let mut loads = vec![0; problem.members.len()];
        for (member, candidate) in problem.members.iter().enumerate() {
            let wanted = &problem.classes[candidate.class];
            for (id, PartitionIndex(index)) in candidate.held {
                let topic = problem.topics.binary_search_by_key(id, |(id, _)| *id);
                let Some(topic) = topic.ok().filter(|topic| wanted.binary_search(topic).is_ok())
                else {
                    continue;
                };
                let index = usize::try_from(*index).unwrap_or(usize::MAX);
                if let Some(owner) = owners[topic].get_mut(index).filter(|owner| **owner == NOBODY)
                {
                    *owner = to_owner(member);
                    loads[member] += 1;
                }
            }
        }
        let mut by_load = vec![BTreeSet::new(); problem.classes.len()];
        for (member, candidate) in problem.members.iter().enumerate() {
            by_load[candidate.class].insert((loads[member], member));
        }
        Self {
            classes: problem.classes_by_topic(),
            class_of: problem.members.iter().map(|member| member.class).collect(),
            loads,
            by_load,
            owners,
        }
    }

    /// The member with the least load of each class that wants a topic, by load.
    fn least_loaded(&self, topic: usize) -> BTreeSet<(usize, usize)> {
        let classes = self.classes[topic].iter();
        classes.filter_map(|class| self.by_load[*class].first().copied()).collect_tree()
    }

    fn set_load(&mut self, member: usize, load: usize) {
        let members = &mut self.by_load[self.class_of[member]];
        members.remove(&(self.loads[member], member));
        members.insert((load, member));
        self.loads[member] = load;
    }

    /// Unassigns what exceeds each member's share, so that no partition moves twice. All members
    /// must have the same subscription. The larger shares go to the most loaded members.
    fn take_excess(&mut self) {
        let partitions: usize = self.owners.iter().map(Vec::len).sum();
        let share = partitions / self.loads.len();
        let larger = partitions % self.loads.len();
        let by_load = self.by_load.iter().flatten().rev().map(|(_, member)| *member);
        let mut shares = vec![share; self.loads.len()];
        by_load.take(larger).for_each(|member| shares[member] += 1);
        for topic in (0..self.owners.len()).rev() {
            for partition in (0..self.owners[topic].len()).rev() {
                let owner = self.owners[topic][partition];
                if owner != NOBODY && self.loads[owner as usize] > shares[owner as usize] {
                    self.set_load(owner as usize, self.loads[owner as usize] - 1);
                    self.owners[topic][partition] = NOBODY;
                }
            }
        }
    }

    /// Gives the partitions of a topic that nobody has to those with the least load.
    fn assign_unowned(&mut self, topic: usize) {
        let mut least = self.least_loaded(topic);
        for partition in 0..self.owners[topic].len() {
            if self.owners[topic][partition] != NOBODY {
                continue;
            }
            let Some((load, member)) = least.pop_first() else { return };
            self.set_load(member, load + 1);
            least.extend(self.by_load[self.class_of[member]].first());
            self.owners[topic][partition] = to_owner(member);
        }
    }

    /// Moves partitions of a topic from those with the most load to those with the least, as long
    /// as that makes a difference. Gives whether any moved.
    fn level(&mut self, topic: usize) -> bool {
        let mut least = self.least_loaded(topic);
        // What each owner of a partition has of this topic, by load.
        let mut owned: Vec<(usize, usize)> = Vec::with_capacity(self.owners[topic].len());
        for (partition, owner) in self.owners[topic].iter().enumerate() {
            if *owner != NOBODY {
                owned.push((*owner as usize, partition));
            }
        }
        owned.sort_unstable();
        let mut most: BTreeSet<(usize, usize, usize)> = BTreeSet::new();
        for (index, (member, _)) in owned.iter().enumerate() {
            // The set holds only each member's last partition. A move inserts the one before it.
            if owned.get(index + 1).is_none_or(|(next, _)| next != member) {
                most.insert((self.loads[*member], *member, index));
            }
        }
        let mut has_moved = false;
        while let Some((load, member, index)) = most.pop_last() {
            if load != self.loads[member] {
                // The member's load has changed since this entry was inserted.
                most.insert((self.loads[member], member, index));
                continue;
            }
            let Some((least_load, receiver)) = least.first().copied() else { break };
            if least_load != self.loads[receiver] {
                least.pop_first();
                least.extend(self.by_load[self.class_of[receiver]].first());
                continue;
            }
            if load < least_load + 2 {
                break;
            }
            least.pop_first();
            self.owners[topic][owned[index].1] = to_owner(receiver);
            self.set_load(member, load - 1);
            self.set_load(receiver, least_load + 1);
            least.extend(self.by_load[self.class_of[receiver]].first());
            has_moved = true;
            if index > 0 && owned[index - 1].0 == member {
                most.insert((load - 1, member, index - 1));
            }
        }
        has_moved
    }

    fn into_result(self, problem: &AssignmentInput<'_>) -> Vec<Partitions> {
        let mut result = vec![Vec::new(); problem.members.len()];
        for ((id, _), owners) in problem.topics.iter().zip(&self.owners) {
            for (index, owner) in (0..).zip(owners) {
                if *owner != NOBODY {
                    result[*owner as usize].push((*id, PartitionIndex(index)));
                }
            }
        }
        result.into_iter().map(|partitions| partitions.into_iter().collect_tree()).collect()
    }
}

fn to_owner(member: usize) -> u32 {
    u32::try_from(member).expect("invariant: groups have far fewer than four billion members")
}
