//! Corrupt and missing files, with real processes.

use crate::cli::fed;
use crate::common::cluster::Cluster;
use crate::common::purlin;
use crate::common::shell::{Output, run};
use crate::common::wait::Wait;
use std::fs::{self, OpenOptions};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(90);

/// Writes each number as a record in a batch of its own.
fn produce(cluster: &Cluster, numbers: Range<u32>) {
    for number in numbers {
        let mut command = purlin();
        command.args(["produce", "t", "-b", &cluster.bootstrap()]);
        fed(command, format!("record-{number}\n").as_bytes());
    }
}

/// The offsets that a consumer reads. Each must hold the record of that number.
fn consume(cluster: &Cluster, from: &str) -> Result<Vec<u32>, String> {
    let text = cluster.command(&["consume", "t", "--offset", from, "-e", "-f", "%o %s\\n"])?;
    let offset = |line: &str| {
        let (offset, number) = line.split_once(" record-").expect("an offset and a record");
        assert_eq!(offset, number, "an offset was reused");
        offset.parse().expect("a number")
    };
    Ok(text.lines().map(offset).collect())
}

fn segment(cluster: &mut Cluster, id: i32) -> PathBuf {
    cluster.node(id).data().join("logs/t-0/00000000000000000000.log")
}

/// Where the batch of a record ends, if it is intact.
fn end_of(segment: &Path, number: u32) -> Option<u64> {
    let (bytes, value) = (fs::read(segment).ok()?, format!("record-{number}\0"));
    let at = bytes.windows(value.len()).position(|window| window == value.as_bytes())?;
    Some((at + value.len()) as u64)
}

/// A batch is acknowledged from the write-ahead log, and reaches its segment later.
fn wait_until_stored(segment: &Path, number: u32) {
    let deadline = Wait::up_to(LIMIT).every_ms(50).start();
    while end_of(segment, number).is_none() {
        deadline.pause(|| format!("record {number} is not in {}", segment.display()));
    }
}

fn zero_batch(segment: &Path, number: u32) {
    wait_until_stored(segment, number);
    let [from, upto] = [number - 1, number].map(|number| end_of(segment, number).expect("stored"));
    let file = OpenOptions::new().write(true).open(segment).expect("open");
    file.write_all_at(&vec![0; (upto - from) as usize], from).expect("write");
}

fn log_command(dir: &Path, words: &[&str], code: i32) -> Output {
    let output = run(purlin().arg("log").args(words).arg("--data-dir").arg(dir), LIMIT).unwrap();
    assert_eq!(output.code, code, "{words:?}: {}", output.all());
    output
}

#[test]
#[ignore = "tests/tier long"]
fn a_replica_that_is_removed_and_assigned_again_reports_no_loss() {
    let cluster = Cluster::start(2);
    cluster.create_topic("t", 1, 2, &[]);
    for _ in 0..3 {
        cluster.produce("t", "record\n");
        cluster.output("topic alter t -r 1");
        cluster.output("topic alter t -r 2");
    }
    assert!(!cluster.logs().contains("check the disk"), "{}", cluster.logs());
}

#[test]
fn a_single_replica_keeps_intact_batches_and_is_repaired_offline() {
    let mut cluster = Cluster::start(1);
    cluster.create_topic("t", 1, 1, &[]);
    produce(&cluster, 0..6);
    let (dir, segment) = (cluster.node(1).data().to_owned(), segment(&mut cluster, 1));
    wait_until_stored(&segment, 5);
    cluster.node(1).kill_nine();
    // As after a checkpoint. Replay would restore the batches.
    fs::remove_dir_all(dir.join("wal")).unwrap();
    zero_batch(&segment, 2);
    zero_batch(&segment, 5);
    cluster.restart(1);
    produce(&cluster, 6..7);
    assert_eq!(consume(&cluster, "3"), Ok(vec![3, 4, 6]));
    assert!(consume(&cluster, "0").is_err(), "a corrupt range is not skipped unasked");
    cluster.node(1).wait_for_code("records_unreadable");
    assert!(log_command(&dir, &["repair", "--apply"], 1).all().contains("in use"));

    cluster.node(1).terminate();
    let before = fs::read(&segment).unwrap();
    let found = log_command(&dir, &["verify", "-o", "jsonl"], 1).text();
    assert!(found.contains(r#""status":"corrupt","first_offset":2,"last_offset":2"#), "{found}");
    assert!(log_command(&dir, &["repair"], 0).all().contains("dry run"));
    log_command(&dir, &["verify", "--metadata"], 0);
    log_command(&dir, &["repair", "--apply", "--partition", "other-0"], 1);
    log_command(&dir.join("logs"), &["verify"], 1);
    assert_eq!(fs::read(&segment).unwrap(), before);
    log_command(&dir, &["repair", "--apply"], 0);
    log_command(&dir, &["verify"], 0);
    cluster.restart(1);
    assert_eq!(consume(&cluster, "0"), Ok(vec![0, 1, 3, 4, 6]));
    cluster.node(1).wait_for_no_code("records_unreadable");
}

// CI has this in `a_bad_block_that_the_scrub_finds_is_repaired_from_a_peer`,
// `replicas_with_different_holes_repair_each_other` and
// `a_repair_follows_a_throttle_that_is_set_for_the_cluster`.
#[test]
#[ignore = "tests/tier long"]
fn soak_the_scrub_finds_corruption_on_every_replica_and_peers_repair_it_online() {
    let mut cluster = Cluster::start(3);
    cluster.create_topic("t", 1, 3, &[]);
    produce(&cluster, 0..6);
    let corrupted =
        [(1, 1), (2, 3), (3, 5)].map(|(id, number)| (segment(&mut cluster, id), number));
    for (segment, number) in &corrupted {
        zero_batch(segment, *number);
    }
    let deadline = Wait::up_to(LIMIT).every_ms(100).start();
    while corrupted.iter().any(|(segment, number)| end_of(segment, *number).is_none()) {
        deadline.pause(|| format!("not repaired\n{}", cluster.logs()));
    }
    produce(&cluster, 6..7);
    assert_eq!(consume(&cluster, "0"), Ok((0..7).collect()));
    cluster.wait_healthy();
}

#[test]
#[ignore = "tests/tier long"]
fn a_repair_follows_a_throttle_that_is_set_for_the_cluster() {
    let mut cluster = Cluster::start(2);
    // Node 2 follows; a leader reports its corrupt ranges with another code.
    crate::audit::create(&mut cluster, "t", &[1, 2], "");
    produce(&cluster, 0..3);
    cluster.output("cluster config set follower.replication.throttled.rate=1");
    let segment = segment(&mut cluster, 2);
    zero_batch(&segment, 1);
    let deadline = Wait::up_to(LIMIT).every_ms(100).start();
    while !cluster.logs().contains("corrupt") {
        deadline.pause(|| format!("not found\n{}", cluster.logs()));
    }
    // The batch has over 70 bytes.
    std::thread::sleep(Duration::from_secs(4));
    assert_eq!(end_of(&segment, 1), None);
    cluster.node(2).wait_for_code("replica_corrupt");
    cluster.output("cluster config unset follower.replication.throttled.rate");
    wait_until_stored(&segment, 1);
    cluster.node(2).wait_for_no_code("replica_corrupt");
}

#[test]
#[ignore = "tests/tier long"]
fn a_deleted_directory_is_found_offline_and_its_loss_is_recorded() {
    let mut cluster = Cluster::start(1);
    cluster.create_topic("t", 1, 1, &[]);
    cluster.create_topic("deleted", 1, 1, &[]);
    cluster.produce("deleted", "record\n");
    produce(&cluster, 0..2);
    cluster.output("topic delete deleted");
    let dir = cluster.node(1).data().to_owned();
    cluster.node(1).terminate();
    log_command(&dir, &["verify"], 0);
    fs::remove_dir_all(dir.join("logs/t-0")).unwrap();
    let found = log_command(&dir, &["verify", "-o", "jsonl"], 1).text();
    assert!(
        found.contains(r#""first_offset":0,"last_offset":1,"detail":"the directory"#),
        "{found}"
    );
    log_command(&dir, &["repair", "--apply"], 0);
    log_command(&dir, &["verify"], 0);
    cluster.restart(1);
    produce(&cluster, 2..3);
    assert_eq!(consume(&cluster, "0"), Ok(vec![2]));
    cluster.wait_for_output(&["cluster", "health"], "lost records");
    cluster.node(1).wait_for_code("records_lost");
    fs::rename(dir.join("quarantine"), dir.join("acknowledged")).unwrap();
    cluster.wait_healthy();
}

/// Does what `records_unreadable` and `records_lost` advise.
#[test]
#[ignore = "tests/tier long"]
fn the_advice_for_a_range_that_no_replica_has_works() {
    let mut cluster = Cluster::start(3);
    cluster.create_topic("t", 1, 2, &[]);
    produce(&cluster, 0..3);
    let replicas = cluster.view().unwrap()[&("t".to_owned(), 0)].replicas.clone();
    for id in &replicas {
        zero_batch(&segment(&mut cluster, *id), 1);
    }
    for id in &replicas {
        cluster.node(*id).terminate();
        log_command(cluster.node(*id).data(), &["repair", "--apply"], 0);
        cluster.restart(*id);
        cluster.wait_in_sync(LIMIT);
    }
    assert_eq!(consume(&cluster, "0"), Ok(vec![0, 2]));
    for id in replicas {
        let dir = cluster.node(id).data();
        fs::rename(dir.join("quarantine"), dir.join("acknowledged")).unwrap();
    }
    cluster.wait_healthy();
}
