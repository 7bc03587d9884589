//! The console's searches and actions.

use super::{LIMIT, api_as, connect, connect_from, login_headers, run, send, until, with_input};
use crate::common::commands::{purlin_at, well_text};
use crate::common::shell::Guard;
use crate::common::wait::Wait;
use crate::common::{Node, NodeLocation, scratch};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Stdio;

const JSON: &str = "Content-Type: application/json";

/// HTTP/1.0, so that a stream is not chunked.
pub fn request(path: &str, headers: &str, body: &Value) -> String {
    let body = body.to_string();
    format!(
        "POST /api/v1/{path} HTTP/1.0\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

/// The status, and each line of the body.
fn post(stream: impl Read + Write, path: &str, headers: &str, body: &Value) -> (u16, Vec<Value>) {
    let (status, _, body) = send(stream, &request(path, headers, body));
    (status, body.lines().map(|line| serde_json::from_str(line).unwrap()).collect())
}

fn post_locally(node: &Node, path: &str, body: &Value) -> (u16, Vec<Value>) {
    post(connect(node), path, &format!("Host: localhost\r\n{JSON}"), body)
}

/// The keys of the matches, sorted, and the last line.
fn search(node: &Node, query: &Value) -> (Vec<u32>, Value) {
    let (status, lines) = post_locally(node, "topics/t/search", query);
    assert_eq!(status, 200, "{query}: {lines:?}");
    let keys = lines.iter().filter_map(|line| line["record"]["key"]["data"].as_str());
    let mut keys: Vec<u32> = keys.map(|key| key.parse().unwrap()).collect();
    keys.sort_unstable();
    (keys, lines.last().unwrap().clone())
}

fn children(node: &Node) -> usize {
    let tasks = std::fs::read_dir(format!("/proc/{}/task", node.pid())).unwrap();
    let read = |task: std::fs::DirEntry| std::fs::read_to_string(task.path().join("children")).ok();
    tasks.flatten().filter_map(read).map(|ids| ids.split_whitespace().count()).sum()
}

#[test]
#[ignore = "tests/tier long"]
fn a_search_finds_each_committed_match_once_and_stays_within_its_bounds() {
    const FIRST_MS: i64 = 1_700_000_000_000;
    let mut node = Node::init(&["--set", "transaction.state.log.num.partitions=1"]);
    run(&node, "topic create t -p 3 -c retention.ms=-1", "");
    let record = |n: i64| {
        let value = if n % 100 == 50 {
            "not JSON".to_owned()
        } else {
            format!(r#"{{"n":{n},"tag":"Tag-{}"}}"#, n % 7)
        };
        let headers = json!([{ "key": format!("h{}", n % 2), "value": format!("v={}", n % 5) }]);
        let record = json!({ "partition": n % 3, "timestamp": FIRST_MS + n, "key": n.to_string(), "value": value, "headers": headers });
        format!("{record}\n")
    };
    run(
        &node,
        "produce t -i jsonl --transactional-id x",
        &(0..300).map(record).collect::<String>(),
    );
    let all = |holds: fn(&u32) -> bool| (0..300).filter(holds).collect::<Vec<u32>>();
    until(
        || (200, search(&node, &json!({ "key": "x" })).1),
        |last| last["progress"]["total"] == 303,
    );
    for (query, expected) in [
        (json!({ "text": "tAG-3" }), all(|n| n % 7 == 3 && n % 100 != 50)),
        (json!({ "text": "V=4", "partition": 1 }), all(|n| n % 5 == 4 && n % 3 == 1)),
        (json!({ "key": "29" }), vec![29]),
        (json!({ "header": "h1=v=2" }), all(|n| n % 10 == 7)),
        (json!({ "header": "h0", "from_offset": 10, "until_offset": 12 }), vec![30, 32, 34]),
        (
            json!({ "from_time": FIRST_MS + 100, "until_time": FIRST_MS + 104 }),
            vec![100, 101, 102, 103],
        ),
        (json!({ "from_offset": 1000 }), vec![]),
        (json!({ "filter": ".value.n > 290", "header": "h1" }), vec![291, 293, 295, 297, 299]),
    ] {
        let (keys, last) = search(&node, &query);
        assert_eq!((keys, &last["end"]), (expected, &json!("complete")), "{query}");
        assert_eq!(last["progress"]["searched"], last["progress"]["total"], "{query}");
    }

    // In steps of seven matches.
    let (mut keys, mut failed, mut after) = (Vec::new(), 0, Value::Null);
    loop {
        let (more, last) =
            search(&node, &json!({ "filter": ".value.n % 4 == 0", "limit": 7, "after": after }));
        assert!(more.len() == 7 || last["end"] == "complete", "{last}");
        keys.extend(more);
        failed += last["progress"]["failed"].as_u64().unwrap();
        after = last["progress"]["after"].clone();
        if after.is_null() {
            break;
        }
    }
    keys.sort_unstable();
    assert_eq!((keys, failed), (all(|n| n % 4 == 0), 3));

    let mut open =
        purlin_at(node.bootstrap(), &["produce", "t", "-k", "300", "--transactional-id", "y"]);
    let open = open.stdin(Stdio::piped()).stderr(Stdio::null());
    let mut open = Guard(open.spawn().unwrap());
    open.0.stdin.as_mut().unwrap().write_all(b"open\n").unwrap();
    let uncommitted = json!({ "key": "300", "isolation": "read_uncommitted" });
    until(|| (200, json!(search(&node, &uncommitted).0)), |keys| *keys == json!([300]));
    assert!(search(&node, &json!({ "key": "300" })).0.is_empty());

    for (query, cause) in [
        (json!({ "filter": ".a |" }), "does not compile"),
        (json!({ "txet": "a" }), "unknown field txet"),
        (json!({ "partition": 3 }), "no partition 3"),
        (json!({ "from_offset": 1, "from_time": 1 }), "only one of"),
    ] {
        let (status, lines) = post_locally(&node, "topics/t/search", &query);
        assert!(status == 400 && lines[0].to_string().contains(cause), "{query}: {lines:?}");
    }
    let elsewhere = format!("Host: metrics.internal\r\n{JSON}");
    let (_, lines) = post(connect(&node), "topics/t/search", &elsewhere, &json!({}));
    assert_eq!(lines[0]["error"]["code"], "records_hidden");

    for filter in ["def f: 1 + f; f", "\"x\" * 4000000000"] {
        let (_, last) = search(&node, &json!({ "key": "29", "filter": filter }));
        assert_eq!((&last["end"], &last["progress"]["failed"]), (&json!("complete"), &json!(1)));
    }
    let endless = || -> TcpStream {
        let (mut stream, query) = (connect(&node), json!({ "filter": "last(repeat(1))" }));
        let request = request("topics/t/search", &format!("Host: localhost\r\n{JSON}"), &query);
        stream.write_all(request.as_bytes()).unwrap();
        assert!(BufReader::new(&stream).lines().any(|line| line.unwrap().contains("progress")));
        stream
    };
    let descriptors =
        |node: &Node| std::fs::read_dir(format!("/proc/{}/fd", node.pid())).unwrap().count();
    let idle = descriptors(&node);
    for _ in 0..20 {
        search(&node, &json!({ "filter": "true", "limit": 1 }));
    }
    until(|| (200, json!(descriptors(&node))), |open| open.as_u64() < Some(idle as u64 + 10));
    let running = [endless(), endless()];
    assert_eq!(post_locally(&node, "topics/t/search", &json!({})).0, 429);
    run(&node, "produce t", "clients are served\n");
    drop(running);
    assert_eq!(search(&node, &json!({ "key": "29" })).0, [29]);
    let deadline = Wait::up_to(LIMIT / 3).every_ms(50).start();
    while children(&node) > 0 {
        deadline.pause(|| "a cancelled search left its jq process");
    }

    // Without security, actions are off.
    let (status, lines) = post_locally(&node, "actions/delete-topic", &json!({ "topic": "t" }));
    assert_eq!((status, &lines[0]["error"]["code"]), (403, &json!("actions_disabled")));
    assert_eq!(search(&node, &json!({ "key": "29" })).0, [29]);

    let _running = endless();
    assert!(node.terminate().success(), "a search does not hold up a shutdown");
}

#[test]
#[ignore = "tests/tier long"]
fn actions_obey_the_acls_of_the_browsers_address_and_are_audited() {
    let folder = scratch("console-");
    let few = ["--set", "offsets.topic.num.partitions=1"].map(String::from).to_vec();
    let node = Node::in_dir(&folder.path().join("1")).flags(few).start(&["init", "--secure"]);
    let admin = |line: &str, input: &str| {
        let mut command = purlin_at(node.bootstrap(), &line.split(' ').collect::<Vec<_>>());
        command.arg("--command-config").arg(node.data().join("admin.properties"));
        well_text(&mut with_input(command, input))
    };
    admin("user create ann --password-file -", "secret");
    // The brokers see only the node's address, 127.0.0.1.
    admin(
        "acl add --user ann --operation all --cluster --topic * --group * --host 127.0.0.1 --host 127.0.0.2",
        "",
    );
    let act_with = |from: u8, headers: &str, name: &str, body: &Value| {
        let headers = format!("{}\r\n{headers}", login_headers("ann:secret"));
        let (status, lines) = post(
            connect_from(&node, [127, 0, 0, from]),
            &format!("actions/{name}"),
            &headers,
            body,
        );
        (status, lines[0].clone())
    };
    let act = |name: &str, body: Value| act_with(2, JSON, name, &body);
    let acls = json!({ "acls": [{ "permission": "Allow", "principal": "User:bob", "operation": "Read", "resource_type": "Topic", "name": "t" }] });
    let large = "private".repeat(100_000);
    for (name, body, look, outcome) in [
        (
            "create-topic",
            json!({ "topic": "t", "configs": { "retention.ms": "2d" } }),
            "topic describe t",
            "172800000",
        ),
        (
            "alter-topic",
            json!({ "topic": "t", "partitions": 2, "configs": { "segment.ms": "987654" } }),
            "topic describe t",
            "987654",
        ),
        (
            "produce",
            json!({ "topic": "t", "partition": 1, "value": large }),
            "consume t -e -f %p:%S",
            "1:700000",
        ),
        (
            "reset-offsets",
            json!({ "group": "g", "offsets": [{ "topic": "t", "partition": 1, "offset": 1 }] }),
            "group list",
            "g ",
        ),
        ("create-user", json!({ "user": "bob", "password": "private" }), "user list", "bob"),
        ("set-password", json!({ "user": "bob" }), "user list", "bob"),
        ("add-acls", acls.clone(), "acl list", "User:bob"),
        ("remove-acls", acls, "acl list", "!User:bob"),
        ("delete-user", json!({ "user": "bob" }), "user list", "!bob"),
        ("delete-topic", json!({ "topic": "t" }), "topic list -o json", "!\"t\""),
    ] {
        let (status, refusal) = act_with(3, JSON, name, &body);
        assert_eq!((status, &refusal["error"]["code"]), (403, &json!("forbidden")), "{name}");
        let (status, response) = act_with(2, JSON, name, &body);
        assert_eq!(status, 200, "{name}: {response}");
        let shown = admin(look, "");
        assert_eq!(
            shown.contains(outcome.trim_start_matches('!')),
            !outcome.starts_with('!'),
            "{name}: {shown}"
        );
        let is_audited = |line: &str| {
            [&format!("console {name}"), "User:ann", "127.0.0.2", "outcome=\"ok\""]
                .iter()
                .all(|part| line.contains(part))
        };
        until(|| (200, json!(node.log())), |log| log.as_str().unwrap().lines().any(is_audited));
    }
    for line in node.log().lines() {
        let has_config_value = line.contains("purlin::audit") && line.contains("987654");
        assert!(!line.contains("private") && !has_config_value, "{line}");
    }

    let topic = json!({ "topic": "u" });
    for headers in [
        "Content-Type: text/plain".to_owned(),
        format!("{JSON}\r\nSec-Fetch-Site: same-site\r\nOrigin: https://console.example.com"),
        format!("{JSON}\r\nOrigin: https://other.example.com"),
        format!("{JSON}\r\nOrigin: null"),
    ] {
        assert_eq!(
            act_with(2, &headers, "create-topic", &topic).1["error"]["code"],
            "cross_site",
            "{headers}"
        );
    }
    let own = format!("{JSON}\r\nOrigin: https://console.example.com");
    assert_eq!(act_with(2, &own, "create-topic", &topic).0, 200);

    admin("produce u", "a\nb\nc\n");
    admin("group seek g --topic u --to 1", "");
    let (_, preview) = act("preview-offsets", json!({ "group": "g", "to": "skip", "at": 9 }));
    let row = json!({ "topic": "u", "partition": 0, "committed": 1, "offset": 3, "lag": 0 });
    let summary = "the group will skip 2 records";
    assert_eq!(
        preview,
        json!({ "members": 0, "offsets": [row], "summary": summary, "warning": null })
    );
    let mut member =
        purlin_at(node.bootstrap(), &["consume", "u", "-g", "live", "--command-config"]);
    member.arg(node.data().join("admin.properties")).stdout(Stdio::null());
    let _member = Guard(member.spawn().unwrap());
    let earliest = json!({ "group": "live", "topic": "u", "to": "earliest" });
    let live =
        until(|| act("preview-offsets", earliest.clone()), |preview| preview["members"] == 1);

    // A client may wait for "100 Continue" before it sends a large body.
    let headers = format!(
        "{}\r\n{JSON}\r\nExpect: 100-continue\r\nConnection: close",
        login_headers("ann:secret")
    );
    let whole = request("actions/produce", &headers, &json!({ "topic": "u", "value": large }));
    let (head, body) = whole.split_at(whole.find('{').unwrap());
    let mut stream = connect_from(&node, [127, 0, 0, 2]);
    stream.write_all(head.replace("HTTP/1.0", "HTTP/1.1").as_bytes()).unwrap();
    stream.read_exact(&mut [0; "HTTP/1.1 100 Continue\r\n\r\n".len()]).unwrap();
    assert_eq!(send(stream, body).0, 200);

    for (name, body, status, cause) in [
        (
            "reset-offsets",
            json!({ "group": "live", "offsets": live["offsets"] }),
            409,
            "has members",
        ),
        ("create-topic", topic, 409, "exists"),
        ("create-topic", json!({ "topic": "v", "replication_factor": 2 }), 400, "eplica"),
        (
            "alter-topic",
            json!({ "topic": "u", "partitions": 5, "configs": { "no.such": "1" } }),
            400,
            "no.such",
        ),
        ("produce", json!({ "topic": "u", "key": "k" }), 400, "value must be given"),
        ("produce", json!({ "topic": "u", "value": "", "partition": 1 }), 404, "no partition 1"),
        ("produce", json!({ "topic": "absent", "value": "" }), 404, "does not exist"),
        ("produce", json!({ "topic": "__consumer_offsets", "value": "" }), 400, "invalid topic"),
        ("preview-offsets", json!({ "group": "g", "to": "offset", "at": 9 }), 400, "out of range"),
        (
            "reset-offsets",
            json!({ "group": "g", "offsets": [{ "topic": "u", "partition": 0, "offset": 99 }] }),
            400,
            "out of range",
        ),
        ("delete-topic", json!({ "topic": "absent" }), 404, "absent"),
        ("delete-topic", json!({ "topic": "__consumer_offsets" }), 400, "internal"),
        ("delete-user", json!({ "user": "ann" }), 409, "logged in"),
        ("create-user", json!({ "user": "ann" }), 409, "already exists"),
    ] {
        let (got, response) = act(name, body);
        assert!(got == status && response.to_string().contains(cause), "{name}: {got} {response}");
    }
}

#[test]
#[ignore = "tests/tier long"]
fn dead_letters_and_groups_need_each_right_at_the_browsers_address() {
    let folder = scratch("console-");
    let few = ["offsets.topic", "transaction.state.log", "share.coordinator.state.topic"]
        .map(|topic| format!("--set={topic}.num.partitions=1"));
    let location = NodeLocation::loopback(&folder.path().join("1"));
    let node = Node::at(location).flags(few.to_vec()).start(&["init", "--secure"]);
    let admin = |line: &str, input: &str| {
        let mut command = purlin_at(node.bootstrap(), &line.split(' ').collect::<Vec<_>>());
        command.arg("--command-config").arg(node.data().join("admin.properties"));
        well_text(&mut with_input(command, input))
    };
    admin("user create ann --password-file -", "secret");
    admin("acl add --user ann --operation all --topic * --group * --transactional-id *", "");
    admin("topic create jobs dlq.jobs -c errors.deadletterqueue.group.enable=true", "");
    admin("group alter g -c errors.deadletterqueue.topic.name=dlq.jobs", "");
    admin("produce jobs", "job\n");
    admin("consume jobs --share g --from-beginning -e --filter error --drop-unmatched", "");
    admin("consume dlq.jobs --from-beginning -n 1", "");
    let list = |from| api_as(&node, [127, 0, 0, from], "ann:secret", "dead-letters?id=g");
    let act = |from, name: &str, body: Value| {
        let headers = format!("{}\r\n{JSON}", login_headers("ann:secret"));
        let stream = connect_from(&node, [127, 0, 0, from]);
        let (status, mut lines) = post(stream, &format!("actions/{name}"), &headers, &body);
        (status, lines.remove(0))
    };
    // Each address lacks one right. The brokers see only the node's address, which has all.
    for (from, (right, action, may_list)) in (10..).zip([
        ("describe --group g", "redrive", false),
        ("describe-configs --group g", "redrive", false),
        ("read --topic dlq.jobs", "redrive", false),
        ("describe --group purlin-redrive-g", "redrive", false),
        ("read --group purlin-redrive-g", "redrive", true),
        ("read --group purlin-redriving-g", "redrive", true),
        ("write --transactional-id purlin-redrive-g", "redrive", true),
        ("read --topic jobs", "redrive", true),
        ("write --topic jobs", "redrive", true),
        ("delete --group g", "delete-group", true),
    ]) {
        admin(&format!("acl add --user ann --deny --host 127.0.0.{from} --operation {right}"), "");
        assert_eq!(act(from, action, json!({ "group": "g" })).0, 403, "{right}");
        assert_eq!(list(from).0, if may_list { 200 } else { 403 }, "{right}");
    }
    assert_eq!(list(2).1["letters"][0]["source_topic"], "jobs");
    let (_, passed) = act(2, "redrive", json!({ "group": "g", "partition": 0, "offset": 1 }));
    assert_eq!(passed["partitions"], json!([]), "{passed}");
    let (_, sent) = act(2, "redrive", json!({ "group": "g" }));
    assert_eq!((&sent["partitions"][0]["sent"], &sent["rest"]), (&json!(1), &Value::Null));
    assert_eq!(admin("consume jobs -e -q", ""), "job\njob\n");
    until(|| act(2, "delete-group", json!({ "group": "g" })), |_| true);
    for action in ["console redrive", "console delete-group"] {
        let is_audited =
            |line: &str| [action, "User:ann", "127.0.0.2"].iter().all(|it| line.contains(it));
        until(|| (200, json!(node.log())), |log| log.as_str().unwrap().lines().any(is_audited));
    }
}

// CI has this in `actionsWithoutSecurity` of tests/interop/console.
#[test]
#[ignore = "tests/tier long"]
fn soak_the_setting_turns_actions_on_without_a_login() {
    let node = Node::init(&["--set", "purlin.console.actions.enable=true"]);
    let topic = json!({ "topic": "t" });
    assert_eq!(post_locally(&node, "actions/create-topic", &topic).0, 200);
    let rebound = format!("Host: other.example.com\r\n{JSON}");
    assert_eq!(post(connect(&node), "actions/delete-topic", &rebound, &topic).0, 403);
}
