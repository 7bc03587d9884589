//! Reading in groups, and what an operator sees and does of them.

use super::{create, fed, finish, json_lines, purlin, well_text};
use crate::common::Node;
use crate::common::broker::Broker;
use crate::common::shell::Guard;
use crate::common::wait::Wait;
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Child, Stdio};
use std::time::Duration;

/// More than a group takes to share its partitions out anew after a member has vanished.
const LIMIT: Duration = Duration::from_secs(120);
const WAIT: Wait = Wait::up_to(LIMIT).every_ms(100);

fn numbers(range: std::ops::Range<u32>) -> Vec<u8> {
    range.map(|number| format!("{number}\n")).collect::<String>().into_bytes()
}

/// Lines as a set; each must be there once.
fn set(text: &str) -> BTreeSet<u32> {
    let all: Vec<u32> = text.lines().map(|line| line.parse().expect("a number")).collect();
    let set: BTreeSet<u32> = all.iter().copied().collect();
    assert_eq!(all.len(), set.len(), "something came twice");
    set
}

fn describe(broker: &Broker, group: &str) -> Value {
    described(broker, group).expect("the group exists")
}

/// Nothing while the group does not exist.
fn described(broker: &Broker, group: &str) -> Option<Value> {
    let output = finish(&mut purlin(broker, &["group", "describe", group, "-o", "jsonl"]));
    let text = String::from_utf8(output.stdout).expect("the output is UTF-8");
    (output.code == 0).then(|| json_lines(&text).remove(0))
}

fn interrupt(child: &Child) {
    crate::common::send_signal(child.id(), rustix::process::Signal::INT);
}

#[test]
fn a_group_goes_on_where_it_was() {
    let broker = Broker::start();
    create(&broker, "orders", 3);
    create(&broker, "returns", 1);
    fed(purlin(&broker, &["produce", "orders"]), &numbers(0..900));
    fed(purlin(&broker, &["produce", "returns"]), &numbers(900..1000));
    let consume = |more: &[&str]| {
        let words = [&["consume", "orders", "returns", "--group", "g", "-q"], more].concat();
        well_text(&mut purlin(&broker, &words))
    };
    let first = set(&consume(&["-n", "250"]));
    assert_eq!(first.len(), 250);
    let peeked = set(&consume(&["-n", "10", "--commit", "never"]));
    assert!(peeked.is_disjoint(&first), "what was read is not read again");
    let rest = set(&consume(&["--exit-at-end"]));
    assert!(rest.is_disjoint(&first), "what was read is not read again");
    assert_eq!(first.len() + rest.len(), 1000, "and nothing is left out");
    assert_eq!(consume(&["--exit-at-end", "--commit", "end"]), "");
    fed(purlin(&broker, &["produce", "returns"]), &numbers(1000..1010));
    let group = describe(&broker, "g");
    assert_eq!((group["lag"].clone(), group["state"].clone()), (10.into(), "Empty".into()));
    assert_eq!(set(&consume(&["-n", "10", "--commit", "end"])), (1000..1010).collect());
    assert_eq!(describe(&broker, "g")["lag"], 0);
}

#[test]
#[ignore = "tests/tier long"]
fn an_interrupt_and_a_closed_pipe_commit_what_was_printed() {
    let broker = Broker::start();
    create(&broker, "live", 1);
    fed(purlin(&broker, &["produce", "live"]), &numbers(0..5));
    let words = ["consume", "live", "--group", "g", "-q"];
    let mut child = purlin(&broker, &words).stdout(Stdio::piped()).spawn().expect("it starts");
    let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
    for number in 0..5 {
        assert_eq!(lines.next().expect("a line").expect("text"), number.to_string());
    }
    interrupt(&child);
    assert!(child.wait().expect("it ends").success());
    let group = describe(&broker, "g");
    assert_eq!((&group["lag"], &group["members"]), (&0.into(), &Value::Array(vec![])));

    fed(purlin(&broker, &["produce", "live"]), &numbers(5..200_000));
    let mut child = purlin(&broker, &words).stdout(Stdio::piped()).spawn().expect("it starts");
    let mut stdout = child.stdout.take().expect("piped");
    let mut byte = [0];
    stdout.read_exact(&mut byte).expect("something is printed");
    drop(stdout);
    assert!(child.wait().expect("it ends").success(), "a closed pipe is no failure");
    let group = describe(&broker, "g");
    assert_eq!(group["members"], Value::Array(vec![]), "it has left");
    let lag = group["lag"].as_i64().expect("known");
    assert!(lag > 0, "what was not printed is not committed: {group}");
}

/// Without new records no write tells that `head` has gone, and its partitions would go to nobody.
#[test]
#[ignore = "tests/tier long"]
fn a_member_whose_reader_went_leaves_a_quiet_topic() {
    let broker = Broker::start();
    create(&broker, "quiet", 1);
    fed(purlin(&broker, &["produce", "quiet"]), b"only\n");
    let words = ["consume", "quiet", "--group", "g", "-q"];
    let mut child = purlin(&broker, &words).stdout(Stdio::piped()).spawn().expect("it starts");
    let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
    assert_eq!(lines.next().expect("a line").expect("text"), "only");
    drop(lines);
    assert!(child.wait().expect("it ends").success(), "a closed pipe is no failure");
    let group = describe(&broker, "g");
    assert_eq!((&group["lag"], &group["members"]), (&0.into(), &Value::Array(vec![])));
}

/// A commit that cannot be made must not hold up whoever wants to leave.
#[test]
#[ignore = "tests/tier long"]
fn an_interrupt_ends_a_member_whose_broker_is_gone() {
    let mut broker = Broker::start();
    create(&broker, "gone", 1);
    fed(purlin(&broker, &["produce", "gone"]), b"only\n");
    let words = ["consume", "gone", "--group", "g", "-q"];
    let mut command = purlin(&broker, &words);
    let mut child =
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");
    let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
    assert_eq!(lines.next().expect("a line").expect("text"), "only");
    broker.kill_nine();
    interrupt(&child);
    let output = child.wait_with_output().expect("it ends");
    let said = String::from_utf8(output.stderr).expect("text");
    assert!(!output.status.success() && said.contains("read some of the printed"), "{said}");
}

/// Whoever reads from the latest record on wants all that comes, also where it comes first.
// CI has this in `what_was_made_after_the_member_joined_is_read_from_its_beginning` and
// `a_group_goes_on_where_it_was`.
#[test]
#[ignore = "tests/tier long"]
fn soak_partitions_that_come_later_are_read_from_their_beginning() {
    let broker = Broker::start();
    create(&broker, "grows", 1);
    fed(purlin(&broker, &["produce", "grows"]), b"old\n");
    let words = ["consume", "grows", "--group", "g", "-q", "--offset", "latest", "-n", "100"];
    let mut command = purlin(&broker, &words);
    let child = command.stdout(Stdio::piped()).spawn().expect("it starts");
    WAIT.until("the member has the partition", || {
        described(&broker, "g").is_some_and(|group| !group["partitions"][0]["committed"].is_null())
    });
    well_text(&mut purlin(&broker, &["topic", "alter", "grows", "--partitions", "8"]));
    let lines: String = (0..100).map(|number| format!("{number}:{number}\n")).collect();
    fed(purlin(&broker, &["produce", "grows", "-K", ":"]), lines.as_bytes());
    let output = child.wait_with_output().expect("it ends");
    let read = set(&String::from_utf8(output.stdout).expect("text"));
    assert_eq!(read, (0..100).collect());
}

// CI has this in `members_that_are_silent_or_slow_are_put_out`, `reading_to_the_end_waits_for_what_others_have`
// and `a_group_goes_on_where_it_was`.
#[test]
#[ignore = "tests/tier long"]
fn soak_members_share_and_take_over_from_one_that_was_killed() {
    // With the usual 45 s nothing else would happen for most of this test.
    let session = ["--set", "group.consumer.session.timeout.ms=8000"];
    let heartbeats = ["--set", "group.consumer.heartbeat.interval.ms=1000"];
    let broker = Broker::Purlin(Node::init(&[session, heartbeats].concat()));
    create(&broker, "shared", 6);
    let words = ["consume", "shared", "--group", "g", "-q"];
    let start = || {
        let mut command = purlin(&broker, &words);
        Guard(command.stdout(Stdio::null()).spawn().expect("it starts"))
    };
    let mut members = [start(), start(), start()];
    let shares = || {
        let Some(group) = described(&broker, "g") else { return (0, 0) };
        let members = group["members"].as_array().expect("a list").clone();
        let owned = |row: &Value| !row["member"].is_null();
        let owned = group["partitions"].as_array().expect("a list").iter().filter(|row| owned(row));
        (members.len(), owned.count())
    };
    WAIT.until("three members have all partitions", || shares() == (3, 6));
    // By key, so that every partition gets some.
    let produce = |range: std::ops::Range<u32>| {
        let lines: String = range.map(|number| format!("{number}:{number}\n")).collect();
        fed(purlin(&broker, &["produce", "shared", "-K", ":"]), lines.as_bytes());
    };
    produce(0..600);
    WAIT.until("they have read all", || describe(&broker, "g")["lag"] == 0);
    members[0].0.kill().expect("killed");
    members[0].0.wait().expect("gone");
    produce(600..1200);
    // The dead one's partitions come after its session; until then reading to the end has to wait.
    let rest = well_text(&mut purlin(&broker, &["consume", "shared", "-g", "g", "-q", "-e"]));
    assert!(set(&rest).iter().all(|number| *number < 1200), "{rest}");
    assert_eq!(describe(&broker, "g")["lag"], 0);
    for member in &members[1..] {
        interrupt(&member.0);
    }
    for member in &mut members[1..] {
        assert!(member.0.wait().expect("it ends").success());
    }
    assert_eq!(shares(), (0, 0));
}

#[test]
fn an_operator_lists_moves_and_deletes_groups() {
    let broker = Broker::start();
    create(&broker, "orders", 2);
    create(&broker, "returns", 1);
    fed(purlin(&broker, &["produce", "orders", "-p", "0"]), &numbers(0..10));
    fed(purlin(&broker, &["produce", "returns"]), &numbers(0..4));
    for group in ["billing", "mail"] {
        let words = ["consume", "orders", "returns", "-g", group, "-e", "-q"];
        assert_eq!(well_text(&mut purlin(&broker, &words)).lines().count(), 14);
    }
    let list = || json_lines(&well_text(&mut purlin(&broker, &["group", "list", "-o", "jsonl"])));
    let groups = list();
    assert_eq!(groups.len(), 2);
    assert_eq!((&groups[0]["group"], &groups[0]["lag"]), (&"billing".into(), &0.into()));
    let table = well_text(&mut purlin(&broker, &["group", "list"]));
    assert!(table.starts_with("GROUP") && table.contains("mail"), "{table}");

    let seek = |words: &[&str]| {
        let words = [&["group", "seek", "billing", "-o", "jsonl"], words].concat();
        json_lines(&well_text(&mut purlin(&broker, &words)))
    };
    let lag = |group: &str| describe(&broker, group)["lag"].clone();
    let planned = seek(&["--to", "earliest", "--dry-run"]);
    assert_eq!((planned.len(), lag("billing")), (3, 0.into()), "nothing has changed");
    assert_eq!(seek(&["--to", "7", "--topic", "orders:0"])[0]["to"], 7);
    assert_eq!(lag("billing"), 3);
    seek(&["--to", "-1", "--topic", "returns"]);
    assert_eq!(lag("billing"), 4);
    seek(&["--to", "earliest"]);
    assert_eq!((lag("billing"), lag("mail")), (14.into(), 0.into()));
    let words = ["consume", "orders", "returns", "-g", "billing", "-e", "-q"];
    assert_eq!(well_text(&mut purlin(&broker, &words)).lines().count(), 14, "all again");
    seek(&["--to", "@2036-01-01"]);
    assert_eq!(lag("billing"), 0);

    let fails = |words: &[&str], code: i32, parts: &[&str]| {
        let output = finish(&mut purlin(&broker, words));
        assert_eq!(output.code, code, "{}", output.all());
        for part in parts {
            assert!(output.all().contains(part), "'{part}' is not in {}", output.all());
        }
    };
    fails(&["group", "describe", "biling"], 1, &["did you mean 'billing'?", "purlin group list"]);
    fails(&["group", "seek", "billing", "--to", "99", "-t", "orders:0"], 1, &["out of range"]);
    fails(&["group", "seek", "billing", "--to", "there"], 2, &["--to", "earliest"]);
    fails(&["group", "seek", "new", "--to", "latest"], 1, &["'new' does not exist"]);
    fails(&["consume", "orders", "-g", "billing", "--offset", "5"], 2, &["purlin group seek"]);
    fails(&["consume", "orders", "-g", "billing", "-p", "1"], 2, &["--group"]);
    fails(&["consume", "orders", "--commit", "end"], 2, &["--group"]);
    fails(&["consume", "ordres", "-g", "billing"], 1, &["did you mean 'orders'?"]);

    let words = ["consume", "orders", "--group", "billing", "-q"];
    let reader = purlin(&broker, &words).stdout(Stdio::null()).spawn().expect("it starts");
    let mut reader = Guard(reader);
    let members = || describe(&broker, "billing")["members"].as_array().map_or(0, Vec::len);
    WAIT.until("it is a member", || members() == 1);
    let active = ["has 1 member", "stop them first", "purlin group describe billing --members"];
    fails(&["group", "seek", "billing", "--to", "latest"], 1, &active);
    fails(&["group", "delete", "billing"], 1, &["has members", "--members"]);
    let table = well_text(&mut purlin(&broker, &["group", "describe", "billing", "--members"]));
    assert!(table.contains("orders:0,1"), "{table}");
    interrupt(&reader.0);
    assert!(reader.0.wait().expect("it ends").success());

    well_text(&mut purlin(&broker, &["group", "delete", "billing", "--topic", "returns"]));
    assert_eq!(describe(&broker, "billing")["partitions"].as_array().map(Vec::len), Some(2));
    well_text(&mut purlin(&broker, &["group", "delete", "billing"]));
    well_text(&mut purlin(&broker, &["group", "delete", "billing", "--if-exists"]));
    assert_eq!(list().len(), 1);
    // A group can be given its place before it first reads.
    let words = ["group", "seek", "new", "--to", "latest", "--topic", "orders"];
    well_text(&mut purlin(&broker, &words));
    let words = ["consume", "orders", "-g", "new", "-e", "-q"];
    assert_eq!(well_text(&mut purlin(&broker, &words)), "");
}

#[test]
#[ignore = "tests/tier long"]
fn a_pattern_finds_topics() {
    let broker = Broker::start();
    for topic in ["logs-a", "logs-b", "other"] {
        create(&broker, topic, 1);
        fed(purlin(&broker, &["produce", topic]), format!("{topic}\n").as_bytes());
    }
    let alone = finish(&mut purlin(&broker, &["consume", "^logs-.*", "-e"]));
    assert_eq!(alone.code, 2);
    let reported = String::from_utf8_lossy(&alone.stderr);
    assert!(reported.contains("--group"), "it says what patterns need: {reported}");
    let words = ["consume", "^logs-.*", "-g", "g", "-q", "-n", "2"];
    let text = well_text(&mut purlin(&broker, &words));
    assert_eq!(text.lines().collect::<BTreeSet<_>>(), BTreeSet::from(["logs-a", "logs-b"]));
}
