//! A delayed job is accounted for: without workers, without the group's config, and when it is removed.

use super::jobs::{DELAYS, HOUR_MS, Jobs, LETTERS, LONG_BACKOFF};
use super::waiting::next;
use crate::common::share::{ACCEPT, RELEASE};
use crate::common::{commands, scratch};

#[test]
fn delayed_jobs_count_as_delayed_without_workers() {
    let mut jobs = Jobs::start(1, &[], &[DELAYS]);
    jobs.add_delayed(0..1_000, 1_000 * HOUR_MS);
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
fn the_command_and_health_name_a_group_that_ignores_a_delay() {
    let (mut jobs, folder) = (Jobs::start(1, &[], &[]), scratch("delay-"));
    let (file, bootstrap) =
        (folder.path().join("job").display().to_string(), jobs.cluster.bootstrap());
    std::fs::write(&file, "job\n").expect("written");
    let warnings = |topic| {
        let words = ["produce", topic, &file, "--delay", "1h", "--create", "-q"];
        let output = commands::purlin_at(&bootstrap, &words).output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).expect("UTF-8")
    };
    // A time that has passed, as in a redriven job, is no cause for a warning.
    jobs.add_delayed(["past"], -1);
    let said = warnings("jobs");
    assert!(said.contains("group alter 'workers' -c purlin.share.delay.enable=true"), "{said}");
    Jobs::work(&mut jobs.member(1), 2, ACCEPT);
    jobs.expect_finding("share_delay_ignored");
    jobs.expect_finding("group workers on jobs-0 (offset 1)");
    for choice in ["false", "true"] {
        jobs.queue.configure(&[(DELAYS.0, choice)]);
        assert_eq!(warnings("jobs"), "");
        jobs.expect_no_finding("share_delay_ignored");
    }
    assert!(warnings("unread").contains("no share group reads topic 'unread'"));
    jobs.cluster.output("group alter unstarted -c purlin.share.delay.enable=true");
    assert_eq!(warnings("unread"), "");

    // In a backlog that is too long to be sampled.
    jobs.queue.fill(1, 11_000);
    jobs.cluster.output("group seek busy --share -t jobs --to 0");
    jobs.queue.group = "busy".into();
    Jobs::work(&mut jobs.member(1), 2, ACCEPT);
    jobs.expect_finding("group busy on jobs-0 (offset 1)");
}

#[test]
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
