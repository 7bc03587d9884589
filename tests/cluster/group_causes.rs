//! Why a group is behind, partitions without a commit, and what a reset of offsets reports.
//!
//! The members are played over the wire, so that a test decides when they commit and leave. The
//! variants of each cause are in the unit tests of the coordinator and of `admin::causes`.

use crate::cli::{fed, json_lines};
use crate::common::commands::{finish, purlin_at, well_text};
use crate::common::ports::Ports;
use crate::common::shell::Guard;
use crate::common::wait::Wait;
use crate::common::wire::Client;
use crate::common::{Node, http_get, msg, now_ms, scratch};
use bytes::Bytes;
use purlin_base::protocol::messages::join_group::JoinGroupRequest;
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{Offset, PartitionIndex};
use serde_json::{Value, json};
use std::io::Write as _;
use std::process::{Command, Stdio};
use std::time::Duration;

const WAIT: Wait = Wait::up_to(Duration::from_secs(90)).every_ms(100);

/// The members that the tests play send no heartbeats, so their sessions must outlast a test.
const LONG_SESSIONS: [&str; 3] = [
    "--set=group.consumer.max.session.timeout.ms=600000",
    "--set=group.consumer.session.timeout.ms=600000",
    "--set=group.initial.rebalance.delay.ms=0",
];

/// A node, and the flags with which commands log in to it.
struct Site {
    node: Node,
    login: Vec<String>,
}

impl Site {
    fn start(flags: &[&str]) -> Self {
        Self { node: Node::init(&[&LONG_SESSIONS[..], flags].concat()), login: Vec::new() }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = purlin_at(self.node.bootstrap(), &Vec::from_iter(line.split(' ')));
        command.args(&self.login);
        command
    }

    fn run(&self, line: &str) -> String {
        well_text(&mut self.command(line))
    }

    /// Starts a command that runs until the guard is dropped.
    fn spawn(&self, line: &str) -> Guard {
        let mut command = self.command(line);
        Guard(command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().expect("it starts"))
    }

    /// Starts a producer whose transaction stays open.
    fn open_transaction(&self, topic: &str, id: &str) -> Guard {
        let line = format!("produce {topic} -q --transactional-id {id} --transaction-timeout 600");
        let mut producer = self.spawn(&line);
        producer.0.stdin.as_mut().expect("piped").write_all(b"open\n").expect("written");
        producer
    }

    fn produce(&self, topic: &str, partition: i32, count: usize) {
        let command = self.command(&format!("produce {topic} -q -p {partition}"));
        fed(command, "record\n".repeat(count).as_bytes());
    }

    fn describe(&self, group: &str) -> Value {
        json_lines(&self.run(&format!("group describe {group} -o jsonl"))).remove(0)
    }

    /// Waits until the group has a cause of this kind, which must be its only one.
    #[track_caller]
    fn cause(&self, group: &str, kind: &str) -> Value {
        let shown = WAIT.last(|| self.describe(group), |shown| kinds(shown).contains(&kind));
        assert_eq!(kinds(&shown), [kind], "{shown}");
        shown["causes"][0].clone()
    }

    fn connect(&self, group: &str) -> Client {
        let mut client = Client::connect(self.node.bootstrap().parse().expect("an address"));
        let find = msg!(find_coordinator::FindCoordinatorRequest { key: group.into() });
        WAIT.until("a coordinator", || client.call(&find, 3).error_code.is_ok());
        client
    }

    fn metric(&self, name: &str, group: &str) -> Option<f64> {
        let series = format!("purlin_group_{name}{{group=\"{group}\",");
        let page = self.node.admin_get("/metrics").1;
        page.lines().find(|line| line.starts_with(&series))?.rsplit(' ').next()?.parse().ok()
    }

    /// The text of the health finding with this code, which is empty without one.
    fn finding(&self, code: &str) -> String {
        let health: Value = serde_json::from_str(&self.node.admin_get("/healthz").1).expect("JSON");
        let mut findings = health["findings"].as_array().into_iter().flatten();
        findings.find(|finding| finding["code"] == code).map(Value::to_string).unwrap_or_default()
    }
}

fn kinds(description: &Value) -> Vec<&str> {
    let causes = description["causes"].as_array().into_iter().flatten();
    causes.filter_map(|cause| cause["kind"].as_str()).collect()
}

#[track_caller]
fn assert_has(text: impl ToString, parts: &[&str]) {
    let text = text.to_string();
    for part in parts {
        assert!(text.contains(part), "'{part}' is not in {text}");
    }
}

/// The only member of a group, which reads one topic.
struct Member {
    client: Client,
    group: Str,
    topic: Str,
    id: Str,
    epoch: i32,
}

impl Member {
    /// Joins with the protocol of KIP-848.
    fn consumer(site: &Site, group: &str, topic: &str) -> Self {
        let mut client = site.connect(group);
        let join = msg!(consumer_group_heartbeat::ConsumerGroupHeartbeatRequest {
            group_id: group.into(),
            member_id: format!("{group}-member").into(),
            rebalance_timeout_ms: 300_000,
            subscribed_topic_names: Some(vec![topic.into()]),
            topic_partitions: Some(Vec::new()),
        });
        let joined = WAIT.eventually("an assignment", || {
            Some(client.call(&join, 1)).filter(|response| response.error_code.is_ok())
        });
        let epoch = joined.member_epoch;
        Self { client, group: group.into(), topic: topic.into(), id: join.member_id, epoch }
    }

    /// Joins with the classic protocol, and takes partition 0.
    fn classic(site: &Site, group: &str, topic: &str) -> Self {
        let mut client = site.connect(group);
        let joined = WAIT.eventually("a generation", || {
            Some(client.call(&classic_join(group, topic), 3)).filter(|row| row.error_code.is_ok())
        });
        let assignment = msg!(sync_group::SyncGroupAssignment {
            member_id: joined.member_id.clone(),
            assignment: consumer_protocol(topic, &[0, 0, 0, 1, 0, 0, 0, 0]),
        });
        let sync = msg!(sync_group::SyncGroupRequest {
            group_id: group.into(),
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            assignments: vec![assignment],
        });
        assert_eq!(client.call(&sync, 3).error_code, ErrorCode::None);
        let epoch = joined.generation_id;
        Self { client, group: group.into(), topic: topic.into(), id: joined.member_id, epoch }
    }

    fn commit(&mut self, partition: i32, offset: i64) {
        let row = msg!(offset_commit::OffsetCommitPartition {
            partition_index: PartitionIndex(partition),
            committed_offset: Offset(offset),
        });
        let topic = msg!(offset_commit::OffsetCommitTopic {
            name: self.topic.clone(),
            partitions: vec![row],
        });
        let request = msg!(offset_commit::OffsetCommitRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            generation_id_or_member_epoch: self.epoch,
            topics: vec![topic],
        });
        let response = self.client.call(&request, 9);
        assert_eq!(response.topics[0].partitions[0].error_code, ErrorCode::None);
    }

    /// Leaves a classic group as Java's consumer does after `max.poll.interval.ms`.
    fn leave_without_polling(mut self) {
        let member = msg!(leave_group::LeavingMember {
            member_id: self.id.clone(),
            reason: Some("consumer poll timeout has expired.".into()),
        });
        let request =
            msg!(leave_group::LeaveGroupRequest { group_id: self.group, members: vec![member] });
        assert_eq!(self.client.call(&request, 5).members[0].error_code, ErrorCode::None);
    }
}

/// Version 0 of a subscription to one topic or, with its encoded `partitions`, of an assignment.
fn consumer_protocol(topic: &str, partitions: &[u8]) -> Bytes {
    let head = [0, 0, 0, 0, 0, 1, 0, topic.len() as u8];
    [&head[..], topic.as_bytes(), partitions, &[0xff; 4]].concat().into()
}

fn classic_join(group: &str, topic: &str) -> JoinGroupRequest {
    let metadata = consumer_protocol(topic, &[]);
    msg!(join_group::JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms: 600_000,
        rebalance_timeout_ms: 300_000,
        protocol_type: "consumer".into(),
        protocols: vec![msg!(join_group::JoinGroupProtocol { name: "range".into(), metadata })],
    })
}

#[test]
fn an_assigned_partition_without_a_commit_is_never_lag_0() {
    let ports = Ports::reserve();
    let [http, ..] = ports.addresses("127.0.0.1");
    let site = Site::start(&[&format!("--set=purlin.http.listener={http}")]);
    site.run("topic create orders -p 2");
    let get = |address: &str, path: &str| -> Value {
        serde_json::from_str(&http_get(address, path).1).expect("JSON")
    };
    // Every view must show the same totals.
    let assert_figures = |group: &str, expected: Value| {
        let listed = json_lines(&site.run("group list -o jsonl"));
        let console = |path: String| get(&site.node.ready().admin, &format!("/api/v1/{path}"));
        let views = [
            site.describe(group),
            listed.into_iter().find(|row| row["group"] == group).expect("it is listed"),
            get(&http, &format!("/v1/groups/{group}")),
            console(format!("group?id={group}"))["group"].clone(),
            console(format!("groups?search={group}"))["groups"]["items"][0].clone(),
            console(format!("topics/orders/groups?search={group}"))["groups"]["items"][0].clone(),
        ];
        for view in views {
            let shown = json!([view["lag"], view["lag_at_least"], view["deleted_unread"]]);
            assert_eq!(shown, expected, "{view}");
        }
    };

    let mut billing = Member::consumer(&site, "billing", "orders");
    billing.commit(0, 0);
    assert_figures("billing", json!([0, null, 0]));
    site.produce("orders", 1, 300);
    assert_figures("billing", json!([300, null, 0]));

    // This member may have started at the end, so the 300 older records prove nothing.
    let _late = Member::consumer(&site, "late", "orders");
    assert_figures("late", json!([null, null, 0]));
    assert_eq!(site.describe("late")["causes"], json!([]));
    assert_has(site.run("group describe late"), &["lag unknown", "note: the lag in orders-1"]);
    site.produce("orders", 1, 5);
    assert_figures("late", json!([null, 5, 0]));
    assert_has(site.run("group describe late"), &["lag at least 5"]);

    site.run("topic delete-records orders:1 --before 300");
    WAIT.until("the loss", || site.describe("billing")["deleted_unread"] == 300);
    assert_figures("billing", json!([5, null, 300]));
    assert_figures("late", json!([5, null, null]));
    billing.commit(1, 305);
    assert_figures("billing", json!([0, null, 300]));
}

#[test]
fn a_reset_counts_partitions_without_a_commit_and_names_its_zone() {
    let site = Site::start(&[]);
    site.run("topic create orders -p 4");
    (1..4).for_each(|partition| site.produce("orders", partition, 300));
    site.run("group seek billing --to latest --topic orders:0");
    let said = |line: &str| {
        let output = finish(&mut site.command(line));
        assert_eq!(output.code, 0, "{}", output.all());
        output.all()
    };
    let skipping = ["will skip 900 records", "3 partitions without a commit"];
    assert_has(said("group seek billing --to latest --topic orders --dry-run"), &skipping);
    assert_has(said("group seek billing --to latest"), &["leaves out 3 partitions"]);
    assert_eq!(site.describe("billing")["partitions"].as_array().map(Vec::len), Some(1));
    let past = said("group seek billing --topic orders --to @2020-01-01T02:00:00+02:00");
    assert!(past.contains("2020-01-01 00:00:00 UTC") && !past.contains("future"), "{past}");
    assert_has(site.cause("billing", "no_members"), &["has no members"]);
    assert_has(said("group seek billing --to @2099-01-01"), &["in the future", "skip 900 records"]);
    assert_eq!(site.describe("billing")["causes"], json!([]));
    // Resets that move forward, one after the other, are not taken for a consumer's commits.
    site.produce("orders", 0, 1);
    assert_eq!(kinds(&site.describe("billing")), ["no_members"]);
}

#[test]
#[ignore = "tests/tier long"]
fn each_cause_is_named_and_an_ordinary_group_has_none() {
    let site = Site::start(&[]);
    site.run("topic create jobs held bulky busy");
    site.run("topic create expiring old -p 2 -c retention.ms=1h");
    site.produce("jobs", 0, 10);

    let mut hung = Member::consumer(&site, "hung", "jobs");
    hung.commit(0, 3);
    let mut gone = Member::classic(&site, "gone", "jobs");
    gone.commit(0, 3);
    let mut absent = Member::classic(&site, "rebalancing", "jobs");
    absent.commit(0, 3);
    let mut newcomer = site.connect("rebalancing");
    newcomer.send(&classic_join("rebalancing", "jobs"), 3);
    let mut blocked = Member::consumer(&site, "blocked", "held");
    blocked.commit(0, 0);
    let _loader = site.open_transaction("held", "loader");
    let line = "x".repeat(1_000) + "\n";
    fed(site.command("produce bulky -q"), line.repeat(20_000).as_bytes());
    site.run("quota set --client-id slow consumer_byte_rate=50K");
    let _throttled = site.spawn("consume bulky -g throttled -q -X client.id=slow");
    let _steady = site.spawn("consume busy -g steady -q");

    // Both topics get records that are about to expire, but only one after its assignment.
    let aged = format!("{}\n", json!({ "value": "v", "timestamp": now_ms() - 50 * 60_000 }));
    let produce_aged = |topic: &str| {
        fed(
            site.command(&format!("produce {topic} -q -p 1 -i jsonl")),
            aged.repeat(500).as_bytes(),
        );
    };
    produce_aged("old");
    Member::consumer(&site, "at-the-end", "old").commit(0, 0);
    let _never_committing = Member::consumer(&site, "tailing", "expiring");
    let mut forgetful = Member::consumer(&site, "forgetful", "expiring");
    forgetful.commit(0, 0);
    assert_eq!(site.describe("forgetful")["lag"], 0);
    produce_aged("expiring");

    gone.leave_without_polling();
    let cause = site.cause("gone", "no_members");
    assert_has(cause, &["wire-test", "stopped polling", "max.poll.interval.ms of 5 min"]);
    assert_eq!(site.cause("rebalancing", "rebalance")["member"], absent.id.as_str());
    let transaction = site.cause("blocked", "transaction");
    assert_eq!(transaction["transactional_id"], "loader");
    assert_has(site.run("group describe blocked"), &["behind: the transaction 'loader', open for"]);
    assert_has(site.cause("throttled", "quota"), &["client 'slow'", "bulky-0"]);

    WAIT.until("a warning", || site.finding("group_retention_near").contains("forgetful"));
    assert_eq!(site.metric("lag_records", "forgetful"), Some(500.0));
    for group in ["at-the-end", "tailing"] {
        assert!(!site.finding("group_retention_near").contains(group), "{group}");
        assert_eq!(site.metric("lag_records", group), None, "{group}");
    }

    WAIT.until("a stall", || {
        site.produce("busy", 0, 1);
        for group in ["steady", "at-the-end"] {
            assert_eq!(site.describe(group)["causes"], json!([]), "{group}");
        }
        !kinds(&site.describe("hung")).is_empty()
    });
    let cause = site.cause("hung", "member_stalled");
    assert_has(cause, &["hung-member", "stopped polling or committing", "jobs-0"]);
    assert_has(site.cause("forgetful", "member_stalled"), &["never committed in expiring-1"]);
    hung.commit(0, 4);
    assert_eq!(site.describe("hung")["causes"], json!([]));

    // The advice resolves the cause.
    let command = site.cause("blocked", "transaction")["command"].clone();
    site.run(command.as_str().and_then(|text| text.strip_prefix("purlin ")).expect("a command"));
    WAIT.until("no cause", || site.describe("blocked")["causes"] == json!([]));

    site.run("topic delete-records expiring old --before latest");
    WAIT.until("a finding", || site.finding("group_records_deleted").contains("forgetful"));
    let finding = site.finding("group_records_deleted");
    assert!(finding.contains("500 offsets") && !finding.contains("at-the-end"), "{finding}");
    assert!(!finding.contains("tailing"), "{finding}");
    assert_eq!(site.metric("deleted_unread_offsets", "forgetful"), Some(500.0));
}

#[test]
#[ignore = "tests/tier long"]
fn a_partition_without_a_commit_is_warned_of_after_a_restart() {
    let mut site = Site::start(&[]);
    site.run("topic create orders -p 2");
    site.produce("orders", 1, 3);
    let mut billing = Member::consumer(&site, "billing", "orders");
    WAIT.until("an origin", || {
        site.produce("orders", 1, 1);
        site.describe("billing")["lag_at_least"].is_number()
    });
    site.produce("orders", 1, 500);
    billing.commit(0, 0);
    let lag = site.describe("billing")["lag_at_least"].clone();

    assert!(site.node.terminate().success());
    site.node.restart();
    site.connect("billing");
    WAIT.until("a measurement", || site.metric("lag_records", "billing").is_some());
    assert_eq!(site.describe("billing")["lag_at_least"], lag);
    site.run("topic delete-records orders:1 --before latest");
    WAIT.until("a finding", || site.finding("group_records_deleted").contains("billing"));
    assert_eq!(site.describe("billing")["deleted_unread"], lag);
}

#[test]
#[ignore = "tests/tier long"]
fn a_user_with_few_rights_gets_the_causes_that_those_allow() {
    let folder = scratch("causes-");
    let node = Node::in_dir(&folder.path().join("1")).start(&["init", "--secure"]);
    let properties = node.data().join("admin.properties").display().to_string();
    let mut site = Site { node, login: vec!["--command-config".to_owned(), properties] };
    site.run("topic create orders");
    site.run("group seek billing --to earliest --topic orders");
    let _consumer = site.spawn("consume orders -g billing -q");
    let _loader = site.open_transaction("orders", "loader");
    fed(site.command("user create ann --password-file -"), b"a-long-password");
    site.run("acl add --user ann --operation describe --topic orders --group billing");
    WAIT.until("a member", || site.describe("billing")["members"] != json!([]));
    assert_eq!(site.cause("billing", "transaction")["transactional_id"], "loader");

    site.login.extend(["-Xsasl.username=ann", "-Xsasl.password=a-long-password"].map(String::from));
    let cause = site.cause("billing", "transaction");
    assert_has(&cause, &["an open transaction holds back orders-0", "needs Read on the topic"]);
    assert!(!site.run("group describe billing").contains("loader"));
}
