//! The limit on the partitions of one node.

use super::*;
use crate::state::capacity::NODE_PARTITIONS_MAX;
use purlin_base::types::version::MetadataVersion;

const HALF: i32 = NODE_PARTITIONS_MAX as i32 / 2;

/// Applies a command without checking the invariants, which takes long at this size.
fn run(script: &mut Script, command: Command) -> Vec<Result<(), Refusal>> {
    outcomes(apply(&mut script.state, 0, command, &mut Delta::default()))
}

/// The outcomes that the controller decides on, before it proposes the command.
fn validate(script: &Script, command: &Command) -> Vec<Result<(), Refusal>> {
    outcomes(validated::validate(&script.state, command).1)
}

fn outcomes(response: Response) -> Vec<Result<(), Refusal>> {
    match response {
        Response::CreateTopics(all) => all.into_iter().map(|one| one.outcome.map(drop)).collect(),
        Response::CreatePartitions(all) => all.into_iter().map(|one| one.outcome).collect(),
        Response::AlterReassignments(all) => all,
        _ => Vec::new(),
    }
}

fn request(script: &mut Script, topics: &[(&str, i32, i16)]) -> Command {
    let topics = topics.iter().map(|&(name, count, factor)| script.new_topic(name, count, factor));
    Command::CreateTopics(create_topics(topics.collect(), false))
}

fn create(script: &mut Script, topics: &[(&str, i32, i16)]) -> Vec<bool> {
    let command = request(script, topics);
    accepted(run(script, command))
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
    let both = [("c", 2, 3), ("d", 2, 3)];
    let command = request(&mut script, &both);
    assert_eq!(accepted(validate(&script, &command)), [true, false], "it is a small request");
    assert_eq!(create(&mut script, &both), [true, false], "one request counts as a whole");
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
    script.state.features.insert_mut(purlin_base::types::version::FEATURE_NAME.to_owned(), version);

    assert_eq!(create(&mut script, &[("e", 1, 3), ("__consumer_offsets", 8, 3)]), [false, true]);
    assert_eq!(reassign(&mut script, "c", &[(0, &[2]), (1, &[1, 2])]), [true, false]);
    assert_eq!(reassign(&mut script, "d", &[(0, &[2])]), [false]);
    let drain = ConfigMap::from([(configs::DRAIN.to_owned(), "true".to_owned())]);
    script.state.configs.insert_mut(configs::ConfigResource::Broker(NodeId(3)), drain.into());
    assert_eq!(reassign(&mut script, "d", &[(0, &[2])]), [true]);
}

#[test]
fn topics_that_are_too_large_together_are_all_refused() {
    let mut script = versions::upgraded();
    let topics = (0..80).map(|number| script.new_topic(&format!("t{number}"), HALF, 3)).collect();
    let results = validate(&script, &Command::CreateTopics(create_topics(topics, true)));
    assert_eq!(results.len(), 80);
    for result in results {
        let refusal = result.unwrap_err();
        assert_eq!(refusal.kind, RefusalKind::PolicyViolation);
        assert!(refusal.message.contains("4000000 more would exceed its bound"), "{refusal}");
    }
    let command = request(&mut script, &[("a", HALF, 3), ("b", HALF, 3), ("c", 1, 3)]);
    assert_eq!(accepted(validate(&script, &command)), [false; 3]);
}

#[test]
fn partitions_that_are_too_many_together_are_all_refused() {
    let mut script = versions::upgraded();
    assert_eq!(create(&mut script, &[("a", 1, 3), ("b", 1, 3), ("c", 1, 3)]), [true; 3]);
    let grow_all = |count: i32| {
        let more = |name: &str| MorePartitions { name: name.to_owned(), count, assignments: None };
        let topics = vec![more("a"), more("b"), more("c")];
        let command = CreatePartitions { topics, validate_only: false };
        accepted(validate(&script, &Command::CreatePartitions(command)))
    };
    assert_eq!(grow_all(40_000), [false; 3]);
    assert_eq!(grow_all(4), [true; 3]);
}

#[test]
fn a_large_request_that_fits_is_accepted_without_its_faulty_topics() {
    let mut script = versions::upgraded();
    assert_eq!(create(&mut script, &[("old", 1, 3)]), [true]);
    let topics = [("new", 10_001, 1), ("old", HALF, 3), ("wide", HALF, 9), ("long", 10 * HALF, 1)];
    let command = request(&mut script, &topics);
    let results = validate(&script, &command).into_iter();
    let kinds = Vec::from_iter(results.map(|result| result.err().map(|refusal| refusal.kind)));
    let expected = [
        None,
        Some(RefusalKind::TopicExists),
        Some(RefusalKind::InvalidReplicationFactor),
        Some(RefusalKind::PolicyViolation),
    ];
    assert_eq!(kinds, expected);
}

#[test]
fn a_logged_request_that_is_too_large_still_creates_the_topics_that_fit() {
    let mut script = Script::with_brokers(3);
    for name in ["a", "b", "c", "d"] {
        fill(&mut script, name, HALF - 1, &[1]);
    }
    let command = request(&mut script, &[("small", 2, 1), ("large", HALF, 1)]);
    assert!(validate(&script, &command).iter().all(Result::is_err));
    let results = run(&mut script, command);
    assert!(results[0].is_ok() && results[1].is_err(), "{results:?}");
}
