//! One hung or full disk of three.

use super::bench::{Bench, TIMEOUT};
use crate::common::cluster::View;
use crate::common::load::{Plan, Run};
use purlin_torture::disk::PowerDisk;

const TOPIC: &str = "ledger";

/// Longer than any wait here, so that ISR lag cannot be what removes the node.
const LAG: [&str; 2] = ["--set", "replica.lag.time.max.ms=600000"];

/// Gives the controller a bad disk and heals it. With every combination, another node follows.
fn writes_continue(code: &str, set_fault: impl Fn(&mut PowerDisk, bool)) {
    let mut bench = Bench::start(3, &LAG);
    bench.create_topic(TOPIC, 6, &[("min.insync.replicas", "2")]);
    #[cfg(feature = "librdkafka")]
    let plan = Plan::new(TOPIC, 6).lingering(200);
    #[cfg(not(feature = "librdkafka"))]
    let plan = Plan::native(TOPIC, 6);
    let run = Run::start(&bench.cluster.clients(), Plan { rate: 300, ..plan });
    let turns = if crate::runs_every_combination() { 2 } else { 1 };
    for on_controller in [true, false].into_iter().take(turns) {
        bench.cluster.elect_preferred(TIMEOUT);
        run.load.wait_for_more(150, TIMEOUT);
        let controller = bench.cluster.controller().unwrap_or(1);
        let victim = if on_controller { controller } else { controller % 3 + 1 };
        set_fault(bench.disk_of(victim), true);
        let fault_us = run.start.us();
        let others = bench.cluster.bootstrap_without(&[victim]);
        let is_out = |view: &View| view.values().all(|one| !one.isr.contains(&victim));
        let moved = bench.cluster.wait_until_at(&others, "it left every ISR", TIMEOUT, is_out);
        run.load.wait_for_each(run.start.us(), TIMEOUT);
        let resumed_ms = (run.start.us() - fault_us) / 1000;
        println!(
            "{code}, controller {on_controller}: moved in {moved:?}, resumed in {resumed_ms} ms"
        );
        bench.cluster.wait_for_output(&["cluster", "health"], &format!("node {victim}"));
        bench.cluster.assert_admin_finding(victim, code, false);

        set_fault(bench.disk_of(victim), false);
        bench.cluster.wait_healthy();
    }
    let errors = run.load.errors();
    run.finish(false).assert_faultless(code);
    assert!(errors.is_empty(), "the producer gave up on records: {errors:?}");
    bench.cluster.assert_alive();
}

#[test]
fn a_node_whose_syncs_hang_steps_aside_and_rejoins() {
    writes_continue("disk_hung", |disk, on| disk.hang_syncs(on));
}

#[test]
fn a_node_whose_disk_is_full_steps_aside_and_rejoins() {
    writes_continue("disk_full", |disk, on| disk.set_capacity(on.then_some(1)));
}
