//! Errors that people meet: each has its cause, its next step and its exit code.

use super::{create, finish, purlin, purlin_at, written};
use crate::common::broker::Broker;
use crate::common::cluster::Cluster;
use crate::common::scratch;
use std::net::TcpListener;
use std::process::Command;

fn fails(command: &mut Command, code: i32, parts: &[&str]) {
    let output = finish(command);
    let text = output.all();
    assert_eq!(output.code, code, "{command:?}\n{text}");
    assert_eq!(output.stdout, b"", "errors are no results: {text}");
    for part in parts {
        assert!(text.contains(part), "{command:?}: '{part}' is not in:\n{text}");
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_broker_that_is_not_there_is_named_with_its_address_and_the_time() {
    // A port that was free a moment ago.
    let free = TcpListener::bind("127.0.0.1:0").and_then(|one| one.local_addr()).expect("a port");
    let address = free.to_string();
    let words = ["topic", "list", "--connect-timeout", "0.3"];
    let parts = [&address, "connection refused", "0.3 s", "purlin node init", "--bootstrap"];
    fails(&mut purlin_at(&address, &words), 1, &parts);
    let two = format!("{address},127.0.0.1:1");
    fails(&mut purlin_at(&two, &words), 1, &[&address, "127.0.0.1:1 "]);
    fails(&mut purlin_at("host:notaport", &words), 2, &["host:notaport", "--bootstrap"]);
}

#[test]
#[ignore = "tests/tier long"]
fn another_program_on_the_port_is_called_that() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    std::thread::spawn(move || {
        use std::io::{Read as _, Write as _};
        while let Ok((mut stream, _)) = listener.accept() {
            let _ = stream.read(&mut [0; 512]);
            let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
        }
    });
    fails(&mut purlin_at(&address, &["topic", "list"]), 1, &[&address, "Kafka port"]);
}

#[test]
#[ignore = "tests/tier long"]
fn a_nodes_other_ports_are_not_taken_for_a_missing_node() {
    let cluster = Cluster::start(1);
    let ready = cluster.nodes()[0].ready();
    for address in [&ready.admin, &ready.rpc] {
        let words = ["topic", "list", "--connect-timeout", "2"];
        fails(&mut purlin_at(address, &words), 1, &["try: check the port"]);
    }
}

#[test]
#[ignore = "tests/tier long"]
fn the_flags_of_kafkas_tools_get_a_tip_that_works() {
    let said = |line: &str| {
        finish(&mut purlin_at("127.0.0.1:1", &line.split(' ').collect::<Vec<_>>())).all()
    };
    for line in
        ["produce --topic t", "consume --from-beginning --topic=t", "topic describe --topic t"]
    {
        assert!(said(line).contains("leave out '--topic'"), "{}", said(line));
    }
    assert!(said("group describe --group g").contains("leave out '--group'"));
    for line in ["topic list --topic t", "topic alter t retention.ms=1000"] {
        assert!(!said(line).contains("leave out"), "{}", said(line));
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_list_that_lacks_a_coordinator_says_so_and_fails() {
    let single = [
        "--set=offsets.topic.replication.factor=1",
        "--set=transaction.state.log.replication.factor=1",
        "--set=transaction.state.log.min.isr=1",
    ];
    let mut cluster = Cluster::start_with(2, &single);
    cluster.create_topic("t", 1, 2, &[]);
    cluster.output("produce t --transactional-id w");
    cluster.output("group seek readers -t t --to earliest");
    assert!(cluster.output("group list").contains("readers"));
    cluster.output("txn list");
    cluster.node(2).kill_nine();
    cluster.wait_for_output(&["cluster", "health"], "are offline");
    let node = &*cluster.node(1);
    for (command, route) in [("group", "groups"), ("txn", "transactions")] {
        let output = finish(&mut purlin_at(node.bootstrap(), &[command, "list"]));
        let says_so = output.all().contains("this list may be incomplete");
        assert!(output.code == 1 && says_so, "{}", output.all());
        let (_, page) = node.admin_get(&format!("/api/v1/{route}"));
        assert!(page.contains(r#""missing_nodes":[2]"#), "{page}");
    }
}

#[test]
fn wrong_names_get_a_suggestion() {
    let broker = Broker::start();
    create(&broker, "payments", 1);
    let missing =
        ["'paymnets' does not exist", "did you mean 'payments'?", "topic create paymnets"];
    for words in [
        &["consume", "paymnets"][..],
        &["produce", "paymnets"],
        &["topic", "describe", "paymnets"],
        &["topic", "delete", "paymnets"],
        &["topic", "alter", "paymnets", "-p", "2"],
    ] {
        fails(&mut purlin(&broker, words), 1, &missing);
    }
    let words = ["topic", "alter", "payments", "-c", "retention.mss=5"];
    fails(&mut purlin(&broker, &words), 1, &["retention.mss", "did you mean 'retention.ms'?"]);
    let words = ["topic", "alter", "payments", "-d", "retention.mss"];
    fails(&mut purlin(&broker, &words), 1, &["retention.mss", "did you mean 'retention.ms'?"]);
    fails(&mut purlin(&broker, &["topic", "lsit"]), 2, &["lsit", "list"]);
    fails(&mut purlin(&broker, &["topic", "list", "--outptu", "json"]), 2, &["--output"]);
    fails(&mut purlin(&broker, &["produce", "payments", "-z", "gzp"]), 2, &["gzip"]);
    fails(&mut purlin(&broker, &["consume", "payments", "-p", "4"]), 1, &["no partition 4", "1"]);
    fails(&mut purlin(&broker, &["consume", "payments", "-f", "%q"]), 2, &["%q", "%k key"]);
    fails(
        &mut purlin(&broker, &["topic", "create", "payments"]),
        1,
        &["payments", "--if-not-exists"],
    );
    fails(&mut purlin(&broker, &["topic", "create", "a b"]), 1, &["INVALID_TOPIC"]);
    fails(&mut purlin(&broker, &["topic", "create", "x", "-c", "nonsense"]), 2, &["KEY=VALUE"]);
}

#[test]
#[ignore = "tests/tier long"]
fn input_that_is_wrong_is_named_by_file_and_record() {
    let broker = Broker::start();
    create(&broker, "input", 1);
    let folder = scratch("cli-errors-");
    let json = written(folder.path(), "records.jsonl", b"{\"value\":\"x\"}\n{\"vlaue\":\"y\"}\n");
    let parts = ["records.jsonl, record 2", "did you mean 'value'?"];
    fails(&mut purlin(&broker, &["produce", "input", "-i", "jsonl", &json]), 1, &parts);
    let truncated = written(folder.path(), "cut.bin", b"\0\0\0\x09short");
    let words = ["produce", "input", "--framing", "length", &truncated];
    fails(&mut purlin(&broker, &words), 1, &["cut.bin", "ends inside a record"]);
    fails(&mut purlin(&broker, &["produce", "input", "/no/such/file"]), 1, &["/no/such/file"]);
    let far = written(folder.path(), "far.jsonl", b"{\"value\":\"x\",\"partition\":9}\n");
    let words = ["produce", "input", "-i", "jsonl", &far];
    fails(&mut purlin(&broker, &words), 1, &["far.jsonl, record 1", "no partition 9"]);
    fails(&mut purlin(&broker, &["log", "dump", &json]), 2, &["records.jsonl", ".timeindex"]);
}

#[test]
#[ignore = "tests/tier long"]
fn a_record_that_is_too_large_for_its_topic_says_which_setting_to_raise() {
    let broker = Broker::start();
    let words = ["topic", "create", "small", "-p", "1", "-c", "max.message.bytes=1000"];
    assert_eq!(finish(&mut purlin(&broker, &words)).code, 0);
    let folder = scratch("cli-large-");
    let large = written(folder.path(), "large", &[b'x'; 5_000]);
    let parts = ["MESSAGE_TOO_LARGE", "max.message.bytes", "0 records acknowledged, 1 not"];
    fails(&mut purlin(&broker, &["produce", "small", &large]), 1, &parts);
    // A batch that is too large only because it has many records is split.
    let many = written(folder.path(), "many", &b"twenty bytes of text\n".repeat(400));
    assert_eq!(finish(&mut purlin(&broker, &["produce", "small", &many])).code, 0);
    let back = finish(&mut purlin(&broker, &["consume", "small", "-e"])).stdout;
    assert!(back == b"twenty bytes of text\n".repeat(400), "{} bytes", back.len());
}

#[test]
#[ignore = "tests/tier long"]
fn a_remote_location_never_becomes_a_backup_directory() {
    let folder = scratch("errors-");
    let verify = |location: &str| {
        let mut command = purlin_at("127.0.0.1:1", &["cluster", "backup", "--verify", location]);
        finish(command.current_dir(folder.path())).all()
    };
    for location in ["ops@host:/backups", "s3:bucket/prod", "sftp:ops@host:backups"] {
        assert!(verify(location).contains("is a URL"), "{location}");
    }
    std::fs::create_dir(folder.path().join("s3:old")).expect("a directory");
    for location in ["s3:old", "prod@12:30/a"] {
        assert!(verify(location).contains("there is no backup"), "{location}");
    }
}
