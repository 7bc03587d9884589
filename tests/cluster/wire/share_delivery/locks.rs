//! Acquisition, acknowledgements, back-off and key order.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use purlin_base::protocol::ErrorCode::{InvalidRecordState, InvalidRequest};
use purlin_base::protocol::messages::share_fetch::ShareFetchRequest;
use purlin_base::protocol::records::Compression;
use purlin_base::types::PartitionIndex;

use super::support::*;
use crate::common::msg;
use crate::harness::{Client, batch, eventually, produce_request};

#[test]
fn scenario_01_ten_members_share_a_partition_and_each_record_is_acquired_once() {
    const RECORDS: i64 = 1_000;
    let mut queue = Queue::new(&[]);
    queue.fill(100, 10);
    let mut members: Vec<_> = (0..10).map(|_| queue.member()).collect();
    members.iter_mut().step_by(2).for_each(|member| member.version = 1);
    members.iter_mut().for_each(|member| member.begin_fetch(10));
    let firsts: Vec<Got> = members.iter_mut().map(|member| got(&member.end_fetch())).collect();
    assert!(firsts.iter().all(|first| !first.is_empty()), "{firsts:?}");

    let accepted = AtomicI64::new(0);
    let work = |mut member: Member, mut held: Got| {
        let mut all = Vec::new();
        while accepted.load(Ordering::Relaxed) < RECORDS {
            let mut request = member.fetch_request(10, 20);
            let batches = held.iter().map(|(offsets, _)| acks(offsets.clone(), &[ACCEPT]));
            request.topics[0].partitions[0].acknowledgement_batches = batches.collect();
            let next = got(&member.call(&request));
            for (offsets, count) in std::mem::replace(&mut held, next) {
                accepted.fetch_add(offsets.end - offsets.start, Ordering::Relaxed);
                all.extend(offsets.map(|offset| (offset, count)));
            }
        }
        all
    };
    let mut all: Vec<_> = std::thread::scope(|scope| {
        let start = |(member, first)| scope.spawn(|| work(member, first));
        let threads: Vec<_> = members.into_iter().zip(firsts).map(start).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("no panic")).collect()
    });
    all.sort_unstable();
    assert_eq!(all, (0..RECORDS).map(|offset| (offset, 1)).collect::<Vec<_>>());
    queue.expect_progress(RECORDS, 0);
}

#[test]
fn scenario_02_a_record_is_given_up_after_five_deliveries() {
    let mut queue = Queue::new(&[]);
    queue.fill(1, 1);
    let mut member = queue.member();
    for count in 1..=4 {
        assert_eq!(member.fetch(9), [(0..1, count)]);
        member.ack(0..1, RELEASE);
    }
    queue.configure(&[SHORT_LOCK]);
    assert_eq!(member.fetch(9), [(0..1, 5)]);
    // The lock expires although nobody fetches.
    queue.expect_progress(1, 0);
    assert_eq!(member.poll(9), []);
    queue.expect_metric(node().1, "redeliveries_total", 4);
}

#[test]
fn scenario_03_an_acknowledgement_of_a_foreign_record_voids_the_partitions_others() {
    let mut queue = Queue::new(&[]);
    queue.fill(1, 8);
    let (mut ann, mut bob) = (queue.member(), queue.member());
    assert_eq!((ann.fetch(4), bob.fetch(3)), (vec![(0..4, 1)], vec![(4..7, 1)]));
    assert_eq!(ann.try_ack(&[acks(0..2, &[ACCEPT]), acks(4..5, &[ACCEPT])]), InvalidRecordState);
    queue.expect_progress(0, 8);
    ann.ack(2..3, ACCEPT);
    assert_eq!(ann.try_ack(&[acks(2..3, &[ACCEPT])]), InvalidRecordState);
    ann.ack(0..2, ACCEPT);
    bob.ack(0..3, REJECT);
    queue.expect_progress(3, 5);

    queue.configure(&[SHORT_LOCK]);
    assert_eq!(bob.fetch(1), [(7..8, 1)]);
    queue.configure(&[("share.record.lock.duration.ms", "60000")]);
    assert_eq!(ann.fetch(1), [(7..8, 2)]);
    assert_eq!(bob.try_ack(&[acks(7..8, &[ACCEPT])]), InvalidRecordState);
}

#[test]
fn scenario_04_malformed_acknowledgements_fail_their_partition() {
    let mut queue = Queue::new(&[]);
    queue.fill(1, 9);
    let mut member = queue.member();
    assert_eq!(member.fetch(4), [(0..4, 1)]);
    let (mut reversed, mut endless) = (acks(2..3, &[ACCEPT]), acks(0..1, &[ACCEPT]));
    (reversed.last_offset.0, endless.last_offset.0) = (1, i64::MAX);
    let malformed = [
        vec![reversed],
        vec![endless],
        vec![acks(-1..1, &[ACCEPT])],
        vec![acks(2..4, &[ACCEPT]), acks(0..2, &[ACCEPT])],
        vec![acks(0..3, &[ACCEPT, ACCEPT])],
        vec![acks(0..3, &[])],
        vec![acks(0..1, &[RENEW])],
        vec![acks(0..1, &[5])],
        vec![acks(0..5, &[ACCEPT])],
    ];
    for batches in malformed {
        assert_eq!(member.try_ack(&batches), InvalidRequest, "{batches:?}");
        let mut request = member.fetch_request(0, LONG_MS);
        request.topics[0].partitions[0].acknowledgement_batches = batches;
        let row = row_of(&member.call(&request));
        assert_eq!((row.error_code, row.acknowledge_error_code), (OK, InvalidRequest));
    }
    assert_eq!(member.try_ack(&[acks(0..4, &[ACCEPT, GAP, RELEASE, REJECT])]), OK);
    assert_eq!(member.fetch(2), [(2..3, 2), (4..5, 1)]);
}

#[test]
fn scenario_05_a_renewal_outlasts_the_first_lock() {
    let mut queue = Queue::new(&[("share.record.lock.duration.ms", "4000")]);
    queue.fill(1, 2);
    let (mut ann, mut bob) = (queue.member(), queue.member());
    assert_eq!(ann.fetch(2), [(0..2, 1)]);
    queue.configure(&[("share.record.lock.duration.ms", "60000")]);
    let mut request = ShareFetchRequest { is_renew_ack: true, ..ann.fetch_request(0, 0) };
    request.topics[0].partitions[0].acknowledgement_batches = vec![acks(0..1, &[RENEW])];
    assert_eq!(ann.call(&request).error_code, InvalidRequest, "it asks for bytes");
    (request.min_bytes, request.max_bytes) = (0, 0);
    let response = ann.call(&request);
    assert_eq!((got(&response), response.acquisition_lock_timeout_ms), (vec![], 60_000));

    assert_eq!(bob.fetch(2), [(1..2, 2)], "only the other lock expires");
    assert_eq!((ann.renew(0..1), ann.renew(1..2)), (OK, InvalidRecordState));
    queue.configure(&[("share.renew.acknowledge.enable", "false")]);
    assert_eq!(ann.renew(0..1), InvalidRecordState);
    ann.ack(0..1, RELEASE);
    assert_eq!(bob.fetch(2), [(0..1, 2)]);
}

#[test]
fn scenario_11_a_full_window_redelivers_but_acquires_nothing_new() {
    let mut queue = Queue::new(&[("share.partition.max.record.locks", "100")]);
    queue.fill(6, 25);
    let (mut ann, mut bob) = (queue.member(), queue.member());
    assert_eq!(ann.fetch(500), [(0..100, 1)]);
    ann.ack(1..100, ACCEPT);
    assert_eq!(bob.poll(500), []);
    ann.ack(0..1, RELEASE);
    assert_eq!(bob.poll(500), [(0..1, 2)]);
    assert_eq!(ann.poll(500), []);
}

#[test]
fn scenario_12_a_waiting_fetch_wakes_when_records_become_available() {
    let mut queue = Queue::new(&[("share.partition.max.record.locks", "100")]);
    let mut members = [(); 3].map(|()| queue.member());
    assert!(members.iter_mut().all(|member| member.poll(1).is_empty()));
    members.iter_mut().for_each(|member| member.begin_fetch(1));
    queue.fill(1, 3);
    // One append wakes them all, one after the other.
    for member in &mut members {
        let [(offsets, 1)] = &got(&member.end_fetch())[..] else { panic!("one new record") };
        member.ack(offsets.clone(), ACCEPT);
    }

    let [ann, bob, _] = &mut members;
    queue.fill(1, 101);
    assert_eq!(ann.fetch(500), [(3..103, 1)]);
    bob.begin_fetch(500);
    ann.ack(50..51, RELEASE);
    assert_eq!(got(&bob.end_fetch()), [(50..51, 2)]);
    queue.configure(&[SHORT_LOCK]);
    bob.begin_fetch(500);
    ann.ack(3..4, ACCEPT);
    assert_eq!(got(&bob.end_fetch()), [(103..104, 1)]);
    assert_eq!(ann.fetch(500), [(103..104, 2)], "the lock expires");
}

#[test]
fn scenario_13_a_poison_record_is_isolated_before_it_is_given_up() {
    let mut queue = Queue::new(&[]);
    queue.fill(1, 500);
    let mut member = queue.member();
    member.version = 1;
    let (mut failed, mut accepted) = (Vec::new(), 0);
    while let [(offsets, _)] = &member.poll(500)[..] {
        let (count, is_poisoned) = (offsets.end - offsets.start, offsets.contains(&123));
        member.ack(offsets.clone(), if is_poisoned { RELEASE } else { ACCEPT });
        if is_poisoned { failed.push(count) } else { accepted += count }
    }
    assert_eq!((failed, accepted), (vec![500, 500, 500, 250, 1], 499));
    queue.expect_progress(500, 0);
}

#[test]
fn a_record_backs_off_while_later_ones_pass_the_window() {
    let backoff = "purlin.share.retry.backoff.ms";
    let mut queue = Queue::new(&[(backoff, "200"), ("share.partition.max.record.locks", "100")]);
    queue.fill(1, 1);
    let mut member = queue.member();
    assert_eq!(member.fetch(1), [(0..1, 1)]);
    for (count, wait_ms) in [(2, 200), (3, 400)] {
        let began = Instant::now();
        member.ack(0..1, RELEASE);
        assert_eq!(member.fetch(1), [(0..1, count)]);
        assert!(began.elapsed() >= Duration::from_millis(wait_ms - 1), "{:?}", began.elapsed());
    }
    queue.configure(&[(backoff, "250000")]);
    member.ack(0..1, RELEASE);
    queue.fill(3, 100);
    for first in [1, 101, 201] {
        assert_eq!(member.fetch(500), [(first..first + 100, 1)]);
        member.ack(first..first + 100, ACCEPT);
    }
    queue.expect_progress(0, 1);
    for (name, value) in [("backing_off_records", 1), ("backlog_records", 1)] {
        queue.expect_metric(node().1, name, value);
    }
    queue.expect_metric(node().1, "accepted_records_total", 300);
    eventually(|| queue.metric(node().1, "oldest_record_age_seconds").filter(|age| *age > 0.5));
}

#[test]
fn with_key_order_a_key_has_one_record_in_flight() {
    let mut queue = Queue::new(&[("purlin.share.ordering", "key")]);
    queue.produce(keyed(Compression::Zstd, &["a", "a", "b", ""]));
    queue.produce(keyed(Compression::None, &["", "b", "a", "c"]));
    let (mut ann, mut bob) = (queue.member(), queue.member());
    ann.version = 1;
    assert_eq!(ann.fetch(9), [(0..1, 1), (2..5, 1), (7..8, 1)]);
    queue.expect_metric(node().1, "in_flight_records", 5);
    assert_eq!(bob.poll(9), []);
    ann.ack(0..1, RELEASE);
    assert_eq!(bob.poll(9), [(0..1, 2)]);
    ann.begin_fetch(9);
    bob.ack(0..1, ACCEPT);
    assert_eq!(got(&ann.end_fetch()), [(1..2, 1)]);
    assert_eq!(ann.try_ack(&[acks(1..3, &[REJECT, ACCEPT])]), OK);
    assert_eq!(bob.poll(9), [(5..7, 1)]);
}

#[test]
fn a_fetch_keeps_to_its_byte_limits_and_rotates_its_partitions() {
    let mut client = Client::connect(node().0);
    let topic = client.create("jobs", 2, &[]);
    let mut queue = Queue::on(client, topic, &[("share.auto.offset.reset", "earliest")]);
    let large = batch(&["x".repeat(1_000).as_str()]);
    for index in [0, 0, 0, 1, 1, 1] {
        let mut request = produce_request(&queue.topic, Some(large.clone()), -1);
        request.topic_data[0].partition_data[0].index = PartitionIndex(index);
        assert_eq!(
            queue.client.call(&request, 9).responses[0].partition_responses[0].error_code,
            OK
        );
    }
    let mut member = queue.member();
    let mut fetch = |min_bytes, max_bytes, wait_ms| {
        let mut request =
            ShareFetchRequest { min_bytes, max_bytes, ..member.fetch_request(9, wait_ms) };
        let second = msg!(share_fetch::ShareFetchPartition { partition_index: PartitionIndex(1) });
        request.topics[0].partitions.push(second);
        let rows = member.call(&request).responses.remove(0).partitions;
        rows.iter().map(|row| row.records.len() / large.len()).collect::<Vec<_>>()
    };
    assert_eq!(fetch(1, 10, LONG_MS), [1, 0], "the first batch may exceed the limit");
    assert_eq!(fetch(1, 2_500, LONG_MS), [0, 2]);
    let began = Instant::now();
    assert_eq!(fetch(100_000, 200_000, 300), [2, 1]);
    assert!(began.elapsed() >= Duration::from_millis(300), "it waits for its minimum");
}
