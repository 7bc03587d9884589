//! Jobs that wait for their time, their retry, their key or their letter hold back no others.

use super::jobs::{DELAYS, HOUR_MS, Jobs, LONG_BACKOFF, ORDERED, batch, noise};
use super::{join, shown, take, write_to};
use crate::common::cluster::{Cluster, block_on};
use crate::common::share::{
    ACCEPT, Got, Member, OK, REJECT, RELEASE, acks, got, keyed, records_in, row_of,
};
use crate::common::wire::{eventually, now};
use purlin_base::protocol::records::{BatchBuilder, BatchHeader, Compression};
use purlin_base::types::TimestampMs;

/// The next records, through a change of leader.
pub(super) fn next(member: &mut Member) -> Got {
    eventually(|| {
        let request = member.fetch_request(9, 100);
        let response = member.call(&request);
        (!row_of(&response).acquired_records.is_empty()).then(|| got(&response))
    })
}

#[test]
#[ignore = "tests/tier long"]
fn key_order_outlasts_the_removal_of_a_follower_a_planned_move_and_a_restart() {
    let mut jobs = Jobs::start(3, &[], &[ORDERED]);
    let add = |jobs: &Jobs, node, keys: &[&str]| {
        let batch = keyed(Compression::None, keys);
        eventually(|| {
            (jobs.client(node).produce(&jobs.queue.topic, batch.clone()).error_code == OK)
                .then_some(())
        });
    };
    // Another worker gets only a new job without a key.
    let expect_held = |jobs: &Jobs, node, offset| {
        add(jobs, node, &[""]);
        let mut other = jobs.member(node);
        assert_eq!(next(&mut other), [(offset..offset + 1, 1)]);
        other.ack(offset..offset + 1, ACCEPT);
    };
    jobs.assign_replicas("1,2,3");
    add(&jobs, 1, &["k", "k"]);
    let mut holder = jobs.member(1);
    assert_eq!(next(&mut holder), [(0..1, 1)]);
    jobs.assign_replicas("1,2");
    expect_held(&jobs, 1, 2);
    jobs.assign_replicas("2");
    expect_held(&jobs, 2, 3);
    (holder.client, holder.epoch) = (jobs.client(2), 0);
    assert_eq!(holder.poll(9), []);
    holder.ack(0..1, ACCEPT);
    assert_eq!(next(&mut holder), [(1..2, 1)]);
    assert!(jobs.cluster.node(2).terminate().success());
    jobs.cluster.restart(2);
    expect_held(&jobs, 2, 4);
}

#[test]
#[ignore = "tests/tier long"]
fn a_job_costs_its_own_bytes_and_not_those_of_its_batch() {
    let mut jobs = Jobs::start(1, &[], &[ORDERED]);
    let values = noise(300_000);
    for (half, compression) in values.chunks(150_000).zip([Compression::None, Compression::Zstd]) {
        jobs.queue
            .produce(batch(compression, half.chunks(1_000).map(|value| ("hot", value, None))));
    }
    jobs.add("fresh", b"job");
    let (mut member, mut order) = (jobs.member(1), Vec::new());
    for _ in 0..=300 {
        let request = member.fetch_request(1, 30_000);
        let sent = row_of(&member.call(&request)).records;
        assert!(sent.len() < 1_100, "{} bytes", sent.len());
        BatchHeader::parse_checked(&sent).expect("a valid batch");
        let (offset, record) = records_in(&sent).remove(0);
        assert_eq!(
            record.value.as_deref(),
            values.chunks(1_000).nth(offset as usize).or(Some(b"job"))
        );
        member.ack(offset..offset + 1, ACCEPT);
        order.push(offset);
    }
    assert!(order[..10].contains(&300), "{order:?}");
}

#[test]
#[ignore = "tests/tier long"]
fn a_retry_costs_its_own_bytes_too() {
    let mut jobs = Jobs::start(1, &[], &[ORDERED]);
    let values = noise(900_000);
    jobs.queue.produce(batch(Compression::None, values.chunks(1_000).map(|it| ("hot", it, None))));
    let mut member = jobs.member(1);
    for _ in 0..3 {
        let request = member.fetch_request(1, 30_000);
        let sent = row_of(&member.call(&request)).records;
        assert!(sent.len() < 1_100, "{} bytes", sent.len());
        assert_eq!(records_in(&sent)[0].0, 0);
        member.ack(0..1, RELEASE);
    }
}

#[test]
#[ignore = "tests/tier long"]
fn jobs_go_on_behind_a_failing_key() {
    let mut jobs = Jobs::start(1, &[], &[ORDERED, LONG_BACKOFF]);
    jobs.queue.produce(keyed(Compression::None, &vec!["hot"; 40_000]));
    let mut member = jobs.member(1);
    Jobs::work(&mut member, 1, RELEASE);
    jobs.add("other", b"job");
    assert_eq!(next(&mut member), [(40_000..40_001, 1)]);
    jobs.queue.expect_metric(jobs.admin(), "behind_key_records", 39_999);
}

// CI has this in `a_letter_that_is_not_written_holds_back_neither_the_window_nor_its_key` and
// `a_record_waits_until_the_topic_can_take_its_letter`.
#[test]
#[ignore = "tests/tier long"]
fn soak_jobs_go_on_behind_letters_that_cannot_be_written() {
    let mut jobs = Jobs::start(1, &[], &[("errors.deadletterqueue.topic.name", "dlq.later")]);
    jobs.queue.fill(20, 1_000);
    Jobs::work(&mut jobs.member(1), 20_000, REJECT);
    jobs.expect_finding("dead_letters_blocked");
    jobs.cluster.create_topic(
        "dlq.later",
        1,
        1,
        &[("errors.deadletterqueue.group.enable", "true")],
    );
    jobs.queue.expect_progress(20_000, 0);
    assert_eq!(jobs.cluster.output("consume dlq.later -e -q -f .").len(), 20_000);
}

// CI has this in `a_record_backs_off_while_later_ones_pass_the_window`,
// `a_large_state_is_packed_and_a_change_to_it_stays_small` and
// `finished_ranges_are_saved_and_loaded_into_another_group`.
#[test]
#[ignore = "tests/tier long"]
fn soak_jobs_go_on_behind_many_in_back_off_which_survive_a_crash_and_a_restore() {
    let mut jobs = Jobs::start(1, &[], &[LONG_BACKOFF]);
    jobs.queue.fill(70, 1_000);
    let mut member = jobs.member(1);
    for first in (0..70_000).step_by(2_000) {
        assert_eq!(member.poll(2_000), [(first..first + 2_000, 1)]);
        assert_eq!(
            member.try_ack(&[acks(first..first + 2_000, &[RELEASE, ACCEPT].repeat(1_000))]),
            OK
        );
    }
    jobs.add("fresh", b"job");
    jobs.cluster.node(1).kill_nine();
    jobs.cluster.restart(1);
    assert_eq!(next(&mut jobs.member(1)), [(70_000..70_001, 1)]);
    super::wait_for_lag(&jobs.cluster, "workers", 35_001);

    let (folder, restored) = (crate::common::scratch("waiting-"), Cluster::start(1));
    jobs.cluster.output(&format!("cluster backup {}/b", folder.path().display()));
    restored.output(&format!("cluster restore {}/b", folder.path().display()));
    let offsets = restored.output("consume jobs --share workers -e -q -f %o,");
    assert!(offsets == String::from_iter((0..=35_000).map(|at| (2 * at).to_string() + ",")));
}

#[test]
#[ignore = "tests/tier long"]
fn health_says_when_no_more_jobs_can_wait() {
    let mut jobs = Jobs::start(1, &[], &[ORDERED]);
    for _ in 0..3 {
        jobs.queue.produce(keyed(Compression::None, &vec!["hot"; 40_000]));
    }
    jobs.cluster.node(1).kill_nine();
    jobs.cluster.node(1).restart_with(&["--set=purlin.memory.bytes=134217728"]);
    assert_eq!(next(&mut jobs.member(1)), [(0..1, 1)]);
    jobs.expect_finding("share_waiting_full");
}

#[test]
#[ignore = "tests/tier long"]
fn retention_is_announced_and_its_victims_are_counted() {
    let mut jobs = Jobs::start(1, &[("retention.ms", "36000000")], &[]);
    let mut old = BatchBuilder::new(Compression::None);
    for _ in 0..10 {
        old.append(TimestampMs(now().0 - 9 * HOUR_MS), None, Some(b"job"), &[]);
    }
    jobs.queue.produce(old.build());
    Jobs::work(&mut jobs.member(1), 3, ACCEPT);
    jobs.expect_finding("offset 3 is near retention.ms");
    jobs.expect_finding("share_retention_near");
    jobs.cluster.output("topic alter jobs -c retention.ms=-1 -c retention.bytes=100");
    jobs.expect_finding("offset 3 is near retention.bytes");
    jobs.cluster.output("topic alter jobs -c retention.ms=1000");
    jobs.queue.expect_metric(jobs.admin(), "expired_records_total", 7);
    jobs.expect_finding("share_records_expired");
    // A later acknowledgement shows that the count is stored.
    jobs.cluster.output("topic alter jobs -c retention.ms=-1 -c retention.bytes=-1");
    jobs.add("later", b"job");
    Jobs::work(&mut jobs.member(1), 1, ACCEPT);
    jobs.cluster.node(1).kill_nine();
    jobs.cluster.restart(1);
    jobs.expect_finding("share_records_expired");
}

#[test]
#[ignore = "tests/tier long"]
fn an_idle_worker_takes_the_jobs_of_a_busy_ones_partition() {
    for nodes in [1, 2] {
        idle_worker_helps(nodes);
    }
}

fn idle_worker_helps(nodes: usize) {
    let cluster = Cluster::start_with(nodes, &["--set=group.share.assignment.interval.ms=0"]);
    cluster.create_topic("jobs", 2, 1, &[]);
    cluster.output("group alter jobs -c share.auto.offset.reset=earliest -c share.record.lock.duration.ms=60000");
    block_on(async {
        write_to(&cluster, "jobs", 0, &["long"]).await;
        let mut busy = join(&cluster, "jobs").await;
        assert_eq!(shown(&take(&mut busy, 1).await), ["long/1"]);
        let mut idle = join(&cluster, "jobs").await;
        // Some clients would wait at a node without jobs.
        let deadline = crate::common::wait::Wait::up_to(super::TIMEOUT).every_ms(10).start();
        while let rows = cluster.json("group describe jobs")[0]["partitions"].clone()
            && [&rows[0]["members"], &rows[1]["members"]] != [2 / nodes; 2]
        {
            assert!(
                idle.poll(std::time::Duration::from_millis(200)).await.expect("polled").is_empty()
            );
            deadline.pause(|| rows.to_string());
        }
        // The busy worker's last fetch may still take a job, so each partition gets more until one arrives.
        for partition in 0..2 {
            loop {
                write_to(&cluster, "jobs", partition, &["short"]).await;
                let records =
                    idle.poll(std::time::Duration::from_millis(500)).await.expect("polled");
                if records.iter().any(|it| it.partition == partition && it.delivery_count == 1) {
                    break;
                }
                deadline.pause(|| format!("no job of partition {partition}"));
            }
        }
    });
}

#[test]
#[ignore = "tests/tier long"]
fn a_delayed_job_waits_through_a_crash_and_holds_back_only_its_key() {
    let mut jobs = Jobs::start(1, &[("retention.ms", "-1")], &[ORDERED, DELAYS]);
    let times = [("a", "2100-01-01T00:00:00+02:00"), ("a", "0"), ("b", "1"), ("c", "0")];
    jobs.queue.produce(batch(
        Compression::Gzip,
        times.map(|(key, at)| (key, &b"job"[..], Some(at.to_owned()))),
    ));
    let mut member = jobs.member(1);
    assert_eq!(next(&mut member), [(2..4, 1)]);
    member.ack(2..4, ACCEPT);
    jobs.cluster.output("topic alter jobs -d retention.ms --yes");
    jobs.expect_finding("offset 0 is delayed beyond retention.ms");
    jobs.queue.expect_metric(jobs.admin(), "delayed_records", 1);

    let folder = crate::common::scratch("delay-");
    let file = folder.path().join("job").display().to_string();
    std::fs::write(&file, "job\n").expect("written");
    let produce =
        |flag, value: &str| jobs.cluster.command(&["produce", "jobs", &file, flag, value]);
    for (flag, value, cause) in [
        ("--delay", "30d", "before their time"),
        ("--delay", "7d", "before their time"),
        ("--delay", "10", "its unit"),
        ("--at", "1900000000", "seconds"),
        ("-H", "purlin-deliver-at=2100-01-01T00:00:00Z", "deleted before it is due"),
        ("-H", "purlin-deliver-at=soon", "is no time"),
    ] {
        let said = produce(flag, value).expect_err(value);
        assert!(said.contains(cause), "{said}");
    }
    let due = now().0 + 3_000;
    produce("--at", &(due + HOUR_MS).to_string()).expect("produced");
    produce("--delay", "3s").expect("produced");
    jobs.cluster.node(1).kill_nine();
    jobs.cluster.restart(1);
    assert_eq!(next(&mut jobs.member(1)), [(5..6, 1)]);
    assert!(now().0 >= due);
}

// CI has this in `a_record_that_the_log_has_lost_is_finished_unless_it_is_locked` and
// `a_waiting_job_that_compaction_or_retention_removes_gets_a_letter_and_is_counted`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_delayed_job_that_compaction_removes_frees_its_key() {
    let mut jobs = Jobs::start(1, &[], &[ORDERED, DELAYS]);
    jobs.queue.produce(batch(
        Compression::None,
        [("k", &b"old"[..], Some((now().0 + HOUR_MS).to_string())), ("k", b"new", None)],
    ));
    let mut member = jobs.member(1);
    assert_eq!(member.poll(9), []);
    jobs.cluster.output("topic alter jobs -c cleanup.policy=compact -c max.compaction.lag.ms=100");
    assert_eq!(next(&mut member), [(1..2, 1)]);
}

// CI has this in `scenario_16_a_released_batch_that_compaction_removes_is_archived` and
// `a_record_that_the_log_has_lost_is_finished_unless_it_is_locked`.
#[test]
#[ignore = "tests/tier long"]
fn soak_jobs_that_compaction_removes_from_a_batch_are_not_delivered() {
    let mut jobs = Jobs::start(1, &[], &[ORDERED]);
    jobs.queue.produce(keyed(Compression::Lz4, &["k", "other", "k", "k", "k"]));
    let mut member = jobs.member(1);
    assert_eq!(next(&mut member), [(0..2, 1)]);
    jobs.cluster.output("topic alter jobs -c cleanup.policy=compact -c max.compaction.lag.ms=100");
    eventually(|| (jobs.records(0).len() == 2).then_some(()));
    member.ack(0..2, ACCEPT);
    assert_eq!(next(&mut member), [(4..5, 1)]);
}

#[test]
#[ignore = "tests/tier long"]
fn a_silent_worker_keeps_its_connection_for_as_long_as_it_has_a_job() {
    let mut jobs = Jobs::start(1, &[], &[]);
    jobs.add("long", b"job");
    jobs.cluster.node(1).kill_nine();
    jobs.cluster.node(1).restart_with(&["--set=connections.max.idle.ms=2000"]);
    let mut busy = jobs.member(1);
    assert_eq!(next(&mut busy), [(0..1, 1)]);
    let mut idle = jobs.member(1);
    assert_eq!(idle.poll(9), []);
    assert!(idle.client.is_closed());
    assert_eq!(jobs.member(1).poll(9), []);
    busy.ack(0..1, ACCEPT);
    assert!(busy.client.is_closed());
}
