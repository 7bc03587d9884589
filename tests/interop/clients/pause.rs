//! A leader that is stopped (SIGSTOP) under load, long enough to lose its leadership, and goes on as
//! if nothing had happened: what it still has to answer must not be committed, and it has to cut
//! its log and follow.
//!
//! `PURLIN_PAUSE_ROUNDS` and `PURLIN_PAUSE_MS` change how often and how long; `faults.sh` runs 20
//! rounds of 10 s. `PURLIN_PAUSE_SHORT_ROUNDS` is how often a node stands still for a moment.

use crate::common::cluster::{Cluster, PartitionView, View};
use crate::common::direct::{Direct, PRODUCE_VERSION, produce};
use crate::common::load::{Id, Outcome, Plan, Run, Sent, value_of};
use crate::common::setting;
use crate::common::wait::Wait;
use purlin_base::protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{LeaderEpoch, Offset};
use rustix::process::Signal;
use std::time::{Duration, Instant};

const TOPIC: &str = "ledger";
const PARTITIONS: i32 = 12;
/// The last version that names topics.
const FETCH_VERSION: i16 = 12;
const TIMEOUT: Duration = Duration::from_secs(60);

/// The producer that writes through the stopped leader.
const ZOMBIES_CLIENT: u32 = 1;

/// A request that waits in the stopped leader's socket.
struct Waiting {
    connection: Direct,
    sent: Sent,
}

fn led_by(view: &View, id: i32) -> Vec<i32> {
    let led = view.iter().filter(|(_, partition)| partition.leader == Some(id));
    led.map(|((_, partition), _)| *partition).collect()
}

/// One record to each partition that the stopped node led, over connections made while it ran.
fn send_to_stopped(connections: Vec<(i32, Direct)>, run: &Run, number: &mut u64) -> Vec<Waiting> {
    let waiting = connections.into_iter().map(|(partition, mut connection)| {
        let id = Id { producer: ZOMBIES_CLIENT, number: *number };
        *number += 1;
        let request = produce(TOPIC, partition, &value_of(id, 100), 5000);
        connection.send(&request, PRODUCE_VERSION).expect("the system takes it");
        let now = run.start.us();
        let outcome = Outcome::Unknown;
        let sent = Sent { id, partition, intended_us: now, responded_us: now, outcome };
        Waiting { connection, sent }
    });
    waiting.collect()
}

/// What the node said once it went on. A commit in its old epoch would be an offset here.
fn collect(waiting: Vec<Waiting>, run: &Run) -> Vec<Sent> {
    let responded = waiting.into_iter().map(|mut one| {
        let response = one.connection.receive_produced();
        one.sent.responded_us = run.start.us();
        if let Ok(Ok(offset)) = response {
            one.sent.outcome = Outcome::Acknowledged(offset);
        }
        println!("    partition {:2}: {response:?}", one.sent.partition);
        one.sent
    });
    responded.collect()
}

#[test]
fn a_leader_that_was_paused_commits_nothing_and_follows() {
    let rounds = setting("PURLIN_PAUSE_ROUNDS", 1);
    let pause = Duration::from_millis(setting("PURLIN_PAUSE_MS", 4000));
    let mut cluster = Cluster::start(3);
    cluster.create_topic(TOPIC, PARTITIONS, 3, &[("min.insync.replicas", "2")]);
    let run =
        Run::start(&cluster.clients(), Plan::new(TOPIC, PARTITIONS).impatient().lingering(50));
    run.load.wait_for_more(1000, TIMEOUT);
    let (mut zombies, mut number) = (Vec::new(), 0);
    for round in 0..rounds {
        cluster.wait_in_sync(TIMEOUT);
        let ids = cluster.ids();
        let view = cluster.view().expect("answers");
        // In turn, so that a former zombie leads what another one led.
        let index = usize::try_from(round).expect("small") % ids.len();
        let in_turn = ids.iter().cycle().skip(index).take(ids.len());
        let victim = *in_turn.max_by_key(|id| led_by(&view, **id).len().min(1)).expect("nodes");
        let led = led_by(&view, victim);
        let address = cluster.node(victim).bootstrap().to_owned();
        let connect = |partition: i32| {
            (partition, Direct::connect(&address, Duration::from_secs(20)).expect("connects"))
        };
        let connections: Vec<(i32, Direct)> = led.iter().map(|one| connect(*one)).collect();
        let from_us = run.start.us();
        cluster.node(victim).signal(Signal::STOP);
        let stopped = Instant::now();
        let others = cluster.bootstrap_without(&[victim]);
        let moved = cluster.wait_until_at(&others, "other leaders", TIMEOUT, |view| {
            led_by(view, victim).is_empty() && view.values().all(|one| one.leader.is_some())
        });
        let waiting = send_to_stopped(connections, &run, &mut number);
        run.load.wait_for_each(from_us, TIMEOUT);
        std::thread::sleep(pause.saturating_sub(stopped.elapsed()));
        cluster.node(victim).signal(Signal::CONT);
        let begin = Instant::now();
        let responses = collect(waiting, &run);
        // The one that slept may still show what was before.
        let whole = |view: &View| view.values().all(PartitionView::is_whole);
        cluster.wait_until_at(&others, "every replica in sync", TIMEOUT, whole);
        let back = begin.elapsed();
        println!(
            "round {round:2}: node {victim} led {:2}, others lead after {:5} ms, back in every ISR \
             after {:5} ms",
            led.len(),
            moved.as_millis(),
            back.as_millis()
        );
        let committed: Vec<&Sent> =
            responses.iter().filter(|sent| sent.is_acknowledged()).collect();
        assert!(committed.is_empty(), "the zombie committed: {committed:?}");
        zombies.extend(responses);
    }
    let errors = run.load.errors();
    let mut history = run.finish(false);
    history.sent.extend(zombies);
    history.assert_faultless("pause");
    // What was refused by the zombie must not come up later either: nobody else was sent it.
    let strays =
        history.end.seen.values().flatten().filter(|(_, id)| id.producer == ZOMBIES_CLIENT);
    assert_eq!(strays.count(), 0, "records of a zombie were committed by somebody");
    assert!(errors.is_empty(), "librdkafka gave up on records: {errors:?}");
    cluster.assert_alive();
}

/// About as long as a session: sometimes others have taken over, sometimes not yet, and logs of the
/// metadata differ by an entry. Two voters once refused each other their votes for a minute then,
/// and hundreds of terms: the one with the shorter log kept beginning new ones.
// CI has this in `a_candidate_skips_terms_unless_it_goes_on_from_its_own` and
// `a_leader_that_was_paused_commits_nothing_and_follows`.
#[test]
fn soak_short_pauses_leave_the_group_with_a_controller() {
    let rounds: u64 = setting("PURLIN_PAUSE_SHORT_ROUNDS", 8);
    let mut cluster = Cluster::start(3);
    // Leaderships that move are entries of the metadata.
    cluster.create_topic(TOPIC, 50, 3, &[("min.insync.replicas", "2")]);
    // Candidates skip terms, so the term does not count elections.
    let elections = |cluster: &Cluster| cluster.logs().matches("standing for election").count();
    let controller = |cluster: &Cluster| {
        let deadline = Wait::up_to(TIMEOUT).start();
        loop {
            if let Some(id) = cluster.controller() {
                return id;
            }
            deadline.pause(|| format!("no controller\n{}", cluster.logs()));
        }
    };
    for round in 0..rounds {
        let ids = cluster.ids();
        let index = usize::try_from(round).expect("small") % ids.len();
        let before = elections(&cluster);
        let victim = if round % 3 == 2 { ids[index] } else { controller(&cluster) };
        let pause = Duration::from_millis(600 + round * 397 % 1150);
        cluster.node(victim).signal(Signal::STOP);
        std::thread::sleep(pause);
        cluster.node(victim).signal(Signal::CONT);
        std::thread::sleep(Duration::from_millis(500));
        let found = controller(&cluster);
        let begun = elections(&cluster) - before;
        println!(
            "node {victim} slept {pause:?}; {found} is the controller after {begun} elections"
        );
        assert!(begun <= 20, "{begun} elections without a controller\n{}", cluster.logs());
    }
    assert!(elections(&cluster) > 0, "no pause caused an election\n{}", cluster.logs());
    cluster.wait_in_sync(TIMEOUT);
    cluster.assert_alive();
}

/// What a leader lacks that nobody vouches for is not gone: others may have it. Found by `purlin torture`:
/// readers who were told so began anew.
#[test]
fn a_leader_that_is_cut_off_calls_no_offset_out_of_range() {
    let mut cluster = Cluster::start(3);
    cluster.create_topic(TOPIC, 1, 3, &[]);
    let leader = cluster.view().expect("answers")[&(TOPIC.to_owned(), 0)].leader.expect("a leader");
    let address = cluster.node(leader).bootstrap().to_owned();
    let mut connection = Direct::connect(&address, TIMEOUT).expect("connects");
    let partition = FetchPartition {
        fetch_offset: Offset(100),
        current_leader_epoch: LeaderEpoch::NONE,
        partition_max_bytes: 1000,
        ..Default::default()
    };
    let topic = FetchTopic {
        topic: Str::from_static(TOPIC),
        partitions: vec![partition],
        ..Default::default()
    };
    let request = FetchRequest { max_bytes: 1000, topics: vec![topic], ..Default::default() };
    let mut query = || {
        let response = connection.call(&request, FETCH_VERSION).expect("an answer");
        response.responses[0].partitions[0].error_code
    };
    assert_eq!(query(), ErrorCode::OffsetOutOfRange, "whoever leads for certain says so");
    let others: Vec<i32> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    others.iter().for_each(|id| cluster.node(*id).signal(Signal::STOP));
    let deadline = Wait::up_to(TIMEOUT).start();
    while query() == ErrorCode::OffsetOutOfRange {
        deadline.pause(|| "it still says so");
    }
    assert_eq!(query(), ErrorCode::NotLeaderOrFollower);
    others.iter().for_each(|id| cluster.node(*id).signal(Signal::CONT));
}
