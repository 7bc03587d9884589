//! Logs that change between the write-ahead log and their segments, on the flusher's real threads.

use super::*;
use std::time::{Duration, Instant};

struct Streams {
    node: Node,
    flusher: Flusher,
    targets: Vec<Arc<Target>>,
    deadline: Instant,
}

impl Streams {
    fn start(count: usize) -> Self {
        let node = Node::new();
        let targets = targets(&node, count);
        let flusher = Flusher::start(2).expect("threads");
        flusher.alternate_routes();
        Self { node, flusher, targets, deadline: Instant::now() + Duration::from_secs(60) }
    }

    /// Appends to these logs, and waits until each is flushed or has failed. Returns how many rely
    /// on the write-ahead log.
    fn round(&self, targets: &[Arc<Target>]) -> usize {
        batch_flushes(1, || {
            for target in targets {
                append(&mut target.0.lock().expect("lock"), plain(1));
                self.flusher.schedule(Arc::clone(target) as _, 100, false);
            }
        });
        let count = |test: fn(&Log) -> bool| {
            targets.iter().filter(|target| test(&target.0.lock().expect("lock"))).count()
        };
        loop {
            assert!(Instant::now() < self.deadline, "a flush or a change of route is overdue");
            std::thread::sleep(Duration::from_millis(10));
            if count(|log| !log.durability().is_flushed() && log.failure().is_none()) == 0 {
                return count(|log| {
                    log.wal_member.iter().any(|wal_member| wal_member.unsynced_from().is_some())
                });
            }
        }
    }

    fn assert_durable(&self, seed: u64) {
        let mut node = self.node.crashed(seed);
        node.start();
        for (number, target) in self.targets.iter().enumerate() {
            let flushed = target.0.lock().expect("lock").flushed_offset();
            assert!(bases(&node.open(number)).starts_with(&Vec::from_iter(0..flushed.0)));
        }
    }
}

#[test]
fn a_power_cut_loses_nothing_after_either_change_of_route() {
    // More logs than threads.
    let streams = Streams::start(20);
    for logged in [0, 20, 0, 20] {
        while streams.round(&streams.targets) != logged {}
        (0..4).for_each(|seed| streams.assert_durable(seed));
    }
}

#[test]
fn an_error_before_the_sync_fails_that_log_alone() {
    let streams = Streams::start(3);
    streams.node.fixture.disk.fail(OpKind::SyncData, "t-1/", 0, io::ErrorKind::Other);
    let has_failed = |at: usize| streams.targets[at].0.lock().expect("lock").failure().is_some();
    while !has_failed(1) {
        streams.round(&streams.targets);
    }
    assert!(!has_failed(0) && !has_failed(2));
    (0..4).for_each(|seed| streams.assert_durable(seed));
}

#[test]
fn a_stuck_log_does_not_stop_its_group() {
    let streams = Streams::start(3);
    let (stuck, others) = streams.targets.split_first().expect("three");
    let lock = stuck.0.lock().expect("lock");
    batch_flushes(1, || {
        streams
            .targets
            .iter()
            .for_each(|target| streams.flusher.schedule(Arc::clone(target) as _, 100, false));
    });
    while streams.round(others) > 0 {}
    drop(lock);
    while streams.round(&streams.targets) > 0 {}
    streams.assert_durable(0);
}
