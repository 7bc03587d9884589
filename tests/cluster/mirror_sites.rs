//! The two sites of a mirror: fences, failbacks of tiered topics, quotas and copied configs.

use crate::common::cluster::{Cluster, metric};
use crate::common::mirror::Pair;
use crate::common::share::offset_at;
use crate::common::{Node, msg, scratch, wire};
use purlin_base::protocol::ErrorCode;
use std::time::{Duration, Instant};

const SMALL: [&str; 4] = [
    "--set=offsets.topic.num.partitions=1",
    "--set=transaction.state.log.num.partitions=1",
    "--set=log.retention.check.interval.ms=200",
    "--set=group.initial.rebalance.delay.ms=0",
];
const UPLOADS: &str = "--set=purlin.remote.upload.interval.ms=100";
const LOCAL_START: i64 = -4;
const LAST_UPLOADED: i64 = -5;

fn node(more: &[&str]) -> Node {
    Node::init(&[&SMALL[..], more].concat())
}

fn pair_of([source, target]: [&Node; 2], name: &str) -> Pair {
    Pair::new(source.bootstrap(), target.bootstrap(), name)
}

/// Waits until a bound of the topic's first partition at the source has reached `offset`.
fn await_bound(pair: &Pair, bound: i64, offset: i64) {
    let [mut client, _] = pair.clients();
    let topic = pair.topic(&mut client);
    wire::eventually(|| (offset_at(&mut client, &topic, bound) >= offset).then_some(()));
}

#[test]
#[ignore = "tests/tier long"]
fn a_failback_truncates_tiers_and_keeps_ids_and_configs() {
    let bucket = scratch("mirror-");
    let url = format!("file://{}", bucket.path().display());
    let (mut main, standby) =
        (node(&[&format!("--set=purlin.remote.url={url}"), UPLOADS]), node(&[]));
    let all = ["t", "t-local", "t-open", "t-deleted"].map(|it| pair_of([&main, &standby], it));
    let [pair, local, open, _] = &all;
    let ids = || all.each_ref().map(|it| it.topic(&mut it.clients()[0]).id);
    pair.run(r#"
        tiered='-p 1 -c remote.storage.enable=true'
        for topic in t t-open t-deleted; do a topic create $topic $tiered -c local.retention.ms=1 -c min.insync.replicas=1; done
        a topic create t-local $tiered; seq 20000 | a produce t -q --batch-bytes 4000
        for topic in t-local t-open t-deleted; do T=$topic put a 0; done
        mirror; (echo paid; soon test -e end) | a produce t-open -q --transactional-id x &
        T=t-open soon says paid values b --read-uncommitted; m verify; m failover; touch end; wait $!
        for topic in t t-local t-open t-deleted; do T=$topic put a ahead; T=$topic put b new1 new2; done
        a topic delete-records t-deleted --before 2"#);
    await_bound(pair, LOCAL_START, 20_001);
    await_bound(open, LOCAL_START, 4);
    await_bound(local, LAST_UPLOADED, 1);
    let before = ids();
    let printed = pair.run("m failback --save tail; a mirror verify t");
    assert_eq!(ids(), before);
    pair.shell.write("plan", &printed);
    let fetched = metric(&main.ready().admin, "purlin_mirror_fetched_bytes_total{mirror=\"t\"}");
    assert!(fetched.unwrap() < 50_000, "t has 240 kB");
    let check = r#"
        for topic in t-local t-open t-deleted; do T=$topic soon is '0 new1 new2' values a; done
        values a >all; is '20000 new1 new2' tail -3 all; is 20002 wc -l <all"#;
    pair.run(&format!(r#"{check}
        says '^t +1 record .* 2 records \([0-9]+ B\) +0' cat plan; says '^t-deleted .* 3 records .* 1' cat plan
        for key in remote.storage.enable local.retention.ms min.insync.replicas; do says $key a topic describe t; done
        b cluster restore tail -t t --as saved -c remote.storage.enable=false; T=saved is ahead values b"#));

    // The tiers continue from the forks, and are read from the bucket after a crash.
    await_bound(pair, LOCAL_START, 20_002);
    await_bound(open, LOCAL_START, 5);
    await_bound(local, LAST_UPLOADED, 2);
    main.kill_nine();
    main.restart();
    pair.run(&format!("{check}; soon a cluster verify; soon a cluster health"));
}

#[test]
#[ignore = "tests/tier long"]
fn a_replica_that_missed_a_failback_lowers_its_local_start() {
    let bucket = scratch("mirror-");
    let url = format!("--set=purlin.remote.url=file://{}", bucket.path().display());
    let mut main = Cluster::start_with(3, &[&SMALL[..], &[url.as_str(), UPLOADS]].concat());
    let standby = node(&[]);
    let pair = Pair::new(&main.bootstrap(), standby.bootstrap(), "t");
    let leader = |main: &mut Cluster| main.view().unwrap()[&("t".to_owned(), 0)].leader.unwrap();
    pair.run("a topic create t -p 1 -c remote.storage.enable=true -c local.retention.ms=1; put a 0; mirror; m verify; m failover; put a a1 a2 a3; put b b1");
    let absent = leader(&mut main);
    await_bound(&pair_of([&*main.node(absent), &standby], "t"), LOCAL_START, 4);
    pair.run("a topic alter t -d local.retention.ms");
    main.node(absent).kill_nine();
    pair.run("soon m failback; put b b2 b3 b4; soon is '0 b1 b2 b3 b4' values a");
    main.restart(absent);
    main.wait_in_sync(Duration::from_secs(60));
    pair.run("soon a cluster verify");
    let log = main.node(absent).data().join("logs/t-0/00000000000000000001.log");
    assert!(String::from_utf8_lossy(&std::fs::read(log).unwrap()).contains("b1"));
    assert!(!main.logs().contains("cutting records that were committed"));
}

#[test]
#[ignore = "tests/tier long"]
fn a_lost_site_is_fenced_when_it_returns_but_not_by_a_rehearsal() {
    let (mut main, mut standby) = (node(&[]), node(&[]));
    let pair = pair_of([&main, &standby], "t");
    pair.run(r#"
        for T in live kept deleted t; do a topic create $T -p 1; put a 0; mirror --without-schemas; m verify; done
        T=live m failover >live.out"#);
    main.kill_nine();
    pair.run(
        r#"
        (T=kept; m failover; m failover --keep-source) & m failover >lost.out; wait
        T=deleted m delete; put b new"#,
    );
    standby.kill_nine();
    standby.restart();
    main.restart();
    pair.run("soon fails 'has moved it' put a early; says 'not fenced' cat live.out; says 'will be fenced' cat lost.out");
    main.wait_for_code("mirror_fenced");
    standby.wait_for_code("mirror_source_returned");
    standby.wait_for_code("mirror_source_open");
    pair.run(r#"
        says '^0' values a; says 'back, and fenced' m describe
        fails 'mirror failback' a cluster health; fails 'mirror failback' b cluster health
        T=live; put a still; m failover --fence-source; soon says 'back, and fenced' m describe; fails 'has moved it' put a no
        says '^live +1 record' m failback --dry-run
        a mirror delete live; soon says 'not fenced' m describe; m failback --dry-run
        for T in live kept deleted; do put a open; done
        T=live m delete; T=kept m delete
        T=t; m failback; soon is '0 new' values a"#);
    main.wait_for_no_code("mirror_fenced");
    standby.wait_for_no_code("mirror_source_returned");
    standby.wait_for_no_code("mirror_source_open");
}

#[test]
#[ignore = "tests/tier long"]
fn a_refused_failback_says_what_to_do() {
    let nodes = [node(&[]), node(&[])];
    pair_of(nodes.each_ref(), "t").run(r#"
        a topic create t -p 1; put a 0; mirror; m verify; m failover
        a topic alter t -p 2; echo late | a produce t -q -p 1
        purlin consume t --from-beginning -q -b $A -g g >member &
        soon grep late member; kill -STOP $!; fails 'session expires' m failback; kill -CONT $!; kill $!; wait $! || true
        fails 'topic alter t -p 2' m failback; b topic alter t -p 2
        fails 'not empty' m failback --save . --dry-run; fails 'not empty' m failback --save .; put a writable
        says 'saved 2 records' m failback; soon is 0 values a"#);
}

#[test]
#[ignore = "tests/tier long"]
fn a_copied_config_changes_only_at_the_source() {
    let nodes = [node(&[]), node(&[])];
    let pair = pair_of(nodes.each_ref(), "t");
    pair.run(r#"
        a topic create t -p 1 -c retention.ms=123456789; mirror
        fails 'at the source' b topic alter t -c retention.ms=223456789; fails 'at the source' b topic alter t -d retention.ms
        b topic alter t -c retention.ms=123456789 -c min.insync.replicas=1
        a topic alter t -c retention.ms=987654321; soon says 987654321 b topic describe t; says min.insync b topic describe t"#);
    let resources = vec![msg!(alter_configs::AlterConfigsResource {
        resource_type: 2,
        resource_name: "t".into()
    })];
    let replaced =
        pair.clients()[1].call(&msg!(alter_configs::AlterConfigsRequest { resources }), 2);
    assert_eq!(replaced.responses[0].error_code, ErrorCode::PolicyViolation);
    // The advice must not cut the mirror's other topics over.
    pair.run(
        r#"
        m failover -t t; b topic alter t -c retention.ms=-1
        soon says 'failover t --topic TOPIC --fence-source' b cluster health; a topic delete t"#,
    );
    nodes[1].wait_for_no_code("mirror_source_open");
}

#[test]
#[ignore = "tests/tier long"]
fn verify_obeys_the_mirrors_rate() {
    let nodes = [node(&[]), node(&[])];
    let pair = pair_of(nodes.each_ref(), "t");
    pair.run("a topic create t -p 1; seq -f %01000g 500 | a produce t -q --batch-bytes 8000; mirror; m verify; m update --max-rate 100000");
    let began = Instant::now();
    pair.run("m verify");
    // The first second's worth is a burst.
    assert!(began.elapsed() >= Duration::from_secs(4), "500 kB in {:?}", began.elapsed());
}

#[test]
#[ignore = "tests/tier long"]
fn a_promotion_waits_for_a_copy_that_is_held_back() {
    let nodes = [node(&[]), node(&[])];
    // The first record closes the limit for longer than a copy may otherwise stand still.
    pair_of(nodes.each_ref(), "t").run(
        r#"
        a topic create t -p 1; a quota set --client-id purlin-mirror consumer_byte_rate=4000; mirror
        seq -f %0125000g 1 | a produce t -q; soon says 1 values b; put a last
        m promote; values b >all; is last tail -1 all"#,
    );
}
