//! The metadata quorum on slow disks.

use super::bench::{Bench, TIMEOUT};
use crate::common::cluster::View;
use std::time::Duration;

#[test]
fn the_controller_fails_over_within_10_s_when_syncs_take_250_ms() {
    let mut bench = Bench::start(3, &[]);
    bench.create_topic("ledger", 3, &[]);
    for sync_ms in [0, 120, 250] {
        let controller = bench.cluster.controller().expect("a controller");
        bench.disks.iter().for_each(|disk| disk.slow_syncs(Duration::from_millis(sync_ms)));
        bench.cluster.node(controller).kill_nine();
        let others = bench.cluster.bootstrap_without(&[controller]);
        let fenced = |view: &View| view.values().all(|one| !one.isr.contains(&controller));
        let limit = Duration::from_secs(10);
        let took = bench.cluster.wait_until_at(&others, "failover", limit, fenced);
        println!("failover with {sync_ms} ms syncs: {} ms", took.as_millis());
        bench.disks.iter().for_each(|disk| disk.slow_syncs(Duration::ZERO));
        bench.cluster.restart(controller);
        bench.cluster.wait_in_sync(TIMEOUT);
    }
}
