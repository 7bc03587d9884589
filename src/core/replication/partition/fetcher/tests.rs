//! Scripts of the fetcher core, with responses made up by the test.

use super::*;
use crate::limits::REPLICA_FETCH_WAIT_MS;
use crate::partition::fetcher::core::REPLICA_BACKOFF_MS_MIN;
use crate::partition::{Assignment, Notices, OpenOptions, Partition};
use crate::replica::{FlushReport, IsrProposal, Settings};
use purlin_base::env::clock::ManualClock;
use purlin_base::env::disk::Disk;
use purlin_base::env::disk_memory::MemoryDisk;
use purlin_base::types::{
    BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionEpoch, PartitionId, PartitionIndex,
    TimestampMs, TopicId, TopicName, TopicPartition,
};
use purlin_rpc::replica::{FetchResponse, Fetched, FetchedPartition, ReplicaError};
use purlin_storage::flush::Flusher;
use purlin_storage::{LogConfig, OpenHints};
use std::sync::{Arc, Mutex};

const ME: NodeId = NodeId(2);
const LEADER: NodeId = NodeId(1);
const TOPIC: TopicId = TopicId([4; 16]);
const EPOCH: LeaderEpoch = LeaderEpoch(3);

#[derive(Debug)]
struct Nobody;

impl Notices for Nobody {
    fn isr_wanted(&self, _: &TopicPartition, _: TopicId, _: IsrProposal) {}
    fn storage_failed(&self, _: &TopicPartition, _: TopicId, _: &str) {}
    fn log_start_moved(&self, _: &TopicPartition) {}
}

/// An empty partition that follows the leader.
fn follower(index: i32) -> Arc<Partition> {
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    let options = OpenOptions {
        name: TopicPartition::new(TopicName::new("t").expect("valid"), PartitionIndex(index)),
        topic_id: TOPIC,
        node: ME,
        dir: "/d/t".into(),
        flusher: Flusher::manual(),
        disk,
        config: LogConfig::default(),
        settings: Settings::default(),
        hints: OpenHints::default(),
        high_watermark: Offset::ZERO,
        clock: Arc::new(ManualClock::at(TimestampMs(0))),
        notices: Arc::new(Nobody),
    };
    let (partition, _) = Partition::open(options).expect("opens");
    let assignment = Assignment {
        leader: LEADER,
        leader_epoch: EPOCH,
        partition_epoch: PartitionEpoch(0),
        replicas: vec![(LEADER, Some(BrokerEpoch(1))), (ME, Some(BrokerEpoch(2)))],
        isr: [LEADER].into(),
        elr: [].into(),
    };
    partition.assign(ME, assignment);
    partition
}

fn core(partitions: i32) -> Core {
    let throttle = Arc::new(Mutex::new(Throttle::new(1_000, 0)));
    let mut core = Core::new(Options::new(ME, BrokerEpoch(2), LEADER, throttle));
    for index in 0..partitions {
        core.add(follower(index), EPOCH);
    }
    core
}

fn response_to(
    sent: &InFlightFetch,
    outcomes: Vec<(i32, Result<Fetched, ReplicaError>)>,
) -> FetchResponse {
    let partitions = outcomes.into_iter().map(|(index, outcome)| FetchedPartition {
        topic_id: TOPIC,
        partition: PartitionIndex(index),
        outcome,
    });
    FetchResponse {
        error: None,
        session_id: -77,
        session_epoch: sent.request.session_epoch,
        partitions: partitions.collect(),
        records: Vec::new(),
    }
}

fn nothing(high_watermark: i64) -> Result<Fetched, ReplicaError> {
    let high_watermark = Offset(high_watermark);
    let log_start = Offset(0);
    Ok(Fetched {
        high_watermark,
        log_start,
        record_bytes: 0,
        diverging: None,
        unneeded_above: None,
    })
}

fn named(sent: &InFlightFetch) -> Vec<i32> {
    sent.request.partitions.iter().map(|partition| partition.partition.0).collect()
}

#[test]
fn a_session_names_everything_once_and_then_only_what_changed() {
    let mut core = core(3);
    let first = core.next_request(0).expect("something to ask");
    assert_eq!((first.request.session_id, first.request.session_epoch), (0, 1));
    assert_eq!(named(&first), [0, 1, 2]);
    assert_eq!(core.next_request(0), None, "the session is not confirmed yet");
    core.on_response(1, first.id, response_to(&first, vec![(1, nothing(0))]));
    let second = core.next_request(1).expect("waits at the leader");
    assert_eq!((second.request.session_id, second.request.session_epoch), (-77, 2));
    assert_eq!(named(&second), [] as [i32; 0]);
    assert_eq!(second.request.wait_ms_max, REPLICA_FETCH_WAIT_MS);
    // A new partition does not wait for the one that waits.
    core.add(follower(9), EPOCH);
    let third = core.next_request(2).expect("a second request");
    assert_eq!((named(&third), third.request.session_epoch), (vec![9], 3));
    core.remove(TOPIC, PartitionIndex(0));
    core.add(follower(10), EPOCH);
    let fourth = core.next_request(3).expect("a third request");
    assert_eq!(named(&fourth), [10]);
    assert_eq!(
        fourth.request.forgotten,
        [0, 10].map(|index| PartitionId::new(TOPIC, PartitionIndex(index)))
    );
    core.add(follower(11), EPOCH);
    assert_eq!(named(&core.next_request(3).expect("it ends the wait of the oldest")), [11]);
    core.add(follower(12), EPOCH);
    assert_eq!(core.next_request(3), None, "the pipeline is full");
    core.on_response(3, second.id, response_to(&second, Vec::new()));
    assert_eq!(named(&core.next_request(3).expect("room again")), [12]);
}

/// A restarted node is refused for as long as it is fenced.
#[test]
fn new_metadata_ends_a_back_off() {
    let mut core = core(0);
    let partition = follower(0);
    let mut now_ms = 0;
    core.add(Arc::clone(&partition), EPOCH);
    for _ in 0..8 {
        now_ms = core.wakes_at_ms().unwrap_or(now_ms);
        let sent = core.next_request(now_ms).expect("asks");
        core.on_response(
            now_ms,
            sent.id,
            response_to(&sent, vec![(0, Err(ReplicaError::StaleBrokerEpoch))]),
        );
    }
    assert_eq!(core.next_request(now_ms + 500), None);
    core.add(partition, EPOCH);
    assert_eq!(named(&core.next_request(now_ms + 500).expect("asks at once")), [0]);
}

/// A response that waited for the disk comes after the partition was named anew, by a request whose
/// response was quicker. What it says is about the older position: here, where to begin.
#[test]
fn an_answer_that_was_overtaken_changes_nothing() {
    let mut core = core(0);
    let partition = follower(0);
    core.add(Arc::clone(&partition), EPOCH);
    let first = core.next_request(0).expect("asks");
    core.on_response(0, first.id, response_to(&first, Vec::new()));
    let flushed = |core: &mut Core| {
        let report = FlushReport {
            leader: LEADER,
            leader_epoch: EPOCH,
            end: Offset(0),
            flushed: Offset(0),
            agreed: false,
        };
        core.flushed(TOPIC, PartitionIndex(0), report);
    };
    flushed(&mut core);
    let slow = core.next_request(1).expect("names it");
    assert_eq!(named(&slow), [0]);
    flushed(&mut core);
    let quick = core.next_request(2).expect("names it again");
    assert_eq!(named(&quick), [0]);
    core.on_response(3, quick.id, response_to(&quick, Vec::new()));
    let elsewhere = Err(ReplicaError::OffsetOutOfRange { start: Offset(50), end: Offset(60) });
    let end = || partition.following().fetch_position().expect("follows").end;
    core.on_response(4, slow.id, response_to(&slow, vec![(0, elsewhere.clone())]));
    assert_eq!(end(), Offset(0), "it was about the first position");
    flushed(&mut core);
    let now = core.next_request(5).expect("names it");
    core.on_response(6, now.id, response_to(&now, vec![(0, elsewhere)]));
    assert_eq!(end(), Offset(50), "the same answer in its turn");
}

#[test]
fn after_an_unknown_result_everything_is_named_again_and_late_answers_change_nothing() {
    let mut core = core(2);
    let first = core.next_request(0).expect("asks");
    core.on_response(0, first.id, response_to(&first, Vec::new()));
    let second = core.next_request(0).expect("asks");
    core.on_failure(0, second.id);
    assert_eq!(core.next_request(0), None, "not in circles");
    assert_eq!(core.wakes_at_ms(), Some(REPLICA_BACKOFF_MS_MIN));
    let again = core.next_request(REPLICA_BACKOFF_MS_MIN).expect("asks again");
    assert_eq!((again.request.session_id, named(&again)), (0, vec![0, 1]));
    core.on_response(20, second.id, response_to(&second, vec![(0, nothing(5))]));
    assert_eq!(core.behind_count(), 0, "of a session that is over");
    // The leader forgot the session: right after a failure that is met with patience.
    core.on_response(20, again.id, FetchResponse::refused(ReplicaError::SessionNotFound));
    assert_eq!(core.next_request(20), None);
    assert_eq!(core.wakes_at_ms(), Some(20 + 2 * REPLICA_BACKOFF_MS_MIN));
    let fresh = core.next_request(20 + 2 * REPLICA_BACKOFF_MS_MIN).expect("asks again");
    assert_eq!(named(&fresh), [0, 1]);
}

#[test]
fn what_is_refused_rests_and_leaves_the_session_meanwhile() {
    let mut core = core(2);
    let first = core.next_request(0).expect("asks");
    let refused = vec![(0, Err(ReplicaError::NotLeader)), (1, nothing(0))];
    core.on_response(0, first.id, response_to(&first, refused));
    let second = core.next_request(0).expect("asks for the other");
    assert_eq!(second.request.forgotten, [PartitionId::new(TOPIC, PartitionIndex(0))]);
    assert_eq!(i64::from(second.request.wait_ms_max), REPLICA_BACKOFF_MS_MIN, "until it may ask");
    let third = core.next_request(REPLICA_BACKOFF_MS_MIN).expect("its rest is over");
    assert_eq!(named(&third), [0]);
    // Told to say it again, it does so at once.
    core.on_response(
        11,
        third.id,
        response_to(&third, vec![(0, Err(ReplicaError::ResendPosition))]),
    );
    assert_eq!(named(&core.next_request(11).expect("at once")), [0]);
}

#[test]
fn a_partition_that_is_behind_waits_for_the_throttle() {
    let throttle = Arc::new(Mutex::new(Throttle::new(1_000, 0)));
    let options = Options::new(ME, BrokerEpoch(2), LEADER, Arc::clone(&throttle));
    let mut core = Core::new(options);
    core.add(follower(0), EPOCH);
    core.add(follower(1), EPOCH);
    let first = core.next_request(0).expect("asks");
    // The leader has committed more than is here, and sent nothing for lack of capacity.
    core.on_response(0, first.id, response_to(&first, vec![(0, nothing(50)), (1, nothing(0))]));
    assert_eq!(core.behind_count(), 1);
    throttle.lock().expect("whole").spend(3_000, 0);
    let second = core.next_request(0).expect("for the other");
    assert_eq!(named(&second), [] as [i32; 0]);
    assert_eq!(second.request.forgotten, [PartitionId::new(TOPIC, PartitionIndex(0))]);
    assert_eq!(core.next_request(1_000), None);
    assert_eq!(named(&core.next_request(2_100).expect("the bucket is open")), [0]);
}

#[test]
fn a_listed_replica_waits_for_its_own_rate_and_delays_no_other() {
    let listed = |index| ListedReplicas {
        bytes_per_second: 1_000,
        partitions: [(TOPIC, Some(PartitionIndex(index)))].into(),
    };
    let throttle = Arc::new(Mutex::new(Throttle::new(1_000_000, 0)));
    let mut core = Core::new(Options::new(ME, BrokerEpoch(2), LEADER, Arc::clone(&throttle)));
    (0..2).for_each(|index| core.add(follower(index), EPOCH));
    let first = core.next_request(0).expect("asks");
    core.on_response(0, first.id, response_to(&first, vec![(0, nothing(50)), (1, nothing(50))]));
    {
        let mut throttle = throttle.lock().expect("whole");
        throttle.set_listed(Some(listed(1)), 0);
        throttle.bucket_of(PartitionId::new(TOPIC, PartitionIndex(1))).spend(9_000, 0);
        // Another config change must not forgive the debt.
        throttle.set_listed(Some(listed(0)), 0);
    }
    assert_eq!(named(&core.next_request(0).expect("for the other")), [1]);
    assert_eq!(Vec::from_iter(core.throttled(0)), [PartitionId::new(TOPIC, PartitionIndex(0))]);
    assert_eq!(core.throttled(60_000).count(), 0);
}

#[test]
fn a_report_that_was_not_taken_is_said_again_by_a_fetch() {
    let mut core = core(2);
    let first = core.next_request(0).expect("asks");
    core.on_response(0, first.id, response_to(&first, Vec::new()));
    let waiting = core.next_request(0).expect("waits");
    assert_eq!(named(&waiting), [] as [i32; 0]);
    let report = |agreed| FlushReport {
        leader: LEADER,
        leader_epoch: EPOCH,
        end: Offset(0),
        flushed: Offset(0),
        agreed,
    };
    assert_eq!(core.flush_report(), None);
    core.flushed(TOPIC, PartitionIndex(0), report(true));
    core.flushed(TOPIC, PartitionIndex(0), report(true));
    let reported = core.flush_report().expect("one entry a partition");
    assert_eq!(reported.partitions.len(), 1);
    core.on_report(&reported, None);
    assert_eq!(named(&core.next_request(1).expect("at once")), [0]);
    // Before the leader has said that the logs agree, only a fetch may say it.
    core.on_response(2, waiting.id, response_to(&waiting, Vec::new()));
    core.flushed(TOPIC, PartitionIndex(1), report(false));
    assert_eq!(core.flush_report(), None);
    assert_eq!(named(&core.next_request(2).expect("by a fetch")), [1]);
    // Of an old epoch it is nobody's business.
    let old = FlushReport { leader_epoch: LeaderEpoch(2), ..report(true) };
    core.flushed(TOPIC, PartitionIndex(1), old);
    assert_eq!(core.flush_report(), None);
}

#[test]
fn a_new_registration_begins_anew() {
    let mut core = core(1);
    let first = core.next_request(0).expect("asks");
    core.on_response(0, first.id, response_to(&first, Vec::new()));
    core.set_broker_epoch(BrokerEpoch(9));
    let next = core.next_request(0).expect("asks");
    assert_eq!((next.request.session_id, next.request.broker_epoch), (0, BrokerEpoch(9)));
    assert_eq!(named(&next), [0]);
}

#[test]
fn the_fetch_after_a_small_response_carries_the_flush_report() {
    use crate::partition::fetcher::fetch_delay::REPLICA_GROUP_MS_MAX;
    use purlin_base::protocol::records::{BatchBuilder, Compression};
    use purlin_rpc::limits::SMALL_GROUP_BYTES_MAX;
    use purlin_storage::flush::FlushTarget as _;

    // A follower that has just appended one record of this size.
    let appended = |value_bytes: usize| {
        let throttle = Arc::new(Mutex::new(Throttle::new(u64::MAX, 0)));
        let mut core = Core::new(Options::new(ME, BrokerEpoch(2), LEADER, throttle));
        let partition = follower(0);
        core.add(Arc::clone(&partition), EPOCH);
        let sent = core.next_request(0).expect("the first fetch");
        let mut builder = BatchBuilder::new(Compression::None);
        builder.append(TimestampMs(0), None, Some(&vec![7; value_bytes]), &[]);
        let mut batch = builder.build().to_vec();
        batch[12..16].copy_from_slice(&EPOCH.0.to_be_bytes());
        let fetched =
            nothing(0).map(|fetched| Fetched { record_bytes: batch.len() as u32, ..fetched });
        let response =
            FetchResponse { records: vec![batch.into()], ..response_to(&sent, vec![(0, fetched)]) };
        core.on_response(10, sent.id, response);
        (core, partition)
    };
    let flush = |core: &mut Core, partition: &Partition| {
        partition.finish_flush(partition.start_flush().expect("a record to flush"), Ok(()));
        let end = Offset(1);
        let flushed = Offset(1);
        let report =
            FlushReport { leader: LEADER, leader_epoch: EPOCH, end, flushed, agreed: true };
        core.flushed(TOPIC, PartitionIndex(0), report);
    };
    let flushed = |sent: Option<InFlightFetch>| sent.map(|sent| sent.request.partitions[0].flushed);

    let (mut core, partition) = appended(100);
    assert_eq!(named(&core.next_request(10).expect("waits for more records")), [] as [i32; 0]);
    assert_eq!(core.next_request(10), None);
    flush(&mut core, &partition);
    assert_eq!(flushed(core.next_request(11)), Some(Offset(1)));
    assert_eq!(core.flush_report(), None);

    // A slow disk delays the fetch only briefly, and a later one carries the report.
    let (mut core, partition) = appended(100);
    assert_eq!(core.wakes_at_ms(), Some(10 + REPLICA_GROUP_MS_MAX));
    assert!(core.next_request(10 + REPLICA_GROUP_MS_MAX).is_some());
    assert_eq!(core.wakes_at_ms(), None);
    flush(&mut core, &partition);
    assert_eq!(flushed(core.next_request(11 + REPLICA_GROUP_MS_MAX)), Some(Offset(1)));

    let (mut core, _partition) = appended(SMALL_GROUP_BYTES_MAX);
    assert_eq!(flushed(core.next_request(10)), Some(Offset(0)), "bulk traffic is not delayed");
}
