//! Mirrors between Purlin clusters. The numbers are those of tests/support/mirror/README.md.

mod gaps;
mod repointed;
mod seeded;

use crate::audit::expiry::{self, ShiftedClock};
use crate::common::broker::Broker;
use crate::common::cluster::Cluster;
use crate::common::mirror::{self, Pair, QUICK_CLEANER};
use crate::common::neighbours::connect;
use crate::common::script::RegistryNode;
use crate::common::{Node, NodeLocation, msg, scratch, wire};
use purlin_admin_api::tags::MIRROR_TAG;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::describe_cluster::{
    DescribeClusterRequest, DescribeClusterResponse,
};
use purlin_base::types::{LeaderEpoch, Offset, ProducerId};
use rustix::process::Signal;
use std::time::Duration;

const SMALL: [&str; 5] = [
    "--set=offsets.topic.num.partitions=1",
    "--set=transaction.state.log.num.partitions=1",
    "--set=share.coordinator.state.topic.num.partitions=1",
    "--set=log.retention.check.interval.ms=200",
    "--set=group.initial.rebalance.delay.ms=0",
];

fn node(more: &[&str]) -> Node {
    Node::init(&[&SMALL[..], &["--set", QUICK_CLEANER], more].concat())
}

fn single_nodes() -> (Pair, [Node; 2]) {
    let nodes = [node(&[]), node(&[])];
    (Pair::new(nodes[0].bootstrap(), nodes[1].bootstrap(), "t"), nodes)
}

#[test]
#[ignore = "tests/tier long"]
fn several_mirrors_pass_the_shared_scenarios() {
    let (_, [source, target]) = single_nodes();
    mirror::run_all(source.bootstrap(), target.bootstrap(), &mirror::SHARED);
}

#[test]
#[ignore = "tests/tier long"]
fn verify_waits_for_new_partitions_to_open() {
    let (pair, [_source, target]) = single_nodes();
    // The pipe holds up the opening. Creating the topic of the schemas would wait for that by itself.
    pair.run(&format!(
        "log={}/logs/t-0; mkdir $log; mkfifo $log/partition.metadata
        a topic create t -p 1; put a 0 1; mirror --without-schemas
        (sleep 2; : >$log/partition.metadata) & same",
        target.data().display()
    ));
}

#[test]
#[ignore = "tests/tier long"]
fn advice_names_the_cluster_that_the_command_chose() {
    let target = node(&[]);
    let address = target.bootstrap();
    Pair::new(address, address, "t")
        .run(&format!("fails 'add -b {address}' b mirror pause absent"));
}

#[test]
#[ignore = "tests/tier long"]
fn a_node_whose_metadata_lags_knows_a_new_mirror() {
    let source = node(&[]);
    let mut target = Cluster::start_with(3, &["--set=broker.session.timeout.ms=60000"]);
    let controller = target.controller().unwrap();
    let pair = Pair::new(source.bootstrap(), target.node(controller).bootstrap(), "t");
    let lagging = target.node(controller % 3 + 1);
    let query = |name: &str| {
        let json = format!(r#"{{"mirror":"{name}","command":"access"}}"#);
        let mut request = DescribeClusterRequest::default();
        request.unknown_tagged_fields.push(MIRROR_TAG, json.into());
        request
    };
    let reply = |response: DescribeClusterResponse| {
        String::from_utf8_lossy(response.unknown_tagged_fields.get(MIRROR_TAG).unwrap()).to_string()
    };
    let mut client = connect(lagging.bootstrap());
    let absent = reply(client.call(&query("t"), 0));
    assert!(absent.contains("there is no mirror 't'"), "{absent}");

    lagging.signal(Signal::STOP);
    pair.run("mirror --without-schemas");
    client.send(&query("t"), 0);
    lagging.signal(Signal::CONT);
    let created = reply(client.receive::<DescribeClusterRequest>(0).1);
    assert!(created.starts_with(r#"{"Ok":"#), "{created}");
}

// CI has this in `a_rewritten_log_is_contiguous_and_has_no_open_transaction` and
// `several_mirrors_pass_the_shared_scenarios`.
#[test]
#[ignore = "tests/tier long"]
fn soak_s02_a_log_start_above_32_bits_survives_a_restart() {
    let (pair, [_source, mut target]) = single_nodes();
    let [mut client, _] = pair.clients();
    let topic = client.create_named("t", 1, &[("purlin.restore", "far")]);
    for base in (0..3).map(|it| it * i64::from(i32::MAX)) {
        let wide = wire::patched(
            &wire::patched(&wire::batch(&["x"]), 23, &(i32::MAX - 1).to_be_bytes()),
            0,
            &base.to_be_bytes(),
        );
        let mut request = wire::produce_request(&topic, Some(wide), -1);
        request.unknown_tagged_fields.push(10_001, "far".into());
        assert_eq!(
            client.call(&request, 13).responses[0].partition_responses[0].error_code,
            ErrorCode::None
        );
    }
    pair.run("a topic alter t -d purlin.restore; put a x y; a topic delete-records t --before 6442450942; mirror; same; soon says 6442450942 b topic describe t");
    target.kill_nine();
    target.restart();
    pair.run(r"put a z; same; is '6442450942 6442450943' values b -f '%o\n'");
}

#[test]
#[ignore = "tests/tier long"]
fn s03_s11_copies_and_cut_overs_survive_kills() {
    kill_during_cut_overs(&[("promote", 500), ("failover", 100)]);
}

#[test]
#[ignore = "tests/tier long"]
fn soak_s11_cut_overs_survive_kills_at_other_moments() {
    kill_during_cut_overs(&[
        ("promote", 0),
        ("promote", 1_300),
        ("promote", 2_500),
        ("failover", 0),
        ("failover", 500),
    ]);
}

/// Each round names a cut-over, and the milliseconds after its start at which the controller dies.
fn kill_during_cut_overs(rounds: &[(&str, u64)]) {
    let (mut source, mut target) = (node(&[]), Cluster::start_with(3, &SMALL));
    for (round, &(verb, delay_ms)) in rounds.iter().enumerate() {
        let pair = Pair::new(source.bootstrap(), &target.bootstrap(), &format!("t{round}"));
        pair.run("a topic create $T -p 3; mirror --max-rate 15000; seq 3000 | a produce $T -q --batch-bytes 1000");
        if round == 0 {
            source.kill_nine();
            target.node(2).kill_nine();
            source.restart();
            target.restart(2);
        }
        pair.run("m describe --wait; soon m verify");
        let controller = target.controller().unwrap();
        pair.run(&format!("purlin mirror {verb} $T & until says 'state +(promot|cutting|failed)' m describe; do sleep 0.02; done; kill -9 $! || true"));
        std::thread::sleep(Duration::from_millis(delay_ms));
        target.node(controller).kill_nine();
        // A promotion may also end by changing nothing, if leaders move during its last check.
        pair.run(&format!("soon says 'state +(promoted|failed_over)|changed nothing' m describe; soon m {verb}; soon m verify; same; is 3000 wc -l <b.out; put b new"));
        target.restart(controller);
        target.wait_in_sync(Duration::from_secs(60));
    }
    target.output("cluster verify");
}

#[test]
#[ignore = "tests/tier long"]
fn s05_a_mirrored_topic_refuses_changes() {
    let (pair, [_source, target]) = single_nodes();
    pair.run(r#"
        a topic create t -p 1; a topic create dlq.t -c errors.deadletterqueue.group.enable=true; put a 0 1; mirror --topic dlq.t; same
        fails "mirror 't'" put b x; fails 'mirror|POLICY' commit b x; fails "mirror 't'" b topic alter t -p 2; fails "mirror 't'" b topic delete-records t --before 1
        b group alter q -c share.auto.offset.reset=earliest -c errors.deadletterqueue.topic.name=dlq.t"#);
    let [_, mut client] = pair.clients();
    let topic = pair.topic(&mut client);
    let topics = vec![msg!(write_txn_markers::WritableTxnMarkerTopic {
        name: "t".into(),
        partition_indexes: vec![purlin_base::types::PartitionIndex(0)]
    })];
    let markers =
        vec![msg!(write_txn_markers::WritableTxnMarker { producer_id: ProducerId(7), topics })];
    assert_eq!(
        client.call(&msg!(write_txn_markers::WriteTxnMarkersRequest { markers }), 1).markers[0]
            .topics[0]
            .partitions[0]
            .error_code,
        ErrorCode::PolicyViolation
    );
    let topics = Some(vec![msg!(metadata::MetadataRequestTopic { name: Some("t-early".into()) })]);
    client.call(&msg!(metadata::MetadataRequest { topics, allow_auto_topic_creation: true }), 12);
    pair.run(r#"
        b consume t --share q --drop-unmatched --filter '.value == 1 or error' -n 1 -q || true
        soon says "dead letters cannot.*mirror 't'" b cluster health; same; fails 'not exist' b topic describe t-early"#);
    assert_eq!(client.fetch(&topic, 0).high_watermark, Offset(2));
    assert!(
        target
            .admin_get("/metrics")
            .1
            .contains("purlin_mirror_lag_records{mirror=\"t\",topic=\"t\"} 0")
    );
    assert!(target.admin_get("/api/v1/mirrors").1.contains("\"mirroring\""));
}

#[test]
#[ignore = "tests/tier long"]
fn s07_the_sources_epochs_end_at_the_fork() {
    let (pair, _nodes) = single_nodes();
    pair.run("a topic create t -p 1; put a 0 1; mirror; same; m pause; put a 2 3; fails 'ends at offset 2' m verify");
    let [_, mut client] = pair.clients();
    let topic = pair.topic(&mut client);
    assert_eq!(client.fetch(&topic, 4).error_code, ErrorCode::OffsetNotAvailable);
    pair.run("m failover; put b x y z");
    let partitions = vec![msg!(offset_for_leader_epoch::OffsetForLeaderPartition {
        leader_epoch: LeaderEpoch(0)
    })];
    let topics =
        vec![msg!(offset_for_leader_epoch::OffsetForLeaderTopic { topic: "t".into(), partitions })];
    assert_eq!(
        client
            .call(&msg!(offset_for_leader_epoch::OffsetForLeaderEpochRequest { topics }), 4)
            .topics[0]
            .partitions[0]
            .end_offset,
        Offset(2)
    );
}

#[test]
#[ignore = "tests/tier long"]
fn s07_running_members_commit_after_a_failover_but_skip_nothing() {
    let (pair, _nodes) = single_nodes();
    pair.run(
        r#"
        a topic create t -p 1; put a 0 1 2; groups='behind ahead epochless here'
        for group in $groups; do a group seek $group -t t --to 1; done
        mirror; same; for group in $groups; do soon is 1 position b $group; done
        m pause; put a 3 4; m failover; put b x y z; b topic create local -p 1"#,
    );
    let [_, mut client] = pair.clients();
    let local = LeaderEpoch(i32::MAX);
    for (group, offset, epoch, stored) in [
        ("behind", 2, LeaderEpoch(0), 2),
        ("ahead", 5, LeaderEpoch(0), 3),
        ("epochless", 5, LeaderEpoch::NONE, 3),
        ("here", 5, local, 5),
    ] {
        let topic = |name: &str| {
            let partitions = vec![msg!(offset_commit::OffsetCommitPartition {
                committed_offset: Offset(offset),
                committed_leader_epoch: epoch
            })];
            msg!(offset_commit::OffsetCommitTopic { name: name.into(), partitions })
        };
        let request = msg!(offset_commit::OffsetCommitRequest {
            group_id: group.into(),
            generation_id_or_member_epoch: 3,
            topics: vec![topic("t"), topic("local")]
        });
        let codes = Vec::from_iter(
            client.call(&request, 8).topics.iter().map(|it| it.partitions[0].error_code),
        );
        let code = if stored == offset { ErrorCode::None } else { ErrorCode::UnknownMemberId };
        assert_eq!(codes, [code, ErrorCode::UnknownMemberId], "{group}");
        pair.run(&format!("is {stored} position b {group}"));
    }
}

#[test]
#[ignore = "tests/tier long"]
fn s06_members_of_groups_without_offsets_are_told_to_rejoin() {
    let (pair, _nodes) = single_nodes();
    pair.run("a topic create t -p 1; mirror; m promote; b group seek other -t t --to 0");
    let [_, mut client] = pair.clients();
    for group in ["absent", "other"] {
        let request = msg!(consumer_group_heartbeat::ConsumerGroupHeartbeatRequest {
            group_id: group.into(),
            member_id: "m".into(),
            member_epoch: 3
        });
        assert_eq!(client.call(&request, 1).error_code, ErrorCode::UnknownMemberId, "{group}");
    }
    let request = msg!(share_group_heartbeat::ShareGroupHeartbeatRequest {
        group_id: "absent".into(),
        member_id: "m".into(),
        member_epoch: 3
    });
    assert_eq!(client.call(&request, 1).error_code, ErrorCode::UnknownMemberId);
}

// CI has this in `a_copy_never_continues_another_history`, `several_mirrors_pass_the_shared_scenarios` and
// `a_mirror_holds_the_same_history`.
#[test]
#[ignore = "tests/tier long"]
fn soak_s12_s13_replicas_copy_afresh_and_stop_together() {
    let (mut source, mut target) = (Broker::Purlin(node(&[])), Cluster::start_with(3, &SMALL));
    mirror::s12_no_deleted_key_returns(&Pair::new(source.bootstrap(), &target.bootstrap(), "keys"));
    let pair = Pair::new(source.bootstrap(), &target.bootstrap(), "t");
    mirror::s13_a_source_that_lost_its_tail_stops_the_copy(&pair, &mut source, || {
        let leader = target.view().unwrap()[&("t".to_owned(), 0)].leader.unwrap();
        target.node(leader).kill_nine();
        target.restart(leader);
    });
    target.wait_in_sync(Duration::from_secs(60));
    target.output("cluster verify");
}

#[test]
#[ignore = "tests/tier long"]
fn s16_another_cluster_at_the_address_is_not_copied_and_nothing_expires() {
    // The source checks its retention too rarely to delete the record.
    let (mut source, target) = (Node::init(&SMALL[..3]), node(&[]));
    let pair = Pair::new(source.bootstrap(), target.bootstrap(), "t");
    pair.run("a topic create t -p 1 -c retention.ms=1; put a old; mirror; same");
    source.kill_nine();
    let location = NodeLocation::loopback(&pair.shell.folder.path().join("other"));
    let _other = Node::at(location).start(&["init", "--kafka", source.bootstrap()]);
    pair.run(r#"
        soon a topic create t -p 1; put a new new
        soon says 'another cluster' m describe; fails 'another cluster' m verify; fails 'another cluster' m update --from $A; is old values b
        m failover; soon is '' values b"#);
}

#[test]
#[ignore = "tests/tier long"]
fn s18_logins_rights_and_secrets() {
    let folder = scratch("mirror-");
    let [source, target] = ["a", "b"].map(|name| {
        Node::in_dir(&folder.path().join(name))
            .flags(SMALL.map(str::to_owned).into())
            .start(&["init", "--secure"])
    });
    let mut pair = Pair::new(source.bootstrap(), target.bootstrap(), "t");
    pair.shell = pair.shell.with("D", folder.path().display().to_string());
    let printed = pair.run(r#"
        exec 2>&1
        a() { purlin "$@" -b $A --command-config $D/a/admin.properties; }
        b() { purlin "$@" -b $B --command-config $D/b/admin.properties; }
        echo secret-number-1 >password; a user create copier --password-file password --client-file login
        a topic create t -p 1; put a 0; a acl add --user copier --topic t --operation read
        fails source mirror; mirror --from-config login; fails DescribeConfigs m verify; says 'ACLs are not copied' m describe
        m update --waive={topics,topic-config:t,groups,subjects,users,acls,quotas,settings}; same
        a acl remove --user copier --topic t --operation read; soon says hidden m describe; is 0 values b
        a acl add --user copier --topic t --operation read
        m pause; echo secret-number-2 >password; a user set-password copier --password-file password; put a 1; sleep 1; m resume
        soon says AUTHENTICATION m describe; fails AUTHENTICATION m update --from-config login; fails from-config m update --from 127.0.0.1:1
        sed -i s/number-1/number-2/ login; m update --from-config login; same
        m describe -o json; b mirror list; b cluster health || true; b cluster backup saved; cat saved/snapshots/*
        for file in $(find $D/b -name '*.log' -path '*raft*'); do purlin log dump $file --metadata; purlin log dump $file --deep; done

        m update --from-config $D/a/admin.properties
        user() { b "$@" -X sasl.username=copier -X sasl.password=$(<password); }
        soon is '0 1' values user; fails 'needs Alter' user mirror pause t; fails 'needs Describe' user mirror list
        a acl remove --user copier --topic t --operation read; soon fails AUTHORIZATION values user
        a user delete copier; soon fails AUTHENTICATION values user"#);
    assert!(printed.contains("Login(..)") && target.log().contains("CreateMirror"), "{printed}");
    assert!(!(printed + &target.log()).contains("secret-number"));
}

#[test]
#[ignore = "tests/tier long"]
fn s19_schemas_keep_their_ids() {
    let [source, target, other] = [(); 3].map(|()| RegistryNode::start(&[]));
    Pair::new(source.node.bootstrap(), target.node.bootstrap(), "t").run(r#"
        a topic create t -p 1; register a one; mirror; soon says one b schema list; fails . register b local; register b one
        register a two; echo '{"two":2}' | a produce t -q --schema two; m promote
        is '{two:2}' values b --decode; register b local
        register a late; fails 'ids conflict' m failback"#);
    Pair::new(source.node.bootstrap(), other.node.bootstrap(), "u").run(&format!(r#"
        a topic create u -p 1; register b local; echo schema.registry.url={} >login
        says 'ids conflict' mirror --from-config login; fails 'ids conflict' m promote; m update --without-schemas; m promote"#, source.url()));
}

#[test]
#[ignore = "tests/tier long"]
fn s20_failback_saves_the_tail_and_copies_the_difference() {
    let (mut first, second) = (Cluster::start_with(3, &SMALL), node(&[]));
    let pair = Pair::new(&first.bootstrap(), second.bootstrap(), "t");
    pair.run(r#"
        a topic create t -p 1; a topic create t-keys -p 1 -c cleanup.policy=compact; a topic create t-big -p 1; seq 100000 | a produce t-big -q
        put a 0; T=t-keys put a k:1; open_transaction a x open; mirror; same; fails 'not cut over' m failback
        m failover; put b b1; b group seek g -t t --to 1
        put a a1 a2 a3 a4; T=t-keys put a k:2; a group seek g -t t --to 6"#);
    first.node(3).kill_nine();
    pair.run(r#"
        says 'saved 6 records' m failback --save tail; fails 'no mirror' m describe; soon a mirror verify t
        abort a x; put b b2; soon is '0 b1 b2' values a; T=t-keys is k=1 state a; soon is 1 position a g"#);
    let fetched = |node: &Node| {
        crate::common::cluster::metric(
            &node.ready().admin,
            "purlin_mirror_fetched_bytes_total{mirror=\"t\"}",
        )
        .unwrap()
    };
    assert!(first.nodes()[..2].iter().map(fetched).sum::<i64>() < 600_000, "t-big has 1.3 MB");
    first.restart(3);
    first.wait_in_sync(Duration::from_secs(60));
    pair.run(r#"
        soon a mirror promote t; commit a a5; fails 'has moved it' put b no
        a mirror failback t; same; m failover; put a lost; put b b3; m failback --save again; soon a mirror promote t
        is '0 b1 b2 a5 b3' values a; a cluster verify
        b cluster restore tail -t t --as saved; T=saved is '2=a1 3=a2 4=a3 5=a4' values b -f '%o=%s\n'
        m delete; put b reopened"#);
    first.wait_for_output(&["cluster", "health"], "written after the promotion");
    first.wait_for_code("mirror_source_written");
    assert!(!first.logs().contains("cutting records that were committed"));
}

#[test]
#[ignore = "tests/tier long"]
fn s20_chains_work_and_cycles_are_refused() {
    let ((pair, _nodes), third) = (single_nodes(), node(&[]));
    pair.run(&format!(r#"
        C={}; c() {{ purlin "$@" -b $C; }}
        a topic create t -p 1; commit a 0; mirror; c mirror create t --from $B; open_transaction a x open; soon says open values c --read-uncommitted
        fails cycle a mirror create back --from $C; fails cycle a mirror create back --from $B; fails itself a mirror create back --from $A
        m failover; commit b 1; soon is '0 1' values c; c mirror verify t"#, third.bootstrap()));
}

#[test]
#[ignore = "tests/tier long"]
fn s21_tiers_backups_and_sinks() {
    let folder = scratch("mirror-");
    let [source, target] = ["a", "b"].map(|name| {
        std::fs::create_dir(folder.path().join(name)).unwrap();
        node(&[
            &format!("--set=purlin.remote.url=file://{}/{name}", folder.path().display()),
            "--set=purlin.remote.upload.interval.ms=100",
        ])
    });
    let pair = Pair::new(source.bootstrap(), target.bootstrap(), "t");
    let (sink, tiered) = (
        pair.shell.pipeline("sunk", "type = 'topic'\ntopics = ['t']"),
        "-c remote.storage.enable=true -c local.retention.ms=1",
    );
    let evicted = |side: usize, offset| {
        let client = &mut pair.clients()[side];
        let topic = pair.topic(client);
        wire::eventually(|| {
            (crate::common::share::offset_at(client, &topic, -4) >= offset).then_some(())
        });
    };
    pair.run(&format!("a topic create t -p 1 {tiered}; open_transaction a x aborted; abort a x; put a 1 2; {sink} -b $A"));
    evicted(0, 4);
    pair.run(&format!("m create --from $A; b topic alter t {tiered}; put a 3; same"));
    evicted(1, 5);
    pair.run(&format!(r#"
        m pause; m resume; put a 4; same
        b cluster backup saved -t t; b cluster restore saved -t t --as restored; T=restored is '1 2 3 4' values b
        m promote; put b 5; {sink}; T=sunk is '1 2 3 4 5' values b; a mirror delete t; put a uploaded"#));
    evicted(0, 7);
    pair.run("a topic alter t -c purlin.deletion.protection=true; fails 'protection' m failback; a topic alter t -c purlin.deletion.protection=false");
    pair.run("says 'saved 1 record' m failback; a mirror verify t; is '1 2 3 4 5' values a");
}

#[test]
#[ignore = "tests/tier long"]
fn s22_many_partitions_share_connections_and_a_rate_limit() {
    let (ports, folder, mut links) = (
        crate::common::ports::Ports::reserve(),
        scratch("mirror-"),
        crate::common::link::Links::default(),
    );
    let relay = links.relay_to(&ports.addresses("127.0.0.1")[0]);
    let source = Node::in_dir(&folder.path().join("data"))
        .ports(ports)
        .flags(vec!["--advertise".to_owned(), relay.clone()])
        .start(&["init"]);
    let target = node(&[]);
    let pair = Pair::new(&relay, target.bootstrap(), "t");
    pair.run(&format!(
        "a topic create t -p {}; seq 50000 | sed 's/.*/&:&/' | a produce t -q -K:",
        crate::common::setting("PURLIN_TEST_MIRROR_PARTITIONS", 100)
    ));
    links.set_round_trip(Duration::from_millis(100));
    pair.run("mirror --max-rate 1024; soon says 'lag +4[0-9,]{4,5} records' m describe");
    let metric =
        |node: &Node, name| crate::common::cluster::metric(&node.ready().admin, name).unwrap();
    assert!(metric(&target, "purlin_mirror_lag_records{mirror=\"t\",topic=\"t\"}") > 30_000);
    pair.run("m update --max-rate 0; m describe --wait; values b >all; is 50000 wc -l <all");
    assert!(metric(&source, "purlin_kafka_connections") < 12 && target.rss_bytes() < 500 << 20);
}

#[test]
fn the_standby_drill_runs_as_written() {
    let (pair, _nodes) = single_nodes();
    let page = include_str!("../../docs/operating/MIRRORS.md");
    let (_, page) = page.split_once("## Practise a failover").unwrap();
    let blocks: Vec<_> = page.split("```").filter_map(|it| it.strip_prefix("sh\n")).collect();
    let [drill, clean_up] = blocks[..] else { panic!("{blocks:?}") };
    pair.run(&format!(
        "unset PURLIN_BOOTSTRAP; export XDG_CONFIG_HOME=$PWD; MAIN=$A T=drill
        echo bootstrap.servers=$A >main.properties; echo bootstrap.servers=$B >standby.properties
        for site in main standby; do purlin context add $site --command-config $site.properties; done
        {drill}
        soon is 'before during after' values b; is 'before during after' values a
        {clean_up}"
    ));
}

#[test]
#[ignore = "tests/tier long"]
fn failback_saves_a_transaction_that_only_the_old_source_committed() {
    let (pair, _nodes) = single_nodes();
    pair.run(r#"
        a topic create t -p 1; mirror
        (echo paid; soon test -e end) | a produce t -q --transactional-id x &
        soon says paid values b --read-uncommitted; m failover; touch end; wait $!; soon is paid values a
        a topic create t-late; says "t-late.*no copy" m failback --save tail; b cluster restore tail -t t --as saved; T=saved is paid values b"#);
}

#[test]
#[ignore = "tests/tier long"]
fn failback_skips_no_record_for_running_consumers() {
    let (pair, _nodes) = single_nodes();
    pair.run(r#"
        a topic create t -p 1; put a 0; mirror; same; m failover; put a a1 a2; put b b1 b2 b3
        purlin consume t --from-beginning -q -b $A >alone &
        purlin consume t --from-beginning -q -b $A -g g >member &
        soon grep a2 alone; soon grep a2 member; fails "group 'g' still reads" m failback; kill $!; wait $! || true
        m failback; soon is '0 a1 a2 b1 b2 b3' cat alone; is 'b1 b2 b3' a consume t -g g -eq"#);
}

#[test]
#[ignore = "tests/tier long"]
fn failback_saves_all_of_a_source_that_was_rolled_back() {
    let (pair, [mut source, _target]) = single_nodes();
    let data = source.data().display().to_string();
    pair.run("a topic create t -p 1; put a 0");
    for (offline, online) in [
        (format!("cp -a {data} copy"), "put a 1 2 3; mirror; same; m failover"),
        (format!("rm -r {data}; mv copy {data}"), "put a n1 n2"),
    ] {
        source.terminate();
        pair.run(&offline);
        source.restart();
        pair.run(online);
    }
    pair.run("says 'saved 3 records' m failback; a mirror verify t; is '0 1 2 3' values a");
}

#[test]
#[ignore = "tests/tier long"]
fn revocations_follow_a_failback_but_not_a_moved_topic() {
    let nodes = [(); 2].map(|()| {
        node(&["--set=authorizer.class.name=standard", "--set=super.users=User:ANONYMOUS"])
    });
    Pair::new(nodes[0].bootstrap(), nodes[1].bootstrap(), "t").run(r#"
        lacks() { listed=$("${@:2}") && [[ $listed != *$1* ]]; }
        echo long-password >password; a user create bob --password-file password
        for topic in t t2; do a topic create $topic; for user in bob alice; do a acl add --user $user-$topic --topic $topic --operation read; done; done
        mirror; m promote -t t2
        for topic in t2 t; do a acl remove --user alice-$topic --topic $topic --operation read; done
        soon lacks 'alice-t ' b acl list; says alice-t2 b acl list
        m failover; b user delete bob; m failback; b acl remove --user bob-t --topic t --operation read
        soon lacks bob a user list; soon lacks 'bob-t ' a acl list"#);
}

#[test]
#[ignore = "tests/tier long"]
fn a_topic_moves_once_and_stays_moved() {
    let ((pair, _nodes), third) = (single_nodes(), node(&[]));
    pair.run(&format!(r#"
        a topic create t -p 1; put a 0 1; mirror; B={0} mirror
        m pause; a topic alter t -p 2; fails 'has 2 partitions' m verify; m resume
        b topic create west -p 1; echo x | b produce west -q; purlin consume west -g g --from-beginning -q >member &
        soon grep x member; a group seek g -t t:0 --to 2
        m promote -t t; says '^2$' position b g; B={0} fails 'already moved' m promote
        b topic delete t; m verify; fails 'not exist' b topic describe t; fails 'has moved it' put a no; says read-only a mirror list
        a topic create t2; m verify; a mirror create t --from $B -t west; m failover; fails 'already exists' m failback"#, third.bootstrap()));
}

#[test]
#[ignore = "tests/tier long"]
fn a_queue_keeps_its_configs_through_a_promotion_and_a_failback() {
    let nodes = [
        node(&[]),
        node(&[
            "--set=group.share.max.delivery.count.limit=6",
            "--set=authorizer.class.name=standard",
            "--set=super.users=User:ANONYMOUS",
        ]),
    ];
    Pair::new(nodes[0].bootstrap(), nodes[1].bootstrap(), "t").run(r#"
        config() { "$1" group describe q | awk -v key="$2" '$1 ~ key { print $2 }'; }
        a topic create t -p 1; a topic create other -p 1
        a group seek q --share -t t --to 0; a group seek local --share -t other --to 0
        a group alter local -c purlin.share.ordering=key
        a group alter q -c purlin.share.ordering=key -c purlin.share.retry.backoff.ms=7 -c share.delivery.count.limit=9
        b group alter q -c purlin.share.retry.backoff.ms=8
        mirror; soon is key config b ordering; soon says 'not copied.*delivery.count.limit' m describe
        a group alter q -d purlin.share.ordering -d share.delivery.count.limit; soon is '' config b ordering
        b group seek local --share -t t --to 0; is '' sed -n /ordering/p <(b group describe local -o json)

        copies=errors.deadletterqueue.copy.record.enable=true
        a group alter q -c $copies; fails "a user's rights" m promote; b group alter q -c $copies
        letters=errors.deadletterqueue.topic.name=dlq.t
        a group alter q -c $letters; fails "a user's rights" m promote; b group alter q -c $letters

        a group alter q -c purlin.share.delay.enable=true
        echo later | a produce t -q --delay 1h; put a now; m promote
        is now b consume t --share q -n 1 -q; is 8 config b backoff.ms
        b group alter q -d purlin.share.delay.enable -c purlin.share.ordering=key
        m failback --yes; soon is key config a ordering; is '' config a delay; is 7 config a backoff.ms"#);
}

#[test]
#[ignore = "tests/tier long"]
fn a_copy_that_is_a_minute_behind_is_reported_until_it_catches_up() {
    let (dir, source) = (scratch("mirror-"), node(&[]));
    let clock = ShiftedClock::new(dir.path());
    let mut target = expiry::start(dir.path(), &[&[]], Some((&clock, &[1][..])));
    let pair = Pair::new(source.bootstrap(), &target.bootstrap(), "t");
    pair.run("a topic create t -p 1; put a 0; mirror; m verify; m pause; put a 1");
    clock.shift(120_000);
    target.node(1).wait_for_code("mirror_lagging");
    pair.run("m resume; soon m verify");
    target.node(1).wait_for_no_code("mirror_lagging");
}
