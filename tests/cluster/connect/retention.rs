//! Pipelines and the passing of time: old records, and a long pause.

use super::harness::{PipelineDir, WAIT, topic};
use crate::audit::expiry::{ShiftedClock, start};
use crate::common::{now_ms, scratch};
use serde_json::Value;

const DAY_MS: i64 = 86_400_000;

fn copy(site: &PipelineDir, name: &str, sources: &str, rest: &str) {
    let source = format!("[source]\ntype = 'topic'\ntopics = {sources}\n");
    site.pipeline(name, &format!("{source}{}{rest}", topic("sink", name)));
}

fn produce_aged(site: &PipelineDir, topic: &str, days: i64, lines: &str) {
    let timestamp = now_ms() - days * DAY_MS;
    site.produce(&format!("{topic} -K : --timestamp {timestamp}"), lines);
}

/// The topic's own configs.
fn configs(site: &PipelineDir, topic: &str) -> String {
    let described = site.json(&format!("topic describe {topic}"));
    let configs = described[0]["configs"].as_array().unwrap().iter();
    let text = |config: &Value| format!("{}={}", config["key"], config["value"]).replace('"', "");
    Vec::from_iter(configs.map(text)).join(" ")
}

#[test]
#[ignore = "tests/tier long"]
fn copies_last_as_long_as_their_sources() {
    let node = super::node();
    let site = PipelineDir::new(node.bootstrap());
    site.output("topic create month -p 2 -c retention.ms=2592000000 -c retention.bytes=1000000");
    site.output("topic create keys -c cleanup.policy=compact");
    site.output("topic create plain");
    produce_aged(&site, "month", 20, "a:1\n");
    produce_aged(&site, "keys", 400, "b:2\n");
    produce_aged(&site, "plain", 1, "c:3\n");
    let dead_letters = "[transform]\njq = '.'\n[dead_letter]\ntopic = 'bad'";
    for (name, sources, rest, expected) in [
        ("one", "'month'", "partitions = 2", "retention.bytes=1000000 retention.ms=2592000000"),
        ("merged", "['month', 'plain']", "", "retention.ms=2592000000"),
        ("same", "'keys'", "", "cleanup.policy=compact retention.bytes=-1 retention.ms=-1"),
        ("mapped", "'keys'", dead_letters, "retention.bytes=-1 retention.ms=-1"),
        ("usual", "'plain'", "", ""),
    ] {
        copy(&site, name, sources, rest);
        site.drain(name);
        assert_eq!(configs(&site, name), expected, "{name}");
    }
    assert_eq!(configs(&site, "bad"), "retention.ms=-1");

    // An existing topic with a week of retention takes recent records, and stops at an old one.
    site.output("topic create archive -p 1 -c retention.ms=-1");
    produce_aged(&site, "archive", 1, "k:new\n");
    produce_aged(&site, "archive", 8, "k:old\n");
    for name in ["week", "accepted"] {
        site.output(&format!("topic create {name}"));
    }
    copy(&site, "week", "'archive'", "[dead_letter]\ntopic = 'bad'");
    let advice = "topic alter week -c retention.ms=-1";
    for command in ["connect check week.toml", "connect run week.toml -e"] {
        site.fails(command, 1, &["archive-0 at offset 1", advice, "expired_records = \"write\""]);
    }
    site.expect("week", "new\n");
    site.output(advice);
    site.drain("week");
    site.expect("week", "new\nold\n");
    copy(&site, "accepted", "'archive'", "expired_records = 'write'");
    site.drain("accepted");
    site.expect("accepted", "new\nold\n");

    // After a restore, a week of retention keeps the old record too, and so does a new topic.
    let pause = format!("purlin.retention.pauses={}-{}:2", now_ms() - 5 * DAY_MS, now_ms());
    site.output(&format!("topic alter archive -c {pause} -d retention.ms"));
    copy(&site, "restored", "'archive'", "");
    site.drain("restored");
    site.expect("restored", "new\nold\n");
    site.output("topic create short");
    copy(&site, "short", "'archive'", "");
    site.fails("connect run short.toml -e", 1, &["archive-0 at offset 1"]);
}

#[test]
#[ignore = "tests/tier long"]
fn a_position_lasts_until_the_pipeline_is_deleted() {
    let dir = scratch("pause-");
    let clock = ShiftedClock::new(dir.path());
    let cluster = start(dir.path(), &[&["log.retention.ms=-1"]], Some((&clock, &[1][..])));
    let site = PipelineDir::new(&cluster.bootstrap());
    site.produce("in --create", "1\n");
    copy(&site, "out", "'in'", "");
    site.drain("out");
    site.output("consume in --group app --from-beginning -e");
    let has_app = || site.output("group list").contains("app");
    assert!(has_app());

    clock.shift(8 * DAY_MS);
    assert!(!WAIT.last(has_app, |has_app| !has_app), "the offsets of other groups expire");
    site.produce("in", "2\n");
    site.drain("out");
    site.expect("out", "1\n2\n");
    site.output("connect delete out");
    site.drain("out");
    site.expect("out", "1\n2\n1\n2\n");
}

#[test]
#[ignore = "tests/tier long"]
fn records_that_expire_before_the_first_one_is_read_stop_the_pipeline() {
    let node = super::node();
    let site = PipelineDir::new(node.bootstrap());
    site.output("topic create in -p 1");
    copy(&site, "paused", "'in'", "");
    site.drain("paused");
    site.produce("in", "1\n2\n");
    site.output("topic delete-records in --before 1");
    site.fails("connect run paused.toml -e", 1, &["deleted before they were read"]);

    // A new pipeline begins at what remains.
    copy(&site, "new", "'in'", "");
    site.drain("new");
    site.expect("new", "2\n");
}
