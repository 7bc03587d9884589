//! Waiting jobs that only the bucket has hold back no fresh ones.

use super::jobs::{DELAYS, HOUR_MS, Jobs, ORDERED, batch};
use super::waiting::next;
use crate::common::scratch;
use crate::common::share::{ACCEPT, offset_at, records_in};
use crate::common::wire::{Topic, eventually, now};
use purlin_base::protocol::records::Compression;
use purlin_base::types::TopicId;
use std::path::Path;

fn start(bucket: &Path) -> Jobs {
    let url = format!("file://{}", bucket.display());
    let settings = [("purlin.remote.url", &*url), ("purlin.remote.upload.interval.ms", "100")];
    let topic = [("remote.storage.enable", "true"), ("segment.bytes", "32768")];
    Jobs::start_with(1, &settings, &topic, &[ORDERED, DELAYS])
}

/// Adds a delayed job that starts a new segment, and leaves the jobs before it to the bucket.
fn evict(jobs: &mut Jobs) {
    let end = offset_at(&mut jobs.queue.client, &jobs.queue.topic, -1);
    // The leader would otherwise download the oldest job for its age, and have it cached.
    eventually(|| {
        jobs.queue.metric(jobs.admin(), "oldest_record_age_seconds").filter(|it| *it > 0.0)
    });
    let due = Some((now().0 + HOUR_MS).to_string());
    jobs.queue.produce(batch(Compression::None, [("filler", &[0; 25_000][..], due)]));
    jobs.cluster.output("topic alter jobs -c local.retention.bytes=1");
    eventually(|| (offset_at(&mut jobs.queue.client, &jobs.queue.topic, -4) >= end).then_some(()));
}

/// Changes the extension of the objects that have it.
fn rename_objects(dir: &Path, from: &str, to: &str) {
    for path in std::fs::read_dir(dir).into_iter().flatten().flatten().map(|it| it.path()) {
        if path.is_dir() {
            rename_objects(&path, from, to);
        } else if path.extension().is_some_and(|it| it == from) {
            std::fs::rename(&path, path.with_extension(to)).expect("renamed");
        }
    }
}

#[test]
#[ignore = "tests/tier long"]
fn fresh_jobs_pass_due_ones_that_the_bucket_does_not_serve() {
    let bucket = scratch("queue-bucket-");
    let mut jobs = start(bucket.path());
    jobs.add("first", b"job");
    // More than a fetch makes ready at once.
    jobs.add_delayed(1..=300, 0);
    jobs.add_delayed(["last"], HOUR_MS);
    let mut member = jobs.member(1);
    assert_eq!(member.fetch(1), [(0..1, 1)]);
    jobs.queue.expect_metric(jobs.admin(), "delayed_records", 1);
    evict(&mut jobs);
    rename_objects(bucket.path(), "data", "hidden");

    jobs.add("7", b"behind its key");
    jobs.add("fresh", b"job");
    assert_eq!(next(&mut member), [(304..305, 1)]);
    jobs.expect_finding("share_jobs_unreadable");
    jobs.expect_finding("group workers on jobs-0 (offset 1: ");
    // An error would end the worker in time.
    assert_eq!(member.poll(9), []);
    jobs.add("another", b"job");
    assert_eq!(next(&mut member), [(305..306, 1)]);

    rename_objects(bucket.path(), "hidden", "data");
    assert_eq!(member.fetch(500), [(1..301, 1)]);
    member.ack(1..301, ACCEPT);
    assert_eq!(next(&mut member), [(303..304, 1)]);
    jobs.expect_no_finding("share_jobs_unreadable");
}

#[test]
#[ignore = "tests/tier long"]
fn a_new_leader_knows_the_times_and_keys_of_waiting_jobs_without_the_bucket() {
    let bucket = scratch("queue-bucket-");
    let mut jobs = start(bucket.path());
    jobs.add_delayed(0..300, HOUR_MS);
    assert_eq!(jobs.member(1).poll(9), []);
    let state = Topic { name: "__share_group_state".into(), id: TopicId::ZERO };
    eventually(|| {
        let records = records_in(&jobs.queue.client.fetch(&state, 0).records?);
        // A page of the job index.
        records.into_iter().find_map(|(_, it)| it.key.filter(|key| key.starts_with(&[0, 104])))
    });
    evict(&mut jobs);
    rename_objects(bucket.path(), "data", "hidden");
    jobs.crash_and_restart();

    jobs.add("7", b"behind its key");
    jobs.add("fresh", b"job");
    assert_eq!(next(&mut jobs.member(1)), [(302..303, 1)]);
    jobs.queue.expect_metric(jobs.admin(), "delayed_records", 301);
    jobs.expect_no_finding("share_jobs_unreadable");
}
