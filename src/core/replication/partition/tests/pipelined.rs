//! A real fetcher against a real leader, with the test as the network.

use super::*;
use crate::partition::fetcher::{Core, Options, Throttle};
use crate::partition::serve::{PendingFetch, ReplicaServer};
use purlin_rpc::replica::{FetchPartition, FetchRequest, FetchResponse, ReplicaError};

const FOLLOWER: NodeId = NodeId(2);
const EPOCH: LeaderEpoch = LeaderEpoch(3);

struct Pair {
    leader: Fixture,
    follower: Fixture,
    server: Arc<ReplicaServer>,
    core: Core,
    waiting: Vec<(u64, PendingFetch)>,
    calls: usize,
}

impl Pair {
    /// Both have one record, and the session is established.
    fn new() -> Self {
        let leader = Fixture::idle();
        let follower = Fixture::idle();
        let table = Arc::new(Table::new());
        let assignment = assignment(ME, EPOCH.0, &[ME, FOLLOWER], &[ME, FOLLOWER]);
        leader.partition.assign(ME, assignment.clone());
        follower.partition.assign(FOLLOWER, assignment);
        table.insert(Arc::clone(&leader.partition));
        let server = ReplicaServer::new(table, Arc::new(leader.clock.clone()));
        let throttle = Arc::new(Mutex::new(Throttle::new(u64::MAX, 0)));
        let mut core = Core::new(Options::new(FOLLOWER, BrokerEpoch(2), ME, throttle));
        core.add(Arc::clone(&follower.partition), EPOCH);
        let mut pair = Self { leader, follower, server, core, waiting: Vec::new(), calls: 0 };
        pair.send();
        pair.commit();
        pair
    }

    fn send(&mut self) {
        while let Some(sent) = self.core.next_request(0) {
            self.waiting.push((sent.id, self.server.begin(FOLLOWER, sent.request).expect("taken")));
            self.calls += 1;
        }
        if let Some(report) = self.core.flush_report() {
            self.core.on_report(&report, Some(&self.server.report(FOLLOWER, &report)));
            self.calls += 1;
        }
    }

    /// The responses that the leader has now.
    fn poll(&mut self) -> Vec<(u64, FetchResponse)> {
        let mut responses = Vec::new();
        self.waiting.retain(|(id, fetching)| {
            self.server.poll(fetching).map(|response| responses.push((*id, response))).is_none()
        });
        responses
    }

    fn write(&mut self) -> Vec<(u64, FetchResponse)> {
        self.leader.append(Acks::All, &["a"]).expect("appended");
        self.leader.flusher.flush_waiting();
        self.poll()
    }

    /// Delivers responses, and flushes the follower, until nothing more happens.
    fn deliver(&mut self, mut responses: Vec<(u64, FetchResponse)>) {
        while !responses.is_empty() {
            responses.into_iter().for_each(|(id, response)| self.core.on_response(0, id, response));
            self.send();
            let before = self.follower.partition.following().fetch_position();
            self.follower.flusher.flush_waiting();
            let after = self.follower.partition.following().fetch_position();
            if let Some(FetchPosition { end, flushed, .. }) = after.filter(|_| after != before) {
                let report =
                    FlushReport { leader: ME, leader_epoch: EPOCH, end, flushed, agreed: true };
                self.core.flushed(self.leader.partition.topic_id(), PartitionIndex(0), report);
            }
            self.send();
            responses = self.poll();
        }
    }

    fn commit(&mut self) {
        let responses = self.write();
        self.deliver(responses);
        self.assert_committed();
    }

    fn assert_committed(&self) {
        let led = self.leader.offsets();
        let copied = self.follower.offsets();
        assert_eq!((led.high_watermark, copied.log_end), (led.log_end, led.log_end));
    }
}

fn record_bytes(responses: &[(u64, FetchResponse)]) -> usize {
    responses.iter().flat_map(|(_, response)| &response.records).map(Bytes::len).sum()
}

fn streaming() -> Pair {
    let mut pair = Pair::new();
    (0..3).for_each(|_| pair.commit());
    pair
}

#[test]
fn a_commit_group_costs_one_call() {
    let mut pair = streaming();
    let before = pair.calls;
    (0..10).for_each(|_| pair.commit());
    assert_eq!(pair.calls - before, 10);
}

#[test]
fn a_second_group_leaves_before_the_first_is_acknowledged() {
    let mut pair = streaming();
    let mut first = pair.write();
    let second = pair.write();
    let one = batch(None, &["a"]).len();
    assert_eq!((record_bytes(&first), record_bytes(&second)), (one, one));
    first.extend(second);
    pair.deliver(first);
    pair.assert_committed();
}

/// It would look like a gap that compaction has left.
#[test]
fn records_that_overtake_others_are_fetched_again() {
    let mut pair = streaming();
    let end = pair.follower.offsets().log_end;
    let first = pair.write();
    let second = pair.write();
    second.into_iter().for_each(|(id, response)| pair.core.on_response(0, id, response));
    assert_eq!(pair.follower.offsets().log_end, end);
    pair.deliver(first);
    pair.assert_committed();
    assert_eq!(pair.follower.partition.size_bytes(), pair.leader.partition.size_bytes());
}

#[test]
fn a_late_first_fetch_is_no_loss_but_a_repeated_step_back_is() {
    let mut pair = streaming();
    let requested = FetchPartition {
        topic_id: pair.leader.partition.topic_id(),
        partition: pair.leader.partition.topic_partition().partition,
        leader_epoch: EPOCH,
        end: Offset::ZERO,
        last_epoch: LeaderEpoch::NONE,
        flushed: Offset::ZERO,
        log_start: Offset::ZERO,
        high_watermark: Offset::NONE,
    };
    pair.waiting.clear();
    let fetch = |session_id, session_epoch| {
        let request = FetchRequest {
            replica: FOLLOWER,
            broker_epoch: BrokerEpoch(2),
            session_id,
            session_epoch,
            bytes_max: 1 << 20,
            wait_ms_max: 0,
            partitions: vec![requested.clone()],
            forgotten: Vec::new(),
        };
        let fetching = pair.server.begin(FOLLOWER, request).expect("taken");
        pair.server.poll(&fetching).expect("a response")
    };
    let is_counted = || pair.leader.partition.followers().has_seen_beyond(FOLLOWER, Offset::ZERO);
    let first = fetch(0, 1);
    assert!(first.session_id < 0, "or a follower of the previous release would not pipeline");
    assert!(matches!(first.partitions[0].outcome, Err(ReplicaError::ResendPosition)));
    assert!(is_counted());
    assert!(fetch(first.session_id, 2).partitions[0].outcome.is_ok());
    assert!(!is_counted());
}
