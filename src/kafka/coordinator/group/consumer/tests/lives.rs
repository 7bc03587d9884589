//! Random lives: members of both protocols join, leave, stall, lose responses and come back too
//! late, topics come and grow, the shard fails over, sometimes without what was not committed.
//! Whatever happens, no partition is in the hands of two members, no acknowledged offset goes back,
//! and when all is calm every partition has an owner.

use super::classic::Classic;
use super::reading::{Reader, Reading};
use super::*;
use crate::group::{Group, Topics};
use purlin_base::env::rng::Seeded;
use purlin_base::types::PartitionId;
use std::collections::{BTreeMap, BTreeSet};

type Named = (Str, PartitionIndex);

/// A consumer of the new protocol, as clients are.
#[derive(Debug, Clone)]
struct Modern {
    id: String,
    instance: Option<String>,
    epoch: i32,
    /// What it has in its hands.
    held: BTreeSet<PartitionId>,
    /// What of that it has to give up.
    revoking: BTreeSet<PartitionId>,
    /// What it has said that it has.
    reported: Option<BTreeSet<PartitionId>>,
}

impl Modern {
    fn new(id: String, instance: Option<String>) -> Self {
        let held = BTreeSet::new();
        Self { id, instance, epoch: 0, revoking: held.clone(), held, reported: None }
    }

    fn abandon_all(&mut self) {
        *self = Self::new(self.id.clone(), self.instance.clone());
    }

    fn turn(&mut self, script: &mut Script, topics: &[&str], is_slow: bool, is_lost: bool) {
        if !is_slow {
            for partition in std::mem::take(&mut self.revoking) {
                self.held.remove(&partition);
            }
        }
        let mut request = beat(&self.id, self.epoch);
        request.instance_id = self.instance.as_deref().map(Str::from);
        if self.reported.is_none() {
            // It joins, or does not know whether the last heartbeat arrived: it says everything.
            request = ConsumerGroupHeartbeatRequest {
                member_epoch: self.epoch,
                instance_id: request.instance_id,
                ..join(&self.id, topics)
            };
        }
        if self.reported.as_ref() != Some(&self.held) {
            let owned = self.held.iter().map(|id| AssignedTopicPartitions {
                topic_id: id.topic_id,
                partitions: vec![id.partition],
                ..Default::default()
            });
            request.topic_partitions = Some(owned.collect());
        }
        let response = script.beat_in(1, request);
        if is_lost {
            self.reported = None;
            return;
        }
        match response.error_code {
            ErrorCode::None => {}
            ErrorCode::UnknownMemberId
            | ErrorCode::FencedMemberEpoch
            | ErrorCode::GroupIdNotFound => return self.abandon_all(),
            ErrorCode::UnreleasedInstanceId => return,
            other => panic!("{self:?}: {other:?}"),
        }
        assert!(response.member_epoch >= self.epoch, "{self:?}: {response:?}");
        self.epoch = response.member_epoch;
        self.reported = Some(self.held.clone());
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter();
            let assigned: BTreeSet<_> = topics
                .flat_map(|topic| {
                    topic.partitions.iter().map(|index| PartitionId::new(topic.topic_id, *index))
                })
                .collect();
            self.held.extend(&assigned);
            self.revoking = self.held.difference(&assigned).copied().collect();
        }
    }
}

struct World {
    script: Script,
    topics: Vec<&'static str>,
    modern: BTreeMap<u64, Modern>,
    classic: BTreeMap<u64, Classic>,
    epoch: i32,
    reading: Reading,
}

impl World {
    /// Who is in the group, as the broker has it.
    fn members(&self) -> BTreeSet<String> {
        let group = self.script.groups.table.groups.get("g");
        match group {
            Some(Group::Consumer(group)) => group.members.keys().map(Str::to_string).collect(),
            Some(Group::Classic(group)) => group.members().keys().map(Str::to_string).collect(),
            Some(Group::Share(_) | Group::Streams(_)) | None => BTreeSet::new(),
        }
    }

    /// No partition is in the hands of two members whose sessions live.
    fn check(&mut self) {
        let members = self.members();
        let mut owners: BTreeMap<Named, String> = BTreeMap::new();
        let topics = &self.script.topics;
        let modern = self.modern.values().flat_map(|member| {
            let held = member.held.iter();
            let named = held.filter_map(|id| Some((topics.by_id(id.topic_id)?.name, id.partition)));
            named.map(|partition| (partition, member.id.clone()))
        });
        let classic = self.classic.values().flat_map(|member| {
            member.held.iter().map(|partition| (partition.clone(), member.id().to_string()))
        });
        for (partition, owner) in modern.chain(classic) {
            if members.contains(&owner) {
                let other = owners.insert(partition.clone(), owner.clone());
                assert_eq!(other, None, "{partition:?} is also in the hands of {owner}");
            }
        }
        self.epoch = match self.script.groups.table.groups.get("g") {
            Some(Group::Consumer(group)) => {
                assert!(group.epoch >= self.epoch, "the epoch went back from {}", self.epoch);
                group.epoch
            }
            // A generation that was not assigned is forgotten in a failover.
            Some(Group::Classic(group)) => group.generation,
            Some(Group::Share(_) | Group::Streams(_)) | None => 0,
        };
    }

    /// Whether every partition has an owner.
    fn is_whole(&self) -> bool {
        let modern = self.modern.values().map(|member| member.held.len());
        let classic = self.classic.values().map(|member| member.held.len());
        let held: usize = modern.chain(classic).sum();
        let topics = self.topics.iter().filter_map(|name| self.script.topics.by_name(name));
        let all: i32 = topics.map(|topic| topic.partition_count).sum();
        self.modern.is_empty() && self.classic.is_empty() || held == usize::try_from(all).unwrap()
    }

    fn live(seed: u64, has_classic: bool) -> usize {
        let mut dice = Seeded::new(seed);
        let mut world = Self {
            script: Script::default(),
            topics: vec!["t", "u", "v"],
            modern: BTreeMap::new(),
            classic: BTreeMap::new(),
            epoch: 0,
            reading: Reading::default(),
        };
        world.script.create_topic("t", 5);
        for step in 0..150 {
            world.step(&mut dice, step, has_classic);
            world.read_on(&mut dice);
            world.check();
        }
        world.classic.values_mut().for_each(Classic::see_topics);
        for _ in 0..60 {
            let World { script, modern, classic, topics, .. } = &mut world;
            modern.values_mut().for_each(|member| member.turn(script, topics, false, false));
            classic.values_mut().for_each(|member| member.turn(script));
            script.advance(3_000);
            world.read_on(&mut dice);
            world.check();
        }
        assert!(world.is_whole(), "{:?} {:?}", world.modern, world.classic);
        world.reading.refused()
    }

    fn read_on(&mut self, dice: &mut Seeded) {
        let topics = &self.script.topics;
        let modern = self.modern.values().map(|member| Reader {
            id: member.id.as_str().into(),
            instance: member.instance.as_deref().map(Str::from),
            epoch: member.epoch,
            held: member
                .held
                .iter()
                .filter_map(|id| Some((topics.by_id(id.topic_id)?.name, id.partition)))
                .collect(),
        });
        let classic = self.classic.values().map(|member| Reader {
            id: member.id().into(),
            instance: None,
            epoch: member.generation(),
            held: member.held.clone(),
        });
        let is_member = |reader: &Reader| reader.epoch > 0 && !reader.id.is_empty();
        let readers: Vec<Reader> = modern.chain(classic).filter(is_member).collect();
        self.reading.go_on(&mut self.script, dice, &readers);
    }

    /// One hears nothing any more, and what the coordinator did for it is lost with its log's end.
    fn lose_the_end(&mut self, dice: &mut Seeded) {
        let committed = self.script.log.len();
        let Self { script, topics, modern, .. } = self;
        for member in modern.values_mut().filter(|_| dice.chance(60)) {
            member.turn(script, topics, false, true);
        }
        script.lose_after(committed);
    }

    fn step(&mut self, dice: &mut Seeded, step: u64, has_classic: bool) {
        let Self { script, modern, classic, topics, .. } = self;
        for member in modern.values_mut() {
            if dice.below(5) > 0 {
                member.turn(script, topics, dice.below(3) == 0, dice.below(6) == 0);
            }
        }
        for member in classic.values_mut() {
            if dice.below(5) > 0 {
                member.turn(script);
            }
        }
        match dice.below(24) {
            0..=2 if modern.len() < 5 => {
                let instance = (dice.below(3) == 0).then(|| format!("static-{}", dice.below(2)));
                let is_free =
                    modern.values().all(|other| instance.is_none() || other.instance != instance);
                let instance = instance.filter(|_| is_free);
                modern.insert(step, Modern::new(format!("modern-{step}"), instance));
            }
            3..=4 if has_classic && classic.len() < 4 => {
                let is_cooperative = dice.below(2) == 0;
                let name = format!("classic-{step}");
                classic.insert(step, Classic::new(&name, is_cooperative, topics));
            }
            5..=6 => {
                if let Some((_, mut member)) = modern.pop_first() {
                    let is_static = member.instance.is_some();
                    let epoch = if is_static && dice.below(2) == 0 { -2 } else { -1 };
                    let mut request = beat(&member.id, epoch);
                    request.instance_id = member.instance.as_deref().map(Str::from);
                    script.beat_in(1, request);
                    member.held.clear();
                }
            }
            7 => {
                if let Some((_, mut member)) = classic.pop_last() {
                    member.leave(script);
                }
            }
            // One dies without a word.
            8 => {
                modern.pop_last();
            }
            9 => {
                classic.pop_first();
            }
            10 => {
                let name = topics[usize::try_from(dice.below(3)).unwrap()];
                let count = script.topics.by_name(name).map_or(0, |topic| topic.partition_count);
                script.create_topic(name, (count + 2).min(9));
            }
            11 => {
                if dice.chance(50) {
                    self.lose_the_end(dice);
                }
                let Self { script, classic, .. } = self;
                script.fail_over();
                classic.values_mut().for_each(Classic::lose_responses);
            }
            // Everybody is away for long, and comes back as a zombie.
            12 if dice.below(3) == 0 => {
                script.advance(50_000);
            }
            _ => {}
        }
        self.script.advance(i64::try_from(dice.below(4_000)).unwrap());
    }
}

/// Lives from seeds; how many late commits were refused in them.
fn live_all(seeds: std::ops::Range<u64>, has_classic: bool) -> usize {
    let live = |seed| {
        println!("seed {seed}");
        World::live(seed, has_classic)
    };
    purlin_base::testing::seed::range(seeds).map(live).sum()
}

#[test]
fn partitions_have_one_owner_whatever_happens() {
    assert!(live_all(0..60, false) > 60, "hardly any commit came late");
}

#[test]
#[ignore = "tests/tier long"]
fn partitions_have_one_owner_in_groups_of_both_protocols() {
    assert!(live_all(1_000..1_100, true) > 100, "hardly any commit came late");
}
