//! The write gap of planned changes of leader: the longest time for which any partition acknowledges
//! nothing. Three nodes with default settings take 3,000 records a second on six partitions.

use crate::common::cluster::Cluster;
use crate::common::load::latency::{longest_gap_us, percentile};
use crate::common::load::{Load, Plan, Start};
use crate::common::setting;
use crate::common::wait::LIMIT;
use std::collections::BTreeMap;
use std::time::Duration;

const PARTITIONS: i32 = 6;
const GAP_US_MAX: u64 = 100_000;
/// A command can return before clients notice its effect.
const SETTLE: Duration = Duration::from_millis(300);

/// The gaps in microseconds, by kind of change.
fn measure(acks: &str) -> BTreeMap<&'static str, Vec<u64>> {
    let mut cluster = Cluster::start(3);
    cluster.create_topic("t", PARTITIONS, 3, &[]);
    let (settings, start) = (vec![("acks".to_owned(), acks.to_owned())], Start::now());
    let rate = setting("PURLIN_TEST_RATE", 3000);
    let plan = Plan { rate, settings, ..Plan::native("t", PARTITIONS) };
    let load = Load::start(&cluster.bootstrap(), plan, start);
    load.wait_for_each(0, LIMIT);
    let mut windows = Vec::new();
    let mut timed = |kind, change: &mut dyn FnMut()| {
        let from_us = start.us();
        change();
        std::thread::sleep(SETTLE);
        load.wait_for_each(start.us(), LIMIT);
        windows.push((kind, from_us, start.us()));
    };
    for (_, id) in (0..setting("PURLIN_TEST_ROUNDS", 21)).zip([1, 2, 3].into_iter().cycle()) {
        timed("no change", &mut || ());
        timed("drain", &mut || drop(cluster.output(&format!("node drain {id}"))));
        cluster.output(&format!("node drain {id} --undo"));
        timed("election", &mut || cluster.elect_preferred(LIMIT));
        timed("SIGTERM", &mut || assert!(cluster.node(id).terminate().success()));
        cluster.restart(id);
        cluster.wait_in_sync(LIMIT);
        timed("election", &mut || cluster.elect_preferred(LIMIT));
    }
    let (sent, mut gaps) = (load.stop(), BTreeMap::<_, Vec<_>>::new());
    for (kind, from_us, to_us) in windows {
        gaps.entry(kind).or_default().push(longest_gap_us(&sent, from_us, to_us));
    }
    gaps
}

#[test]
fn the_write_gap_is_under_100_ms_at_p95() {
    let mut worst_us = 0;
    println!("\nacks  change     count  p50 ms  p95 ms  max ms");
    for acks in ["1", "all"] {
        for (kind, mut gaps) in measure(acks) {
            gaps.sort_unstable();
            let [p50, p95, max] = [50, 95, 100].map(|percent| percentile(&gaps, percent) / 1000);
            println!("{acks:<4}  {kind:<9}  {:>5}  {p50:>6}  {p95:>6}  {max:>6}", gaps.len());
            worst_us = worst_us.max(percentile(&gaps, 95));
        }
    }
    assert!(worst_us < GAP_US_MAX, "the worst p95 is {} ms", worst_us / 1000);
}
