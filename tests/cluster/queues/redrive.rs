//! A dead letter is written whatever its size, and goes back once if its topic should have it.

use super::jobs::{Jobs, LETTERS, batch, noise};
use crate::common::cluster::block_on;
use crate::common::load::native;
use crate::common::mirror::Pair;
use crate::common::share::offset_at;
use crate::common::wire::eventually;
use crate::common::{Node, commands};
use bytes::Bytes;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::records::Compression;
use purlin_client_core::redrive::{DeadLetters, Options};
use purlin_client_core::{ProducerRecord, TransactionOptions, TransactionalProducer};
use serde_json::Value;
use std::process::Stdio;
use std::time::Instant;

fn redrive(jobs: &Jobs, flags: &str) -> Value {
    super::redrive_rows(&jobs.cluster, &format!("workers {flags}"))[0].clone()
}

/// Writes a record in a transaction.
async fn begin(jobs: &Jobs) -> TransactionalProducer {
    let cluster = native::connect(&jobs.cluster.bootstrap(), super::TIMEOUT).await;
    let mut producer = TransactionalProducer::init(cluster, TransactionOptions::new("t"))
        .await
        .expect("a producer");
    producer.begin().await.expect("begun");
    let sent = producer
        .send(ProducerRecord {
            key: Some("t".into()),
            ..ProducerRecord::new("jobs".into(), "aborted")
        })
        .await;
    sent.expect("sent").wait().await.expect("written");
    producer
}

/// The same, and aborts that or leaves it open.
fn transact(jobs: &Jobs, aborts: bool) {
    block_on(async {
        let mut producer = begin(jobs).await;
        if aborts {
            producer.abort().await.expect("aborted");
        }
    });
}

#[test]
#[ignore = "tests/tier long"]
fn an_open_transaction_hides_neither_a_tombstone_nor_a_valid_job() {
    let mut jobs = Jobs::start(1, &[("cleanup.policy", "compact")], &LETTERS);
    jobs.add("deleted", b"old");
    transact(&jobs, false);
    jobs.add("valid", b"job");
    jobs.reject(3);
    jobs.add("deleted", b"");
    redrive(&jobs, "--discard-skipped");
    assert_eq!(Vec::from_iter(jobs.records(4).into_iter().filter_map(|it| it.key)), ["valid"]);
    assert_eq!(redrive(&jobs, "")["uncommitted"], 1);
}

#[test]
#[ignore = "tests/tier long"]
fn the_broker_names_invalid_records_and_a_recreated_compacted_topic_needs_force() {
    let mut jobs = Jobs::start(1, &[], &LETTERS);
    jobs.queue.produce(crate::common::share::keyed(Compression::None, &["a", "", "b", "", "c"]));
    jobs.reject(5);
    jobs.cluster.output("topic delete jobs");
    jobs.cluster.create_topic("jobs", 1, 1, &[("cleanup.policy", "compact")]);
    jobs.cluster.output("group seek workers --to earliest --topic jobs");
    assert_eq!(redrive(&jobs, "")["superseded"], 5);
    assert_eq!(redrive(&jobs, "--force --discard-skipped")["refused"], 2);
    assert_eq!(jobs.cluster.output("consume jobs -e -q -f %k"), "abc");
}

#[test]
#[ignore = "tests/tier long"]
fn letters_around_a_refused_one_go_back_once_at_either_isolation_level() {
    let mut jobs = Jobs::start(1, &[], &LETTERS);
    for at in 0..52 {
        jobs.add(&at.to_string(), &noise(if at == 50 { 300_000 } else { 9 }));
    }
    jobs.reject(52);
    jobs.cluster.output("topic alter jobs -c max.message.bytes=100000");
    assert_eq!(redrive(&jobs, "--dry-run")["refused"], 1);
    for _ in 0..3 {
        let said = jobs.cluster.command(&["group", "redrive", "workers"]).expect_err("a refusal");
        assert!(said.contains("max.message.bytes"), "{said}");
    }
    assert_eq!(jobs.records(52).len(), 51);
    jobs.cluster.output("topic alter jobs -c max.message.bytes=1000000");
    assert_eq!(redrive(&jobs, "")["sent"], 1);
    let keys = (0..52).chain(0..50).chain([51, 50]).map(|key| key.to_string() + ",");
    assert_eq!(jobs.cluster.output("consume jobs -e -q -f %k,"), String::from_iter(keys));
    assert_eq!(redrive(&jobs, ""), Value::Null);
}

// CI has this in `a_redrive_repeats_a_job_without_any_one_of_its_defences` and
// `an_interrupted_batch_counts_once_whether_it_arrives_before_the_next_run_or_after`.
#[test]
#[ignore = "tests/tier long"]
fn soak_killed_and_concurrent_runs_send_each_letter_once() {
    let mut jobs = Jobs::start(1, &[], &LETTERS[..1]);
    let keys = Vec::from_iter((0..3_000).map(|key| key.to_string()));
    jobs.queue.produce(batch(Compression::Lz4, keys.iter().map(|key| (&**key, &b"job"[..], None))));
    jobs.reject(3_000);
    for step in 0..6 {
        let mut command =
            commands::purlin_at(&jobs.cluster.bootstrap(), &["group", "redrive", "workers"]);
        command.stdout(Stdio::null()).stderr(Stdio::null());
        let mut runs = [(); 2].map(|()| command.spawn().expect("started"));
        eventually(|| {
            let are_over = runs.iter_mut().all(|run| run.try_wait().expect("a status").is_some());
            (are_over
                || offset_at(&mut jobs.queue.client, &jobs.queue.topic, -1) > 3_000 + 400 * step)
                .then_some(())
        });
        for mut run in runs {
            run.kill().and_then(|()| run.wait()).expect("ended");
        }
    }
    redrive(&jobs, "");
    assert!(jobs.records(3_000).into_iter().filter_map(|it| it.key).eq(keys));
}

fn announce(jobs: &Jobs, end: i64, letters: &str) -> impl Fn(usize) -> Bytes + use<> {
    crate::common::redrive::announce(&jobs.cluster.bootstrap(), "workers", "jobs", end, letters)
}

// CI has this in `a_redrive_repeats_a_job_without_any_one_of_its_defences` and
// `a_late_batch_that_was_skipped_whole_is_fenced`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_late_batch_repeats_no_letter_of_a_run_that_skipped_some_of_it() {
    let mut jobs = Jobs::start(1, &[], &LETTERS);
    transact(&jobs, true);
    jobs.add("valid", b"job");
    jobs.reject(2);
    // Of a run with --force.
    let batch_of = announce(&jobs, 3, "0 1");
    let row = redrive(&jobs, "");
    assert_eq!([&row["sent"], &row["uncommitted"]], [1, 1]);
    let late = jobs.queue.client.produce(&jobs.queue.topic, batch_of(2));
    assert_eq!(late.error_code, ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(redrive(&jobs, "--force")["sent"], 1);
    assert_eq!(Vec::from_iter(jobs.records(3).into_iter().filter_map(|it| it.key)), ["valid", "t"]);
}

// CI has this in `a_redrive_repeats_a_job_without_any_one_of_its_defences` and
// `an_interrupted_batch_counts_once_whether_it_arrives_before_the_next_run_or_after`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_late_batch_that_beats_its_shorter_version_counts_whole() {
    let mut jobs = Jobs::start(1, &[], &LETTERS);
    transact(&jobs, true);
    jobs.add("valid", b"job");
    jobs.reject(2);
    let batch_of = announce(&jobs, 3, "1, 0");
    jobs.queue.produce(batch_of(2));
    assert_eq!((redrive(&jobs, "--force"), jobs.records(3).len()), (Value::Null, 2));
}

#[test]
#[ignore = "tests/tier long"]
fn a_late_batch_that_was_skipped_whole_is_fenced() {
    let mut jobs = Jobs::start(1, &[("cleanup.policy", "compact")], &LETTERS);
    jobs.add("k", b"old");
    jobs.reject(1);
    let batch_of = announce(&jobs, 1, "0");
    jobs.add("k", b"new");
    assert_eq!(redrive(&jobs, "")["superseded"], 1);
    jobs.cluster.output("topic alter jobs -c cleanup.policy=delete");
    let late = jobs.queue.client.produce(&jobs.queue.topic, batch_of(1));
    assert_eq!(late.error_code, ErrorCode::InvalidProducerEpoch);
    assert_eq!(redrive(&jobs, "--force")["sent"], 1);
    assert_eq!(jobs.cluster.output("consume jobs -e -q"), "old\nnew\nold\n");
}

/// An empty cluster `b`, for copies of `jobs` in cluster `a`.
fn standby(jobs: &Jobs) -> (Pair, Node) {
    let node = Node::init(&[
        "--set=offsets.topic.num.partitions=1",
        "--set=transaction.state.log.num.partitions=1",
        "--set=share.coordinator.state.topic.num.partitions=1",
        "--set=group.share.record.lock.duration.ms=60000",
    ]);
    (Pair::new(&jobs.cluster.bootstrap(), node.bootstrap(), "jobs"), node)
}

const RESTORE: &str = "a cluster backup saved; b cluster restore saved";

#[test]
#[ignore = "tests/tier long"]
fn a_copy_of_the_cluster_sends_an_interrupted_batch_only_if_it_lacks_it() {
    let mut jobs = Jobs::start(1, &[], &LETTERS);
    jobs.add("k", b"job");
    jobs.reject(1);
    let batch_of = announce(&jobs, 1, "0");
    let promote = "mirror --topic dlq.jobs; m promote";
    for (copy, has_arrived) in [(RESTORE, false), (RESTORE, true), (promote, true)] {
        if has_arrived {
            jobs.queue.produce(batch_of(1));
        }
        let (pair, _node) = standby(&jobs);
        pair.run(&format!(r"{copy}; b group redrive workers; is '0 1' values b -f '%o\n'"));
    }
}

#[test]
#[ignore = "tests/tier long"]
fn the_old_source_does_not_rewind_a_promoted_redrive() {
    let mut jobs = Jobs::start(1, &[], &LETTERS);
    transact(&jobs, true);
    jobs.reject(1);
    assert_eq!(redrive(&jobs, "")["uncommitted"], 1);
    let (pair, _node) = standby(&jobs);
    pair.run(
        "a group seek clock -t jobs --to 0; mirror --topic dlq.jobs; m promote; b group redrive workers --force
        for at in 1 2; do a group seek clock -t jobs --to $at; soon is $at position b clock; done
        b group redrive workers --force; is aborted values b",
    );
}

#[test]
#[ignore = "tests/tier long"]
fn a_run_at_the_source_does_not_count_once_one_topic_has_failed_over() {
    let mut jobs = Jobs::start(1, &[], &LETTERS);
    jobs.add("k", b"job");
    jobs.reject(1);
    let (pair, _node) = standby(&jobs);
    pair.run(
        "a topic create other -p 1; seq 2 | a produce other -q
        a group seek both --share -t other --to 0; a group seek both --share -t jobs --to 1
        echo job | a produce dlq.jobs -q -H__dlq.errors.{group=both,topic=jobs,partition=0,offset=0}
        mirror --topic dlq.jobs --topic other; soon is '1 0' position b both; m failover -y -t jobs
        a group redrive both --from dlq.jobs
        for at in 1 2; do a group seek clock -t other --to $at; soon is $at position b clock; done
        b group redrive both --from dlq.jobs; is 'job job' values b",
    );
}

#[test]
#[ignore = "tests/tier long"]
fn a_redrive_follows_backwards_too_and_is_promoted_with_its_queue() {
    let mut jobs = Jobs::start(1, &[], &LETTERS);
    transact(&jobs, true);
    jobs.reject(1);
    redrive(&jobs, "--discard-skipped");
    let (pair, _node) = standby(&jobs);
    pair.run(
        "letters() { b group redrive workers --dry-run -o json; }
        mirror --topic dlq.jobs; soon is '[]' letters
        a group delete purlin-redrive-workers; a group redrive workers; soon says uncommitted letters
        a group redrive workers --force; m promote -t jobs; b group redrive workers --force; is aborted values b",
    );
}

// CI has this in `a_redrive_repeats_a_job_without_any_one_of_its_defences` and
// `a_copy_of_the_cluster_sends_an_interrupted_batch_only_if_it_lacks_it`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_backup_during_a_run_repeats_no_letter() {
    let mut jobs = Jobs::start(1, &[], &LETTERS[..1]);
    jobs.queue.fill(60, 100);
    jobs.reject(6_000);
    let (pair, _node) = standby(&jobs);
    pair.run(&format!(
        r"a group redrive workers & a consume jobs --offset 6000 -p 0 -n 1 -q; {RESTORE}; wait $!
        b group redrive workers; values b -f '%o\n' | is 12000 wc -l"
    ));
}

#[test]
#[ignore = "tests/tier long"]
fn runs_without_time_get_past_the_letters_that_they_skip() {
    let mut jobs = Jobs::start(1, &[], &LETTERS[..1]);
    jobs.queue.fill(4, 100);
    jobs.reject(400);
    jobs.queue.delete_records(399);
    let totals = block_on(async {
        let cluster = native::connect(&jobs.cluster.bootstrap(), super::TIMEOUT).await;
        let letters = DeadLetters::open(cluster, "workers", None).await.unwrap().unwrap();
        let (mut from, mut totals) = (None, Vec::new());
        while totals.is_empty() || (from.is_some() && totals.len() < 9) {
            let options = Options { deadline: Some(Instant::now()), from, ..Options::default() };
            let report = letters.redrive(options, &|_| ()).await.unwrap();
            totals.push([report.total(|row| row.missing), report.total(|row| row.sent)]);
            from = report.rest;
        }
        totals
    });
    assert_eq!(totals, [[180, 0], [180, 0], [39, 0], [0, 1]]);
    let row = redrive(&jobs, "");
    assert_eq!([&row["missing"], &row["sent"]], [399, 0]);
}

#[test]
#[ignore = "tests/tier long"]
fn a_record_goes_back_once_its_transaction_has_committed() {
    let mut jobs = Jobs::start(1, &[], &LETTERS);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let mut producer = runtime.block_on(begin(&jobs));
    jobs.reject(1);
    assert_eq!(redrive(&jobs, "--discard-skipped")["uncommitted"], 1);
    runtime.block_on(producer.commit()).expect("committed");
    eventually(|| (redrive(&jobs, "")["sent"] == 1).then_some(()));
}

#[test]
#[ignore = "tests/tier long"]
fn an_interrupted_batch_counts_once_whether_it_arrives_before_the_next_run_or_after() {
    let mut jobs = Jobs::start(1, &[], &LETTERS);
    jobs.add("k", b"job");
    jobs.reject(1);
    for (end, is_late) in [(1, false), (2, true)] {
        let batch_of = announce(&jobs, end, "0");
        if is_late {
            assert_eq!(redrive(&jobs, "")["sent"], 1);
        }
        jobs.queue.produce(batch_of(1));
        assert_eq!((redrive(&jobs, ""), jobs.records(end).len()), (Value::Null, 1));
        jobs.cluster.output("group delete purlin-redrive-workers");
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_letter_that_was_skipped_for_a_recreated_topic_goes_back_later() {
    let mut jobs = Jobs::start(1, &[], &LETTERS);
    jobs.add("k", b"old");
    jobs.reject(1);
    jobs.cluster.output("topic delete jobs");
    jobs.cluster.create_topic("jobs", 1, 1, &[]);
    assert_eq!(redrive(&jobs, ""), Value::Null);
    jobs.cluster.output("group seek workers --to earliest --topic jobs");
    assert_eq!(redrive(&jobs, "")["sent"], 1);
    assert_eq!(jobs.cluster.output("consume jobs -e -q"), "old\n");
}

#[test]
#[ignore = "tests/tier long"]
fn a_letter_names_a_job_of_a_restored_topic_but_not_of_a_recreated_one() {
    let mut jobs = Jobs::start(1, &[], &LETTERS[..1]);
    jobs.add("k", b"job");
    jobs.reject(1);
    let (pair, _node) = standby(&jobs);
    pair.run(&format!(
        "{RESTORE}; b group redrive workers; is 'job job' values b
        a topic delete jobs; a topic create jobs -p 1; echo unrelated | a produce jobs -q --timestamp -1h
        a group seek workers --to earliest --topic jobs"
    ));
    let row = redrive(&jobs, "--force");
    assert_eq!([&row["sent"], &row["missing"]], [0, 1]);
}

#[test]
#[ignore = "tests/tier long"]
fn a_letter_from_before_a_restore_names_its_job_on_a_mirror_too() {
    let mut jobs = Jobs::start(1, &[], &LETTERS[..1]);
    jobs.add("k", b"job");
    jobs.reject(1);
    let ((pair, restored), (_, copy)) = (standby(&jobs), standby(&jobs));
    pair.run(RESTORE);
    Pair::new(restored.bootstrap(), copy.bootstrap(), "jobs")
        .run("mirror --topic dlq.jobs; m promote; b group redrive workers; is 'job job' values b");
}

#[test]
#[ignore = "tests/tier long"]
fn an_aborted_record_goes_back_only_by_force_even_after_retention() {
    let mut jobs = Jobs::start(1, &[], &LETTERS);
    transact(&jobs, true);
    jobs.reject(1);
    for start in [0, 1] {
        jobs.queue.delete_records(start);
        let row = redrive(&jobs, "");
        assert_eq!([&row["sent"], &row["uncommitted"]], [0, 1]);
    }
    assert_eq!(redrive(&jobs, "--force")["sent"], 1);
    assert_eq!(jobs.cluster.output("consume jobs -e -q"), "aborted\n");
}

#[test]
#[ignore = "tests/tier long"]
fn a_key_that_was_deleted_or_replaced_does_not_return() {
    let mut jobs = Jobs::start(1, &[("cleanup.policy", "compact")], &LETTERS);
    for key in ["deleted", "replaced", "kept"] {
        jobs.add(key, b"old");
    }
    jobs.reject(3);
    jobs.add("deleted", b"");
    jobs.add("replaced", b"new");
    redrive(&jobs, "");
    assert_eq!(Vec::from_iter(jobs.records(5).into_iter().filter_map(|it| it.key)), ["kept"]);
    assert_eq!(redrive(&jobs, "--discard-skipped")["superseded"], 2);
    assert_eq!(redrive(&jobs, "--force"), Value::Null);
}

#[test]
#[ignore = "tests/tier long"]
fn a_job_that_is_too_large_for_a_letter_gets_one_and_goes_back_whole() {
    let mut jobs = Jobs::start(1, &[], &LETTERS);
    let values = [vec![b'x'; 1_500_000], noise(1_048_450)];
    jobs.queue.produce(batch(Compression::Zstd, [("k", &*values[0], None)]));
    jobs.add("k", &values[1]);
    jobs.reject(2);
    let letters = jobs.cluster.output("consume dlq.jobs -e -q -o jsonl");
    let shapes =
        letters.lines().map(|it| (it.len() > 1_500_000, it.contains("omitted: too large")));
    assert_eq!(Vec::from_iter(shapes), [(true, false), (false, true)]);
    assert_eq!(redrive(&jobs, "")["sent"], 2);
    assert!(jobs.records(2).into_iter().filter_map(|it| it.value).eq(values));
}
