//! The short path, with a real leader and two real followers, and the test as their network.

use super::touches::Touches;
use super::*;
use crate::partition::fetcher::{Core, Options, Throttle};
use crate::partition::serve::ready::REPLICA_WATERMARK_DELAY_MS;
use crate::partition::serve::{PendingFetch, ReplicaServer};
use purlin_base::protocol::records::BatchHeader;
use purlin_storage::FlushJob;
use std::task::Poll;

const NODES: [NodeId; 3] = [ME, NodeId(2), NodeId(3)];
const EPOCH: LeaderEpoch = LeaderEpoch(3);

struct Follower {
    node: NodeId,
    fixture: Fixture,
    core: Core,
    waiting: Vec<(u64, PendingFetch)>,
    touches: Touches,
}

struct Trio {
    leader: Fixture,
    server: Arc<ReplicaServer>,
    touches: Touches,
    followers: [Follower; 2],
}

impl Trio {
    /// All three are in sync.
    fn new() -> Self {
        let leader = Fixture::logged();
        let table = Arc::new(Table::new());
        let assignment = assignment(ME, EPOCH.0, &NODES, &NODES);
        leader.partition.assign(ME, assignment.clone());
        table.insert(Arc::clone(&leader.partition));
        let server = ReplicaServer::new(table, Arc::new(leader.clock.clone()));
        let followers = [2, 3].map(|id| {
            let node = NodeId(id);
            let fixture = Fixture::logged();
            fixture.partition.assign(node, assignment.clone());
            let throttle = Arc::new(Mutex::new(Throttle::new(u64::MAX, 0)));
            let options = Options::new(node, BrokerEpoch(id.into()), ME, throttle);
            let mut core = Core::new(options);
            core.add(Arc::clone(&fixture.partition), EPOCH);
            Follower { node, fixture, core, waiting: Vec::new(), touches: Touches::default() }
        });
        let mut trio = Self { leader, server, touches: Touches::default(), followers };
        (0..2).for_each(|at| trio.send(at));
        for _ in 0..4 {
            let _group = trio.append();
            (0..3).for_each(|at| trio.flush(at));
            trio.spread_watermark();
        }
        assert_eq!(trio.leader.offsets().high_watermark, Offset(4));
        trio
    }

    /// Appends, and lets the followers receive it.
    fn append(&mut self) -> Group {
        let mut group = Group::default();
        let batch = batch(None, &["a"]).into();
        let append = || group.append(&self.leader.partition, batch, Acks::All, None);
        self.touches.count(append).expect("appended");
        (0..2).for_each(|at| self.receive(at));
        group
    }

    fn send(&mut self, at: usize) {
        let Follower { node, core, waiting, touches, .. } = &mut self.followers[at];
        while let Some(sent) = touches.count(|| core.next_request(0)) {
            let fetching = self.touches.count(|| self.server.begin(*node, sent.request));
            waiting.push((sent.id, fetching.expect("taken")));
        }
        if let Some(report) = core.flush_report() {
            let response = self.touches.count(|| self.server.report(*node, &report));
            core.on_report(&report, Some(&response));
        }
    }

    fn receive(&mut self, at: usize) {
        let Follower { core, waiting, touches, .. } = &mut self.followers[at];
        waiting.retain(|(id, fetching)| {
            let response = self.touches.count(|| self.server.poll(fetching));
            response.map(|response| touches.count(|| core.on_response(0, *id, response))).is_none()
        });
        self.send(at);
    }

    /// Flushes a follower, which acknowledges that, or for 2 the leader.
    fn flush(&mut self, at: usize) {
        let Some(Follower { fixture, core, touches, .. }) = self.followers.get_mut(at) else {
            return self.touches.count(|| self.leader.flusher.flush_waiting());
        };
        touches.count(|| fixture.flusher.flush_waiting());
        for report in fixture.heard.1.lock().expect("not poisoned").drain(..) {
            core.flushed(fixture.partition.topic_id(), PartitionIndex(0), report);
        }
        self.send(at);
        self.receive(at);
    }

    fn spread_watermark(&mut self) {
        self.leader.clock.advance(REPLICA_WATERMARK_DELAY_MS);
        (0..2).for_each(|at| self.receive(at));
    }

    /// Of the leader and each follower, since the last call.
    fn take_touches(&mut self) -> [Touches; 3] {
        let [one, two] = &mut self.followers;
        [&mut self.touches, &mut one.touches, &mut two.touches].map(std::mem::take)
    }
}

const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];

#[test]
fn a_partition_in_sync_is_locked_and_stepped_twice_on_each_node() {
    for order in ORDERS {
        let mut trio = Trio::new();
        trio.take_touches();
        let group = trio.append();
        order.into_iter().for_each(|at| trio.flush(at));
        trio.spread_watermark();
        trio.touches.count(|| drop(group));
        assert_eq!(trio.take_touches(), [Touches { locks: 2, steps: 2 }; 3], "{order:?}");
        for follower in &trio.followers {
            let offsets = follower.fixture.offsets();
            assert_eq!((offsets.flushed, offsets.high_watermark), (Offset(5), Offset(5)));
        }
    }
}

#[test]
fn whichever_news_comes_last_completes_the_commit() {
    for [first, second, last] in ORDERS {
        let mut trio = Trio::new();
        let _group = trio.append();
        // Unlike a look at the offsets, this does not empty the inbox.
        let changes = Arc::clone(&trio.leader.partition.changes);
        let before = changes.count();
        trio.flush(first);
        trio.flush(second);
        assert_eq!(changes.count(), before, "before {last}");
        trio.flush(last);
        assert_ne!(changes.count(), before, "after {last}");
        assert_eq!(trio.leader.offsets().high_watermark, Offset(5));
    }
}

#[test]
fn what_waits_for_a_silent_follower_counts_once_that_has_left_the_isr() {
    let mut trio = Trio::new();
    let _group = trio.append();
    trio.flush(0);
    trio.flush(2);
    let smaller = assignment(ME, EPOCH.0, &NODES, &NODES[..2]);
    trio.leader.partition.assign(ME, Assignment { partition_epoch: PartitionEpoch(9), ..smaller });
    assert_eq!(trio.leader.offsets().high_watermark, Offset(5));

    let _group = trio.append();
    trio.flush(2);
    trio.flush(0);
    assert_eq!(trio.leader.offsets().high_watermark, Offset(6));
}

/// The milliseconds that followers 2 and 3 and the leader took, in the order of [`Trio::flush`].
fn times_ms(wait: &CommitWait) -> [Option<u128>; 3] {
    [Some(NODES[1]), Some(NODES[2]), None].map(|follower| {
        let time = wait.replicas.iter().find(|time| time.follower == follower).expect("awaited");
        time.after.map(|after| after.as_millis())
    })
}

#[tokio::test(start_paused = true)]
async fn a_write_knows_when_each_replica_had_it() {
    for order in ORDERS {
        let mut trio = Trio::new();
        let group = trio.append();
        let watch = group.watch().expect("it waits");
        let mut expected = [None; 3];
        for (at, (step_ms, total_ms)) in order.into_iter().zip([(2, 2), (3, 5), (600, 605)]) {
            tokio::time::advance(Duration::from_millis(step_ms)).await;
            trio.flush(at);
            expected[at] = Some(total_ms);
        }
        // The time until the request's task runs again is no part of the wait.
        tokio::time::advance(Duration::from_secs(1)).await;
        drop(group);
        let wait = watch.finish().expect("it has ended");
        assert_eq!(times_ms(&wait), expected, "{order:?}");
        assert_eq!((wait.waited.as_millis(), wait.is_committed), (605, true));
        assert!(wait.partition.ptr_eq(&Arc::downgrade(&trio.leader.partition)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_follower_is_named_after_a_timeout_and_after_it_has_left_the_isr() {
    for leaves_isr in [false, true] {
        let mut trio = Trio::new();
        let group = trio.append();
        let watch = group.watch().expect("it waits");
        trio.flush(0);
        trio.flush(2);
        tokio::time::advance(Duration::from_millis(900)).await;
        if leaves_isr {
            let smaller = assignment(ME, EPOCH.0, &NODES, &NODES[..2]);
            let smaller = Assignment { partition_epoch: PartitionEpoch(9), ..smaller };
            trio.leader.partition.assign(ME, smaller);
        }
        let outcome: Result<(), Error> = group.commit(tokio::time::Instant::now()).await.collect();
        let wait = watch.finish().expect("it has ended");
        assert_eq!([outcome.is_ok(), wait.is_committed], [leaves_isr; 2]);
        assert_eq!(times_ms(&wait), [Some(0), None, Some(0)]);
        assert!(wait.waited >= Duration::from_millis(900));
    }
}

#[tokio::test(start_paused = true)]
async fn watched_work_tells_its_longest_wait_for_a_commit() {
    let trio = Trio::new();
    let partition = &trio.leader.partition;
    let appended = partition.append(batch(None, &["a"]), Acks::All).expect("appended");
    let work = async {
        for wait_ms in [100, 900, 200] {
            let deadline = tokio::time::Instant::now() + Duration::from_millis(wait_ms);
            assert!(partition.committed(&appended, deadline).await.is_err());
        }
    };
    let wait = watch_commits(work).await.1.expect("it has waited");
    assert!((900..1_000).contains(&wait.waited.as_millis()), "{:?}", wait.waited);
    assert_eq!(times_ms(&wait), [None; 3]);
    assert!(watch_commits(std::future::ready(())).await.1.is_none());
}

#[test]
fn a_second_append_shares_the_sync_that_the_first_has_prepared() {
    let mut trio = Trio::new();
    let _groups = [trio.append(), trio.append()];
    trio.flush(2);
    assert_eq!(trio.leader.offsets().flushed, Offset(6));
    assert_eq!(trio.leader.flusher.waiting_count(), 0);
}

/// Lets a new leader replace the follower's last record while that is being synced.
struct Overtaken(Arc<Partition>);

impl FlushTarget for Overtaken {
    fn start_flush(&self) -> Option<FlushJob> {
        unreachable!("the flush is small")
    }

    fn finish_flush(&self, _: FlushJob, _: io::Result<()>) {
        unreachable!("the flush is small")
    }

    fn start_small_flush(&self) -> Poll<Option<FlushJob>> {
        self.0.start_small_flush()
    }

    fn finish_small_flush(&self, job: FlushJob) -> Option<FlushJob> {
        let epoch = LeaderEpoch(4);
        let end = Offset(4);
        let log_start = Offset::ZERO;
        self.0.assign(NODES[1], assignment(NODES[2], epoch.0, &NODES, &NODES));
        let diverging = LeaderResponse::Diverging { epoch: EPOCH, end, log_start };
        assert_eq!(
            self.0.following().append_from_leader(epoch, Offset(5), diverging).unwrap(),
            Applied::Truncated
        );
        let mut records = batch(None, &["b"]).to_vec();
        BatchHeader::stamp(&mut records, end, epoch);
        let next =
            LeaderResponse::Records { high_watermark: end, log_start, records: records.into() };
        self.0.following().append_from_leader(epoch, end, next).expect("appended");
        self.0.finish_small_flush(job)
    }
}

#[test]
fn a_flush_is_not_reported_beyond_a_truncation_that_overtook_it() {
    let mut trio = Trio::new();
    let _group = trio.append();
    let follower = &trio.followers[0].fixture;
    let flusher = Flusher::manual();
    flusher.request(Arc::new(Overtaken(Arc::clone(&follower.partition))));
    flusher.flush_waiting();
    let reported =
        || follower.heard.1.lock().expect("not poisoned").pop().map(|position| position.flushed);
    assert_eq!(follower.offsets().log_end, Offset(5));
    assert!(reported() < Some(Offset(5)));
    follower.flusher.flush_waiting();
    assert_eq!(reported(), Some(Offset(5)));
}
