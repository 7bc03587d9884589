//! Both assignors, by examples and by properties.

use super::*;
use proptest::prelude::*;
use purlin_base::types::{PartitionId, PartitionIndex};
use std::collections::BTreeMap;

fn topic(number: usize) -> TopicId {
    let mut id = [0; 16];
    id[8..].copy_from_slice(&(number as u64).to_be_bytes());
    TopicId(id)
}

/// A group that is asked about several times: what it got is what it holds.
#[derive(Debug, Clone, Default)]
struct World {
    /// Partition counts.
    topics: Vec<i32>,
    /// Static name, wanted topics, and what each member holds.
    members: BTreeMap<String, (Option<Str>, Vec<usize>, Partitions)>,
}

impl World {
    fn new(topics: &[i32], members: &[(&str, &[usize])]) -> Self {
        let members = members
            .iter()
            .map(|(id, topics)| ((*id).to_owned(), (None, topics.to_vec(), Partitions::new())));
        Self { topics: topics.to_vec(), members: members.collect() }
    }

    fn assign(&mut self, assignor: fn(&AssignmentInput<'_>) -> Vec<Partitions>) {
        let ids: Vec<Str> = self.members.keys().map(Str::from).collect();
        let mut classes: Vec<Vec<usize>> = Vec::new();
        let mut members = Vec::new();
        for (id, (instance, wanted, held)) in ids.iter().zip(self.members.values()) {
            let class = classes.iter().position(|class| class == wanted).unwrap_or_else(|| {
                classes.push(wanted.clone());
                classes.len() - 1
            });
            members.push(AssignorMember { id, instance: instance.as_ref(), class, held });
        }
        let topics = self.topics.iter().enumerate().map(|(number, count)| (topic(number), *count));
        let result = assignor(&AssignmentInput { members, classes, topics: topics.collect() });
        for (member, assigned) in self.members.values_mut().zip(result) {
            member.2 = assigned;
        }
    }

    fn sizes(&self) -> Vec<usize> {
        self.members.values().map(|(_, _, held)| held.len()).collect()
    }

    /// The partition numbers that a member has of a topic.
    fn of(&self, member: &str, of: usize) -> Vec<i32> {
        let held = self.members[member].2.iter();
        held.filter(|id| id.topic_id == topic(of)).map(|id| id.partition.0).collect()
    }

    /// Every wanted partition has one owner, who wants it.
    fn check(&self) {
        let mut owners: BTreeMap<PartitionId, &str> = BTreeMap::new();
        for (id, (_, wanted, held)) in &self.members {
            for partition in held {
                assert!(
                    wanted
                        .binary_search_by_key(&partition.topic_id, |number| topic(*number))
                        .is_ok()
                );
                assert_eq!(owners.insert(*partition, id), None, "two owners");
            }
        }
        for (number, count) in self.topics.iter().enumerate() {
            let is_wanted = self.members.values().any(|(_, wanted, _)| wanted.contains(&number));
            for index in 0..*count {
                let owner = owners.get(&PartitionId::new(topic(number), PartitionIndex(index)));
                assert_eq!(owner.is_some(), is_wanted, "topic {number}, partition {index}");
            }
        }
    }
}

#[test]
fn range_cuts_topics_alike_and_puts_static_members_first() {
    let mut world = World::new(&[5, 5, 2], &[("a", &[0, 1, 2]), ("b", &[0, 1, 2]), ("c", &[0, 1])]);
    world.members.get_mut("c").expect("c").0 = Some("static".into());
    world.assign(range);
    world.check();
    for number in [0, 1] {
        assert_eq!(world.of("c", number), [0, 1]);
        assert_eq!(world.of("a", number), [2, 3]);
        assert_eq!(world.of("b", number), [4]);
    }
    assert_eq!((world.of("a", 2), world.of("b", 2)), (vec![0], vec![1]));
}

#[test]
fn uniform_moves_no_more_than_it_has_to() {
    let mut world = World::new(&[6, 6], &[("a", &[0, 1]), ("b", &[0, 1])]);
    world.assign(uniform);
    let before = world.clone();
    world.members.insert("c".to_owned(), (None, vec![0, 1], Partitions::new()));
    world.assign(uniform);
    world.check();
    assert_eq!(world.sizes(), [4, 4, 4]);
    for id in ["a", "b"] {
        assert!(world.members[id].2.is_subset(&before.members[id].2));
    }
    let settled = world.sizes();
    world.assign(uniform);
    assert_eq!(world.sizes(), settled);
}

/// Far more than quadratic work could do in the time of a test.
#[test]
fn large_groups_are_assigned_quickly() {
    let all: Vec<usize> = (0..2_000).collect();
    let some: Vec<usize> = (500..1_500).collect();
    let ids: Vec<String> = (0..5_000).map(|number| format!("member-{number}")).collect();
    let members: Vec<(&str, &[usize])> = ids
        .iter()
        .enumerate()
        .map(|(number, id)| (id.as_str(), if number % 2 == 0 { &all[..] } else { &some[..] }))
        .collect();
    for assignor in [uniform, range] {
        let mut world = World::new(&[50; 2_000], &members);
        world.assign(assignor);
        world.check();
        world.members.pop_first();
        world.assign(assignor);
        world.check();
    }
}

proptest! {
    #![proptest_config(purlin_base::testing::seed::proptest!(256))]

    /// With whatever members, topics and histories: complete, and balanced where it can be.
    #[test]
    fn assignments_are_complete_and_balanced(
        topics in prop::collection::vec(1..9_i32, 1..6),
        rounds in prop::collection::vec(prop::collection::vec((0..8_usize, any::<u8>()), 1..8), 1..5),
        is_uniform in any::<bool>(),
        is_homogeneous in any::<bool>(),
    ) {
        let mut world = World::new(&topics, &[]);
        for members in rounds {
            for (number, wanted) in members {
                let wants = |topic: &usize| is_homogeneous || wanted >> topic & 1 == 1;
                let wanted: Vec<usize> = (0..topics.len()).filter(wants).collect();
                let id = format!("m{number}");
                match world.members.get_mut(&id) {
                    Some(_) if is_homogeneous => { world.members.remove(&id); }
                    Some(member) => member.1 = wanted,
                    None => { world.members.insert(id, (None, wanted, Partitions::new())); }
                }
            }
            if world.members.is_empty() {
                continue;
            }
            let before = world.clone();
            world.assign(if is_uniform { uniform } else { range });
            world.check();
            if is_uniform && is_homogeneous {
                let sizes = world.sizes();
                let min = sizes.iter().min();
let max = sizes.iter().max();
                prop_assert!(max.zip(min).is_some_and(|(max, min)| max - min <= 1), "{sizes:?}");
                // Nobody both gives and takes.
                for (id, (_, _, held)) in &world.members {
                    let old = &before.members[id].2;
                    prop_assert!(held.is_subset(old) || old.is_subset(held));
                }
            }
        }
    }
}
