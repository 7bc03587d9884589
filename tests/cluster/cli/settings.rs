//! A node's settings: config files as people write them, `node.toml`, and SIGHUP.

use super::{finish, json_lines, purlin_at, well_text, written};
use crate::common::wait::Wait;
use crate::common::{Node, NodeLocation, purlin, scratch};
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const WAIT: Wait = Wait::up_to(Duration::from_secs(120)).every_ms(50);

/// `purlin config WORDS`.
fn config(words: &[&str]) -> Command {
    let mut command = purlin();
    command.arg("config").args(words);
    command
}

/// Value and source by key, and stderr.
fn shown(command: &mut Command) -> (BTreeMap<String, (String, String)>, String) {
    let output = finish(command.args(["-o", "jsonl"]));
    assert_eq!(output.code, 0, "{}", output.all());
    let text = |value: &serde_json::Value| value.as_str().unwrap_or("-").to_owned();
    let rows = json_lines(&output.text());
    let rows =
        rows.iter().map(|row| (text(&row["key"]), (text(&row["value"]), text(&row["source"]))));
    (rows.collect(), String::from_utf8_lossy(&output.stderr).into_owned())
}

fn refused(command: &mut Command, parts: &[&str]) {
    let output = finish(command);
    assert_eq!(output.code, 2, "{}", output.all());
    for part in parts {
        assert!(output.all().contains(part), "'{part}' is not in:\n{}", output.all());
    }
}

fn start(data: &Path, how: &[&str]) -> Node {
    Node::in_dir(data).start(how)
}

/// `retention.ms` of topic `t`, as the node reports it.
fn retention(node: &Node) -> String {
    let text = well_text(&mut purlin_at(node.bootstrap(), &["topic", "describe", "t", "--all"]));
    let row = text.lines().find(|line| line.starts_with("retention.ms ")).expect(&text);
    row.split_whitespace().nth(1).expect("a value").to_owned()
}

/// Sends SIGHUP, and waits for one more log line with `text`.
fn reload(node: &Node, text: &str) {
    let before = node.log().matches(text).count();
    node.signal(Signal::HUP);
    WAIT.until(text, || node.log().matches(text).count() > before);
}

#[test]
#[ignore = "tests/tier long"]
fn a_key_removed_from_the_config_file_is_gone() {
    let folder = scratch("settings-");
    let data = folder.path().join("data");
    let file = written(folder.path(), "purlin.toml", b"log.retention.ms = 60000\n");
    let mut node = start(&data, &["init", "--config", &file, "--set", "num.partitions=4"]);
    well_text(&mut purlin_at(node.bootstrap(), &["topic", "create", "t"]));
    assert_eq!(retention(&node), "60000");
    node.kill_nine();

    written(folder.path(), "purlin.toml", b"log.retention.hours = 720\n");
    let mut node = start(&data, &["start", "--config", &file]);
    assert_eq!(retention(&node), "2592000000");
    WAIT.until("a warning", || node.log().contains("log.retention.ms is not in"));
    node.kill_nine();

    let node = start(&data, &["start"]);
    assert_eq!(retention(&node), "2592000000", "a start without the file uses its last content");
    let (rows, _) = shown(config(&["show", "--data-dir"]).arg(&data));
    assert_eq!(rows["num.partitions"].0, "4");
    assert!(rows["num.partitions"].1.ends_with("node.toml (saved from a flag)"), "{rows:?}");
}

#[test]
#[ignore = "tests/tier long"]
fn a_key_of_unknown_origin_in_an_old_node_toml_stays_and_is_named() {
    let folder = scratch("settings-");
    let old = b"admin = \"127.0.0.1:9644\"\n\"log.retention.ms\" = \"60000\"\n";
    written(folder.path(), "node.toml", old);
    let file = written(folder.path(), "purlin.toml", b"log.retention.hours = 720\n");
    let (rows, warnings) = shown(config(&["show", &file, "--data-dir"]).arg(folder.path()));
    assert_eq!(rows["log.retention.ms"].0, "60000");
    assert!(warnings.contains("log.retention.ms=60000 is not in"), "{warnings}");
    assert!(
        warnings.contains("log.retention.hours in") && !warnings.contains("admin"),
        "{warnings}"
    );
    assert_eq!(std::fs::read(folder.path().join("node.toml")).expect("read"), old);
    assert_eq!(shown(config(&["show", "--data-dir"]).arg(folder.path())).1, "");
}

#[test]
#[ignore = "tests/tier long"]
fn node_toml_has_only_keys_that_the_previous_release_accepts() {
    let rack = "a \"b\"\n\\ # from file";
    let released = "purlin.scrub.bytes.per.second";
    let added = "purlin.rpc.without.login.enable";
    let settings = [format!("{released}=7"), format!("{added}=true")];
    let mut node = Node::init(&["--set", &settings[0], "--set", &settings[1], "--rack", rack]);
    node.kill_nine();
    let text = std::fs::read_to_string(node.data().join("node.toml")).expect("read");
    let table: toml::Table = text.parse().expect("TOML");
    assert!(table.contains_key(released) && table.contains_key("rack"), "{text}");
    assert!(!table.contains_key(added), "{text}");
    let (rows, _) = shown(config(&["show", "--data-dir"]).arg(node.data()));
    assert_eq!(rows[released].0, "7");
    assert_eq!(rows[added].0, "true");
    assert_eq!(rows["rack"].0, rack);
    assert!(rows["rack"].1.ends_with("(saved from a flag)"), "{rows:?}");
}

#[test]
#[ignore = "tests/tier long"]
fn a_key_that_a_later_release_hid_in_node_toml_does_not_block_a_rollback() {
    let folder = scratch("settings-");
    written(folder.path(), "node.toml", b"rack = \"a\"\n#+ \"purlin.later\" = \"1\" # from file\n");
    let (rows, warnings) = shown(config(&["show", "--data-dir"]).arg(folder.path()));
    assert_eq!(rows["rack"].0, "a");
    assert!(warnings.contains("'purlin.later'"), "{warnings}");
}

#[test]
#[ignore = "tests/tier long"]
fn a_config_file_in_a_pipe_is_read_once_and_never_reloaded() {
    let folder = scratch("settings-");
    let script = r#"exec "$@" --config <(echo 'log.retention.hours = -1')"#;
    let within = ["bash", "-c", script, "bash"].map(str::to_owned).to_vec();
    let location = NodeLocation { within, ..NodeLocation::loopback(&folder.path().join("data")) };
    let mut node = Node::at(location.clone()).start(&["init", "--or-start"]);
    well_text(&mut purlin_at(node.bootstrap(), &["topic", "create", "t"]));
    assert_eq!(retention(&node), "-1");
    node.kill_nine();
    let node = Node::at(location).start(&["init", "--or-start"]);
    reload(&node, "not a regular file");
    assert_eq!(retention(&node), "-1");

    let script = r#"echo 'log.retention.hours = -1' | "$@""#;
    let mut piped =
        crate::common::purlin_within(&["bash", "-c", script, "bash"].map(str::to_owned));
    let (rows, _) = shown(piped.args(["config", "show", "/dev/stdin"]));
    assert_eq!(rows["log.retention.hours"].0, "-1");
}

#[test]
#[ignore = "tests/tier long"]
fn an_oversized_config_file_is_refused() {
    let folder = scratch("settings-");
    let text = "# comment\n".repeat(110_000) + "log.retention.hours = -1\n";
    let file = written(folder.path(), "long.toml", text.as_bytes());
    refused(&mut config(&["check", &file]), &["long.toml", "larger than the limit"]);
    refused(&mut config(&["check", "/dev/zero"]), &["larger than the limit"]);
}

#[test]
#[ignore = "tests/tier long"]
fn ordinary_variations_of_a_config_file_give_the_same_settings() {
    let folder = scratch("settings-");
    let plain = "max.connections = 500\nmax.connections.per.ip = 50\n";
    let utf16: Vec<u8> =
        format!("\u{feff}{plain}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let files: [(&str, Vec<u8>); 8] = [
        ("plain.toml", plain.into()),
        ("windows.toml", format!("\u{feff}{}", plain.replace('\n', "\r\n")).into()),
        ("utf16.toml", utf16),
        ("reversed.toml", b"max.connections.per.ip = 50\nmax.connections = 500 # all".into()),
        ("table.toml", b"[max]\nconnections = 500\nconnections.per.ip = '50'\n".into()),
        ("plain.properties", plain.into()),
        (
            "latin1.properties",
            b"! f\xfcr\nmax.connections: 5\\\n  00\nmax.connections.per.ip 50 \n".into(),
        ),
        ("no-extension", format!("{plain}log.cleanup.policy=delete\n").into()),
    ];
    for (name, bytes) in files {
        let file = written(folder.path(), name, &bytes);
        let (rows, warnings) = shown(&mut config(&["show", &file]));
        assert_eq!(rows["max.connections"], ("500".to_owned(), file), "{name}");
        assert_eq!((rows["max.connections.per.ip"].0.as_str(), warnings.as_str()), ("50", ""));
    }
    for bytes in [&b"broker.rack=Z\xfcrich\n"[..], b"a\0=\x001\0"] {
        let file = written(folder.path(), "other.properties", bytes);
        refused(&mut config(&["check", &file]), &["line 1", "save the file as UTF-8"]);
    }
}

#[test]
fn a_kafka_server_properties_file_is_translated() {
    let folder = scratch("settings-");
    let text = "log.cleanup.policy=delete\nnum.partitions=3\nprocess.roles=broker,controller\nnode.id=7\n\
        listeners=CONTROLLER://:9093,PLAINTEXT://:9092\ncontroller.listener.names=CONTROLLER\n\
        advertised.listeners=PLAINTEXT://b1.example:9092,CONTROLLER://b1.example:9093\n\
        log.dirs=/nonexistent/kafka\nbackground.threads=4\nreplica.fetch.min.bytes=1\n\
        group.consumer.migration.policy=UPGRADE\nunclean.leader.election.enable=false\n\
        rlmm.config.remote.log.metadata.topic.retention.ms=-1\n";
    let file = written(folder.path(), "server.properties", text.as_bytes());
    let (rows, warnings) = shown(&mut config(&["show", &file]));
    for (key, value) in [
        ("log.cleanup.policy", "delete"),
        ("num.partitions", "3"),
        ("group.consumer.migration.policy", "upgrade"),
        ("node-id", "7"),
        ("kafka", "0.0.0.0:9092"),
        ("advertise", "b1.example:9092"),
        ("data-dir", "/nonexistent/kafka"),
    ] {
        assert_eq!(rows[key].0, value);
    }
    assert!(
        warnings.contains("process.roles") && warnings.contains("background.threads"),
        "{warnings}"
    );

    for (line, cause) in [
        ("listeners=INSIDE://:9093", "no security protocol"),
        ("authorizer.class.name=com.example.Custom", "standard"),
        ("unclean.leader.election.enable=true", "the same on every node"),
        ("log.dirs=/a,/b", "one data directory"),
        ("retention.ms=-1", "did you mean 'log.retention.ms'?"),
        ("num.partitons=3", "did you mean 'num.partitions'?"),
        ("log.cleanup.policy=compact # why", "comment"),
    ] {
        let file = written(folder.path(), "server.properties", line.as_bytes());
        refused(&mut config(&["check", &file]), &[cause]);
    }
    let misnamed = written(folder.path(), "server.toml", text.as_bytes());
    refused(&mut config(&["check", &misnamed]), &["not valid TOML", ".properties"]);
}

#[test]
fn the_commands_that_the_refusal_of_a_cluster_wide_setting_names_work() {
    let folder = scratch("settings-");
    let file = written(folder.path(), "node.toml", b"write.caching = true\n");
    let refusal = finish(&mut config(&["check", &file])).all();
    let node = start(&folder.path().join("data"), &["init"]);
    let run = |line: &str| {
        well_text(&mut purlin_at(node.bootstrap(), &line.split(' ').collect::<Vec<_>>()))
    };
    run("topic create TOPIC");
    let advice = Vec::from_iter(refusal.split('`').filter_map(|part| part.strip_prefix("purlin ")));
    assert_eq!(advice.len(), 2, "{refusal}");
    for line in advice {
        run(line);
    }
    assert!(run("cluster config get write.caching").contains("true"));
}

#[test]
#[ignore = "tests/tier long"]
fn check_reports_every_error_and_show_names_each_source() {
    let folder = scratch("settings-");
    let bad = written(folder.path(), "bad.toml", b"num.partitons = 3\nkafka = 9092\n");
    refused(&mut config(&["check", &bad]), &["'num.partitions'", "HOST:PORT", "2 errors"]);
    let output = finish(&mut config(&["check", &bad, "-o", "jsonl"]));
    assert_eq!((output.code, &json_lines(&output.text())[0]["valid"]), (2, &false.into()));

    let file =
        written(folder.path(), "good.toml", b"num.partitions = 3\nrack = 'a'\nrpc = 'h:1'\n");
    assert_eq!(well_text(&mut config(&["check", &file])), "valid: 3 settings, 0 warnings\n");
    let mut command = config(&["show", "--all", "--config", &file, "--rack", "c"]);
    let (rows, _) = shown(command.env("PURLIN_RACK", "b").env("PURLIN_NUM_PARTITIONS", "5"));
    for (key, value, source) in [
        ("rack", "c", "--rack"),
        ("num.partitions", "5", "variable PURLIN_NUM_PARTITIONS"),
        ("rpc", "h:1", &file),
        ("log.retention.hours", "168", "default"),
    ] {
        assert_eq!(rows[key], (value.to_owned(), source.to_owned()));
    }
}

#[test]
#[ignore = "tests/tier long"]
fn an_unrelated_variable_is_a_warning_and_a_misspelled_one_an_error() {
    let folder = scratch("settings-");
    let script = r#"PURLIN_VERSION=0.1.0 LATIN=$'\xfc' exec "$@""#;
    let within = ["bash", "-c", script, "bash"].map(str::to_owned).to_vec();
    let location = NodeLocation { within, ..NodeLocation::loopback(&folder.path().join("data")) };
    let node = Node::at(location).start(&["init"]);
    WAIT.until("a warning", || node.log().contains("ignoring variable PURLIN_VERSION"));
    let mut misspelled = config(&["check"]);
    refused(misspelled.env("PURLIN_LOG_RETENTON_MS", "-1"), &["'PURLIN_LOG_RETENTION_MS'"]);
}

#[test]
fn sighup_applies_what_it_can_names_the_rest_and_survives_a_bad_file() {
    let folder = scratch("settings-");
    let write = |text: &str| {
        let text = format!("log.retention.check.interval.ms = 50\n{text}");
        written(folder.path(), "purlin.toml", text.as_bytes())
    };
    let file = write("log.retention.hours = -1\n");
    let mut node = start(&folder.path().join("data"), &["init", "--config", &file]);
    let bootstrap = node.bootstrap().to_owned();
    let run = |words: &[&str]| well_text(&mut purlin_at(&bootstrap, words));
    run(&["topic", "create", "t"]);
    run(&["produce", "t", "--timestamp", "-2h", &written(folder.path(), "records", b"old\n")]);

    write("log.retention.hours = 1\nnum.partitions = many\n");
    reload(&node, "keeping the current settings");
    assert_eq!((retention(&node).as_str(), run(&["consume", "t", "-e"]).as_str()), ("-1", "old\n"));

    write("log.retention.hours = 1\nnum.partitions = 3\nrack = 'north'\n");
    reload(&node, "settings reloaded");
    assert!(node.log().contains("need a restart: rack"), "{}", node.log());
    assert_eq!(retention(&node), "3600000");
    let consumed = || finish(&mut purlin_at(&bootstrap, &["consume", "t", "-e"]));
    WAIT.until("retention to delete the record", || {
        let output = consumed();
        output.code == 0 && output.stdout.is_empty()
    });
    run(&["topic", "create", "three"]);
    run(&["consume", "three", "-p", "2", "-e"]);

    write("");
    reload(&node, "settings reloaded");
    assert_eq!(retention(&node), "604800000");
    let saved = std::fs::read_to_string(node.data().join("node.toml")).expect("read");
    assert!(!saved.contains("log.retention.hours"), "{saved}");
    assert!(node.terminate().success());
}

#[test]
#[ignore = "tests/tier long"]
fn a_home_directory_is_expanded_and_a_placeholder_warned_of() {
    let folder = scratch("settings-");
    let home = folder.path().join("home");
    let show = |text: &str, flags: &[&str]| {
        let file = written(folder.path(), "purlin.toml", text.as_bytes());
        let mut command = config(&["show", "--config", &file]);
        let (values, said) =
            shown(command.args(flags).env("HOME", &home).current_dir(folder.path()));
        (values["data-dir"].0.clone(), said.contains("without expansion"))
    };
    let expanded = (home.join("purlin").display().to_string(), false);
    assert_eq!(show("data-dir = '~/purlin'", &[]), expanded);
    assert_eq!(show("rack = 'a'", &["--data-dir=~/purlin"]), expanded);
    for path in ["$HOME/purlin", "~ann/purlin", "/data/${POD}"] {
        let file = written(folder.path(), "bad.toml", format!("data-dir = '{path}'").as_bytes());
        let refused = finish(config(&["check", "--config", &file]).current_dir(folder.path()));
        assert!(
            !refused.success && refused.all().contains("was not expanded"),
            "{}",
            refused.all()
        );
    }
    assert_eq!(show("data-dir = 'a~b'\nrack = '${ZONE}'", &[]), ("a~b".to_owned(), true));
    assert_eq!(show("data-dir = 'a~b'", &[]), ("a~b".to_owned(), false));
    std::fs::create_dir_all(folder.path().join("~/purlin")).expect("created");
    assert_eq!(show("data-dir = '~/purlin'", &[]), ("~/purlin".to_owned(), true));
}
