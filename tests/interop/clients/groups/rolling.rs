//! Three nodes that are restarted one after the other below running groups.

use super::consume::Consumption;
use super::members::KINDS;
use crate::common::{now_ms, setting};

/// Librdkafka and Java in both protocols, with the sessions that clients have by default.
const NAMES: [&str; 5] = [
    "librdkafka-range",
    "librdkafka-cooperative",
    "librdkafka-consumer",
    "java-classic",
    "java-consumer",
];

pub fn a_rolling_restart_rebalances_no_group_more_than_once_a_restart() {
    let kinds: Vec<_> = KINDS.into_iter().filter(|kind| NAMES.contains(&kind.name)).collect();
    let mut all = Consumption::start(&kinds, false);
    let started_ms = now_ms();
    let mut restarts = 0;
    for _ in 0..setting("PURLIN_GROUPS_RESTARTS", 1) {
        for node in all.site.ids() {
            let begun_ms = now_ms();
            all.site.stop(node);
            all.site.revive(node);
            all.wait_for_commits(now_ms(), true);
            all.wait_whole();
            restarts += 1;
            let ended_ms = now_ms();
            println!("node {node}, {} ms; longest without a commit:", ended_ms - begun_ms);
            for group in &all.groups {
                let pause = group.journal.state().longest_pause(begun_ms, ended_ms);
                println!("  {:24} {pause:6} ms", group.kind.name);
            }
        }
    }
    for group in &all.groups {
        let disturbed = group.journal.state().disturbed_since(started_ms);
        println!("{}: members had partitions taken so often: {disturbed:?}", group.kind.name);
        let most = disturbed.values().max().copied().unwrap_or(0);
        assert!(most <= restarts, "{restarts} restarts\n{}", group.report());
    }
    all.finish();
}
