//! The replica audit: `cluster verify`, and the same in the background.

use super::{Transactional, committed, create, record, send, write};
use crate::common::cluster::{Cluster, metric};
use crate::common::commands::{finish, purlin_at};
use crate::common::data::Chance;
use crate::common::wait::{LIMIT, eventually};
use crate::common::{Node, now_ms};
use purlin_base::protocol::records::{BatchHeader, BatchIter, ControlKind, ControlRecord};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

const FEW_PARTITIONS: &str = "--set=transaction.state.log.num.partitions=1";
/// On a busy machine, a fenced node would leave an audit incomplete.
const LONG_SESSION: &str = "--set=broker.session.timeout.ms=10000";

/// Runs a command, and returns its exit code, its output and its errors.
fn run(bootstrap: &str, line: &str) -> (i32, String, String) {
    let output = finish(&mut purlin_at(bootstrap, &line.split_whitespace().collect::<Vec<_>>()));
    (output.code, output.text(), output.all())
}

/// The exit code of `cluster verify`, and its rows by topic.
fn verify(cluster: &Cluster, topic: &str) -> (i32, BTreeMap<String, Value>) {
    let (code, text, all) = run(&cluster.bootstrap(), &format!("cluster verify {topic} -o jsonl"));
    let rows = text.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let by_topic = |row: Value| (row["topic"].as_str().expect("a name").to_owned(), row);
    let rows: BTreeMap<String, Value> = rows.map(by_topic).collect();
    assert!(!rows.is_empty(), "{all}");
    (code, rows)
}

fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(|path| path.extension().is_some_and(|found| found == extension)).collect()
}

fn contains(paths: Vec<PathBuf>, text: &str) -> bool {
    let has = |bytes: Vec<u8>| bytes.windows(text.len()).any(|window| window == text.as_bytes());
    paths.iter().any(|path| fs::read(path).is_ok_and(has))
}

/// Edits the batches of a stopped node's replica, and makes their checksums valid again.
fn tamper(node: &Node, topic: &str, edit: fn(&BatchHeader, &mut [u8])) {
    let dir = node.data().join(format!("logs/{topic}-0"));
    let mut is_changed = false;
    for path in files(&dir, "log") {
        let before = fs::read(&path).expect("a segment");
        let (mut after, mut at) = (before.clone(), 0);
        for (header, _) in BatchIter::new(&before).flatten() {
            let batch = &mut after[at..at + header.total_bytes()];
            edit(&header, batch);
            let crc = crc32c::crc32c(&batch[BatchHeader::CRC_COVERS_FROM..]);
            batch[17..21].copy_from_slice(&crc.to_be_bytes());
            at += header.total_bytes();
        }
        is_changed |= after != before;
        fs::write(&path, after).expect("written");
    }
    assert!(is_changed, "{topic} has nothing to change");
    // The start rebuilds them from the batches.
    files(&dir, "txnindex").iter().for_each(|path| fs::remove_file(path).expect("removed"));
}

fn replace_last(batch: &mut [u8], old: &[u8], new: &[u8]) {
    if let Some(at) = batch.windows(old.len()).rposition(|window| window == old) {
        batch[at..at + new.len()].copy_from_slice(new);
    }
}

fn forge_value(_: &BatchHeader, batch: &mut [u8]) {
    replace_last(batch, b"honest", b"forged");
}

fn commit_the_aborted(header: &BatchHeader, batch: &mut [u8]) {
    // Each key is preceded by its length, as a varint.
    let key = |kind| [&[8u8][..], &ControlRecord { kind, coordinator_epoch: 0 }.key()[..]].concat();
    if header.is_control() {
        let records = &mut batch[BatchHeader::SIZE..];
        replace_last(records, &key(ControlKind::Abort), &key(ControlKind::Commit));
    }
}

fn wait_consistent(cluster: &Cluster, topic: &str) {
    eventually("equal replicas", || (verify(cluster, topic).0 == 0).then_some(()));
}

#[test]
#[ignore = "tests/tier long"]
fn a_replica_with_valid_checksums_and_other_contents_is_outvoted_and_copied_again() {
    let mut cluster = Cluster::start_with(3, &[FEW_PARTITIONS, LONG_SESSION]);
    let mut producer = Transactional::start(&cluster, "id");
    let mut topics = Vec::new();
    for (role, replicas) in [("follower", [1, 2, 3]), ("leader", [3, 1, 2])] {
        for policy in ["delete", "compact"] {
            for kind in ["plain", "transactional"] {
                let topic = format!("{role}-{policy}-{kind}");
                create(&mut cluster, &topic, &replicas, &format!("cleanup.policy={policy}"));
                write(&cluster, &topic, "key", Some("honest"));
                if kind == "transactional" {
                    producer.write(&cluster, &topic, "key", Some("aborted"));
                    producer.end(&cluster, false);
                }
                write(&cluster, &topic, "other", Some("last"));
                topics.push(topic);
            }
        }
    }
    // A transaction can begin only after the markers of the one before.
    producer.write(&cluster, &topics[0], "open", Some("aborted"));
    producer.end(&cluster, false);
    wait_consistent(&cluster, "");

    cluster.node(3).terminate();
    for topic in &topics {
        let edit = if topic.ends_with("plain") { forge_value } else { commit_the_aborted };
        tamper(cluster.node(3), topic, edit);
    }
    let (code, rows) = verify(&cluster, &topics[0]);
    assert_eq!((code, &rows[&topics[0]]["status"]), (1, &json!("incomplete")), "{rows:?}");
    cluster.restart(3);
    cluster.wait_healthy();
    cluster.elect_preferred(LIMIT);
    assert_eq!(committed(&cluster, "leader-delete-plain"), "forged\nlast\n");
    assert_eq!(committed(&cluster, "leader-compact-transactional"), "honest\naborted\nlast\n");

    let (code, rows) = verify(&cluster, "");
    assert_eq!(code, 1);
    for topic in &topics {
        let found = (&rows[topic]["status"], &rows[topic]["diverged"]);
        assert_eq!(found, (&json!("diverged"), &json!([3])), "{rows:?}");
    }
    cluster.expect_finding(3, "replica_diverged", true);
    let admin = cluster.node(3).ready().admin.clone();
    assert_eq!(metric(&admin, "purlin_diverged_replicas_total"), Some(8));
    wait_consistent(&cluster, "");
    cluster.wait_healthy();
    cluster.elect_preferred(LIMIT);
    for topic in &topics {
        assert_eq!(committed(&cluster, topic), "honest\nlast\n", "{topic}");
    }
    let quarantine = cluster.node(3).data().join("quarantine/leader-delete-plain-0");
    assert!(contains(files(&quarantine, "corrupt"), "forged"));
}

#[test]
fn the_background_audit_heals_a_minority_and_discards_nothing_without_a_majority() {
    let mut cluster = Cluster::start_with(3, &[LONG_SESSION]);
    create(&mut cluster, "three", &[1, 2, 3], "");
    create(&mut cluster, "two", &[1, 3], "");
    // More than one step of an audit comes before the difference.
    for _ in 0..3 {
        write(&cluster, "three", "large", Some(&"x".repeat(600_000)));
    }
    for topic in ["three", "two"] {
        write(&cluster, topic, "key", Some("honest"));
    }
    cluster.node(3).terminate();
    for topic in ["three", "two"] {
        tamper(cluster.node(3), topic, forge_value);
    }
    cluster.restart(3);
    cluster.output("cluster config set purlin.audit.interval.ms=0");

    let logs = cluster.node(3).data().join("logs");
    let holds = |partition: &str, text| contains(files(&logs.join(partition), "log"), text);
    eventually("the copy", || holds("three-0", "honest").then_some(()));
    cluster.wait_for_output(&["cluster", "health"], "node 3: replicas hold different records");
    cluster.assert_admin_finding(3, "replicas_disagree", true);
    let (code, text, all) = run(&cluster.bootstrap(), "cluster verify two");
    assert!(code == 1 && text.contains("1 disputed") && all.contains("no majority"), "{all}");
    assert!(holds("two-0", "forged"));

    cluster.output("partition reassign two --to 1");
    cluster.output("partition reassign two --to 1,3");
    wait_consistent(&cluster, "");
    cluster.wait_healthy();
    // A batch reaches its segment after the write-ahead log.
    eventually("the new copy", || holds("two-0", "honest").then_some(()));
}

// CI has this in `the_key_digest_ignores_compaction_and_memory_but_no_visible_change`,
// `every_replica_shows_one_history_after_an_old_copy_returns` and
// `an_open_transaction_below_the_log_start_raises_no_false_alarm`.
#[test]
#[ignore = "tests/tier long"]
fn soak_compaction_retention_and_transactions_raise_no_false_alarm() {
    let often = ["--set=log.cleaner.backoff.ms=10", "--set=log.retention.check.interval.ms=50"];
    let mut cluster = Cluster::start_with(3, &[FEW_PARTITIONS, LONG_SESSION, often[0], often[1]]);
    cluster.output("cluster config set purlin.audit.interval.ms=0");
    // Each node's cleaner keeps its own pace, and node 3 keeps all records.
    cluster.output("cluster config set log.cleaner.backoff.ms=700 --node 2");
    cluster.output("cluster config set log.cleaner.backoff.ms=3600000 --node 3");
    let eager = "cleanup.policy=compact delete.retention.ms=0 min.cleanable.dirty.ratio=0";
    create(&mut cluster, "keys", &[1, 2, 3], &format!("segment.bytes=400 {eager}"));
    create(&mut cluster, "short", &[2, 3, 1], "segment.bytes=400 retention.bytes=1000");
    let cluster = cluster;
    let seed = crate::seed::get(1);
    let count = |node: usize, name| metric(&cluster.nodes()[node].ready().admin, name).unwrap_or(0);

    let mut consistent = 0;
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let (mut chance, mut producer) =
                (Chance::new(seed), Transactional::start(&cluster, "id"));
            for round in 0..25 {
                let [plain, transactional] = [(); 2].map(|()| format!("key-{}", chance.below(12)));
                let value = (chance.below(3) > 0).then(|| round.to_string());
                producer.write(&cluster, "keys", &transactional, value.as_deref());
                write(&cluster, "keys", &plain, value.as_deref());
                send(&cluster, "short", record(now_ms(), &plain, Some("value")).build(), None);
                producer.end(&cluster, chance.below(3) > 0);
            }
        });
        let mut audit = || {
            for (topic, row) in verify(&cluster, "").1 {
                let is_calm = row["status"] == "consistent" || row["status"] == "incomplete";
                assert!(is_calm, "seed {seed}: {row}\n{}", cluster.logs());
                consistent += i32::from(topic == "keys" && row["status"] == "consistent");
            }
            consistent
        };
        // Each of the writer's own waits is bounded.
        while !writer.is_finished() {
            audit();
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
        eventually("five complete audits", || (audit() >= 5).then_some(()));
    });
    let removed = "purlin_compaction_records_removed_total";
    eventually("different states", || (count(0, removed) > count(2, removed)).then_some(()));
    wait_consistent(&cluster, "");
    // The replicas stay in their different states of compaction.
    cluster.output("topic alter keys --config cleanup.policy=delete");
    wait_consistent(&cluster, "keys");
    // Node 2 copies the compacted log, and then no replica is left that compacted it.
    for replicas in ["1,3", "1,2,3", "2,3"] {
        cluster.output(&format!("partition reassign keys --to {replicas}"));
    }
    wait_consistent(&cluster, "keys");
    for node in 0..3 {
        assert_eq!(count(node, "purlin_diverged_replicas_total"), 0, "{}", cluster.logs());
    }
    assert!(!cluster.logs().contains("replicas differ"), "{}", cluster.logs());
}

#[test]
#[ignore = "tests/tier long"]
fn an_open_transaction_below_the_log_start_raises_no_false_alarm() {
    let mut cluster = Cluster::start_with(3, &[FEW_PARTITIONS, LONG_SESSION]);
    let mut producer = Transactional::start(&cluster, "id");
    // The replicas that never saw the transaction are the minority, and then the majority.
    for (topic, replicas) in [("two", &[1, 2][..]), ("one", &[1])] {
        create(&mut cluster, topic, replicas, "");
        producer.write(&cluster, topic, "key", Some("open"));
        cluster.output(&format!("topic delete-records {topic} --before latest"));
        write(&cluster, topic, "key", Some("later"));
        cluster.output(&format!("partition reassign {topic} --to 1,2,3"));
    }
    wait_consistent(&cluster, "");
    producer.end(&cluster, false);
    wait_consistent(&cluster, "");
    assert!(!cluster.logs().contains("replicas differ"), "{}", cluster.logs());
}

#[test]
#[ignore = "tests/tier long"]
fn verify_needs_alter_on_the_cluster_and_reports_misuse() {
    let node = Node::init(&[
        "--set=authorizer.class.name=standard",
        "--set=allow.everyone.if.no.acl.found=true",
    ]);
    let run = |line| run(node.bootstrap(), line);
    assert_eq!(run("topic create orders -p 2").0, 0);
    let (code, text, _) = run("cluster verify orders -o json");
    let rows: Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(
        (code, &rows[1]["partition"], &rows[1]["status"]),
        (0, &json!(1), &json!("unreplicated"))
    );
    let (code, _, all) = run("cluster verify order");
    assert!(code == 1 && all.contains("did you mean 'orders'"), "{all}");
    assert_eq!(run("cluster verify --max-rate 1").0, 2);

    assert_eq!(run("acl add -u ANONYMOUS --operation describe --cluster").0, 0);
    for command in ["cluster verify", "partition acknowledge-loss --all"] {
        let (code, _, all) = run(command);
        assert!(code == 1 && all.contains("Alter on the cluster"), "{all}");
    }
}
