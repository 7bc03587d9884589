//! A share group that meets corrupt records.

use super::{TIMEOUT, join, shown, take, wait_for_lag, write};
use crate::common::cluster::{Cluster, block_on};
use crate::common::purlin;
use crate::common::shell::run;
use crate::common::wait::Wait;
use purlin_base::protocol::records::BatchIter;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const STATE: &str = "__share_group_state";

fn start(nodes: u8) -> Cluster {
    let settings = [
        "--set=offsets.topic.num.partitions=1",
        "--set=share.coordinator.state.topic.num.partitions=1",
    ];
    let cluster = Cluster::start_with(nodes.into(), &settings);
    cluster.create_topic("jobs", 1, nodes.into(), &[]);
    let enabled = [("errors.deadletterqueue.group.enable", "true")];
    cluster.create_topic("dlq.jobs", 1, nodes.into(), &enabled);
    cluster.output(
        "group alter jobs -c share.auto.offset.reset=earliest \
         -c errors.deadletterqueue.topic.name=dlq.jobs \
         -c errors.deadletterqueue.copy.record.enable=true",
    );
    cluster
}

/// Writes each job in a batch of its own.
async fn write_jobs(cluster: &Cluster, jobs: &str) {
    for job in jobs.split(' ') {
        write(cluster, "jobs", &[job]).await;
    }
}

fn segment(cluster: &mut Cluster, id: i32, topic: &str) -> PathBuf {
    cluster.node(id).data().join(format!("logs/{topic}-0/00000000000000000000.log"))
}

/// Changes the last byte of each batch whose number is chosen.
fn corrupt(segment: &Path, is_chosen: impl Fn(i32) -> bool) {
    let intact = fs::read(segment).expect("a segment");
    let (mut bytes, mut end) = (intact.clone(), 0);
    for (number, (_, batch)) in (0..).zip(BatchIter::new(&intact).map_while(Result::ok)) {
        end += batch.len();
        bytes[end - 1] ^= u8::from(is_chosen(number));
    }
    assert_ne!(bytes, intact, "{} has too few batches", segment.display());
    fs::write(segment, bytes).expect("written");
}

fn dead_letters(cluster: &Cluster) -> String {
    cluster.output("consume dlq.jobs --from-beginning -e").replace('\n', " ")
}

#[test]
#[ignore = "tests/tier long"]
fn a_group_works_through_corrupt_jobs_state_and_dead_letters_while_peers_repair_them() {
    let mut cluster = start(3);
    block_on(async {
        write_jobs(&cluster, "a b c d e f g h i").await;
        let mut member = join(&cluster, "jobs").await;
        let records = take(&mut member, 9).await;
        // Job a stays open, so that only the state's updates say which jobs are finished.
        for (record, is_good) in records[1..].iter().zip([true, false].into_iter().cycle()) {
            if is_good {
                member.accept(record);
            } else {
                member.reject(record);
            }
            member.commit().await.into_result().expect("confirmed");
            // Each letter gets a batch of its own.
            if !is_good {
                let letters = record.offset.0 / 2;
                cluster.output(&format!("consume dlq.jobs --from-beginning -n {letters}"));
            }
        }
        member.close().await.into_result().expect("closed");
        write_jobs(&cluster, "j k l m").await;
    });
    wait_for_lag(&cluster, "jobs", 5);
    cluster.wait_in_sync(TIMEOUT);

    // Whoever leads has lost a third of each log.
    let (ids, mut intact) = (cluster.ids(), Vec::new());
    for id in &ids {
        cluster.node(*id).terminate();
    }
    for topic in ["jobs", STATE, "dlq.jobs"] {
        let paths: Vec<_> = ids.iter().map(|id| segment(&mut cluster, *id, topic)).collect();
        // The first node to stop may lack a committed record, and the last may have one that is not.
        let read = |path| fs::read(path).expect("a segment");
        let mut files: Vec<_> = paths.iter().map(read).collect();
        files.sort_by_key(Vec::len);
        for (id, path) in ids.iter().zip(paths) {
            corrupt(&path, |number| number % 3 == id % 3);
            intact.push((path, files[1].clone()));
        }
    }
    cluster.restart_all();

    block_on(async {
        let mut member = join(&cluster, "jobs").await;
        let mut records = take(&mut member, 5).await;
        records.sort_by_key(|record| record.offset);
        assert_eq!(shown(&records), ["a/2", "j/1", "k/1", "l/1", "m/1"]);
        member.reject(&records[0]);
        records[1..].iter().for_each(|record| member.accept(record));
        member.close().await.into_result().expect("confirmed");
    });
    wait_for_lag(&cluster, "jobs", 0);
    assert_eq!(cluster.json("group redrive jobs")[0]["sent"], 5);
    assert_eq!(dead_letters(&cluster).trim(), "c e g i a");
    block_on(async {
        let mut member = join(&cluster, "jobs").await;
        assert_eq!(shown(&take(&mut member, 5).await), ["c/1", "e/1", "g/1", "i/1", "a/1"]);
    });

    let deadline = Wait::up_to(TIMEOUT).every_ms(100).start();
    for (path, bytes) in intact {
        while !fs::read(&path).is_ok_and(|now| now.starts_with(&bytes)) {
            deadline.pause(|| format!("{} is not repaired", path.display()));
        }
    }
    cluster.assert_alive();
}

#[test]
#[ignore = "tests/tier long"]
fn a_job_that_no_replica_has_is_skipped_only_after_an_offline_repair() {
    let mut cluster = start(1);
    block_on(write_jobs(&cluster, "a b c"));
    cluster.node(1).terminate();
    corrupt(&segment(&mut cluster, 1, "jobs"), |number| number == 1);
    cluster.restart(1);
    block_on(async {
        let mut member = join(&cluster, "jobs").await;
        let records = take(&mut member, 1).await;
        assert_eq!(shown(&records), ["a/1"]);
        member.accept(&records[0]);
        member.commit().await.into_result().expect("confirmed");
        let begun = Instant::now();
        while begun.elapsed() < Duration::from_secs(2) {
            let polled = member.poll(Duration::from_millis(200)).await;
            assert_eq!(shown(&polled.unwrap_or_default()), [""; 0]);
        }
    });
    wait_for_lag(&cluster, "jobs", 2);
    cluster.wait_for_output(&["cluster", "health"], "jobs-0");

    cluster.node(1).terminate();
    let mut repair = purlin();
    repair.args(["log", "repair", "--apply", "--data-dir"]).arg(cluster.node(1).data());
    let output = run(&mut repair, TIMEOUT).expect("it runs");
    assert_eq!(output.code, 0, "{}", output.all());
    cluster.restart(1);
    block_on(async {
        let mut member = join(&cluster, "jobs").await;
        let records = take(&mut member, 1).await;
        assert_eq!(shown(&records), ["c/1"]);
        member.accept(&records[0]);
        member.close().await.into_result().expect("confirmed");
    });
    wait_for_lag(&cluster, "jobs", 0);
    assert_eq!(dead_letters(&cluster), "");
}
