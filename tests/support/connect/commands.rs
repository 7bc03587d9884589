//! `check`, `list`, `describe`, `delete`, and the metrics.

use super::harness::{PipelineDir, Scenario, WAIT, file_sink, topic};
use crate::http_get;

pub const SCENARIOS: &[Scenario] = &[
    ("source state", a_source_is_shown_and_deleted),
    ("sink state", a_sink_is_shown_and_deleted),
    ("check", check_changes_nothing),
];

fn a_source_is_shown_and_deleted(site: &PipelineDir) {
    site.file_pipeline("shown", "", "[transform]\njq = 'select(. > 1)'");
    site.write("logs/app.log", "1\n2\n3\nhalf");
    let mut running = site.spawn("shown.toml --metrics 127.0.0.1:0 --instance one");
    running.wait_for("ready pipeline=shown instance=one metrics=");
    let log = running.log();
    let address = log.split("metrics=").nth(1).and_then(|rest| rest.lines().next()).unwrap();
    let wanted = [
        "records_read_total{pipeline=\"shown\"} 3",
        "records_written_total{pipeline=\"shown\"} 2",
        "lag_bytes{pipeline=\"shown\"} 4",
    ];
    let has_all = |page: &String| {
        wanted.iter().all(|line| page.contains(&format!("purlin_connect_{line}\n")))
    };
    let page = WAIT.last(|| http_get(address, "/metrics").1, has_all);
    assert!(has_all(&page), "{page}");

    site.described("shown", |found| found["state"] == "running" && found["records"] == 2);
    let list = site.output("connect list");
    let row = list.lines().find(|line| line.starts_with("shown ")).unwrap();
    assert!(row.contains("running") && row.contains("file logs/*.log"), "{list}");
    assert!(site.output("connect describe shown.toml").contains("\"offset\":6"));
    site.fails("connect describe shwon", 1, &["did you mean 'shown'"]);
    site.fails("connect delete shown", 1, &["still running as instance one"]);
    assert!(running.stop().contains("3 records read, 2 written"));
    assert_eq!(site.json("connect describe shown")["state"], "stopped");

    site.output("connect delete shown");
    let is_gone = |list: &String| !list.contains("\nshown ");
    assert!(is_gone(&WAIT.last(|| site.output("connect list"), is_gone)));
    site.drain("shown");
    site.expect("shown", "2\n3\n2\n3\n");
}

fn a_sink_is_shown_and_deleted(site: &PipelineDir) {
    site.pipeline("lagging", &format!("{}{}", topic("source", "lagging"), file_sink("out")));
    site.produce("lagging --create", "1\n");
    site.drain("lagging");
    site.produce("lagging", "2\n3\n");
    let found = site.json("connect describe lagging");
    assert_eq!((&found["lag"], &found["lag_unit"]), (&2.into(), &"records".into()), "{found}");
    assert_eq!(found["partitions"][0]["offset"], 1);

    // The name alone does not reach the sink's own offsets.
    assert!(site.output("connect delete lagging").contains("not removed: the offsets in .out."));
    site.drain("lagging");
    assert_eq!(site.read("out"), "1\n2\n3\n");
    site.output("connect delete lagging.toml");
    site.drain("lagging");
    assert_eq!(site.read("out"), "1\n2\n3\n1\n2\n3\n");
}

fn check_changes_nothing(site: &PipelineDir) {
    site.file_pipeline("checked", "", "[dead_letter]\ntopic = 'checked-bad'");
    site.write("logs/app.log", "1\n");
    let said = site.output("connect check checked.toml");
    assert!(
        said.contains("matches 1 readable file") && said.contains("checked will be created"),
        "{said}"
    );
    assert!(!site.output("topic list").contains("checked"));
    site.pipeline("broken", &format!("{}{}", topic("source", "absent"), file_sink("logs")));
    site.fails(
        "connect check broken.toml",
        1,
        &["'absent' does not exist", "logs is not a regular file"],
    );
}
