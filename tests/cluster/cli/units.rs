//! Durations, sizes and addresses as people type them, and settings that cannot take effect.

use super::{finish, json_lines, purlin_at, well_text, written};
use crate::common::{Node, purlin, scratch};

/// `config check` of a TOML file that must be valid. Returns the warnings.
fn warnings(text: &str, flags: &[&str], variables: &[(&str, &str)]) -> Vec<String> {
    let folder = scratch("units-");
    let file = written(folder.path(), "purlin.toml", text.as_bytes());
    let mut command = purlin();
    command.args(["config", "check", "-o", "jsonl", &file]).args(flags);
    let result = json_lines(&well_text(command.envs(variables.iter().copied()))).remove(0);
    serde_json::from_value(result["warnings"].clone()).expect("a list of texts")
}

/// The value that a node would start with, or the error.
fn value(key: &str, toml: &str) -> String {
    let folder = scratch("units-");
    let file = written(folder.path(), "purlin.toml", format!("{key} = {toml}").as_bytes());
    let output = finish(purlin().args(["config", "show", "-o", "jsonl", &file]));
    let row = json_lines(&output.text()).into_iter().find(|row| row["key"] == key);
    row.map_or_else(|| output.all(), |row| row["value"].as_str().expect("text").to_owned())
}

#[test]
#[ignore = "tests/tier long"]
fn settings_take_units_and_lists() {
    for (key, toml, expected) in [
        ("log.retention.ms", "'7d'", "604800000"),
        ("log.retention.ms", "'1h 30m'", "5400000"),
        ("log.retention.ms", "-1", "-1"),
        ("log.retention.hours", "'2 weeks'", "336"),
        ("log.segment.bytes", "'1.5 GiB'", "1610612736"),
        ("follower.replication.throttled.rate", "'10MB/s'", "10000000"),
        ("super.users", "['User:ops', 'User:CN=a,O=b']", "User:ops;User:CN=a,O=b"),
    ] {
        assert_eq!(value(key, toml), expected, "{key} = {toml}");
    }
    for (key, toml, cause) in [
        ("log.retention.hours", "'90m'", "a whole number of hours"),
        ("log.retention.ms", "'1M'", "a duration such as"),
        ("log.retention.ms", "'1mo'", "a duration such as"),
        ("log.retention.ms", "'-7d'", "a duration such as"),
        ("log.retention.bytes", "'1,5G'", "a size such as"),
        ("log.retention.bytes", "'7d'", "a size such as"),
        ("num.partitions", "'1k'", "num.partitions"),
    ] {
        let said = value(key, toml);
        assert!(said.starts_with("error") && said.contains(cause), "{key} = {toml}: {said}");
    }
}

#[test]
#[ignore = "tests/tier long"]
fn commands_take_units_and_listener_names() {
    let node = Node::init(&[]);
    let address = format!("PLAINTEXT://{}", node.bootstrap());
    let run =
        |line: &str| well_text(&mut purlin_at(&address, &line.split(' ').collect::<Vec<_>>()));
    run("topic create t -c retention.ms=7d --connect-timeout 1m");
    run("topic alter t -c retention.bytes=10M");
    run("cluster config set log.segment.bytes=64MiB");
    run("produce t --linger 1s --batch-bytes 1MiB --timeout 2m /dev/null");
    run("txn list --older-than 1h");
    run("cluster verify t --max-rate 10M");
    let folder = scratch("units-");
    run(&format!(
        "cluster backup --max-rate 10M --retry-timeout 2m {}",
        folder.path().join("backup").display()
    ));
    let shown = run("topic describe t --all");
    for (key, number) in [
        ("retention.ms ", "604800000"),
        ("retention.bytes ", "10000000"),
        ("segment.bytes ", "67108864"),
    ] {
        let row = shown.lines().find(|line| line.starts_with(key)).expect(&shown);
        assert_eq!(row.split_whitespace().nth(1), Some(number), "{row}");
    }
}

#[test]
#[ignore = "tests/tier long"]
fn kafkas_variables_are_named_with_their_own_form() {
    let variables = [
        ("KAFKA_LOG_RETENTION_HOURS", "720"),
        ("KAFKA_CFG_NODE_ID", "3"),
        ("KAFKA_NUM_PARTITIONS", "6"),
        ("PURLIN_NUM_PARTITIONS", "6"),
        ("KAFKA_HEAP_OPTS", "-Xmx1G"),
    ];
    let mut said = warnings("rack = 'a'", &[], &variables);
    said.sort();
    assert_eq!(
        said,
        [
            "ignoring variable KAFKA_CFG_NODE_ID; to apply it, name it PURLIN_NODE_ID",
            "ignoring variable KAFKA_LOG_RETENTION_HOURS; to apply it, name it PURLIN_LOG_RETENTION_HOURS",
        ]
    );
}

#[test]
#[ignore = "tests/tier long"]
fn a_setting_that_cannot_take_effect_is_reported() {
    const SECURE: &[&str] = &["--secure"];
    const KEYS: &str = "sasl.oauthbearer.jwks.endpoint.url = 'file:/keys.json'\n";
    for (text, flags, cause) in [
        ("super.users = 'User:a'", &[][..], "without authorizer.class.name"),
        ("super.users = 'User:a,User:b'", SECURE, "semicolons"),
        ("super.users = 'a'", SECURE, "User:NAME"),
        ("super.users = 'User:CN=a, O=b'", SECURE, "no space after"),
        ("super.users = 'User:a'\nauthorizer.class.name = 'standard'", &[], "User:ANONYMOUS"),
        ("ssl.keystore.location = '/a.pem'", &[], "no listener uses TLS"),
        ("ssl.client.auth = 'required'", SECURE, "listener.name.NAME.ssl.client.auth"),
        ("sasl.enabled.mechanisms = 'PLAIN'", &[], "no listener uses SASL"),
        ("sasl.oauthbearer.expected.issuer = 'a'", SECURE, "offers OAUTHBEARER"),
        ("listener.name.other.connections.max.reauth.ms = 1", SECURE, "no listener named OTHER"),
        (
            "listeners = 'PLAINTEXT://:1'\npurlin.security.protocol = 'SSL'",
            &[],
            "`listeners` names",
        ),
        ("broker.heartbeat.interval.ms = 2000", &[], "fenced between heartbeats"),
        ("group.max.session.timeout.ms = 1000", &[], "no classic member can join"),
        ("message.max.bytes = '500M'", &[], "socket.request.max.bytes"),
        ("fetch.max.bytes = '1G'", &[], "above its limit"),
        (
            "log.cleaner.enable = false\nlog.cleaner.backoff.ms = 1",
            &[],
            "log.cleaner.enable is false",
        ),
        ("log.cleaner.enable = false\nlog.cleanup.policy = 'compact'", &[], "grow forever"),
        ("log.cleaner.enable = false\nlog.cleanup.policy = 'delete,compact'", &[], "nothing"),
        ("log.cleanup.policy = 'compact'\nlog.retention.hours = 1", &[], "policy=delete"),
        ("log.cleanup.policy = ''\nlog.retention.hours = 1", &[], "policy=delete"),
        ("log.cleaner.min.cleanable.ratio = 1", &[], "no compaction starts"),
        ("log.retention.bytes = '100M'", &[], "only whole segments"),
        ("compression.zstd.level = 9\ncompression.type = 'lz4'", &[], "compression.type=zstd"),
        (
            "log.message.timestamp.type = 'LogAppendTime'\nlog.message.timestamp.after.max.ms = 1",
            &[],
            "message.timestamp.type=CreateTime",
        ),
        ("purlin.audit.bytes.per.second = 0\npurlin.audit.interval.ms = 1", &[], "second is 0"),
        ("purlin.console.remote.records.enable = true", SECURE, "by the user's ACLs"),
        ("authorizer.class.name = 'standard'", &[], "nobody can add the first ACL"),
        ("num.partitions = 1000000", &[], "a topic has at most"),
        ("message.max.bytes = 10", &[], "every batch is refused"),
        ("connections.max.idle.ms = 0", &[], "closed at once"),
        (&format!("{KEYS}sasl.oauthbearer.jwks.ca.location = '/a.pem'"), SECURE, "over HTTPS"),
        (&format!("{KEYS}sasl.oauthbearer.jwks.endpoint.refresh.ms = 9"), SECURE, "5000 is used"),
        ("log.flush.interval.messages = 1", &[], "have no effect: log.flush.interval.messages"),
    ] {
        let said = warnings(text, flags, &[]);
        assert!(said.len() == 1 && said[0].contains(cause), "{text}: {said:?}");
    }
    let sound =
        "super.users = ['User:a', 'User:b']\nconnections.max.reauth.ms = '1h'\nmax.connections = 5";
    assert_eq!(warnings(sound, SECURE, &[]), [""; 0]);
    let sound = "log.cleanup.policy = 'compact,delete'\nlog.retention.bytes = '10G'\n\
                 compression.type = 'gzip'\ncompression.gzip.level = 9";
    assert_eq!(warnings(sound, &[], &[]), [""; 0]);

    let node = Node::init(&["--set", "super.users=User:a"]);
    assert!(node.log().contains("super.users in --set has no effect"), "{}", node.log());
}
