//! Topic sources: scaling out, gaps, and topics that change.

use super::harness::{PipelineDir, Scenario, WAIT, file_sink, topic};
use std::collections::BTreeMap;

pub const SCENARIOS: &[Scenario] = &[
    ("scale out", instances_share_the_partitions),
    ("gap", deleted_records_are_not_skipped_silently),
    ("changes", new_partitions_and_a_recreated_topic_are_read),
];

fn instances_share_the_partitions(site: &PipelineDir) {
    site.output("topic create shared -p 4");
    site.pipeline(
        "shared",
        &format!("{}{}partitions = 2", topic("source", "shared"), topic("sink", "shared-out")),
    );
    let mut sent = 0;
    let mut send = || {
        let lines = (sent..sent + 200).map(|number| format!("{}\t{number}\n", number % 20));
        site.produce("shared -K \\t", lines.collect::<String>());
        sent += 200;
    };
    let first = site.start("shared");
    send();
    let mut second = site.start("shared");
    let both_work = |found: &serde_json::Value| {
        let statuses = found["statuses"].as_array().unwrap();
        statuses.len() == 2 && statuses.iter().all(|status| status["counts"]["written"] != 0)
    };
    let send_and_describe = || {
        send();
        site.json("connect describe shared")
    };
    assert!(both_work(&WAIT.last(send_and_describe, both_work)));
    send();
    drop(second);
    second = site.start("shared");
    send();
    first.stop();
    send();

    let read = || String::from_utf8(site.consume("shared-out", "%k %s\\n")).unwrap();
    WAIT.last(read, |found| found.lines().count() >= sent);
    second.stop();
    site.drain("shared");
    let mut by_key: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (key, value) in read().lines().filter_map(|line| line.split_once(' ')) {
        by_key.entry(key.parse().unwrap()).or_default().push(value.parse().unwrap());
    }
    assert_eq!(by_key, (0..20).map(|key| (key, (key..sent).step_by(20).collect())).collect());
}

fn deleted_records_are_not_skipped_silently(site: &PipelineDir) {
    let write = |option: &str| {
        let from = format!("{}{option}\n", topic("source", "gap"));
        site.pipeline("gap-copy", &format!("{from}{}", topic("sink", "gap-out")));
        site.pipeline("gap-export", &format!("{from}{}", file_sink("out")));
    };
    let names = ["gap-copy", "gap-export"];
    write("");
    site.produce("gap --create", "0\n");
    names.iter().for_each(|name| site.drain(name));
    site.produce("gap", "1\n2\n3\n");
    site.output("topic delete-records gap --before 3");
    for name in names {
        site.fails(
            &format!("connect run {name}.toml"),
            1,
            &["offset 1 of gap-0", "deleted_records"],
        );
    }
    write("deleted_records = 'skip'");
    names.iter().for_each(|name| site.drain(name));
    site.expect("gap-out", "0\n3\n");
    site.expect_file("out", "0\n3\n");
}

fn new_partitions_and_a_recreated_topic_are_read(site: &PipelineDir) {
    site.pipeline("changing", &format!("{}{}", topic("source", "changing"), file_sink("out")));
    let mut running = site.spawn("changing.toml");
    running.wait_for("topic 'changing' does not exist; retrying");
    site.produce("changing --create", "1\n2\n");
    site.expect_file("out", "1\n2\n");
    site.output("topic alter changing --partitions 2");
    site.produce("changing -p 1", "3\n");
    site.expect_file("out", "1\n2\n3\n");
    running.stop();
    site.output("topic delete changing");
    site.output("topic create changing");
    site.produce("changing", "4\n5\n6\n");
    site.drain("changing");
    site.expect_file("out", "1\n2\n3\n4\n5\n6\n");
}
