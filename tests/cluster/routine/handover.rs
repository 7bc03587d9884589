//! Planned changes of leader lose no record that was acknowledged with `acks=1`.

use crate::common::cluster::Cluster;
use crate::common::direct::{PRODUCE_VERSION, produce};
use crate::common::load::{Load, Outcome, Plan, Start, native};
use crate::common::wait::{LIMIT, eventually};
use purlin_base::protocol::ErrorCode;
use rustix::process::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Keeps followers behind their leader, so that a change without a handover always loses records.
const ROUND_TRIP: Duration = Duration::from_millis(30);
/// No overloaded node is fenced, which would be a failover.
const LONG_SESSIONS: &[&str] = &["--set", "broker.session.timeout.ms=30000"];

/// A producer with `acks=1` on topic `t`, and the operator's steps meanwhile.
struct Writer {
    load: Load,
    start: Start,
    /// Each step, by the time when it ended.
    steps: BTreeMap<u64, String>,
}

impl Writer {
    fn start(cluster: &Cluster, partitions: i32) -> Self {
        cluster.create_topic("t", partitions, 3, &[]);
        let settings = vec![("acks".to_owned(), "1".to_owned())];
        let plan = Plan { rate: 100, settings, ..Plan::native("t", partitions) };
        let start = Start::now();
        let load = Load::start(&cluster.bootstrap(), plan, start);
        load.wait_for_each(0, LIMIT);
        Self { load, start, steps: BTreeMap::new() }
    }

    fn done(&mut self, step: &str) {
        self.load.wait_for_each(self.start.us(), LIMIT);
        self.steps.insert(self.start.us(), step.to_owned());
    }

    /// Runs a command that must make `leader` lead the only partition.
    fn moves(&mut self, cluster: &Cluster, command: &str, leader: i32) {
        cluster.output(command);
        cluster
            .wait_until(command, LIMIT, |view| view.values().all(|it| it.leader == Some(leader)));
        self.done(command);
    }

    fn assert_complete(self, cluster: &Cluster) {
        assert_eq!(self.load.errors(), Vec::<String>::new());
        let partitions = self.load.plan().partitions;
        let sent = self.load.stop();
        // Readers stop at the high watermark, so commit one more record behind the last.
        let closing = Plan { producer: 1, rate: 100, ..Plan::native("t", partitions) };
        Load::start(&cluster.bootstrap(), closing, self.start).wait_for_each(0, LIMIT);
        let reading = native::read_all(&cluster.bootstrap(), "t", partitions);
        let stored: BTreeSet<_> = reading.seen.into_values().flatten().collect();
        let mut lost = BTreeMap::new();
        for record in sent {
            let Outcome::Acknowledged(offset) = record.outcome else { panic!("{record:?}") };
            if !stored.contains(&(offset, record.id)) {
                let step = self.steps.range(record.responded_us..).next().map(|(_, step)| step);
                *lost.entry(step).or_insert(0) += 1;
            }
        }
        assert!(lost.is_empty(), "acknowledged records lost, by step: {lost:#?}");
    }
}

#[test]
#[ignore = "tests/tier long"]
fn no_command_that_moves_a_leader_loses_a_record() {
    let (mut cluster, links) = Cluster::builder(3).args(LONG_SESSIONS).start_linked();
    let mut writer = Writer::start(&cluster, 1);
    links.set_round_trip(ROUND_TRIP);
    cluster.output("partition reassign t --to 1,2,3");
    cluster.elect_preferred(LIMIT);
    writer.done("the first election");
    for (away, back) in [("drain", "partition elect t"), ("maintenance", "cluster rebalance")] {
        writer.moves(&cluster, &format!("node {away} 1"), 2);
        cluster.output(&format!("node {away} 1 --undo"));
        writer.moves(&cluster, back, 1);
    }
    // The first move only removes replicas, and the second ends with the leader's own ISR change.
    writer.moves(&cluster, "partition reassign t --to 2", 2);
    writer.moves(&cluster, "partition reassign t --to 1", 1);

    assert!(cluster.node(3).terminate().success());
    cluster.output("partition reassign t --to 2,3 --no-wait");
    cluster.wait_until("node 2 is in sync", LIMIT, |view| view.values().all(|it| it.isr == [1, 2]));
    writer.moves(&cluster, "partition elect t:0", 2);
    writer.moves(&cluster, "partition reassign t --cancel", 1);
    writer.assert_complete(&cluster);
}

// CI has this in `routine_costs_no_record_no_wait_and_no_alarm`, `chores_cost_the_applications_nothing` and
// `an_election_gives_up_while_the_successor_is_behind_and_succeeds_later`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_rolling_restart_and_automatic_elections_lose_no_record() {
    let settings = [LONG_SESSIONS, &["--set", "leader.imbalance.check.interval.seconds=1"]];
    let (mut cluster, links) = Cluster::builder(3).args(&settings.concat()).start_linked();
    let mut writer = Writer::start(&cluster, 3);
    links.set_round_trip(ROUND_TRIP);
    for id in [3, 2, 1] {
        assert!(cluster.node(id).terminate().success());
        writer.done(&format!("the stop of node {id}"));
        cluster.restart(id);
        cluster.wait_until("preferred leaders", LIMIT, |view| {
            view.values().all(|it| it.is_whole() && it.leader == Some(it.replicas[0]))
        });
        writer.done(&format!("the return of node {id}"));
    }
    writer.assert_complete(&cluster);
}

#[test]
#[ignore = "tests/tier long"]
fn a_stopping_node_stays_only_to_direct_connected_producers() {
    let mut cluster = Cluster::start_with(3, LONG_SESSIONS);
    cluster.fill_with("t", &[2, 1, 3], "first\n");
    let mut producer = cluster.node(2).direct();
    let mut write = || {
        producer.send(&produce("t", 0, "next", 5_000), PRODUCE_VERSION)?;
        producer.receive_produced()
    };
    eventually("a write", || write().ok()?.ok());
    let signalled = std::time::Instant::now();
    cluster.node(2).signal(Signal::TERM);
    let mut last = Ok(0);
    while let Ok(response) = write() {
        last = response;
        std::thread::sleep(Duration::from_millis(100));
    }
    assert!(signalled.elapsed() >= Duration::from_secs(2));
    assert_eq!(last, Err(ErrorCode::NotLeaderOrFollower));
    assert_eq!(eventually("the exit", || cluster.node(2).exit_code()), 0);

    cluster.restart(2);
    cluster.wait_in_sync(LIMIT);
    cluster.node(3).signal(Signal::TERM);
    assert_eq!(eventually("the exit", || cluster.node(3).exit_code()), 0);
    assert!(!cluster.node(3).log().contains("directing producers"));
}
