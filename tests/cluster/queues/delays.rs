//! A delayed job is accounted for: without workers, without the group's config, and when it is removed.

use super::jobs::{DELAYS, HOUR_MS, Jobs, LETTERS, LONG_BACKOFF, ORDERED, batch};
use super::waiting::next;
use crate::common::share::{ACCEPT, RELEASE};
use crate::common::wire::now;
use crate::common::{commands, scratch};
use purlin_base::protocol::records::Compression;

#[test]
#[ignore = "tests/tier long"]
fn delayed_jobs_count_as_delayed_without_workers() {
    let mut jobs = Jobs::start(1, &[("retention.ms", "-1")], &[DELAYS]);
    jobs.add_delayed(0..1_000, 1_000 * HOUR_MS);
    jobs.cluster.output("topic alter jobs -d retention.ms --yes");
    assert_eq!(jobs.member(1).poll(9), []);
    jobs.expect_finding("delayed beyond retention.ms");
    jobs.crash_and_restart();
    jobs.queue.expect_metric(jobs.admin(), "delayed_records", 1_000);
    jobs.expect_finding("delayed beyond retention.ms");
    jobs.add("due", b"job");
    jobs.add_delayed(0..5, HOUR_MS);
    jobs.queue.expect_metric(jobs.admin(), "delayed_records", 1_005);
}

#[test]
fn a_group_without_configs_waits_for_a_delayed_job() {
    let (mut jobs, folder) = (Jobs::start(1, &[], &[]), scratch("delay-"));
    let file = folder.path().join("job").display().to_string();
    std::fs::write(&file, "job\n").expect("written");
    jobs.add("before", b"job");
    Jobs::work(&mut jobs.member(1), 1, ACCEPT);
    let words = ["produce", "jobs", &file, "--delay", "10m", "-z", "zstd", "-q"];
    let output = commands::finish(&mut commands::purlin_at(&jobs.cluster.bootstrap(), &words));
    assert!(output.success && output.all().trim().is_empty(), "{}", output.all());
    jobs.add("after", b"job");
    let mut member = jobs.member(1);
    assert_eq!(member.poll(9), [(2..3, 1)]);
    member.ack(2..3, ACCEPT);
    jobs.crash_and_restart();
    jobs.add_delayed(["soon"], 1_000);
    assert_eq!(next(&mut jobs.member(1)), [(3..4, 1)]);
    jobs.queue.expect_metric(jobs.admin(), "delayed_records", 1);

    let offsets = |group: &str, count: usize| {
        let line = format!("consume jobs --share {group} --from-beginning -n {count} -q -f %o,");
        jobs.cluster.output(&line)
    };
    assert_eq!(offsets("new", 3), "0,2,3,");
    jobs.cluster.output(&format!("group alter ordered -c {}={}", ORDERED.0, ORDERED.1));
    assert_eq!(offsets("ordered", 3), "0,2,3,");
    jobs.cluster.output(&format!("group alter impatient -c {}=false", DELAYS.0));
    assert_eq!(offsets("impatient", 4), "0,1,2,3,");
}

#[test]
#[ignore = "tests/tier long"]
fn a_first_delayed_job_is_found_within_a_batch_and_without_workers() {
    let mut jobs = Jobs::start(1, &[], &[]);
    let due = Some((now().0 + HOUR_MS).to_string());
    let records = [("a", &b"job"[..], None), ("b", b"job", due), ("c", b"job", None)];
    jobs.queue.produce(batch(Compression::Lz4, records));
    jobs.queue.expect_metric(jobs.admin(), "delayed_records", 1);
    assert_eq!(next(&mut jobs.member(1)), [(0..1, 1), (2..3, 1)]);
}

#[test]
#[ignore = "tests/tier long"]
fn a_waiting_job_that_compaction_or_retention_removes_gets_a_letter_and_is_counted() {
    let mut jobs = Jobs::start(1, &[], &[DELAYS, LONG_BACKOFF, LETTERS[0], LETTERS[1]]);
    jobs.add("done", b"job");
    jobs.add("failed", b"job");
    jobs.add_delayed(["done", "replaced", "replaced"], HOUR_MS);
    let mut member = jobs.member(1);
    Jobs::work(&mut member, 1, ACCEPT);
    Jobs::work(&mut member, 1, RELEASE);
    assert_eq!(member.poll(9), []);
    jobs.cluster.output("topic alter jobs -c cleanup.policy=compact -c max.compaction.lag.ms=100");
    jobs.queue.expect_metric(jobs.admin(), "expired_records_total", 1);
    jobs.queue.expect_progress(1, 3);

    // The other letters wait through a crash. A job that its worker completes needs none.
    jobs.add("running", b"job");
    assert_eq!(next(&mut member), [(5..6, 1)]);
    jobs.cluster.output("topic alter dlq.jobs -c errors.deadletterqueue.group.enable=false");
    jobs.cluster.output("topic alter jobs -c cleanup.policy=delete -c retention.ms=1");
    jobs.queue.expect_metric(jobs.admin(), "expired_records_total", 4);
    member.ack(5..6, ACCEPT);
    jobs.crash_and_restart();
    jobs.cluster.output("topic alter dlq.jobs -c errors.deadletterqueue.group.enable=true");
    assert_eq!(jobs.member(1).poll(9), []);
    jobs.expect_finding("group workers on jobs-0 (4)");
    jobs.queue.expect_metric(jobs.admin(), "backlog_records", 0);
    let letters = jobs.cluster.output("consume dlq.jobs -e -q -f %h\\n");
    assert_eq!(letters.lines().count(), 4, "{letters}");
    for (letter, offset) in letters.lines().zip([3, 1, 2, 4]) {
        assert!(
            letter.contains(&format!("offset={offset}")) && letter.contains("Offset removed"),
            "{letter}"
        );
    }
}
