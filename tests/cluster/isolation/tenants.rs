//! What a tenant can do with all rights on her own prefix.

use super::tenant_node::{GROUP, TOPIC, TenantNode, set};
use crate::common::commands::{purlin_at, well_text};
use crate::common::msg;
use crate::common::neighbours::{connect, registry};
use crate::common::rest::simple;
use crate::common::share::{OK, Queue, REJECT};
use crate::common::wait::eventually;
use crate::common::wire::{Client, Topic};
use purlin_base::protocol::ErrorCode;
use serde_json::{Value, json};
use std::collections::BTreeSet;

const LETTERS: &str = "errors.deadletterqueue.topic.name";
const COPY: &str = "errors.deadletterqueue.copy.record.enable";
const TAKES_LETTERS: (&str, &str) = ("errors.deadletterqueue.group.enable", "true");
const DENIED: ErrorCode = ErrorCode::TopicAuthorizationFailed;

#[test]
#[ignore = "tests/tier long"]
fn others_register_after_the_highest_schema_id_was_imported() {
    let mut site = TenantNode::start(&[]);
    let register = |site: &TenantNode, name: &str| {
        registry(&mut site.login("root"), &format!("POST /subjects/{name}/versions"), &simple(name))
            .id()
    };
    let first = register(&site, "a");
    let (mut eve, mut body) = (site.login("eve"), simple("Hers"));
    registry(&mut eve, "PUT /mode/eve-s", &json!({ "mode": "IMPORT" })).ok();
    body["id"] = json!(i32::MAX);
    assert_eq!(registry(&mut eve, "POST /subjects/eve-s/versions", &body).id(), i32::MAX);
    let deleted = register(&site, "b");
    for line in ["DELETE /subjects/b", "DELETE /subjects/b?permanent=true"] {
        registry(&mut site.login("root"), line, &Value::Null).ok();
    }
    site.node.kill_nine();
    site.node.restart();
    assert_eq!(
        BTreeSet::from([first, i32::MAX, deleted, register(&site, "c"), register(&site, "d")])
            .len(),
        5
    );
}

fn queue(mut client: Client, topic: &str, group: &str) -> Queue {
    let topic = client.create_named(topic, 1, &[]);
    let mut queue = Queue { client, group: group.into(), topic };
    queue.coordinator();
    queue.seek(0);
    queue
}

fn reject(queue: &mut Queue, client: Client, offset: i64) {
    queue.fill(1, 1);
    let mut member = queue.member_on(client);
    member.fetch(1);
    member.ack(offset..offset + 1, REJECT);
}

fn expect_end(client: &mut Client, topic: &Topic, end: i64) {
    eventually("the letters", || (client.fetch(topic, 0).high_watermark.0 == end).then_some(()));
}

#[test]
fn dead_letters_need_their_authors_rights() {
    let site = TenantNode::start(&[]);
    let (mut root, mut eve) = (site.login("root"), site.login("eve"));
    let theirs = root.create_named("dlq.theirs", 1, &[TAKES_LETTERS]);
    let mut jobs = queue(site.login("eve"), "eve-jobs", "eve-g");
    assert_eq!(set(&mut eve, GROUP, "eve-g", LETTERS, "dlq.theirs"), DENIED);
    assert_ne!(set(&mut eve, GROUP, "eve-g", "purlin.share.dead.letters.author", ""), OK);

    site.run("acl add --user eve --operation write --topic dlq.theirs");
    queue(site.login("root"), "secrets", "eve-spy");
    assert_eq!(set(&mut eve, GROUP, "eve-spy", LETTERS, "dlq.theirs"), OK);
    assert_eq!(set(&mut eve, GROUP, "eve-spy", COPY, "true"), DENIED);
    assert_eq!(set(&mut eve, GROUP, "eve-g", LETTERS, "dlq.theirs"), OK);
    reject(&mut jobs, site.login("eve"), 0);
    expect_end(&mut root, &theirs, 1);

    assert_eq!(
        set(&mut root, TOPIC, "dlq.theirs", "confluent.value.schema.validation", "true"),
        OK
    );
    assert_eq!(set(&mut eve, GROUP, "eve-g", COPY, "true"), DENIED);
    assert_eq!(
        set(&mut root, TOPIC, "dlq.theirs", "confluent.value.schema.validation", "false"),
        OK
    );

    site.run("acl add --user eve --deny --operation write --topic dlq.theirs");
    reject(&mut jobs, site.login("eve"), 1);
    assert_eq!(site.status_with("dead_letters_blocked"), "healthy");
    expect_end(&mut root, &theirs, 1);
    assert_eq!(set(&mut root, GROUP, "eve-g", LETTERS, "dlq.theirs"), OK);
    expect_end(&mut root, &theirs, 2);
}

#[test]
#[ignore = "tests/tier long"]
fn stored_memberships_hold_for_open_connections_the_console_and_dead_letters() {
    let ports = crate::common::ports::Ports::reserve();
    let [http, ..] = ports.addresses("127.0.0.1");
    let site = TenantNode::start(&[
        "purlin.acl.groups.enable=true",
        &format!("purlin.http.listener={http}"),
    ]);
    let mut root = site.login("root");
    let mut eve = site.login("eve");
    let theirs = root.create_named("dlq.theirs", 1, &[TAKES_LETTERS]);
    registry(&mut root, "POST /subjects/theirs/versions", &simple("Theirs")).id();
    site.run("acl add --user-group ops --operation write --topic dlq.theirs --subject theirs");
    site.run("acl add --user-group ops --operation describe --cluster");
    let mut jobs = queue(site.login("eve"), "eve-jobs", "eve-g");
    let mut expect = |is_member: bool| {
        let status = if is_member { 200 } else { 403 };
        let written = eve.produce(&theirs, crate::common::wire::batch(&["x"])).error_code;
        assert_eq!(written, if is_member { OK } else { DENIED });
        assert_eq!(registry(&mut eve, "GET /subjects/theirs/versions", &Value::Null).0, status);
        assert_eq!(site.get("eve", "/api/v1/users").0, status);
        assert_eq!(site.get("eve", "/metrics").0, status);
        assert_eq!(
            site.call(&http, "eve", "POST /v1/topics/dlq.theirs/records", "Accept: */*", "x").0,
            status
        );
    };
    expect(false);
    site.run("user group add ops eve");
    expect(true);
    assert!(site.get("eve", "/api/v1/users").1.contains(r#""groups":["ops"]"#));
    assert_eq!(set(&mut site.login("eve"), GROUP, "eve-g", LETTERS, "dlq.theirs"), OK);
    reject(&mut jobs, site.login("eve"), 0);
    expect_end(&mut root, &theirs, 3);

    site.run("user group remove ops eve");
    expect(false);
    reject(&mut jobs, site.login("eve"), 1);
    site.status_with("dead_letters_blocked");
    site.run("user group add ops eve");
    expect_end(&mut root, &theirs, 4);
    // The cluster's value overrides the node's.
    site.run("cluster config set purlin.acl.groups.enable=false");
    expect(false);
}

#[test]
#[ignore = "tests/tier long"]
fn dead_letters_without_an_author_have_the_rights_of_anonymous_clients() {
    let mut node = crate::common::Node::init(&[
        "--set",
        "offsets.topic.num.partitions=1",
        "--set",
        "share.coordinator.state.topic.num.partitions=1",
    ]);
    let mut jobs = queue(connect(node.bootstrap()), "jobs", "g");
    let letters = jobs.client.create_named("dlq.jobs", 1, &[TAKES_LETTERS]);
    jobs.configure(&[(LETTERS, "dlq.jobs")]);
    node.terminate();
    node.restart_with(&[
        "--set",
        "authorizer.class.name=standard",
        "--set",
        "allow.everyone.if.no.acl.found=true",
    ]);
    jobs.client = connect(node.bootstrap());
    jobs.expect_progress(0, 0);
    reject(&mut jobs, connect(node.bootstrap()), 0);
    expect_end(&mut jobs.client, &letters, 1);
    let warns = || node.admin_get("/healthz").1.contains("dead_letters_unchecked");
    eventually("a warning", || warns().then_some(()));

    let acl = "acl add --user ops --operation write --topic dlq.jobs";
    well_text(&mut purlin_at(node.bootstrap(), &Vec::from_iter(acl.split(' '))));
    reject(&mut jobs, connect(node.bootstrap()), 1);
    let is_blocked = || node.admin_get("/healthz").1.contains("dead_letters_blocked");
    eventually("blocked letters", || is_blocked().then_some(()));

    node.terminate();
    node.restart_with(&[
        "--set",
        "authorizer.class.name=standard",
        "--set",
        "super.users=User:ANONYMOUS",
    ]);
    jobs.client = connect(node.bootstrap());
    jobs.configure(&[(LETTERS, "dlq.jobs")]);
    expect_end(&mut jobs.client, &letters, 2);
    let warns = || node.admin_get("/healthz").1.contains("dead_letters_unchecked");
    eventually("no warning", || (!warns()).then_some(()));

    // As after `--allow-plaintext`, the author is no longer a super user.
    node.terminate();
    node.restart_with(&[
        "--set",
        "authorizer.class.name=standard",
        "--set",
        "allow.everyone.if.no.acl.found=true",
    ]);
    jobs.client = connect(node.bootstrap());
    jobs.expect_progress(2, 0);
    reject(&mut jobs, connect(node.bootstrap()), 2);
    let is_blocked = || node.admin_get("/healthz").1.contains("dead_letters_blocked");
    eventually("blocked letters", || is_blocked().then_some(()));
}

#[test]
#[ignore = "tests/tier long"]
fn her_mistakes_are_warnings_and_stop_no_backup() {
    let site = TenantNode::start(&[]);
    let mut eve = site.login("eve");
    site.run("acl add --user eve --operation all --prefix --topic dlq.eve-");
    let mut jobs = queue(site.login("eve"), "eve-jobs", "eve-g");
    assert_eq!(set(&mut eve, GROUP, "eve-g", LETTERS, "dlq.eve-typo"), OK);
    reject(&mut jobs, site.login("eve"), 0);
    assert_eq!(site.status_with("dead_letters_blocked"), "healthy");
    eve.create_named("eve-restored", 1, &[("purlin.restore", "x")]);
    assert_eq!(site.status_with("restore_unfinished"), "healthy");
    eve.create_named("eve-typed", 1, &[("confluent.value.schema.validation", "true")]);
    assert_eq!(site.status_with("schemas_missing"), "healthy");
    site.run(&format!("cluster backup {}", site.folder.path().join("backup").display()));
}

// CI has this in `a_newcomer_goes_before_the_backlog_of_others_and_a_cancelled_wait_holds_nothing` and
// `a_search_finds_each_committed_match_once_and_stays_within_its_bounds`.
#[test]
#[ignore = "tests/tier long"]
fn soak_her_slow_searches_leave_the_administrator_a_turn() {
    let site = TenantNode::start(&[]);
    site.feed("produce eve-t --create", &"1\n".repeat(200));
    let search = |user: &str, filter: &str| {
        site.post(user, "topics/eve-t/search", &json!({ "filter": filter }))
    };
    let hers = [(); 3].map(|()| search("eve", "last(repeat(1))"));
    assert_eq!(hers.each_ref().map(|it| it.0), [200, 200, 429]);
    let (status, rest) = search("root", "true");
    assert_eq!(status, 200);
    assert!(std::io::BufRead::lines(rest).any(|line| line.unwrap().contains("\"end\"")));
}

#[test]
#[ignore = "tests/tier long"]
fn her_names_put_no_control_character_into_metrics() {
    let site = TenantNode::start(&[]);
    let mut jobs = queue(site.login("eve"), "eve-jobs", "eve-\x1b[2J\r\u{9b}\n\"\\-end");
    reject(&mut jobs, site.login("eve"), 0);
    let page = eventually("her group", || {
        Some(site.get("root", "/metrics").1).filter(|it| it.contains("-end"))
    });
    assert_eq!(page.split('\n').find(|line| line.contains(char::is_control)), None);
}

#[test]
#[ignore = "tests/tier long"]
fn she_cannot_use_up_the_memory_for_groups() {
    let site = TenantNode::start(&["purlin.memory.bytes=134217728"]);
    let mut jobs = queue(site.login("eve"), "eve-t", "eve-g");
    let commit_to = |client: &mut Client, group: &str, index: i32| {
        let partitions = vec![msg!(offset_commit::OffsetCommitPartition {
            partition_index: purlin_base::types::PartitionIndex(index),
            committed_metadata: Some(format!("{group:x<4000}").into())
        })];
        let topics =
            vec![msg!(offset_commit::OffsetCommitTopic { name: "eve-t".into(), partitions })];
        client
            .call(&msg!(offset_commit::OffsetCommitRequest { group_id: group.into(), topics }), 8)
            .topics[0]
            .partitions[0]
            .error_code
    };
    let commit = |client: &mut Client, group: &str| commit_to(client, group, 0);
    let refused =
        (0..20_000).find(|number| commit(&mut jobs.client, &format!("eve-{number}")) != OK);
    let created = refused.expect("a refusal");
    assert_eq!(site.status_with("memory_short"), "healthy");
    assert_eq!(
        [commit(&mut jobs.client, "eve-0"), commit(&mut site.login("root"), "theirs")],
        [OK; 2]
    );
    site.run("topic alter eve-t --partitions 2");
    assert_eq!(commit_to(&mut jobs.client, "eve-0", 1), ErrorCode::PolicyViolation);
    let join = msg!(consumer_group_heartbeat::ConsumerGroupHeartbeatRequest {
        group_id: "eve-new".into()
    });
    let message = jobs.client.call(&join, 0).error_message.unwrap();
    assert!(message.contains("delete unused groups, or raise purlin.memory.bytes"), "{message}");

    // The node samples its memory, so a fast client gets any number of groups beyond the limit.
    for numbers in Vec::from_iter(0..created).chunks(2000) {
        let groups_names = numbers.iter().map(|number| format!("eve-{number}").into()).collect();
        jobs.client.call(&msg!(delete_groups::DeleteGroupsRequest { groups_names }), 2);
    }
    eventually("room for a group", || (commit(&mut jobs.client, "eve-new") == OK).then_some(()));
}
