//! What the rows of one node's views say, and what can be done with them.

use super::{
    HOSTILE_ID, HOSTILE_ID_SHOWN, attempt, batch, client_of, column, write, write_hot_key,
};
use crate::common::cluster::Cluster;
use crate::common::commands::well_text;
use crate::common::purlin_within;
use crate::common::wait::eventually;
use crate::common::wire::create_request;
use serde_json::{Value, json};

#[test]
fn the_command_in_a_row_throttles_that_client_and_no_other() {
    let cluster = Cluster::start(1);
    cluster.create_topic("t", 1, 1, &[]);
    let request = batch("t", 0, 200, |_| None);
    let ids = ["flood", "-h", "it's $(exit 1) \\n", HOSTILE_ID, "ends\n", "nul\0\\"];
    let mut clients = ids.map(|id| client_of(&cluster, "t", 0, id));
    for client in &mut clients {
        assert_eq!(write(client, &request), 0);
    }
    let list = cluster.json("client list");
    for (id, client) in ids.iter().zip(&mut clients) {
        let rows = list["clients"].as_array().unwrap();
        let row = rows.iter().find(|row| row["client_id"] == *id);
        let command = row.unwrap_or_else(|| panic!("{id:?} in {list}"))["quota_command"].as_str();
        let script = format!(r#"purlin() {{ "$0" "$@"; }}; {}"#, command.unwrap());
        let mut shell = purlin_within(&["bash", "-c", script.as_str()].map(str::to_owned));
        well_text(shell.env("PURLIN_BOOTSTRAP", cluster.bootstrap()));
        eventually("a throttled write", || (write(client, &request) > 0).then_some(()));
    }
    assert_eq!(write(&mut client_of(&cluster, "t", 0, "bystander"), &request), 0);

    let top = cluster.json("top clients --sort throttling --limit 6");
    let mut throttled = column(&top["clients"], "client_id");
    throttled.sort();
    let mut expected = ids.to_vec();
    expected.sort_unstable();
    assert_eq!(throttled, expected);
    assert_eq!(cluster.json("cluster slow")["causes"][0]["cause"], "a quota");
    let has_quota = |stages: &str| {
        let slow = cluster.json(&format!("cluster slow --stage {stages}"));
        column(&slow["requests"], "cause").contains(&"a quota".to_owned())
    };
    assert!(has_quota("throttle") && !has_quota("sync,followers"));
    let mistyped = attempt(&cluster.bootstrap(), "cluster slow --topic tt").all();
    assert!(mistyped.contains("topic 'tt' does not exist"), "{mistyped}");
}

#[test]
fn a_long_window_does_not_dilute_the_quota_for_a_short_flood() {
    let cluster = Cluster::start(1);
    cluster.create_topic("t", 1, 1, &[]);
    let mut client = client_of(&cluster, "t", 0, "flood");
    let request = batch("t", 0, 900, |_| None);
    for line in ["client list --last 15m", "top clients --last 15m"] {
        // These 4.5 MB are 450 kB/s in the last 10 s, and 5 kB/s in the window.
        (0..5).for_each(|_| _ = write(&mut client, &request));
        let row = cluster.json(line)["clients"][0].take();
        let (_, rate) = row["quota_command"].as_str().unwrap().split_once("_rate=").unwrap();
        let kilobytes: u32 = rate.split_once('K').unwrap().0.parse().unwrap();
        assert!((40..=400).contains(&kilobytes), "{row}");
    }
}

#[test]
fn a_client_id_stays_text_and_a_client_that_left_is_listed() {
    let cluster = Cluster::start(1);
    cluster.create_topic("t", 1, 1, &[]);
    cluster.output("quota set --default-client-id producer_byte_rate=200K");
    let mut client = client_of(&cluster, "t", 0, HOSTILE_ID);
    let created = client.call(&create_request("named", 1, &[]), 7).unwrap();
    assert!(created.topics[0].error_code.is_ok());
    let request = batch("t", 0, 200, |_| None);
    eventually("a throttled write", || (write(&mut client, &request) > 100).then_some(()));
    let is_text = |text: &str| !text.contains(['\u{1b}', '\u{202e}']) && !text.contains("\nforged");
    for line in ["top", "client list --quota-commands", "cluster slow"] {
        let text = cluster.output(line);
        assert!(is_text(&text) && text.contains(HOSTILE_ID_SHOWN), "{line}: {text}");
    }
    for line in ["top", "client list", "cluster slow", "cluster events"] {
        for format in ["json", "jsonl"] {
            let text = cluster.output(&format!("{line} -o {format}"));
            assert!(is_text(&text) && text.contains(r"\u001b[2J\nforged"), "{line}: {text}");
        }
    }
    let log = eventually("the id in the log", || {
        Some(cluster.logs()).filter(|log| log.contains("forged"))
    });
    assert!(is_text(&log), "{log}");

    drop(client);
    let row: Value = eventually("a client that has left", || {
        let row = cluster.json("client list")["clients"][0].take();
        row["left_at"].is_number().then_some(row)
    });
    assert_eq!(
        json!([row["client_id"], row["user"], row["host"], row["connections"]]),
        json!([HOSTILE_ID, "ANONYMOUS", "127.0.0.1", 0])
    );
    let own = cluster.output("client list --client-id purlin-cli");
    assert!(own.starts_with("Averages over the last 5 min\n"), "{own}");
    assert!(own.contains(env!("CARGO_PKG_VERSION")) && !own.contains("forged"), "{own}");
}

#[test]
fn only_a_skew_by_key_gets_a_remark() {
    let cluster = Cluster::start(1);
    for (topic, partitions) in [("hot", 4), ("even", 2), ("single", 1), ("sticky", 4)] {
        cluster.create_topic(topic, partitions, 1, &[]);
    }
    write_hot_key(&cluster, "hot", 2);
    let mut client = client_of(&cluster, "even", 0, "ordinary");
    write(&mut client, &batch("even", 0, 600, |n| Some(n.to_string())));
    write(&mut client, &batch("even", 1, 500, |n| Some(n.to_string())));
    write(&mut client, &batch("single", 0, 500, |_| Some("one".to_owned())));
    write(&mut client, &batch("sticky", 3, 500, |_| None));

    // With a limit of 2, the rows have only one partition of each topic.
    for limit in [100, 2] {
        let top = cluster.json(&format!("top partitions --sort records --limit {limit}"));
        let hot = &top["hot_partitions"];
        assert_eq!(column(hot, "topic"), ["hot"], "{top}");
        assert_eq!(hot[0]["partition"], 2);
        assert_eq!(hot[0]["key"], json!({ "key": "tenant-7", "share": 0.9, "records": 1000 }));
        assert!((0.85..0.89).contains(&hot[0]["share"].as_f64().unwrap()), "{top}");
    }
    let text = cluster.output("top --topic hot");
    assert!(text.contains("the key 'tenant-7' is in 90 %") && !text.contains("even"), "{text}");
}

#[test]
fn mistakes_are_refused_before_any_node_is_asked() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    for (line, expected) in [
        ("top --last 1h", "only the last 15 min"),
        ("top clients --topic t", "only topics and partitions"),
        ("client list --limit 0", "from 1 to"),
        ("quota set --user User:alice producer_byte_rate=1K", "alice"),
        ("cluster slow --last 2h", "only the last 60 min"),
        ("cluster events --kind config_change", "config_changed"),
        ("cluster events --since 1800000000", "looks like seconds"),
        ("cluster events --since -1h --until -2h", "--until is before"),
        ("cluster events --topic t --group g", "cannot be used with"),
    ] {
        let output = attempt(&address, line);
        assert!(output.code == 2 && output.all().contains(expected), "{line}: {}", output.all());
    }
    assert!(listener.accept().is_err());
}

#[test]
fn shells_complete_the_commands_and_their_topics() {
    let cluster = Cluster::start(1);
    cluster.create_topic("orders", 1, 1, &[]);
    for command in ["top", "cluster slow", "cluster events"] {
        let line = format!("--line=purlin {command} -b {} --topic or", cluster.bootstrap());
        let names = well_text(crate::common::purlin().args(["completion", "bash", &line]));
        assert_eq!(names, "orders\n", "{command}");
    }
    let script = well_text(crate::common::purlin().args(["completion", "bash"]));
    assert!(script.contains("--quota-commands") && script.contains("config_changed"));
}
