//! `verify` and `promote` succeed only if nothing stays behind.

use super::{SMALL, node, single_nodes};
use crate::common::cluster::{Cluster, metric};
use crate::common::mirror::Pair;
use crate::common::share::offset_at;
use crate::common::{Node, link::Links, msg, ports::Ports, scratch, wire};
use purlin_base::protocol::ErrorCode;
use purlin_base::types::Offset;
use std::time::Duration;

pub(super) const REGISTRY: &str = "--schema-registry=127.0.0.1:0";
pub(super) const AUTHORIZER: [&str; 2] =
    ["--set=authorizer.class.name=standard", "--set=super.users=User:ANONYMOUS"];

// CI has this in `a_gap_counts_within_its_topics_until_it_is_waived`,
// `several_mirrors_pass_the_shared_scenarios` and `s34_success_means_that_every_difference_was_waived`.
#[test]
#[ignore = "tests/tier long"]
fn soak_s25_a_topic_in_the_way_is_replaced_or_waived() {
    let (pair, [_source, target]) = single_nodes();
    pair.run(r#"
        for topic in t t2; do a topic create $topic; b topic create $topic; done; a topic create t3; put a 0; mirror
        for verb in verify promote; do
            fails 'topic:t: .*purlin topic delete t' m $verb; [[ $said == *'--waive topic:t'* ]]
            fails topic:t2 m $verb --topic 't[23]'
        done
        says 'not ready' m describe; m verify -t t3; m verify --waive 'topic:*'; fails 'no topic that matches' m verify -t typo"#);
    target.wait_for_code("mirror_incomplete");
    assert!(target.admin_get("/api/v1/mirrors").1.contains("\"left_out\""));
    pair.run("b topic delete t; m update --waive topic:t2; same; soon says '^ready' m describe");
    target.wait_for_no_code("mirror_incomplete");
    pair.run("m update --unwaive topic:t2; fails topic:t2 m promote; m promote --waive topic:t2; is 0 values b");
}

#[test]
#[ignore = "tests/tier long"]
fn s25_a_failover_records_the_gaps_that_an_earlier_controller_saw() {
    let (mut source, mut target) = (node(&[]), Cluster::start_with(3, &SMALL));
    let pair = Pair::new(source.bootstrap(), &target.bootstrap(), "t");
    pair.run(
        r#"
        a topic create t; a topic create t2; b topic create t2; mirror
        for node in ${B//,/ }; do B=$node fails topic:t2 m verify; done"#,
    );
    source.kill_nine();
    let controller = target.controller().unwrap();
    target.node(controller).kill_nine();
    pair.run(
        "soon m failover; says 'missing at the failover' m describe; [[ $said == *topic:t2* ]]",
    );
    source.restart();
    pair.run(r#"
        soon fails topic:t2 m verify; fails "topic delete t2 -b $A," m failback; [[ $said == *'--waive goes to this cluster'* ]]
        m update --waive topic:t2; m failback; a mirror verify t"#);
}

#[test]
#[ignore = "tests/tier long"]
fn s26_a_replaced_subject_stops_no_other_and_no_id_is_reused() {
    let nodes = [node(&[&AUTHORIZER[..], &[REGISTRY]].concat()), node(&[REGISTRY])];
    let pair = Pair::new(nodes[0].bootstrap(), nodes[1].bootstrap(), "t");
    pair.run(r#"
        a topic create t; register a scratch one; mirror; soon says scratch b schema list
        fails 'setting:authorizer.class.name: .*every client may' m promote; m update --waive setting:authorizer.class.name
        m pause; a schema delete scratch --permanent; register a scratch two; register a orders three; m resume
        m verify; says two b schema show scratch; says three b schema show orders
        m pause; says 'id 4 ' register a payments charge
        m failover; says 'id 100004 ' register b refunds refund"#);
}

#[test]
#[ignore = "tests/tier long"]
fn s26_a_subject_of_the_target_is_named_and_not_replaced() {
    let nodes = [(); 2].map(|()| node(&[REGISTRY]));
    Pair::new(nodes[0].bootstrap(), nodes[1].bootstrap(), "t").run(r#"
        for side in a b; do register $side early one; register $side late two; done
        b topic create own -p 1; echo '{"one":1}' | b produce own -q --schema early
        for subject in early late; do a schema delete $subject --permanent; done; register a early three
        a topic create t; mirror; fails 'subject:early: .*schema delete --permanent early' m verify
        register a late four; fails subject:late m verify
        T=own is '{one:1}' values b --decode; says two b schema show late
        for subject in early late; do b schema delete $subject --permanent; done; m verify; says three b schema show early"#);
}

#[test]
#[ignore = "tests/tier long"]
fn s27_revocations_are_named_after_a_mirror_was_made_again() {
    let nodes = [(); 2].map(|()| node(&AUTHORIZER));
    Pair::new(nodes[0].bootstrap(), nodes[1].bootstrap(), "t").run(r#"
        a topic create t; add_user a alice; add_user a bob; add_user b local; a acl add -u alice -t t --operation read
        mirror; m verify; m delete; b topic delete t; a user delete bob
        mirror; a user delete alice; a acl remove -u alice -t t --operation read
        fails 'user:alice: .*purlin user delete alice' m verify; [[ $said == *user:bob* && $said == *acl:User:alice* ]]
        for user in alice bob; do b user delete $user; done; b acl remove -u alice -t t --operation read; m verify"#);
}

#[test]
#[ignore = "tests/tier long"]
fn memberships_follow_the_source_and_come_back_with_a_failback() {
    let nodes = [(); 2].map(|()| node(&AUTHORIZER));
    Pair::new(nodes[0].bootstrap(), nodes[1].bootstrap(), "t").run(r#"
        members() { $1 user group list -o jsonl 2>/dev/null | tr -d '{}"' | sed 's/user://; s/,group:/@/'; }
        a topic create t -p 1; a acl add --user-group devs -t t --operation read
        a user group add devs ann bob cy; a user group add admins eve; a cluster config set purlin.acl.groups.enable=true
        b user group add devs own; b acl add --user-group admins --cluster --operation alter
        mirror --without-schemas; fails 'setting:purlin.acl.groups.enable: .*config set' m verify
        grep -q 'membership:admins:eve: .*administers' <<<"$said"; is 'ann@devs bob@devs cy@devs own@devs' members b
        b cluster config set purlin.acl.groups.enable=true; b user group add admins eve; a user group remove devs cy
        m verify; is 'eve@admins ann@devs bob@devs own@devs' members b; b acl check -u ann -t t --operation read
        m promote; b user group remove devs bob; m failback; a mirror verify t
        is 'eve@admins ann@devs own@devs' members a"#);
}

// CI has this in `evicted_records_count_with_the_mean_size_of_the_known_ones`,
// `only_a_stricter_value_that_someone_chose_is_a_gap` and `several_mirrors_pass_the_shared_scenarios`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_dry_run_names_a_laxer_setting_and_counts_what_only_the_bucket_has() {
    let bucket = scratch("mirror-");
    let url = format!("--set=purlin.remote.url=file://{}", bucket.path().display());
    let uploads = "--set=purlin.remote.upload.interval.ms=100";
    let nodes = [node(&[&url, uploads, "--set=auto.create.topics.enable=false"]), node(&[])];
    let pair = Pair::new(nodes[0].bootstrap(), nodes[1].bootstrap(), "t");
    pair.run(r#"
        a topic create t -p 1 -c remote.storage.enable=true -c segment.bytes=1000000 -c local.retention.bytes=2000000
        seq -f %0990.0f 20000 | a produce t -q --compression none --batch-bytes 100000"#);
    let [mut client, _] = pair.clients();
    let topic = pair.topic(&mut client);
    const LOCAL_START: i64 = -4;
    wire::eventually(|| (offset_at(&mut client, &topic, LOCAL_START) >= 16_000).then_some(()));
    pair.run(r#"
        soon says '^t +1 +20000 +20\.[0-9] MB' mirror --dry-run
        says 'setting:auto.create.topics.enable: it is false at the source and true here' mirror --dry-run
        [[ $said != *'to fix or waive'* ]]"#);
}

#[test]
#[ignore = "tests/tier long"]
fn s28_closed_groups_are_named_and_the_others_follow() {
    let nodes = [node(&[AUTHORIZER[0], "--set=allow.everyone.if.no.acl.found=true"]), node(&[])];
    Pair::new(nodes[0].bootstrap(), nodes[1].bootstrap(), "t").run(r#"
        a topic create t -p 1; a topic create other; put a 0 1; a group seek open -t t --to 1; a group seek closed -t other --to 0
        deny() { a acl $1 -u ANONYMOUS --deny --operation describe "${@:2}"; }
        opens_data() { mirror --dry-run --without-schemas | sed -n '/^to fix/,/^$/p' | { grep -c setting:authorizer || true; }; }
        is 0 opens_data; deny add -g closed; is 1 opens_data; mirror --without-access --without-schemas
        fails group:closed m verify; soon is 1 position b open; fails group:closed m promote
        a acl add -u ANONYMOUS --cluster --operation all; deny add -g '*'; deny add --cluster
        fails 'groups: .*Describe on the source cluster' m promote; says 'warning: setting:authorizer' m promote --waive groups; is 0 echo $code"#);
}

// CI has this in `a_steady_producer_writes_again_within_the_wait` and
// `several_mirrors_pass_the_shared_scenarios`.
#[test]
#[ignore = "tests/tier long"]
fn soak_s29_a_promotion_notices_a_producer_that_writes_rarely() {
    let (pair, _nodes) = single_nodes();
    pair.run(
        r#"
        a topic create t -p 1; a topic create t-slow -p 1
        wrote() { echo x | a produce $1 -q --timestamp $(($(date +%s%3N) - $2 * 1000)); }
        for age in 600 480 360 240 120 0; do wrote t-slow $age; done
        mirror; fails 'producer:t-slow: .*looks alive' m promote; m update --waive producer:t-slow
        for age in 15 10 5; do wrote t $age; done
        (until [[ -e stop ]]; do echo y; sleep 5; done) | a produce t -q &
        soon says y values a; fails 'still being written.* t-0' m promote
        touch stop; wait $!; m promote; same"#,
    );
}

// CI has this in `only_a_stricter_value_that_someone_chose_is_a_gap` and
// `s34_success_means_that_every_difference_was_waived`.
#[test]
#[ignore = "tests/tier long"]
fn soak_s30_stricter_broker_settings_are_named_with_their_commands() {
    let lax =
        ["--set=transaction.max.timeout.ms=3600000", "--set=allow.everyone.if.no.acl.found=true"];
    let nodes = [node(&[AUTHORIZER, lax].concat()), node(&AUTHORIZER)];
    Pair::new(nodes[0].bootstrap(), nodes[1].bootstrap(), "t").run(&format!(r#"
        a topic create t; a cluster config set log.message.timestamp.after.max.ms=1d message.max.bytes=100000
        for flag in {}; do says "${{flag/=/ }}" mirror --dry-run; done
        mirror; fails setting:transaction.max.timeout.ms m promote --waive 'setting:allow.*'
        says 'changed nothing' m describe; [[ $said != *3600000* ]]; fails 3600000 m verify
        $(grep -om1 'purlin cluster config set [^ ]*' <<<"$said"); m promote --waive setting:transaction.max.timeout.ms"#, lax.join(" ")));
}

#[test]
#[ignore = "tests/tier long"]
fn s31_a_team_that_has_moved_may_delete_its_old_topic() {
    let (pair, _nodes) = single_nodes();
    pair.run(r#"
        for topic in t t-moved t-lost t-drill; do a topic create $topic -p 1; done; put a 0; mirror
        m promote -t t-moved; a mirror delete t; T=t-moved put a late; fails 'topic:t-moved: .*waive it$' m verify; [[ $said != *anew* ]]
        a topic delete t-moved; m verify; a topic create t-moved -p 1; m verify
        T=t-moved put a forgotten; fails 'topic:t-moved: .*new topic' m promote; m verify --waive topic:t-moved; a topic delete t-moved
        a topic delete t-lost; fails 'failover t --topic t-lost' m verify; says 'equal: 1 partition, 1 record' m verify -t t
        m failover -t t-lost,t-drill; m verify; fails 'failed over' m promote -t t-drill
        T=t-drill put a later; fails 'topic:t-drill: .*only after a rehearsal' m promote; a topic delete t-drill; says '^promoted' m promote
        a topic create t-new t-moved -p 1; m verify; says 'topic:t-new: only the source' m describe
        T=t-moved put a forgotten; fails 'topic:t-moved: .*new topic' m verify"#);
}

#[test]
#[ignore = "tests/tier long"]
fn s32_unrelated_groups_are_read_in_batches() {
    let (ports, folder, mut links) = (Ports::reserve(), scratch("mirror-"), Links::default());
    let direct = ports.addresses("127.0.0.1")[0].clone();
    let relay = links.relay_to(&direct);
    let flags = [SMALL[0], "--advertise", &relay].map(str::to_owned).into();
    let source =
        Node::in_dir(&folder.path().join("data")).ports(ports).flags(flags).start(&["init"]);
    let target = node(&[]);
    let pair = Pair::new(&relay, target.bootstrap(), "t");
    pair.run("a topic create t -p 1; a topic create other -p 1; put a 0 1; a group seek ours -t t --to 1");
    let mut client = wire::Client::connect(direct.parse().unwrap());
    for group in 0..2_000 {
        let partitions =
            vec![msg!(offset_commit::OffsetCommitPartition { committed_offset: Offset(0) })];
        let topics =
            vec![msg!(offset_commit::OffsetCommitTopic { name: "other".into(), partitions })];
        let request = msg!(offset_commit::OffsetCommitRequest {
            group_id: format!("g{group}").into(),
            topics
        });
        assert_eq!(client.call(&request, 8).topics[0].partitions[0].error_code, ErrorCode::None);
    }
    pair.run("mirror");
    links.set_round_trip(Duration::from_millis(60));
    let requests = || metric(&source.ready().admin, "purlin_kafka_requests_total").unwrap();
    let (before, began) = (requests(), std::time::Instant::now());
    pair.run("m promote");
    let count = requests() - before;
    println!("the promotion took {:?} and {count} requests", began.elapsed());
    assert!(count < 1_000, "{count}");
    pair.run("is 1 position b ours");
}

#[test]
#[ignore = "tests/tier long"]
fn s33_a_copied_group_keeps_its_type() {
    let (pair, [_source, mut target]) = single_nodes();
    pair.run("a topic create t -p 1; put a 0 1; a group seek app -t t --to 1; a consume t -g plain --from-beginning -n 1 -q");
    let subtopologies = vec![msg!(streams_group_heartbeat::Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["t".into()]
    })];
    let join = msg!(streams_group_heartbeat::StreamsGroupHeartbeatRequest {
        group_id: "app".into(),
        member_id: "m".into(),
        process_id: Some("p".into()),
        rebalance_timeout_ms: 60_000,
        topology: Some(msg!(streams_group_heartbeat::Topology { subtopologies })),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new())
    });
    assert_eq!(pair.clients()[0].call(&join, 0).error_code, ErrorCode::None);
    // Only its stored gap tells this rehearsed group from one that has moved.
    pair.run("mirror; m verify; b group seek drill -t t --to 1; a group seek drill -t t --to 2; fails group:drill m verify; a group seek drill -t t --to 0");
    target.kill_nine();
    target.restart();
    pair.run("soon fails 'group:drill.*used here, and would skip' m verify; m promote --waive group:drill; m delete");
    target.kill_nine();
    target.restart();
    pair.run("says 'app +streams' b group list; says 'plain +consumer' b group list; is 1 position b app; is 1 b consume t -g plain -eq");
    assert_eq!(pair.clients()[1].call(&join, 0).error_code, ErrorCode::None);
}
