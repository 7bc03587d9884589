//! The console's API: paging, the guards on record contents, and ACLs. tests/interop/console has the pages.

pub mod posts;

use crate::common::cluster::Cluster;
use crate::common::commands::{purlin_at, well_text};
use crate::common::wait::Wait;
use crate::common::{Node, http_get, now_ms, scratch};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{Read, Seek as _, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(90);

/// Sends a request with these headers, and returns the status, the head and the body.
pub fn exchange(stream: impl Read + Write, line: &str, headers: &str) -> (u16, String, String) {
    send(stream, &format!("{line} HTTP/1.1\r\n{headers}\r\nConnection: close\r\n\r\n"))
}

fn send(mut stream: impl Read + Write, request: &str) -> (u16, String, String) {
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = Vec::new();
    // TLS may end without its closing message.
    let _ = stream.read_to_end(&mut response);
    let response = String::from_utf8(response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head[9..12].parse().unwrap(), head.to_owned(), body.to_owned())
}

fn connect(node: &Node) -> TcpStream {
    let socket = TcpStream::connect(&node.ready().admin).unwrap();
    socket.set_read_timeout(Some(LIMIT)).unwrap();
    socket
}

fn request(node: &Node, line: &str, headers: &str) -> (u16, String, String) {
    exchange(connect(node), line, headers)
}

fn api(node: &Node, path: &str) -> (u16, Value) {
    let (status, _, body) = request(node, &format!("GET /api/v1/{path}"), "Host: localhost");
    (status, serde_json::from_str(&body).unwrap_or_else(|_| panic!("{path}: {status} {body}")))
}

/// Repeats a request until its body satisfies `holds`, since responses may be a moment old.
#[track_caller]
fn until(get: impl Fn() -> (u16, Value), holds: impl Fn(&Value) -> bool) -> Value {
    let deadline = Wait::up_to(LIMIT).every_ms(200).start();
    loop {
        let (status, body) = get();
        if status == 200 && holds(&body) {
            return body;
        }
        deadline.pause(|| format!("{status} {body:#}"));
    }
}

/// One field of each item of a list.
fn column(items: &Value, field: &str) -> Value {
    items.as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}

pub fn with_input(mut command: Command, text: &str) -> Command {
    let mut input = tempfile::tempfile().unwrap();
    input.write_all(text.as_bytes()).unwrap();
    input.rewind().unwrap();
    command.stdin(input);
    command
}

fn run(node: &Node, line: &str, input: &str) {
    let command = purlin_at(node.bootstrap(), &line.split(' ').collect::<Vec<_>>());
    well_text(&mut with_input(command, input));
}

/// A page of records that every partition has contributed to.
fn page(node: &Node, query: &str) -> Value {
    until(|| api(node, &format!("topics/{query}")), |page| page["failed"] == json!([]))
}

fn values(page: &Value) -> Vec<u32> {
    let records = page["records"].as_array().unwrap();
    records.iter().map(|one| one["value"]["data"].as_str().unwrap().parse().unwrap()).collect()
}

/// The values of all pages of `mixed`, oldest first, from one end to the other.
fn walk(node: &Node, start: &str, cursor: &str, more: &str) -> Vec<u32> {
    let mut pages = vec![page(node, &format!("mixed/records?limit=7&offset={start}"))];
    while let Some(last) = pages.last().filter(|last| last[more] == true) {
        let position = last[cursor].as_str().unwrap();
        pages.push(page(node, &format!("mixed/records?limit=7&{cursor}={position}")));
    }
    if cursor == "before" {
        pages.reverse();
    }
    pages.iter().flat_map(values).collect()
}

#[test]
fn one_node_shows_the_whole_cluster_also_without_its_peers() {
    let mut cluster = Cluster::start_with(3, &["--set", "offsets.topic.num.partitions=3"]);
    cluster.create_topic("mixed", 3, 3, &[]);
    cluster.create_topic("other", 5, 3, &[("retention.ms", "123456789")]);
    cluster.wait_healthy();
    let node = &cluster.nodes()[0];
    let first_ms = now_ms();
    let record = |n: u32| {
        let timestamp = first_ms + i64::from(n);
        format!(
            "{}\n",
            json!({ "partition": n * n % 5 % 3 + u32::from(n.is_multiple_of(9)), "timestamp": timestamp, "value": n.to_string() })
        )
    };
    run(node, "produce mixed -i jsonl", &(0..60).map(record).collect::<String>());

    let all: Vec<u32> = (0..60).collect();
    assert_eq!(walk(node, "earliest", "after", "has_newer"), all);
    assert_eq!(walk(node, "latest", "before", "has_older"), all);
    assert_eq!(
        values(&page(node, &format!("mixed/records?time={}&limit=3", first_ms + 41))),
        [41, 42, 43]
    );
    assert_eq!(values(&page(node, "mixed/records?partition=2&offset=1&limit=2")), [18, 27]);
    let end = page(node, "mixed/records")["after"].as_str().unwrap().to_owned();
    run(node, "produce mixed -i jsonl", &(60..70).map(record).collect::<String>());
    let tail = page(node, &format!("mixed/records?since={end}&limit=4"));
    assert_eq!((values(&tail), &tail["skipped"]), (vec![66, 67, 68, 69], &json!(6)));

    let topics =
        until(|| api(node, "topics?limit=1"), |list| list["topics"]["items"][0]["records"] == 70);
    assert_eq!(topics["topics"]["total"], 2);
    assert_eq!(column(&api(node, "topics?skip=1").1["topics"]["items"], "name"), json!(["other"]));
    assert_eq!(api(node, "topics?sort=partitions").1["topics"]["items"][0]["name"], "other");
    let partitions = &api(node, "topics/other?skip=3").1["partitions"]["items"];
    assert_eq!(column(partitions, "partition"), json!([3, 4]));
    assert!(api(node, "topics/other/configs").1.to_string().contains("123456789"));

    // A coordinator look-up would have created the offsets topic.
    assert_eq!(api(node, "group?id=nobody").0, 404);
    assert!(!cluster.output("topic list --internal").contains("__consumer_offsets"));
    for (group, to) in [("a", "latest"), ("b", "earliest"), ("c", "latest"), ("d", "-1")] {
        run(node, &format!("group seek {group} --topic mixed --to={to}"), "");
    }
    let lags = |list: &Value| column(&list["groups"]["items"], "lag") == json!([70, 3, 0, 0]);
    let groups = until(|| api(node, "groups?sort=lag"), lags);
    assert_eq!(column(&groups["groups"]["items"], "id"), json!(["b", "d", "a", "c"]));
    assert_eq!(column(&api(node, "group?id=d").1["partitions"]["items"], "lag"), json!([1, 1, 1]));

    let codes = |health: &Value| -> BTreeSet<String> {
        serde_json::from_value(column(&health["reasons"], "code")).unwrap()
    };
    cluster.node(3).kill_nine();
    let node = &cluster.nodes()[0];
    until(
        || api(node, "health"),
        |health| health["status"] == "degraded" && codes(health).contains("node_down"),
    );
    until(|| api(node, "replicas"), |map| map["topics"]["items"][0]["replicas"][2] == "OOO");
    assert_eq!(values(&page(node, "mixed/records?limit=2")), [68, 69]);

    cluster.node(2).kill_nine();
    let node = &cluster.nodes()[0];
    until(|| api(node, "health"), |health| codes(health).contains("no_controller"));
    let is_read_only =
        |page: &Value| column(&page["partitions"], "read_only") == json!([true, true, true]);
    assert_eq!(
        values(&until(|| api(node, "topics/mixed/records?limit=2"), is_read_only)),
        [68, 69]
    );
    until(|| api(node, "groups"), |groups| groups["missing_nodes"] != json!([]));
}

#[test]
#[ignore = "tests/tier long"]
fn records_stay_on_loopback_unless_enabled() {
    let node = Node::init(&[]);
    run(&node, "produce t --create", "confidential\n");
    let records = "GET /api/v1/topics/t/records";
    let elsewhere =
        ["Host: metrics.internal:9644", "Host: localhost\r\nX-Forwarded-For: 192.0.2.1"];
    assert!(page(&node, "t/records").to_string().contains("confidential"));
    for headers in elsewhere {
        let (status, _, body) = request(&node, records, headers);
        assert!(
            status == 403 && body.contains("records_hidden") && !body.contains("confidential"),
            "{body}"
        );
        assert_eq!(request(&node, "GET /api/v1/topics/t", headers).0, 200);
    }

    let open = Node::init(&["--set", "purlin.console.remote.records.enable=true"]);
    run(&open, "produce t --create", "public\n");
    page(&open, "t/records");
    assert!(request(&open, records, elsewhere[0]).2.contains("public"));
}

#[test]
#[ignore = "tests/tier long"]
fn bad_requests_are_explained_and_nothing_can_be_changed() {
    let node = Node::init(&[]);
    run(&node, "produce t --create", &format!("{}\n", "é".repeat(20_000)));
    for (path, status, cause) in [
        ("topics?limit=0", 400, "limit must be a whole number from 1 to 500"),
        ("topics?skip=99999999999999999999", 400, "skip must be"),
        ("topics?serach=x", 400, "unknown parameter serach"),
        ("topics?sort=colour", 400, "name, partitions"),
        ("topics/t/records?partition=1", 400, "from 0 to 0"),
        ("topics/t/records?offset=-1", 400, "earliest, latest or an offset"),
        ("topics/t/records?after=0:x", 400, "cursor"),
        ("topics/t/records?offset=1&time=1", 400, "only one of"),
        ("topics/absent/records", 404, "does not exist"),
        ("topics/%3Cb%3E", 404, "name"),
        ("group", 400, "id is required"),
        ("brokers", 404, "no such resource"),
    ] {
        let (got, body) = api(&node, path);
        assert!(
            got == status && body["error"]["message"].as_str().unwrap().contains(cause),
            "{path}: {got} {body}"
        );
    }
    let value = |query: &str| page(&node, query)["records"][0]["value"].clone();
    assert_eq!(
        (&value("t/records")["truncated"], &value("t/records")["bytes"]),
        (&json!(true), &json!(40_000))
    );
    assert_eq!(value("t/records?field_bytes=40000")["data"], "é".repeat(20_000));
    assert_eq!(value("t/records?offset=9223372036854775807"), Value::Null);

    for line in ["POST /api/v1/topics", "DELETE /api/v1/topics/t", "PUT /"] {
        assert_eq!(request(&node, line, "Host: localhost").0, 405, "{line}");
    }
    until(
        || api(&node, "topics?internal=true"),
        |list| column(&list["topics"]["items"], "name") == json!(["t"]),
    );

    let (status, head, body) = request(&node, "GET /", "Host: localhost");
    assert!(status == 200 && body.contains("assets/main.js"), "{body}");
    assert!(head.contains("content-security-policy: default-src 'none'"), "{head}");
    let tag = head.lines().find_map(|line| line.strip_prefix("etag: ")).unwrap();
    assert_eq!(request(&node, "GET /", &format!("Host: localhost\r\nIf-None-Match: {tag}")).0, 304);
    let (status, head, _) =
        request(&node, "GET /assets/manual/using/CONSOLE.md", "Host: localhost");
    assert!(status == 200 && head.contains("content-type: text/plain"), "{head}");
    for other in ["../mod.rs", "manual/using/", "manual/using/../CHANGELOG.md"] {
        assert_eq!(http_get(&node.ready().admin, &format!("/assets/{other}")).0, 404, "{other}");
    }
    let assets =
        std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src/extensions/console/assets");
    for folder in ["", "actions/", "pages/", "vendor/"] {
        for entry in std::fs::read_dir(assets.join(folder)).unwrap().map(Result::unwrap) {
            let name = entry.file_name().into_string().unwrap();
            if entry.path().is_file() && !name.ends_with(".d.ts") {
                assert_eq!(node.admin_get(&format!("/assets/{folder}{name}")).0, 200, "{name}");
            }
        }
    }
}

/// A TLS connection from a chosen loopback address.
pub fn connect_from(node: &Node, from: [u8; 4]) -> impl Read + Write + use<> {
    connect_securely(node, from, &node.ready().admin)
}

pub fn connect_securely(node: &Node, from: [u8; 4], to: &str) -> impl Read + Write + use<> {
    let mut roots = rustls::RootCertStore::empty();
    let certificates = CertificateDer::pem_file_iter(node.data().join("tls/ca.pem")).unwrap();
    roots.add_parsable_certificates(certificates.map(Result::unwrap));
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let tls = rustls::ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap());
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from((from, 0)).into()).unwrap();
    socket.connect(&to.parse::<SocketAddr>().unwrap().into()).unwrap();
    socket.set_read_timeout(Some(LIMIT)).unwrap();
    rustls::StreamOwned::new(tls.unwrap(), TcpStream::from(socket))
}

pub fn login_headers(login: &str) -> String {
    format!("Host: console.example.com\r\nAuthorization: Basic {}", STANDARD.encode(login))
}

fn api_as(node: &Node, from: [u8; 4], login: &str, path: &str) -> (u16, Value) {
    let line = format!("GET /api/v1/{path}");
    let (status, _, body) = exchange(connect_from(node, from), &line, &login_headers(login));
    (status, serde_json::from_str(&body).unwrap_or(Value::Null))
}

#[test]
#[ignore = "tests/tier long"]
fn a_login_sees_what_its_acls_allow_on_every_node() {
    let folder = scratch("console-");
    let start = |name: &str, how: &[&str]| {
        let few = ["offsets.topic.num.partitions=2", "transaction.state.log.num.partitions=2"];
        let extra = few.iter().flat_map(|setting| ["--set", setting]).map(String::from).collect();
        Node::in_dir(&folder.path().join(name)).flags(extra).start(how)
    };
    let first = start("1", &["init", "--secure"]);
    let admin = |line: &str, input: &str| {
        let mut command = purlin_at(first.bootstrap(), &line.split(' ').collect::<Vec<_>>());
        command.arg("--command-config").arg(first.data().join("admin.properties"));
        well_text(&mut with_input(command, input))
    };
    let token = admin("node token", "");
    let second = start("2", &["join", "--seed", &first.ready().rpc, "--token", token.trim()]);
    admin("topic create open listed secret -p 2 -r 1", "");
    for (topic, partition) in [("open", 0), ("open", 1), ("secret", 0)] {
        admin(&format!("produce {topic} -p {partition} --transactional-id {topic}"), "7\n");
        admin(&format!("group seek {topic} --topic open --topic secret --to earliest"), "");
    }
    // A client's settings would expand this; a login must not.
    let password = "${env:HOME}";
    admin("user create ann --password-file -", password);
    admin(
        "acl add --user ann --operation describe --topic listed --group open --transactional-id open",
        "",
    );
    admin("acl add --user ann --operation read --topic open", "");
    admin("acl add --user ann --operation read --topic open --deny --host 127.0.0.2", "");

    let login = format!("ann:{password}");
    let get = |path: &str| api_as(&second, [127, 0, 0, 1], &login, path);
    let names = |list: &Value| column(&list["topics"]["items"], "name");
    until(|| get("topics?internal=true"), |list| names(list) == json!(["listed", "open"]));
    until(|| get("topics/open/records"), |page| values(page) == [7, 7]);
    let groups = until(|| get("groups"), |list| list["groups"]["items"][0]["lag"].is_number());
    assert_eq!(column(&groups["groups"]["items"], "id"), json!(["open"]));
    assert_eq!(groups["groups"]["items"][0]["topics"], json!(["open"]));
    assert_eq!(
        column(&get("group?id=open").1["partitions"]["items"], "topic"),
        json!(["open", "open"])
    );
    until(
        || get("transactions"),
        |list| column(&list["transactions"]["items"], "id") == json!(["open"]),
    );
    assert_eq!(column(&get("topics/open/groups").1["groups"]["items"], "id"), json!(["open"]));
    assert_eq!(get("topics/listed").1["topic"]["bytes"], Value::Null);
    for path in [
        "health",
        "nodes",
        "replicas",
        "topics/secret",
        "topics/absent",
        "topics/secret/records",
        "topics/listed/records",
        "topics/open/configs",
        "group?id=secret",
        "connectors",
        "users",
        "acls",
        "quotas",
        "nodes/1/configs",
        "topics/secret/groups",
    ] {
        let (status, body) = get(path);
        assert_eq!((status, &body["error"]["code"]), (403, &json!("forbidden")), "{path}");
    }
    assert_eq!(api_as(&second, [127, 0, 0, 1], "ann:wrong", "topics").0, 401);
    // The brokers see the node's address, so only the console can apply this ACL.
    until(
        || (200, json!(api_as(&second, [127, 0, 0, 2], &login, "topics/open/records").0)),
        |status| status == 403,
    );

    admin("acl add --user ann --operation describe --cluster", "");
    until(
        || get("health"),
        |health| health["status"] == "healthy" && health["cluster"]["nodes_up"] == 2,
    );
    assert_eq!(column(&get("replicas").1["topics"]["items"], "topic"), json!(["listed", "open"]));
    admin("user delete ann", "");
    until(|| (200, json!(get("topics").0)), |status| status == 401);
}
