//! What destroys records says so first, and a protected topic refuses it.

use crate::audit::Transactional;
use crate::common::cluster::Cluster;
use crate::common::commands::{finish, purlin_at, well_text};
use crate::operations::on_terminal;
use purlin_base::protocol::messages::delete_topics::DeleteTopicsRequest;
use purlin_base::protocol::{ErrorCode, Str};
use serde_json::{Value, json};
use std::process::Command;

const SMALL: [&str; 2] =
    ["--set=transaction.state.log.num.partitions=1", "--set=offsets.topic.num.partitions=1"];

fn command(cluster: &Cluster, line: &str) -> Command {
    purlin_at(&cluster.bootstrap(), &Vec::from_iter(line.split(' ')))
}

fn records(cluster: &Cluster) -> usize {
    cluster.output("consume t --from-beginning --exit-at-end").lines().count()
}

fn risk_in_console(cluster: &Cluster, query: &str) -> Value {
    let (_, body) = cluster.nodes()[0].admin_get(&format!("/api/v1/topics/t/risk{query}"));
    serde_json::from_str(&body).expect("JSON")
}

#[test]
#[ignore = "tests/tier long"]
fn a_terminal_is_told_how_many_records_a_change_destroys_and_is_asked() {
    let cluster = Cluster::start_with(1, &SMALL);
    cluster.output("topic create t -p 1");
    // Each transaction's marker takes an offset, so there are 5 records at 7 offsets.
    for lines in ["a\nb\n", "c\nd\ne\n"] {
        super::fed(command(&cluster, "produce t --transactional-id x"), lines.as_bytes());
    }
    crate::common::wait::eventually("the markers", || (records(&cluster) == 5).then_some(()));
    cluster.output("group seek g -t t --to earliest");
    for (line, expected) in [
        ("topic delete t", "topic 't' with its 5 records"),
        ("topic delete-records t --before @2099-03-01", "deletes 5 records of topic 't'"),
        ("topic delete-records t --before -1", "deletes 4 records of topic 't'"),
        ("topic alter t -c retention.ms=1", "at present up to 7 records of topic 't'"),
        ("topic alter t -c retention.ms=1h", "at present 0 records"),
        ("topic alter t -c retention.bytes=1", "deletes up to 7 records"),
        ("topic alter t -c retention.bytes=1G", "deletes 0 records"),
        ("topic alter t --append cleanup.policy=compact", "each key, among up to 7 records"),
        ("cluster config set log.retention.ms=1", "up to 7 records of topic 't'"),
        ("group delete g", "forgets which records"),
    ] {
        let (succeeded, shown) = on_terminal(command(&cluster, line), "n\n");
        let is_reported = shown.contains(expected) && shown.contains("cannot be undone");
        assert!(
            !succeeded && is_reported && shown.contains("nothing was changed"),
            "{line}: {shown}"
        );
    }
    let groups_off = command(&cluster, "cluster config set purlin.acl.groups.enable=false");
    let (succeeded, shown) = on_terminal(groups_off, "n\n");
    assert!(!succeeded && shown.contains("their Denies are lifted"), "{shown}");
    assert_eq!(records(&cluster), 5);
    let effect = "This deletes topic 't' with its 5 records.";
    assert_eq!(risk_in_console(&cluster, "")["effects"], json!([effect]));
    assert_eq!(risk_in_console(&cluster, "?config=retention.ms&value=30d")["effects"], json!([]));

    for line in [
        "topic alter t -c retention.ms=30d -c segment.ms=1h",
        "topic delete-records t --before 0",
        "topic delete-records t --before 1 --dry-run",
        "topic delete absent --if-exists",
        "group delete absent --if-exists",
        "cluster config set log.retention.ms=1h",
        "topic delete-records t --before 1 --yes",
    ] {
        let (succeeded, shown) = on_terminal(command(&cluster, line), "n\n");
        assert!(succeeded && !shown.contains("[y/N]"), "{line}: {shown}");
    }
    // A script that someone starts by hand has a terminal too.
    let mut by_hand = Command::new("sh");
    by_hand.args(["-c", "\"$0\" topic alter t -c retention.bytes=1G -b \"$1\" && true"]);
    by_hand.arg(crate::common::binary()).arg(cluster.bootstrap());
    let (succeeded, shown) = on_terminal(by_hand, "n\n");
    assert!(
        succeeded && shown.contains("deletes 0 records") && !shown.contains("[y/N]"),
        "{shown}"
    );
    let script = finish(&mut command(&cluster, "topic delete-records t --before 2"));
    assert!(script.success && script.all().trim() == script.text().trim(), "{}", script.all());

    // Reading cannot pass an open transaction.
    Transactional::start(&cluster, "open").write(&cluster, "t", "key", Some("value"));
    let (succeeded, shown) = on_terminal(command(&cluster, "topic delete t"), "y\n");
    assert!(succeeded && shown.contains("with up to 6 records"), "{shown}");
}

#[test]
fn a_protected_topic_refuses_every_client_until_its_advice_is_followed() {
    let mut cluster = Cluster::start(2);
    crate::audit::create(&mut cluster, "t", &[2], "");
    cluster.produce("t", "a\nb\n");
    cluster.output("topic alter t -c purlin.deletion.protection=true");
    let mut advice = String::new();
    for line in [
        "topic delete-records t --before 1",
        "topic delete-records t --before 1 --dry-run",
        "topic delete t --yes",
        "topic alter t -c retention.ms=1",
        "topic alter t -c purlin.deletion.protection=false -c cleanup.policy=compact",
        "cluster config set log.retention.bytes=1",
    ] {
        let output = finish(&mut command(&cluster, line));
        let all = output.all();
        let (_, rest) = all.split_once("to lift that first: purlin ").expect(&all);
        advice = Vec::from_iter(rest.split_whitespace().take(5)).join(" ");
        assert_eq!(output.code, 1, "{line}");
    }
    let (succeeded, shown) = on_terminal(command(&cluster, "topic delete t"), "y\n");
    assert!(!succeeded && !shown.contains("[y/N]"), "{shown}");
    let request = DeleteTopicsRequest { topic_names: vec![Str::from("t")], ..Default::default() };
    let response = cluster.nodes()[1].direct().call(&request, 5).expect("a response");
    assert_eq!(response.responses[0].error_code, ErrorCode::PolicyViolation);
    assert!(risk_in_console(&cluster, "")["refusal"].is_string());

    cluster.output("topic alter t -c retention.ms=-1");
    cluster.produce("t", "c\n");
    assert_eq!(records(&cluster), 3);
    cluster.output(&advice);
    cluster.output("topic delete-records t --before 1");
    cluster.output("topic delete t");
}

#[test]
#[ignore = "tests/tier long"]
fn bash_completes_topics_and_groups_as_text() {
    let cluster = Cluster::start_with(1, &SMALL);
    cluster.output("topic create orders other");
    let at = cluster.bootstrap();
    well_text(&mut purlin_at(&at, &["group", "seek", "a $(b)", "-t", "orders", "--to", "0"]));
    let complete = |line: &str| {
        let script = r#"purlin() { "$0" "$@"; }; source <(purlin completion bash)
            COMP_LINE=$1 COMP_POINT=${#1}; read -ra COMP_WORDS <<<"$1"
            COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
            _purlin_with_names purlin "${COMP_WORDS[COMP_CWORD]}"; printf '%s;' "${COMPREPLY[@]}""#;
        let mut bash = Command::new("bash");
        well_text(bash.args(["-c", script]).arg(crate::common::binary()).arg(line))
    };
    assert_eq!(complete(&format!("purlin topic delete -b {at} ")), "orders;other;");
    assert_eq!(complete(&format!("purlin consume -b {at} or")), "orders;");
    assert_eq!(complete(&format!("purlin consume -b {at} __c")), "__consumer_offsets;");
    assert_eq!(complete(&format!("purlin group describe -b {at} a")), r"a\ \$\(b\);");
    assert_eq!(complete("purlin topic delete-r"), "delete-records;");
}
