//! The write-ahead log and recovery checkpoints, with real processes.

use crate::common::cluster::Cluster;
use crate::common::purlin;
use crate::common::shell::run;
use crate::common::wait::Wait;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(90);
const SEGMENT: &str = "logs/t-0/00000000000000000000.log";

/// Writes four records, each with a flush of its own.
fn produce(cluster: &Cluster) -> String {
    let lines: Vec<_> = (0..4).map(|number| format!("record-{number}\n")).collect();
    lines.iter().for_each(|line| cluster.produce("t", line));
    lines.concat()
}

fn consume(cluster: &Cluster) -> String {
    cluster.output("consume t --offset 0 -e")
}

fn wal_files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir.join("wal")).expect("list");
    entries.map(|entry| entry.expect("list").path()).collect()
}

/// Kills a node, and drops its segment's unsynced bytes as a power loss would.
fn lose_power(cluster: &mut Cluster, id: i32) -> PathBuf {
    cluster.node(id).kill_nine();
    let dir = cluster.node(id).data().to_owned();
    fs::write(dir.join(SEGMENT), "").expect("truncate");
    dir
}

fn log_command(words: &[&str], path: &Path, code: i32) -> String {
    let output = run(purlin().arg("log").args(words).arg(path), LIMIT).expect("runs");
    assert_eq!(output.code, code, "{words:?}: {}", output.all());
    output.text()
}

/// No checkpoint empties the write-ahead log, however slow the machine is.
const NO_CHECKPOINTS: [&str; 2] = ["--set", "log.flush.offset.checkpoint.interval.ms=3600000"];

#[test]
fn records_come_back_from_the_write_ahead_log_and_a_clean_stop_empties_it() {
    let mut cluster = Cluster::start_with(1, &NO_CHECKPOINTS);
    cluster.create_topic("t", 1, 1, &[]);
    let records = produce(&cluster);
    let dir = lose_power(&mut cluster, 1);
    let verified = log_command(&["verify", "-o", "jsonl", "--data-dir"], &dir, 0);
    assert!(verified.contains(r#""first_offset":0,"last_offset":3"#), "{verified}");
    let dumped = log_command(&["dump"], &wal_files(&dir)[0], 0);
    assert!(dumped.contains("t-0") && dumped.contains("offsets 3..4"), "{dumped}");
    cluster.restart(1);
    assert_eq!(consume(&cluster), records);

    cluster.produce("t", "more\n");
    assert_eq!(wal_files(&dir).len(), 1);
    assert!(cluster.node(1).terminate().success());
    assert_eq!(wal_files(&dir), [] as [PathBuf; 0]);
}

#[test]
#[ignore = "tests/tier long"]
fn a_corrupt_write_ahead_log_is_reported_and_a_peer_repairs_the_records() {
    let mut cluster = Cluster::start_with(3, &NO_CHECKPOINTS);
    cluster.create_topic("t", 1, 3, &[]);
    let records = produce(&cluster);
    let dir = lose_power(&mut cluster, 3);
    let has = |bytes: &[u8]| bytes.windows(8).position(|window| window == b"record-1");
    let file = wal_files(&dir).remove(0);
    let mut bytes = fs::read(&file).expect("read");
    let at = has(&bytes).expect("logged");
    bytes[at] ^= 1;
    fs::write(&file, bytes).expect("write");
    let verified = log_command(&["verify", "-o", "jsonl", "--data-dir"], &dir, 1);
    assert!(verified.contains(r#""log":"wal","status":"corrupt""#), "{verified}");
    assert!(verified.contains(r#""corrupt","first_offset":1,"last_offset":1"#), "{verified}");

    cluster.restart(3);
    let deadline = Wait::up_to(LIMIT).every_ms(100).start();
    while has(&fs::read(dir.join(SEGMENT)).expect("read")).is_none() {
        deadline.pause(|| format!("not repaired\n{}", cluster.logs()));
    }
    cluster.wait_healthy();
    assert!(cluster.node(3).admin_get("/healthz").1.contains("wal_corrupt"));
    assert_eq!(consume(&cluster), records);
}

#[test]
#[ignore = "tests/tier long"]
fn a_checkpointed_log_is_not_read_again_after_a_kill() {
    const RECORDS: usize = 400;
    const RECORD_BYTES: usize = 100_000;
    let settings =
        ["log.flush.offset.checkpoint.interval.ms=200", "purlin.scrub.bytes.per.second=0"];
    let mut cluster = Cluster::start_with(1, &["--set", settings[0], "--set", settings[1]]);
    cluster.create_topic("t", 1, 1, &[]);
    cluster.produce("t", &("x".repeat(RECORD_BYTES) + "\n").repeat(RECORDS));
    let points = cluster.node(1).data().join("logs/recovery-point-offset-checkpoint");
    let deadline = Wait::up_to(LIMIT).every_ms(50).start();
    // Twice: the checkpoint that saw the last flush may have begun before the last append.
    for _ in 0..2 {
        let _ = fs::remove_file(&points);
        while !fs::read_to_string(&points)
            .is_ok_and(|text| text.contains(&format!("t 0 {RECORDS}")))
        {
            deadline.pause(|| format!("no checkpoint\n{}", cluster.logs()));
        }
    }
    cluster.node(1).kill_nine();
    cluster.restart(1);
    let io = fs::read_to_string(format!("/proc/{}/io", cluster.node(1).pid())).expect("read");
    let read = io.lines().find_map(|line| line.strip_prefix("rchar: ")?.parse::<usize>().ok());
    assert!(read.expect("rchar") < RECORDS * RECORD_BYTES / 2, "{io}");
    let last = cluster.output(&format!("consume t --offset {} -e", RECORDS - 1));
    assert_eq!(last.len(), RECORD_BYTES + 1);
}
