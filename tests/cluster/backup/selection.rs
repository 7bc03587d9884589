//! `--topic` and `--as`.

use super::{
    WAIT, assert_refused, command, numbered, produce, records, report, spawn, text, topics,
};
use crate::common::cluster::Cluster;
use crate::common::scratch;
use crate::common::shell::Guard;
use std::path::Path;
use std::process::Stdio;

#[test]
fn one_topic_returns_to_a_running_cluster_and_nothing_else_changes() {
    let (cluster, dir) = (Cluster::start(1), scratch("backup-"));
    let dir = dir.path();
    for topic in ["orders", "orders-eu", "users"] {
        cluster.create_topic(topic, 1, 1, &[]);
        produce(&cluster, topic, numbered(0..10));
        text(&cluster, &format!("group seek g --topic {topic} --to 4"));
    }
    text(&cluster, "cluster config set log.retention.ms=999999999");
    report(&cluster, "backup", dir);
    let saved = records(&cluster, "orders");
    text(&cluster, "cluster config unset log.retention.ms");
    text(&cluster, "group seek g --topic users --to 9");
    text(&cluster, "topic delete orders --yes");
    WAIT.until("the topic is gone", || topics(&cluster).len() == 2);
    report(&cluster, "backup", dir);

    assert_refused(&cluster, "restore --topic orders", dir, "--snapshot 1, the newest");
    assert_refused(&cluster, "restore --topic users,typo", dir, "matches 'typo'");
    assert_refused(&cluster, "restore --snapshot 1 --topic orders* --as a", dir, "renames one");
    assert_refused(&cluster, "restore --topic users --as orders-eu", dir, "already has");
    let restored = report(&cluster, "restore --snapshot 1 --topic orders", dir);
    assert_eq!((&restored["topics"], &restored["records"]), (&1.into(), &10.into()));
    assert!(records(&cluster, "orders") == saved);
    let unread = |topic| text(&cluster, &format!("consume {topic} -g g -e -q")).lines().count();
    assert_eq!((unread("orders"), unread("users")), (6, 1));
    assert!(!text(&cluster, "cluster config get log.retention.ms").contains("999999999"));

    let mut member = command(&cluster.bootstrap(), "consume users -g g -q");
    let _member = Guard(member.stdout(Stdio::null()).spawn().expect("the binary runs"));
    WAIT.until("the group has a member", || text(&cluster, "group list").contains("Stable"));
    report(&cluster, "restore --topic users --as users-monday", dir);
    let values = |topic| text(&cluster, &format!("consume {topic} --from-beginning -e -q"));
    assert_eq!(values("users-monday"), values("users"));
    text(&cluster, "topic delete orders-eu --yes");
    WAIT.until("the topic is gone", || topics(&cluster).len() == 3);
    assert_refused(&cluster, "restore --topic orders-eu", dir, "--without-groups");
    report(&cluster, "restore --topic orders-eu --without-groups", dir);
    assert_eq!(values("orders-eu").lines().count(), 10);
}

#[test]
#[ignore = "tests/tier long"]
fn a_backup_of_some_topics_says_so_when_it_is_restored() {
    let (source, target, dir) = (Cluster::start(1), Cluster::start(1), scratch("backup-"));
    for topic in ["a-1", "a-2", "b", "c"] {
        source.create_topic(topic, 1, 1, &[]);
        produce(&source, topic, numbered(0..3));
    }
    let url = format!("file://{}", dir.path().display());
    assert_refused(&source, "backup --topic a-* --topic d", Path::new(&url), "matches 'd'");
    let taken = report(&source, "backup --topic a-* --topic c", Path::new(&url));
    assert_eq!((&taken["records"], &taken["atomic"]), (&9.into(), &true.into()));
    assert_eq!(taken["warnings"], serde_json::json!([]));
    let restored = report(&target, "restore", dir.path());
    assert!(restored["warnings"].to_string().contains("only: 'a-*', 'c'"), "{restored}");
    assert_eq!(topics(&target), ["a-1", "a-2", "c"]);
    assert_refused(&source, "backup --topic b --keep 1", dir.path(), "would delete snapshot 1");
    report(&source, "backup --topic a-* --topic c --keep 1", dir.path());
}

#[test]
#[ignore = "tests/tier long"]
fn an_interrupted_rename_resumes_only_with_the_same_topic() {
    let (cluster, dir) = (Cluster::start(1), scratch("backup-"));
    for (topic, count) in [("large", 3_000), ("small", 3)] {
        cluster.create_topic(topic, 1, 1, &[]);
        produce(&cluster, topic, numbered(0..count));
    }
    report(&cluster, "backup", dir.path());
    let slow = spawn(&cluster, "restore --topic large --as copy --max-rate 1024", dir.path());
    WAIT.until("the topic is created", || topics(&cluster).len() == 3);
    drop(slow);
    assert_refused(&cluster, "restore --topic small --as copy", dir.path(), "is being restored");
    assert_eq!(report(&cluster, "restore --topic large --as copy", dir.path())["resumed"], true);
    assert_eq!(records(&cluster, "copy").len(), 3_000);
    let internal = ["cluster", "restore", "--topic", "small", "--as", "__consumer_offsets", "dir"];
    assert!(cluster.command(&internal).expect_err("refused").contains("for internal topics"));
}
