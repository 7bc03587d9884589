//! Replication factors that grow as nodes join.

use super::super::proposal::{Extension, Proposal};
use super::super::rebalance::Change;
use super::super::replenish::plan;
use super::versions::replicate;
use super::*;
use purlin_base::types::point::PIPELINES_TOPIC;
use purlin_base::types::restore::REPLICAS_TARGET_CONFIG;
use purlin_base::types::version::{FEATURE_NAME, Feature};

fn alone(level: i16) -> Script {
    let mut script = Script::with_brokers(1);
    script.state.features.insert_mut(FEATURE_NAME.to_owned(), level);
    script
}

fn current() -> Script {
    alone(Feature::GrowingReplication.since().level())
}

/// Creates a topic as the controller does, and returns the feature that its entry needs.
fn create(script: &mut Script, new: NewTopic, configured_default: i16) -> Option<Feature> {
    let command = CreateTopics {
        replication_factor_default: configured_default,
        ..create_topics(vec![new], false)
    };
    let (entry, _) = validated::validate(&script.state, &Command::CreateTopics(command));
    replicate(&mut script.state, &entry);
    Proposal::from(entry).feature()
}

fn create_plain(script: &mut Script, name: &str, factor: i16, configured_default: i16) -> bool {
    let new = script.new_topic(name, 1, factor);
    create(script, new, configured_default) == Some(Feature::GrowingReplication)
}

/// Starts a broker, and completes every move that follows.
fn join(script: &mut Script, id: i32) {
    script.admit(id);
    let broker = RegisterBroker { features: features::advertised(), ..registration(id, 1, true) };
    script.apply(Command::RegisterBroker(broker));
    script.change(id, false, false).expect("unfences");
    while let [step] = &plan(&script.state, 1)[..] {
        let replicas = Vec::from_iter(step.replicas.iter().flatten().map(|id| id.0));
        script.reassign(&step.topic, step.partition.0, Some(&replicas)).expect("accepted");
        assert_eq!(plan(&script.state, 1), [], "one move at a time was allowed");
        script.isr(&step.topic, step.partition.0, &replicas);
    }
}

fn factors(script: &Script) -> Vec<(&str, i16)> {
    script.state.topics().map(|topic| (topic.name.as_str(), topic.replication_factor())).collect()
}

#[test]
fn only_a_factor_that_nobody_chose_grows() {
    let mut script = current();
    assert!(!create_plain(&mut script, "chosen", 1, -1));
    assert!(!create_plain(&mut script, "configured", -1, 1));
    assert!(create_plain(&mut script, "default", -1, -1));
    let mut restored = script.new_topic("restored", 1, 1);
    restored.configs = vec![(REPLICAS_TARGET_CONFIG.to_owned(), Some("4".to_owned()))];
    create(&mut script, restored, 1);
    assert_eq!(script.state.all_configs().count(), 0);

    join(&mut script, 2);
    assert_eq!(
        factors(&script),
        [("chosen", 1), ("configured", 1), ("default", 2), ("restored", 2)]
    );
    (3..=5).for_each(|id| join(&mut script, id));
    assert_eq!(
        factors(&script),
        [("chosen", 1), ("configured", 1), ("default", 3), ("restored", 4)]
    );
    assert!(script.state.topics().all(|topic| topic.replenish_to().is_none()));
}

/// Takes a node's replicas away as `node remove --lower-replication-factor` does, and removes it.
fn leave(script: &mut Script, id: i32) {
    let held = script.state.topics().flat_map(|topic| {
        let partitions = topic.partitions().map(|(index, partition)| (index, &partition.replicas));
        partitions.map(|(index, replicas)| (topic.name.to_string(), index, replicas.clone()))
    });
    for (name, index, replicas) in Vec::from_iter(held) {
        let mut staying = Vec::from_iter(replicas.iter().map(|node| node.0));
        staying.retain(|node| *node != id);
        if staying.is_empty() {
            staying.extend(script.state.brokers().map(|broker| broker.id.0).find(|n| *n != id));
        }
        script.reassign(&name, index.0, Some(&staying)).expect("accepted");
        if script.partition(&name, index.0).is_reassigning() {
            let all = script.partition(&name, index.0).replicas.clone();
            script.isr(&name, index.0, &Vec::from_iter(all.iter().map(|node| node.0)));
        }
    }
    script.apply(Command::UnregisterBroker(UnregisterBroker { node_id: NodeId(id) }));
    assert!(script.state.broker(NodeId(id)).is_none());
}

#[test]
fn whichever_nodes_come_and_go_only_an_unchosen_factor_follows_them() {
    for seed in purlin_base::testing::seed::range(0..20) {
        let mut rng = purlin_base::env::rng::Seeded::new(seed);
        let mut script = current();
        let mut nodes = vec![1];
        let mut chosen: Vec<(String, Option<i16>)> = Vec::new();
        for id in 2..12 {
            let name = format!("t{id:02}");
            let factor = rng.chance(40).then_some(1);
            create_plain(&mut script, &name, factor.unwrap_or(-1), -1);
            chosen.push((name, factor));
            while nodes.len() > 1 && rng.chance(45) {
                leave(&mut script, nodes.remove(rng.below(nodes.len() as u64) as usize));
            }
            join(&mut script, id);
            nodes.push(id);
            let cluster = nodes.len().min(3) as i16;
            let expected = chosen.iter().map(|(name, factor)| (&**name, factor.unwrap_or(cluster)));
            assert_eq!(factors(&script), Vec::from_iter(expected), "seed {seed}, node {id}");
        }
    }
}

#[test]
fn an_operators_later_choice_ends_the_growth_but_a_move_does_not() {
    let mut script = current();
    for name in ["kept", "lowered", "moved"] {
        create_plain(&mut script, name, -1, -1);
    }
    join(&mut script, 2);
    let assign = |topic: &str, replicas: &[i32]| {
        let replicas = Some(replicas.iter().copied().map(NodeId).collect());
        let step = Reassignment { topic: topic.to_owned(), partition: PartitionIndex(0), replicas };
        let partitions = vec![step];
        Change::Assign(AlterReassignments { partitions, allow_replication_factor_change: true })
    };
    let keep = Change::KeepFactor { topic: Some("kept".to_owned()) };
    for change in [keep, assign("lowered", &[1]), assign("moved", &[2, 1])] {
        replicate(&mut script.state, &Extension::Rebalance(change));
    }
    join(&mut script, 3);
    assert_eq!(factors(&script), [("kept", 2), ("lowered", 1), ("moved", 3)]);
}

#[test]
fn of_an_earlier_versions_topics_only_the_pipelines_state_grows() {
    let mut script = alone(Feature::GrowingReplication.since().level() - 1);
    for name in [PIPELINES_TOPIC, "orders"] {
        assert!(!create_plain(&mut script, name, -1, -1));
    }
    (2..=4).for_each(|id| join(&mut script, id));
    assert_eq!(factors(&script), [(PIPELINES_TOPIC, 3), ("orders", 1)]);
}
