//! A node that was down removes what was deleted meanwhile, and reports what it cannot account for.

use crate::audit::create;
use crate::common::cluster::Cluster;
use crate::common::commands::well_text;
use crate::common::purlin;
use crate::common::wait::{LIMIT, Wait};
use std::path::Path;

/// Waits until these are the directories of the test's topics.
fn expect_directories(logs: &Path, expected: &[&str]) {
    let list = || {
        let entries = std::fs::read_dir(logs).expect("listed").flatten();
        let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
        let mut names: Vec<_> = names.filter(|name| name.starts_with("t-")).collect();
        names.sort();
        names
    };
    assert_eq!(Wait::up_to(LIMIT).last(list, |names| names == expected), expected);
}

#[test]
#[ignore = "tests/tier long"]
fn a_returning_node_removes_deleted_topics_and_reports_an_unknown_one() {
    let mut cluster = Cluster::start(3);
    for topic in ["t-deleted", "t-recreated", "t-moved", "t-both", "t-unknown"] {
        cluster.fill_with(topic, &[1, 2, 3], &format!("first of {topic}\n"));
    }
    assert!(cluster.node(3).terminate().success());
    for topic in ["t-moved", "t-both"] {
        cluster.output(&format!("partition reassign {topic} --to 1,2"));
    }
    for topic in ["t-deleted", "t-recreated", "t-both", "t-unknown"] {
        cluster.output(&format!("topic delete {topic} --yes"));
    }
    create(&mut cluster, "t-recreated", &[1, 2, 3], "");
    cluster.produce("t-recreated", "second\n");
    // As if the metadata had lost the topic's creation.
    let data = cluster.node(3).data().to_owned();
    let (logs, id) = (data.join("logs"), "TVoLEP_uQQKAAAECAwQFBg");
    let identity = format!("version: 0\ntopic_id: {id}\n");
    std::fs::write(logs.join("t-unknown-0/partition.metadata"), identity).expect("written");

    cluster.restart(3);
    let stray = format!("t-unknown-0.{id}.stray");
    expect_directories(&logs, &["t-recreated-0", &stray]);
    cluster.wait_in_sync(LIMIT);
    assert_eq!(cluster.output("consume t-recreated --offset earliest -e -q"), "second\n");
    let log = cluster.node(3).log();
    assert!(!log.contains("records are lost"), "{log}");

    cluster.expect_finding(3, "stray_replicas", true);
    cluster.wait_for_output(&["cluster", "health"], &stray);
    let exported = well_text(purlin().args(["log", "export", "--all", "--data-dir"]).arg(&data));
    assert!(exported.contains("first of t-unknown"), "{exported}");
    std::fs::remove_dir_all(logs.join(stray)).expect("removed");
    Wait::up_to(LIMIT)
        .until("the finding's end", || !cluster.node(3).admin_get("/healthz").1.contains("stray"));

    assert!(cluster.node(3).terminate().success());
    well_text(purlin().args(["log", "verify", "--data-dir"]).arg(&data));
}
