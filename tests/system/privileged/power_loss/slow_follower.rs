//! A disk that works, but so slowly that every write would wait for it.

use super::bench::{Bench, TIMEOUT};
use crate::common::wait::Wait;
use std::time::Duration;

#[test]
fn a_slow_follower_leaves_the_isr_where_the_minimum_allows_and_is_named() {
    // Writes wait for the slow disk, and would fail if a busy machine let the leader's lease lapse.
    let mut bench = Bench::start(3, &["--set=broker.session.timeout.ms=10000"]);
    for topic in ["loose", "strict"] {
        bench.cluster.fill(topic, &[1, 2, 3]);
    }
    bench.cluster.output("topic alter strict -c min.insync.replicas=3");
    bench.disk_of(3).slow_syncs(Duration::from_secs(2));
    let cluster = &bench.cluster;
    let isr = |topic: &str| cluster.view().expect("a view")[&(topic.to_owned(), 0)].isr.clone();
    let mut leader = cluster.nodes()[0].direct();
    Wait::up_to(TIMEOUT).until("a smaller ISR", || {
        leader.write("loose", "x").expect("acknowledged");
        isr("loose") == [1, 2]
    });
    cluster.wait_for_output(&["cluster", "health"], "its syncs take");
    cluster.nodes()[2].wait_for_code("disk_slow");
    leader.write("strict", "x").expect("acknowledged");
    assert_eq!((isr("loose"), isr("strict")), (vec![1, 2], vec![1, 2, 3]));
    bench.disk_of(3).slow_syncs(Duration::ZERO);
    bench.cluster.wait_in_sync(TIMEOUT);
}
