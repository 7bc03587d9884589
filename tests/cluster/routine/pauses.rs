//! A sleep or a pause of all nodes is no fault of a clock, a disk or a peer.

use crate::audit::expiry::{ShiftedClock, batches, start};
use crate::audit::{create, record, send};
use crate::common::cluster::Cluster;
use crate::common::wait::{LIMIT, Wait};
use crate::common::wire::Client;
use crate::common::{Node, direct, now_ms, scratch};
use rustix::process::Signal;
use std::time::Duration;

const NIGHT_MS: i64 = 8 * 3_600_000;

fn assert_never_logged(cluster: &Cluster, alarms: &[&str]) {
    for log in cluster.nodes().iter().map(Node::log) {
        alarms.iter().for_each(|alarm| assert!(!log.contains(alarm), "{alarm:?} in {log}"));
    }
}

#[test]
#[ignore = "tests/tier long"]
fn the_first_records_after_a_sleep_get_the_right_time() {
    let dir = scratch("sleep-");
    let clock = ShiftedClock::new(dir.path());
    let mut cluster = start(dir.path(), &[&[], &[], &[]], Some((&clock, &[1, 2, 3][..])));
    create(&mut cluster, "created", &[1, 2, 3], "");
    create(&mut cluster, "stamped", &[2, 3, 1], "message.timestamp.type=LogAppendTime");

    // The last is a step back, as when the machine's clock is corrected.
    for shift_ms in [NIGHT_MS, 2 * NIGHT_MS, 0] {
        clock.shift(shift_ms);
        let woke_ms = now_ms() + shift_ms;
        for topic in ["stamped", "created"] {
            send(&cluster, topic, record(woke_ms, "key", Some("value")).build(), None);
        }
        let stamp_ms = batches(&cluster, "stamped").last().expect("a batch").max_timestamp.0;
        assert!(stamp_ms.abs_diff(woke_ms) < 600_000, "stamped {stamp_ms} at {woke_ms}");
    }
    cluster.wait_healthy();
    assert_never_logged(&cluster, &["the clock disagrees"]);
}

// CI has this in `a_jump_of_one_clock_expires_nothing_and_one_reading_outvotes_it` and
// `a_node_with_a_wrong_clock_expires_nothing_and_says_so`.
#[test]
#[ignore = "tests/tier long"]
fn soak_the_first_record_after_one_clock_jumps_gets_the_time_of_the_others() {
    let dir = scratch("jump-");
    let clock = ShiftedClock::new(dir.path());
    let mut cluster = start(dir.path(), &[&[], &[], &[]], Some((&clock, &[3][..])));
    create(&mut cluster, "stamped", &[3], "message.timestamp.type=LogAppendTime");
    clock.shift(NIGHT_MS);
    send(&cluster, "stamped", record(now_ms(), "key", Some("value")).build(), None);
    assert!(batches(&cluster, "stamped")[0].max_timestamp.0.abs_diff(now_ms()) < 600_000);
    cluster.expect_finding(3, "clock_wrong", true);
}

#[test]
#[ignore = "tests/tier long"]
fn a_refused_timestamp_names_the_limit_that_it_exceeds() {
    let node = Node::init(&[]);
    let mut client = Client::connect(node.bootstrap().parse().expect("an address"));
    let topic = client.create("timed", 1, &[("message.timestamp.before.max.ms", "60000")]);
    for (ahead_ms, end) in [
        (NIGHT_MS, "after the broker's time, and message.timestamp.after.max.ms is 3600000"),
        (-NIGHT_MS, "before the broker's time, and message.timestamp.before.max.ms is 60000"),
    ] {
        let refused = client.produce(&topic, record(now_ms() + ahead_ms, "key", None).build());
        let message = refused.record_errors[0].batch_index_error_message.as_deref();
        assert!(message.is_some_and(|text| text.ends_with(end)), "{refused:?}");
    }
}

/// Whether a thread of the node is in a system call that syncs a file, or has been stopped in one.
fn is_syncing(node: &Node) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{}/task", node.pid())).expect("listed");
    threads.flatten().any(|thread| {
        let call = std::fs::read_to_string(thread.path().join("syscall")).unwrap_or_default();
        call.split(' ').next().and_then(|number| number.parse().ok()) == Some(libc::SYS_fdatasync)
    })
}

#[test]
#[ignore = "tests/tier long"]
fn a_pause_of_all_nodes_during_a_sync_raises_no_alarm() {
    // Less than the pause, and more than a sync takes on a busy machine.
    let mut cluster = Cluster::start_with(3, &["--set=purlin.disk.timeout.ms=10000"]);
    cluster.fill("orders", &[1, 2, 3]);
    let mut leader = cluster.node(1).direct();
    let signal_all = |signal| cluster.nodes().iter().for_each(|node| node.signal(signal));
    let deadline = Wait::up_to(LIMIT).every_ms(20).start();
    for attempt in 0.. {
        leader
            .send(&direct::produce("orders", 0, "value", 30_000), direct::PRODUCE_VERSION)
            .expect("sent");
        std::thread::sleep(Duration::from_micros(attempt % 40 * 100));
        signal_all(Signal::STOP);
        deadline.pause(|| "no node was stopped during a sync");
        if cluster.nodes().iter().any(is_syncing) {
            break;
        }
        signal_all(Signal::CONT);
        let _ = leader.receive_produced().expect("a response");
    }
    std::thread::sleep(Duration::from_secs(15));
    signal_all(Signal::CONT);

    send(&cluster, "orders", record(now_ms(), "key", Some("value")).build(), None);
    // An alarm would come with one of the next checks of the disk.
    std::thread::sleep(Duration::from_millis(1_500));
    cluster.wait_healthy();
    assert_never_logged(
        &cluster,
        &["the disk cannot take writes", "the clock disagrees", "stopped applying"],
    );
}
