//! The history of events on real nodes: its sources, its rights, and that it lasts.
//!
//! Clients are `User:ANONYMOUS` here. What each change of the metadata gives is tested in that crate.

use crate::common::Node;
use crate::common::cluster::Cluster;
use crate::common::direct::Direct;
use crate::common::script::{RegistryNode, Shell};
use crate::common::wait::{LIMIT, Wait, eventually};
use purlin_admin_api::events::{Actor, Event};
use purlin_base::protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic,
};
use purlin_base::protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use purlin_base::protocol::messages::find_coordinator::FindCoordinatorRequest;
use purlin_base::protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use purlin_base::protocol::messages::init_producer_id::InitProducerIdRequest;
use purlin_base::protocol::messages::offset_commit::{
    OffsetCommitPartition, OffsetCommitRequest, OffsetCommitTopic,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{Offset, PartitionIndex};
use std::collections::BTreeSet;

fn events(shell: &Shell, filter: &str) -> Vec<Event> {
    let mut document = shell.json(&format!("purlin cluster events --limit 1000 {filter}"));
    serde_json::from_value(document["events"].take()).expect("events")
}

/// Each event as `kind subject | detail | from | to`.
fn lines(events: &[Event]) -> Vec<String> {
    let line = |event: &Event| {
        let parts = [&event.detail, &event.from, &event.to];
        let parts = parts.map(|part| part.as_deref().unwrap_or("-"));
        format!("{} {} | {}", event.kind, event.subject.name, parts.join(" | "))
    };
    events.iter().map(line).collect()
}

/// Waits until at least `count` events match, and returns them.
#[track_caller]
fn wait_for(shell: &Shell, filter: &str, count: usize) -> Vec<Event> {
    let found = Wait::up_to(LIMIT).last(|| events(shell, filter), |found| found.len() >= count);
    assert!(found.len() >= count, "{filter}: {:#?}", events(shell, ""));
    found
}

fn connect(node: &Node, client_id: &str) -> Direct {
    let mut client = Direct::connect(node.bootstrap(), LIMIT).unwrap();
    client.set_client_id(client_id);
    client
}

/// Has the node create the internal topic of groups (0) or of transactions (1).
fn find_coordinator(client: &mut Direct, key_type: i8) {
    let request = FindCoordinatorRequest { key: Str::from("any"), key_type, ..Default::default() };
    eventually("a coordinator", || {
        client.call(&request, 1).unwrap().error_code.is_ok().then_some(())
    });
}

/// Commits an offset of partition 0 of the topic `t`, without being a member of the group.
fn commit(client: &mut Direct, group: &str, offset: i64) {
    let row = OffsetCommitPartition { committed_offset: Offset(offset), ..Default::default() };
    let topics = vec![OffsetCommitTopic {
        name: Str::from("t"),
        partitions: vec![row],
        ..Default::default()
    }];
    let request = OffsetCommitRequest { group_id: Str::from(group), topics, ..Default::default() };
    eventually("a commit", || {
        client.call(&request, 8).unwrap().topics[0].partitions[0].error_code.is_ok().then_some(())
    });
}

/// Starts the producer of a transactional id, and opens a transaction on the topic `t`.
fn open_transaction(client: &mut Direct, id: &str, transaction_timeout_ms: i32) {
    let transactional_id = Some(Str::from(id));
    let init =
        InitProducerIdRequest { transactional_id, transaction_timeout_ms, ..Default::default() };
    let producer = eventually("a producer id", || {
        Some(client.call(&init, 4).unwrap()).filter(|response| response.error_code.is_ok())
    });
    let partitions = vec![PartitionIndex(0)];
    let topic = AddPartitionsToTxnTopic { name: Str::from("t"), partitions, ..Default::default() };
    let add = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: Str::from(id),
        v3_and_below_producer_id: producer.producer_id,
        v3_and_below_producer_epoch: producer.producer_epoch,
        v3_and_below_topics: vec![topic],
        ..Default::default()
    };
    let topics = client.call(&add, 3).unwrap().results_by_topic_v3_and_below;
    assert_eq!(topics[0].results_by_partition[0].partition_error_code, ErrorCode::None);
}

#[test]
fn changes_name_their_user_hold_no_secret_and_are_logged_once() {
    let mut registry = RegistryNode::start(&[]);
    let node = &mut registry.node;
    let shell = Shell::new(node.bootstrap());
    shell.write("a.avsc", r#""string""#);
    shell.run(
        "purlin topic create t -p 1 -c retention.ms=3600000
         purlin topic alter t -c retention.ms=7200000
         if purlin topic alter t -c retention.ms=soon; then exit 1; fi
         seq 5 | purlin produce t
         purlin topic delete-records t --before 4 --dry-run
         purlin topic delete-records t --before 2 -y
         echo hunter2hunter2 | purlin user create bob --password-file -
         purlin quota set -u bob producer_byte_rate=1000
         purlin schema register t-value a.avsc
         purlin schema register t-value a.avsc",
    );
    let expected = [
        "topic_created t | 1 partition, replication factor 1 | - | -",
        "config_changed t | retention.ms | 3600000 | 7200000",
        "records_deleted t | partition 0 | 0 | 2",
        "user_changed bob | SCRAM-SHA-256 password set | - | -",
        "user_changed bob | SCRAM-SHA-512 password set | - | -",
        "quota_changed user \"bob\" | producer_byte_rate | - | 1000",
        "schema_changed t-value | registered | - | version 1 with id 1",
    ];
    let found = wait_for(&shell, "--user ANONYMOUS", expected.len());
    assert_eq!(lines(&found[..2]), expected[..2]);
    assert_eq!(BTreeSet::from_iter(lines(&found)), expected.map(str::to_owned).into());
    assert!(
        matches!(&found[1].actor, Actor::User { host, client_id: Some(_), .. } if host == "127.0.0.1"),
        "{found:?}"
    );
    assert!(!format!("{:?}{}", events(&shell, ""), node.log()).contains("hunter2"));

    node.kill_nine();
    node.restart();
    assert_eq!(events(&shell, "--user ANONYMOUS"), found);
    let registered = events(&shell, "--kind node_registered").pop().expect("two of them");
    assert_eq!(registered.reason.as_deref(), Some("node 1 started without a clean stop before"));
    let log = node.log();
    for text in ["to=\"7200000\"", "kind=\"records_deleted\""] {
        let is_event = |line: &&str| line.contains("cluster event") && line.contains(text);
        assert_eq!(log.lines().filter(is_event).count(), 1, "{text}: {log}");
    }
}

#[test]
fn resets_of_offsets_are_events_and_ordinary_commits_are_not() {
    let node = Node::init(&[]);
    let shell = Shell::new(node.bootstrap());
    shell.run(
        "purlin topic create t -p 1
         seq 9 | purlin produce t
         purlin consume t -g members --from-beginning -n 6",
    );
    let mut consumer = connect(&node, "assigns-by-hand");
    find_coordinator(&mut consumer, 0);
    [3, 5, 8].into_iter().for_each(|offset| commit(&mut consumer, "manual", offset));
    commit(&mut connect(&node, "restarted"), "manual", 9);

    shell.run("purlin group seek manual --to 2; purlin group seek manual --to latest --dry-run");
    commit(&mut connect(&node, "adminclient-1"), "manual", 4);
    commit(&mut connect(&node, "rdkafka\n\u{1b}[2J"), "manual", 1);
    commit(&mut connect(&node, "rdkafka"), "members", 9);
    shell.run(
        "purlin group seek jobs --share -t t --to 3
         purlin group seek jobs --to 5
         purlin group delete manual -t t
         purlin group delete members",
    );
    let expected = [
        "offsets_reset manual | topic t, partition 0 | 9 | 2",
        "offsets_reset manual | topic t, partition 0 | 2 | 4",
        "offsets_reset manual | topic t, partition 0 | 4 | 1",
        "offsets_reset members | topic t, partition 0 | 6 | 9",
        "offsets_reset jobs | topic t, partition 0 | - | 3",
        "offsets_reset jobs | topic t, partition 0 | 3 | 5",
        "offsets_deleted manual | topic t, partition 0 | 1 | -",
        "group_deleted members | - | - | -",
    ];
    let kinds = "--kind offsets_reset,offsets_deleted,group_deleted";
    assert_eq!(lines(&wait_for(&shell, kinds, expected.len())), expected);
    assert_eq!(lines(&events(&shell, &format!("{kinds} --topic t"))), expected[..7]);
    let by_user = events(&shell, "--kind topic_created --user ANONYMOUS");
    assert_eq!(by_user.len(), 1, "the internal topics are the cluster's: {by_user:#?}");
    assert!(node.log().contains(r#"client_id="rdkafka\n\u{1b}[2J""#), "{}", node.log());
}

#[test]
fn the_routine_of_mirror_maker_streams_and_a_restore_does_not_fill_the_history() {
    let node = Node::init(&[]);
    let shell = Shell::new(node.bootstrap());
    shell.run(
        "for topic in t app-x-repartition; do
             purlin topic create $topic -p 1
             seq 30 | purlin produce $topic
         done",
    );
    let mut streams = connect(&node, "app-1-admin");
    for name in ["app-x-repartition", "t"] {
        let partitions = vec![DeleteRecordsPartition { offset: Offset(1), ..Default::default() }];
        let topic = DeleteRecordsTopic { name: Str::from(name), partitions, ..Default::default() };
        let request =
            DeleteRecordsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
        let response = streams.call(&request, 2).unwrap();
        assert_eq!(response.topics[0].partitions[0].error_code, ErrorCode::None);
    }
    find_coordinator(&mut streams, 0);
    for offset in (1..=20).chain([10]) {
        commit(&mut connect(&node, "adminclient-1"), "copied", offset);
    }
    shell.run(
        "purlin cluster backup ./backup
         purlin topic delete t -y
         purlin cluster restore ./backup -t t
         purlin topic delete-records app-x-repartition --before 2 -y
         purlin group seek copied -t t --to 25",
    );
    let expected = [
        "records_deleted t | partition 0 | 0 | 1",
        "offsets_reset copied | topic t, partition 0 | - | 1",
        "offsets_reset copied | topic t, partition 0 | 1 | 2",
        "offsets_reset copied | topic t, partition 0 | 2 | 3",
        "offsets_reset copied | topic t, partition 0 | 3 | 4",
        "offsets_reset copied | topic t, partition 0 | 4 | 5",
        "offsets_reset copied | topic t, partition 0 | 20 | 10",
        "records_deleted app-x-repartition | partition 0 | 1 | 2",
        "offsets_reset copied | topic t, partition 0 | 10 | 25",
    ];
    let found = wait_for(&shell, "--kind offsets_reset,records_deleted", expected.len());
    assert_eq!(lines(&found), expected);
    assert!(found[4].reason.is_none() && found[5].reason.is_some(), "{found:#?}");
}

#[test]
fn a_change_of_a_log_level_is_an_event_and_its_dry_run_is_not() {
    const BROKER_LOGGER: i8 = 8;
    let node = Node::init(&[]);
    let mut client = connect(&node, "tool");
    for (level, validate_only) in [("DEBUG", true), ("WARN", false)] {
        let config = AlterableConfig {
            name: Str::from("purlin::rpc"),
            value: Some(Str::from(level)),
            ..Default::default()
        };
        let resources = vec![AlterConfigsResource {
            resource_type: BROKER_LOGGER,
            resource_name: Str::from("1"),
            configs: vec![config],
            ..Default::default()
        }];
        let request =
            IncrementalAlterConfigsRequest { resources, validate_only, ..Default::default() };
        assert_eq!(client.call(&request, 1).unwrap().responses[0].error_code, ErrorCode::None);
    }
    let found = wait_for(&Shell::new(node.bootstrap()), "--user ANONYMOUS", 1);
    assert_eq!(lines(&found), ["config_changed 1 | log level of purlin::rpc | INFO | WARN"]);
}

#[test]
fn a_transaction_that_times_out_or_is_aborted_is_an_event_and_a_restart_is_not() {
    let node = Node::init(&[]);
    let shell = Shell::new(node.bootstrap());
    shell.run("purlin topic create t -p 1");
    find_coordinator(&mut connect(&node, "app"), 1);
    open_transaction(&mut connect(&node, "app"), "restarts", 60_000);
    open_transaction(&mut connect(&node, "app"), "restarts", 60_000);
    open_transaction(&mut connect(&node, "app"), "stuck", 60_000);
    shell.run("purlin txn abort stuck");
    open_transaction(&mut connect(&node, "app"), "slow", 500);

    let found = wait_for(&shell, "--kind transaction_timed_out,transaction_aborted", 2);
    let subjects: Vec<_> = found.iter().map(|event| (&*event.kind, &*event.subject.name)).collect();
    assert_eq!(subjects, [("transaction_aborted", "stuck"), ("transaction_timed_out", "slow")]);
    assert!(matches!(found[0].actor, Actor::User { .. }), "{found:?}");
    let reason = found[1].reason.as_deref();
    assert_eq!(reason, Some("its producer did not end it within its timeout of 500 ms"));
}

#[test]
fn a_user_sees_only_the_events_of_what_it_may_describe() {
    let authorizer = ["authorizer.class.name=standard", "allow.everyone.if.no.acl.found=true"];
    let node = Node::init(&["--set", authorizer[0], "--set", authorizer[1]]);
    let shell = Shell::new(node.bootstrap());
    shell.run(
        "for topic in open plain secret; do
             purlin topic create $topic -p 1
             purlin topic alter $topic -c retention.ms=864000000
             purlin group seek readers -t $topic --to 0
         done
         purlin group seek hidden -t open --to 0",
    );
    let all = wait_for(&shell, "--kind offsets_reset", 4);
    assert!(events(&shell, "").iter().any(|event| event.kind == "node_registered"), "{all:?}");
    shell.run(
        "purlin acl add -u ANONYMOUS --operation describe -t plain
         purlin acl add -u other --operation describe -t secret -g hidden
         purlin acl add -u other --operation describe --cluster",
    );
    // A reset is recorded shortly after its response, so the order may vary.
    let mut visible = lines(&events(&shell, ""));
    visible.retain(|line| !line.starts_with("topic_created __consumer_offsets "));
    visible.sort();
    assert_eq!(
        visible,
        [
            "config_changed open | retention.ms | - | 864000000",
            "offsets_reset readers | topic open, partition 0 | - | 0",
            "offsets_reset readers | topic plain, partition 0 | - | 0",
            "topic_created open | 1 partition, replication factor 1 | - | -",
            "topic_created plain | 1 partition, replication factor 1 | - | -",
        ]
    );
}

#[test]
fn the_history_explains_a_failover_and_outlives_the_node_that_wrote_it() {
    let mut cluster = Cluster::start(3);
    cluster.wait_for_voters();
    let victim = cluster.controller().expect("a controller");
    let on_victim = Shell::new(cluster.node(victim).bootstrap());
    on_victim
        .run("purlin topic create t -p 3 -r 3; purlin topic alter t -c retention.ms=864000000");
    let voters = wait_for(&on_victim, "--kind voters_changed", 1).pop().expect("one");
    assert_eq!(voters.to.as_deref(), Some("nodes 1, 2, 3"));
    cluster.node(victim).kill_nine();

    let shell = Shell::new(&cluster.bootstrap_without(&[victim]));
    let fenced = wait_for(&shell, &format!("--kind node_fenced --node {victim}"), 1);
    assert_eq!(fenced[0].reason.as_deref(), Some("its connection was refused"));
    let election = events(&shell, "--kind leader_changed --topic t").remove(0);
    assert_eq!(election.from, Some(format!("node {victim}")));
    assert_eq!(election.reason, Some(format!("node {victim}: its connection was refused")));
    let has_succession = |event: &Event| event.from == Some(format!("node {victim}"));
    Wait::up_to(LIMIT).until("the change of controller", || {
        events(&shell, "--kind controller_changed").iter().any(has_succession)
    });
    let before = events(&shell, "");
    assert!(lines(&before).contains(&"config_changed t | retention.ms | - | 864000000".to_owned()));

    let survivors: Vec<i32> = cluster.ids().into_iter().filter(|id| *id != victim).collect();
    cluster.kill_together(&survivors);
    cluster.restart_all();
    let shell = Shell::new(&cluster.bootstrap());
    assert_eq!(events(&shell, "")[..before.len()], before);

    cluster.wait_in_sync(LIMIT);
    let moved = shell.run("purlin quorum move-controller");
    let by_user = wait_for(&shell, "--kind controller_changed --user ANONYMOUS", 1);
    let changes = events(&shell, "--kind controller_changed");
    let is_same_move = |event: &&Event| {
        event.time.0.abs_diff(by_user[0].time.0) < 300 && event.to == by_user[0].to
    };
    assert_eq!(changes.iter().filter(is_same_move).count(), 1, "{moved}: {changes:#?}");
    let leaving = eventually("a controller", || cluster.controller());
    assert!(cluster.node(leaving).terminate().success());
    let shell = Shell::new(&cluster.bootstrap_without(&[leaving]));
    let stopping = wait_for(&shell, &format!("--kind node_stopping --node {leaving}"), 1);
    assert_eq!(stopping[0].reason.as_deref(), Some("it was stopped on purpose"));
    Wait::up_to(LIMIT).until("the handover", || {
        let changes = events(&shell, "--kind controller_changed");
        changes
            .iter()
            .any(|event| event.reason.as_deref() == Some("the controller was stopped on purpose"))
    });
}
