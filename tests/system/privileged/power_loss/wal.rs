//! The write-ahead log of a single node, which no peer can make up for.

use super::bench::{Bench, TIMEOUT};
use crate::common::cluster::metric;
use crate::common::load::native::read_all;
use crate::common::load::{History, Load, Plan, Start};
use crate::common::wait::Wait;
use purlin_torture::disk::{Fault, PowerCut, RequestKind};

const PARTITIONS: i32 = 24;

/// Produces to a new topic, cuts the power, and checks that all acknowledged records are there.
fn cut_after_load(bench: &mut Bench, topic: &str, cut: PowerCut, before: impl Fn(&mut Bench)) {
    bench.create_topic(topic, PARTITIONS, &[]);
    let bootstrap = bench.cluster.bootstrap();
    let load = Load::start(&bootstrap, Plan::native(topic, PARTITIONS), Start::now());
    load.wait_for_more(500, TIMEOUT);
    before(bench);
    load.wait_for_more(500, TIMEOUT);
    let sent = load.stop();
    bench.disks[0].lift_faults();
    let losses = bench.power_cycle(|_| cut);
    println!("{topic}: {losses:?}");
    bench.cluster.wait_in_sync(TIMEOUT);
    let end = read_all(&bootstrap, topic, PARTITIONS);
    History { sent, end, ..History::default() }.assert_faultless(topic);
}

#[test]
fn unsynced_segments_are_restored_and_a_failing_write_ahead_log_is_bypassed() {
    let mut bench = Bench::start(1, &[]);
    cut_after_load(&mut bench, "everything", PowerCut::Everything, |_| {});
    assert!(bench.cluster.logs().contains("replayed the write-ahead log"));
    cut_after_load(&mut bench, "torn", PowerCut::Seeded(crate::seed::get(1)), |_| {});
    cut_after_load(&mut bench, "bypassed", PowerCut::Everything, |bench| {
        let path_part = ".wal".to_owned();
        bench.disks[0].inject(Fault {
            on: RequestKind::Sync,
            path_part,
            skip: 0,
            times: 20,
            errno: 5,
        });
        let admin = bench.cluster.node(1).ready().admin.clone();
        let deadline = Wait::up_to(TIMEOUT).start();
        while metric(&admin, "purlin_wal_rejections_total").is_none_or(|count| count == 0) {
            deadline.pause(|| "no sync failed");
        }
    });
}

// CI has this in `a_power_cut_loses_nothing_after_either_change_of_route` and
// `unsynced_segments_are_restored_and_a_failing_write_ahead_log_is_bypassed`.
#[test]
fn soak_partitions_that_change_between_the_two_routes_lose_nothing() {
    let mut bench = Bench::alternating(1);
    // Long enough for two changes.
    let run = |_: &mut Bench| std::thread::sleep(std::time::Duration::from_millis(500));
    cut_after_load(&mut bench, "everything", PowerCut::Everything, run);
    cut_after_load(&mut bench, "torn", PowerCut::Seeded(crate::seed::get(1)), run);
}

/// Only the segments fail, so a background sync is the first to notice.
#[test]
fn a_failed_background_sync_takes_the_replica_offline_and_loses_nothing() {
    let mut bench = Bench::start(1, &["--set", "log.flush.offset.checkpoint.interval.ms=2000"]);
    bench.create_topic("t", 1, &[]);
    let path_part = "logs/t-0/00000000000000000000.log".to_owned();
    bench.disks[0].inject(Fault { on: RequestKind::Sync, path_part, skip: 0, times: 1, errno: 5 });
    bench.cluster.produce("t", "record\n");
    bench
        .cluster
        .wait_until("offline", TIMEOUT, |view| view.values().all(|one| one.leader.is_none()));
    bench.cluster.node(1).wait_for_code("replica_failed");
    bench.power_cycle(|_| PowerCut::Everything);
    bench.cluster.wait_in_sync(TIMEOUT);
    assert_eq!(bench.cluster.output("consume t --offset 0 -e"), "record\n");
}
