//! Requests of transaction version 1 that arrive on a connection which their producer has left.

use purlin_base::protocol::{ErrorCode as E, Str};
use purlin_base::types::TimestampMs;

use super::session::{END_V1, OK, PRODUCE_V1, Session, coordinator, settled};
use crate::cluster::TestCluster;
use crate::harness::{TestNode, Topic, eventually, fresh_name, now};

impl Session {
    /// The previous transaction's markers may take any time.
    fn open(&mut self, topic: &Topic) {
        eventually(|| (self.add(topic) == OK).then_some(()));
    }
}

#[test]
fn a_late_end_or_add_closes_its_connection_and_changes_nothing() {
    let (mut first, topic) = Session::start();
    let (mut second, mut third) = (first.twin(), first.twin());
    // A node orders connections as it accepts them, and a client waits for a first response.
    for session in [&mut second, &mut third] {
        session.describe();
    }
    let mut live = first.twin();
    live.open(&topic);
    assert_eq!(live.write(&topic, PRODUCE_V1, 0, "one"), OK);
    for (old, commit) in [(&mut first, false), (&mut second, true)] {
        old.client.send(&old.end_request(commit), END_V1);
        assert!(old.client.is_closed());
    }
    third.client.send(&third.add_request(&[&topic]), 3);
    assert!(third.client.is_closed());
    assert_eq!(live.write(&topic, PRODUCE_V1, 1, "two"), OK);
    live.finish(END_V1, true);
    assert_eq!(live.read(&topic), ["one", "two"]);
}

#[test]
fn a_late_init_does_not_fence_its_own_producer() {
    let (first, topic) = Session::start();
    let mut old = first.twin();
    old.describe();
    let mut live = first.twin();
    assert_eq!(live.init(false), OK);
    live.open(&topic);
    assert_eq!(old.init(false), E::CoordinatorLoadInProgress);
    live.finish(END_V1, true);
    assert_eq!(settled(|| old.init(false)), OK, "a client that is there retries");
}

/// As librdkafka does, in either order of the two.
#[test]
fn separate_connections_to_the_coordinator_and_the_leader_are_both_served() {
    for is_leader_newer in [false, true] {
        let (older, topic) = Session::start();
        let newer = older.twin();
        let (mut coordinator, mut leader) =
            if is_leader_newer { (older, newer) } else { (newer, older) };
        for (sequence, commit) in (0..).zip([true, false, false, true]) {
            coordinator.open(&topic);
            assert_eq!(leader.write(&topic, PRODUCE_V1, sequence, &sequence.to_string()), OK);
            coordinator.finish(END_V1, commit);
        }
        assert_eq!(leader.read(&topic), ["0", "3"]);
    }
}

/// The next leader has only the log to tell the producer's own write from a retry of the late one.
#[test]
fn a_late_write_is_noticed_after_a_change_of_leader_and_a_retry_is_not() {
    let mut cluster = TestCluster::start();
    let topic = cluster.known_topic(1, "late");
    let leader = cluster.leader_in_sync(1, &topic);
    let is_local = |id: &Str| coordinator(&mut cluster.client(leader), 1, id).node_id.0 == leader;
    let id = eventually(|| Some(Str::from(fresh_name("id"))).filter(is_local));
    let mut session = Session::new(cluster.client(leader), id, 600_000);
    let time = now();
    let write = |session: &mut Session, sequence, value| {
        let mut attempt = || Some(session.write_at(&topic, PRODUCE_V1, sequence, (time, value)));
        eventually(|| attempt().filter(|code| !code.is_retriable()))
    };
    session.open(&topic);
    assert_eq!(write(&mut session, 0, "aborted"), OK);
    session.finish(END_V1, false);
    session.open(&topic);
    assert_eq!(write(&mut session, 1, "late"), OK);
    cluster.stop(leader);
    let successor = || Some(cluster.partition(leader % 3 + 1, &topic).leader_id.0);
    session.client =
        cluster.client(eventually(|| successor().filter(|id| *id > 0 && *id != leader)));
    assert_eq!(write(&mut session, 1, "late"), OK, "a retry");
    assert_eq!(write(&mut session, 1, "own"), E::InvalidTxnState);
}

#[test]
fn a_restart_does_not_make_a_new_batch_the_duplicate_of_an_aborted_one() {
    let mut node = TestNode::start(&[]);
    let (mut session, topic) = Session::on(node.address(), 600_000);
    session.open(&topic);
    assert_eq!(session.write(&topic, PRODUCE_V1, 0, "aborted"), OK);
    session.finish(END_V1, false);
    node.restart();
    session.client = node.client();
    session.open(&topic);
    let record = (now(), "own");
    for _retry in 0..2 {
        let mut attempt = || Some(session.write_at(&topic, PRODUCE_V1, 0, record));
        assert_eq!(eventually(|| attempt().filter(|code| !code.is_retriable())), OK);
    }
    session.finish(END_V1, true);
    assert_eq!(session.read(&topic), ["own"]);
}

/// KafkaJS gives a retry new timestamps, and a topic's configs change what is stored.
#[test]
fn a_retry_is_known_by_its_records() {
    let stamped = [("message.timestamp.type", "LogAppendTime"), ("compression.type", "zstd")];
    for (version, configs) in [(7, &[][..]), (PRODUCE_V1, &[]), (PRODUCE_V1, &stamped)] {
        let (mut coordinator, _) = Session::start();
        let topic = coordinator.client.create("retry", 1, configs);
        let mut leader = coordinator.twin();
        coordinator.open(&topic);
        assert_eq!(leader.write(&topic, version, 0, "aborted"), OK);
        coordinator.finish(END_V1, false);
        coordinator.open(&topic);
        let (time, later) = (now(), TimestampMs(now().0 + 5));
        for _retry in 0..2 {
            assert_eq!(leader.write_at(&topic, version, 1, (time, "first")), OK);
        }
        // The application may send the same record again, while its old batches arrive late.
        let is_new = version == PRODUCE_V1 && configs.is_empty();
        let expected = if is_new { E::InvalidTxnState } else { OK };
        assert_eq!(leader.write_at(&topic, version, 1, (later, "first")), expected);
        assert_eq!(leader.write(&topic, version, 1, "other"), E::InvalidTxnState);
        coordinator.finish(END_V1, false);
    }
}
