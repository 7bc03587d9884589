//! Rebalances from start to end, through the driver and the stored form of its commands.

mod healing;

use super::super::plan::{Layout, plan_elections_after_growth, plan_replication_factor};
use super::super::proposal::{Extension, Proposal};
use super::super::tests::{Script, admission, create_topics, registration};
use super::super::*;
use super::{Action, Change, Driver, Plan, Sizes};
use crate::limits::rebalance::{COPIES_PER_NODE_MAX, SETTLE_MS, SETTLE_MS_MAX, STEP_MS};
use crate::state::configs::{ConfigResource, DRAIN, StaticConfigs, defaults};
use purlin_admin_api::rebalance::{Phase, Status};
use purlin_base::types::version::MetadataVersion;
use purlin_base::types::{NodeId, PartitionIndex};
use purlin_settings::broker::REBALANCE_AUTO_ENABLE;
use std::collections::BTreeMap;

const START: Change = Change::Start { automatic: false, throttle: None };

fn ids(ids: &[i32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

fn records(state: &State) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut all = BTreeMap::new();
    record::visit(state, |key, value| drop(all.insert(key, value)));
    all
}

#[derive(Default)]
struct World {
    script: Script,
    driver: Driver,
    now_ms: u64,
    setting: Option<bool>,
}

impl World {
    fn founded(nodes: i32) -> Self {
        let mut world = Self::default();
        world.finalize();
        (1..=nodes).for_each(|id| world.join(id));
        world
    }

    fn finalize(&mut self) {
        self.script.apply(Command::UpdateFeatures(features::finalize(MetadataVersion::LATEST)));
    }

    fn join(&mut self, id: i32) {
        self.join_in(id, None);
    }

    fn join_in(&mut self, id: i32, rack: Option<String>) {
        self.script.apply(Command::AdmitNode(admission(id)));
        let features = features::advertised();
        let registration = RegisterBroker { features, rack, ..registration(id, 1, true) };
        self.script.apply(Command::RegisterBroker(registration));
        self.script.change(id, false, false).unwrap();
    }

    /// Applies an entry from its stored bytes, and checks that the state store would follow.
    fn replicate(&mut self, entry: Extension) {
        let before = self.script.state.clone();
        let mut delta = Delta::default();
        let stored = codec::encode(1, &Proposal::from(entry));
        let state = &mut self.script.state;
        codec::decode::<Proposal>(1, &stored).unwrap().apply(state, 0, &mut delta);
        let mut store = records(&before);
        for change in record::changes(&before, state, &delta) {
            match change.after {
                Some(value) => store.insert(change.key, value),
                None => store.remove(&change.key),
            };
        }
        let mut loader = record::Loader::default();
        store.iter().for_each(|(key, value)| loader.add(key, value).unwrap());
        assert_eq!(loader.finish().unwrap(), *state);
    }

    fn change(&mut self, change: Change) {
        self.replicate(Extension::Rebalance(change));
    }

    fn validated(&mut self, command: &Command) {
        self.replicate(validated::validate(&self.script.state, command).0);
    }

    fn topic(&mut self, name: &str, partitions: i32, factor: i16) {
        let topic = self.script.new_topic(name, partitions, factor);
        self.validated(&Command::CreateTopics(create_topics(vec![topic], false)));
    }

    fn assign(&mut self, partition: i32, replicas: Option<&[i32]>) {
        let topic = "t".to_owned();
        let partition = PartitionIndex(partition);
        self.change(Change::Assign(AlterReassignments {
            partitions: vec![Reassignment { topic, partition, replicas: replicas.map(ids) }],
            allow_replication_factor_change: true,
        }));
    }

    fn pins(&self, topic: &str) -> Vec<i32> {
        self.script.state.topic_by_name(topic).unwrap().pinned().map(|index| index.0).collect()
    }

    /// The value that the controller reads, over its own setting.
    fn auto(&self) -> Option<bool> {
        let own = self.setting.map(|is_on| (REBALANCE_AUTO_ENABLE.to_string(), is_on.to_string()));
        let statics = StaticConfigs(own.into_iter().collect());
        REBALANCE_AUTO_ENABLE.given(&defaults::layers(&self.script.state, NodeId(1), &statics))
    }

    fn status(&self) -> Status {
        self.script.state.rebalance_status(self.auto())
    }

    /// Runs the controller while no copy finishes.
    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / STEP_MS {
            self.now_ms += STEP_MS;
            let state = &self.script.state;
            let automatic = state.rebalancing().starts_on_join(self.auto());
            match self.driver.next(self.now_ms, state, automatic) {
                Action::Wait => {}
                Action::Plan => self.driver.planned(Plan::new(state, &Sizes::default())),
                Action::Propose(change) => self.change(change),
            }
        }
    }

    /// Every replica on an active node joins its ISR.
    fn catch_up(&mut self) {
        let state = self.script.state.clone();
        let all = state.topics().flat_map(|t| t.partitions().map(move |(i, p)| (t, i, p)));
        for (topic, index, partition) in all.filter(|(.., p)| p.isr.len() < p.replicas.len()) {
            let Some(leader) = partition.leader else { continue };
            let active = partition.replicas.iter().filter(|id| state.is_active(**id));
            let change = IsrChange {
                topic_id: topic.id,
                partition: index,
                leader_epoch: partition.leader_epoch,
                partition_epoch: partition.partition_epoch,
                isr: active.map(|id| (*id, self.script.epoch(id.0))).collect(),
                lost: Vec::new(),
                recovery: LeaderRecoveryState::Recovered,
            };
            let node_id = leader;
            let broker_epoch = self.script.epoch(leader.0);
            let changes = vec![change];
            let command = AlterPartitions { node_id, broker_epoch, changes };
            self.script.apply(Command::AlterPartitions(command));
        }
    }

    fn complete(&mut self) {
        for _ in 0..100 {
            self.catch_up();
            self.pass(500);
        }
        assert_eq!(self.status().state, Phase::Completed);
    }

    /// The replicas and the leaders of a topic, by node.
    fn load(&self, topic: &str) -> (Vec<usize>, Vec<usize>) {
        let state = &self.script.state;
        let count = |counts: &dyn Fn(&Partition, NodeId) -> bool| {
            let partitions = || state.topic_by_name(topic).unwrap().partitions();
            state.brokers().map(|b| partitions().filter(|(_, p)| counts(p, b.id)).count()).collect()
        };
        (count(&|p, id| p.replicas.contains(&id)), count(&|p, id| p.leader == Some(id)))
    }
}

/// Three nodes with a topic, and a fourth that has just joined.
fn grown(partitions: i32) -> World {
    let mut world = World::founded(3);
    world.topic("t", partitions, 3);
    world.join(4);
    world
}

#[test]
fn a_join_starts_a_rebalance_and_nodes_that_joined_an_empty_cluster_do_not() {
    let mut world = World::founded(3);
    world.topic("t", 12, 3);
    world.script.change(3, true, false).unwrap();
    world.pass(30_000);
    world.script.change(3, false, false).unwrap();
    world.pass(30_000);
    assert_eq!(world.status().state, Phase::None, "a restart is not a join");

    let mut world = grown(12);
    world.pass(SETTLE_MS + 1_000);
    assert!(world.status().automatic && world.status().state == Phase::Running);
    world.complete();
    assert_eq!(world.load("t"), (vec![9; 4], vec![3; 4]));
    assert_eq!((world.status().run, world.status().done.replicas), (1, 9));
}

#[test]
fn a_stream_of_joins_does_not_put_the_start_off() {
    let mut world = grown(12);
    for id in 5..10 {
        world.pass(SETTLE_MS - 1_000);
        world.join(id);
    }
    assert_eq!(world.status().state, Phase::Running);
    world.complete();
    assert_eq!((world.load("t").0, world.status().run), (vec![4; 9], 1));
}

#[test]
fn an_upgraded_cluster_rebalances_only_after_opting_in() {
    let mut world = World::default();
    (1..=3).for_each(|id| world.join(id));
    world.script.by_hand("t", &[&[1], &[1], &[1], &[1]], &[]);
    let before = records(&world.script.state);
    assert!(before.keys().all(|key| !matches!(key[0], b'a' | b'm')), "older binaries read it");
    world.finalize();
    world.join(4);
    world.pass(60_000);
    assert!(world.status().state == Phase::None && !world.status().auto_enabled);
    world.setting = Some(true);
    world.complete();
    assert_eq!(world.load("t").0, [1; 4], "assignments from before the upgrade are not known");

    let mut world = grown(12);
    world.setting = Some(false);
    world.pass(60_000);
    assert_eq!(world.status().state, Phase::None);
}

#[test]
fn a_new_controller_carries_on_before_and_after_the_start() {
    let mut world = grown(60);
    world.pass(SETTLE_MS - 1_000);
    world.driver = Driver::default();
    world.pass(SETTLE_MS + 1_000);
    assert_eq!(world.status().moving.len(), COPIES_PER_NODE_MAX);
    world.driver = Driver::default();
    world.pass(1_000);
    assert_eq!(world.script.state.reassignments().count(), COPIES_PER_NODE_MAX);
    world.complete();
    assert_eq!(world.load("t"), (vec![45; 4], vec![15; 4]));
    assert_eq!(world.status().done.replicas, 45);
}

#[test]
fn cancelling_reverts_only_the_moves_of_the_rebalance_and_it_stays_cancelled() {
    let mut world = grown(12);
    world.assign(0, Some(&[4, 1, 2]));
    world.change(Change::Start { automatic: false, throttle: Some(500) });
    world.pass(1_000);
    assert!(world.script.state.reassignments().count() > 1);
    assert_eq!(world.script.state.rebalancing().throttle(), Some(500));
    world.change(Change::Cancel);
    world.pass(60_000);
    assert_eq!(world.status().state, Phase::Cancelled);
    assert_eq!(world.load("t").0, [12, 12, 12, 1]);
    assert_eq!(world.script.state.rebalancing().throttle(), None);
}

#[test]
fn moves_to_a_node_that_died_are_reverted_and_made_when_it_returns() {
    let mut world = grown(12);
    world.pass(SETTLE_MS + 1_000);
    world.script.change(4, true, false).unwrap();
    world.pass(SETTLE_MS_MAX - 1_000);
    assert!(world.status().waiting_for.unwrap().contains("node 4"));
    assert_eq!(world.load("t").0[3], 9, "it may only be restarting");
    world.pass(3_000);
    assert_eq!(world.status().state, Phase::Completed);
    assert_eq!(world.load("t"), (vec![12, 12, 12, 0], vec![4, 4, 4, 0]));
    world.script.change(4, false, false).unwrap();
    world.complete();
    assert_eq!(world.load("t").0, [9; 4]);
}

#[test]
fn a_node_drained_after_planning_gets_nothing() {
    let mut world = grown(12);
    world.change(START);
    world.pass(STEP_MS);
    let Action::Propose(step) = world.driver.next(world.now_ms, &world.script.state, true) else {
        panic!("the first moves are due");
    };
    let change = ConfigChange::Replace(vec![(DRAIN.to_owned(), Some("true".to_owned()))]);
    let resources = vec![ConfigAlteration { resource: ConfigResource::Broker(NodeId(4)), change }];
    world.validated(&Command::AlterConfigs(AlterConfigs { resources, validate_only: false }));
    world.change(step);
    assert_eq!(world.load("t").0[3], 0);
    world.complete();
    assert_eq!(world.load("t"), (vec![12, 12, 12, 0], vec![4, 4, 4, 0]));
}

#[test]
fn explicit_assignments_are_pinned_until_they_are_released() {
    let mut world = World::founded(2);
    let mut topic = world.script.new_topic("fixed", -1, -1);
    topic.assignments = (0..4).map(|index| (PartitionIndex(index), ids(&[1]))).collect();
    let placed = world.script.new_topic("t", 2, 1);
    world.validated(&Command::CreateTopics(create_topics(vec![topic, placed], false)));
    for (count, assignments) in [(4, Some(vec![ids(&[1]); 2])), (5, None)] {
        let topics = vec![MorePartitions { name: "t".to_owned(), count, assignments }];
        let command = CreatePartitions { topics, validate_only: false };
        world.validated(&Command::CreatePartitions(command));
    }
    assert_eq!((world.pins("fixed"), world.pins("t")), (vec![0, 1, 2, 3], vec![2, 3]));

    world.join(3);
    world.assign(0, Some(&[9]));
    assert_eq!(world.pins("t"), [2, 3], "a refused assignment pins nothing");
    [0, 2].into_iter().for_each(|partition| world.assign(partition, Some(&[3])));
    assert_eq!(world.pins("t"), [0, 2, 3]);
    [0, 2].into_iter().for_each(|partition| world.assign(partition, None));
    assert_eq!(world.pins("t"), [2, 3], "cancelling restores the earlier state");

    world.complete();
    assert_eq!(world.load("fixed").0, [4, 0, 0]);
    assert!((2..4).all(|index| world.script.partition("t", index).replicas == ids(&[1])));
    world.change(Change::Pin { topic: "fixed".to_owned(), pinned: false });
    world.change(START);
    world.complete();
    assert!(world.load("fixed").0.iter().all(|count| (1..=2).contains(count)));
}

#[test]
fn raising_the_replication_factor_spreads_the_leaders_of_each_topic() {
    for (nodes, factor) in [(3, 2), (3, 3), (5, 2), (5, 3)] {
        let mut world = World::founded(1);
        // Another topic's leaders on node 1 must not push all of this topic's away.
        world.topic("other", 50, 1);
        world.topic("t", 12, 1);
        (2..=nodes).for_each(|id| world.join(id));
        let layout = Layout::of(&world.script.state);
        let topics = ["t".to_owned()];
        let partitions = plan_replication_factor(&layout, Some(&topics), factor).unwrap();
        let command = AlterReassignments { partitions, allow_replication_factor_change: true };
        world.script.apply(Command::AlterReassignments(command));
        let before = world.script.state.clone();
        world.catch_up();
        let after = &world.script.state;
        let partitions =
            Some(plan_elections_after_growth(&before, after, &Delta::between(&before, after)));
        let kind = ElectionKind::Preferred;
        world.script.apply(Command::ElectLeaders(ElectLeaders { kind, partitions }));
        let leaders = world.load("t").1;
        let spread = leaders.iter().max().unwrap() - leaders.iter().min().unwrap();
        assert!(spread <= 1, "{nodes} nodes, {factor} replicas: {leaders:?}");
        assert_eq!(world.pins("t"), [] as [i32; 0]);
    }
}

#[test]
fn a_rebalance_does_not_return_leaders_to_broken_links() {
    let mut world = World::founded(3);
    world.topic("t", 6, 3);
    let state = &mut world.script.state;
    let mut links = links::Links::default();
    links.cut(NodeId(1), NodeId(2));
    links.cut(NodeId(1), NodeId(3));
    let moves = links.leader_moves(state);
    links::move_leaders(state, &moves, &mut Delta::default());
    let plan = || Plan::new(state, &Sizes::default());
    assert_eq!(plan().avoiding_broken_links(&links::Links::default(), state).moves.len(), 2);
    assert_eq!(plan().avoiding_broken_links(&links, state).moves, []);
    let mut pause = super::LinkPause::default();
    assert!(!pause.holds(0, state, &links::Links::default()));
    assert_eq!(
        [1_000, 60_000, 61_000].map(|ms| pause.holds(ms, state, &links)),
        [true, true, false]
    );
}
