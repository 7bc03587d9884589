//! The limit on the partitions of one node.

use super::*;
use crate::limits::storage::NODE_PARTITIONS_MAX;
use crate::types::version::MetadataVersion;

const HALF: i32 = NODE_PARTITIONS_MAX as i32 / 2;

/// Applies a command without checking the invariants, which takes long at this size.
fn run(script: &mut Script, command: Command) -> Vec<Result<(), Refusal>> {
    match apply(&mut script.state, 0, command, &mut Delta::default()) {
        Response::CreateTopics(all) => all.into_iter().map(|one| one.outcome.map(drop)).collect(),
        Response::CreatePartitions(all) => all.into_iter().map(|one| one.outcome).collect(),
        Response::AlterReassignments(all) => all,
        _ => Vec::new(),
    }
}

fn create(script: &mut Script, topics: &[(&str, i32, i16)]) -> Vec<bool> {
    let topics = topics.iter().map(|&(name, count, factor)| script.new_topic(name, count, factor));
    let command = create_topics(topics.collect(), false);
    accepted(run(script, Command::CreateTopics(command)))
}

fn create_on(script: &mut Script, name: &str, count: i32, nodes: &[i32]) -> Vec<bool> {
    let mut new = script.new_topic(name, -1, -1);
    let replicas: Vec<_> = nodes.iter().copied().map(NodeId).collect();
    new.assignments = (0..count).map(|index| (PartitionIndex(index), replicas.clone())).collect();
    accepted(run(script, Command::CreateTopics(create_topics(vec![new], false))))
}

/// A large topic, without the cost of placing each partition.
fn fill(script: &mut Script, name: &str, count: i32, nodes: &[i32]) {
    assert_eq!(create_on(script, name, 1, nodes), [true]);
    let partitions = &mut script.state.topics.get_mut(name).unwrap().partitions;
    let first = partitions[0].clone();
    (1..count).for_each(|_| partitions.push_back_mut(first.clone()));
    script.state.partition_count += count as usize - 1;
}

fn grow(script: &mut Script, name: &str, count: i32) -> Vec<bool> {
    let topics = vec![MorePartitions { name: name.to_owned(), count, assignments: None }];
    let command = CreatePartitions { topics, validate_only: false };
    accepted(run(script, Command::CreatePartitions(command)))
}

fn reassign(script: &mut Script, topic: &str, moves: &[(i32, &[i32])]) -> Vec<bool> {
    let one = |&(index, nodes): &(i32, &[i32])| Reassignment {
        topic: topic.to_owned(),
        partition: PartitionIndex(index),
        replicas: Some(nodes.iter().copied().map(NodeId).collect()),
    };
    let partitions = moves.iter().map(one).collect();
    let command = AlterReassignments { partitions, allow_replication_factor_change: true };
    accepted(run(script, Command::AlterReassignments(command)))
}

/// Every refusal must be that of the limit.
fn accepted(results: Vec<Result<(), Refusal>>) -> Vec<bool> {
    for refusal in results.iter().filter_map(|result| result.as_ref().err()) {
        assert_eq!(refusal.kind, RefusalKind::PolicyViolation, "{refusal}");
        assert!(refusal.message.contains("limit of 100000 per node"), "{refusal}");
    }
    results.iter().map(Result::is_ok).collect()
}

#[test]
fn a_full_node_gets_no_more_partitions_and_the_others_do() {
    let mut script = versions::upgraded();
    fill(&mut script, "a", HALF, &[1]);
    fill(&mut script, "b", HALF - 3, &[1]);
    assert_eq!(create_on(&mut script, "small", 3, &[2]), [true]);
    let request = [("c", 2, 3), ("d", 2, 3)];
    assert_eq!(create(&mut script, &request), [true, false], "one request counts as a whole");
    assert_eq!(script.state.partition_limit_refusal(1, 3), None);
    assert_eq!(reassign(&mut script, "small", &[(0, &[1]), (1, &[1])]), [true, false]);

    assert!(script.state.partition_limit_refusal(1, -1).is_some());
    assert_eq!(create_on(&mut script, "d", 1, &[2, 1]), [false]);
    assert_eq!(grow(&mut script, "c", 3), [false]);
    assert_eq!(create(&mut script, &[("d", 6, 2)]), [true]);
    assert_eq!(grow(&mut script, "d", 12), [true]);
    assert!((0..12).all(|index| !script.partition("d", index).replicas.contains(&NodeId(1))));
    assert_eq!(reassign(&mut script, "c", &[(0, &[3, 2, 1]), (1, &[2, 3])]), [true, true]);
}

#[test]
fn a_cluster_above_the_limit_keeps_its_groups_and_can_move_replicas_off_a_node() {
    let mut script = Script::with_brokers(3);
    for name in ["a", "b"] {
        fill(&mut script, name, HALF, &[1, 2]);
    }
    assert_eq!(create_on(&mut script, "c", 5, &[1]), [true], "older versions have no limit");
    assert_eq!(create_on(&mut script, "d", 2, &[3]), [true]);
    let version = MetadataVersion::LATEST.0;
    script.state.features.insert_mut(crate::types::version::FEATURE_NAME.to_owned(), version);

    assert_eq!(create(&mut script, &[("e", 1, 3), ("__consumer_offsets", 8, 3)]), [false, true]);
    assert_eq!(reassign(&mut script, "c", &[(0, &[2]), (1, &[1, 2])]), [true, false]);
    assert_eq!(reassign(&mut script, "d", &[(0, &[2])]), [false]);
    let drain = ConfigMap::from([(configs::DRAIN.to_owned(), "true".to_owned())]);
    script.state.configs.insert_mut(configs::ConfigResource::Broker(NodeId(3)), drain.into());
    assert_eq!(reassign(&mut script, "d", &[(0, &[2])]), [true]);
}
