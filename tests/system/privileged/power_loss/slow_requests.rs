//! `purlin cluster slow` names a slow disk after it has recovered.

use super::bench::{Bench, TIMEOUT};
use crate::common::wait::Wait;
use std::time::Duration;

#[test]
fn a_slow_disk_is_named_a_minute_later() {
    let mut bench = Bench::start(3, &["--set=broker.session.timeout.ms=10000"]);
    bench.cluster.fill("orders", &[2, 1, 3]);
    bench.disk_of(2).slow_syncs(Duration::from_millis(400));
    let leader = &bench.cluster.nodes()[1];
    let mut client = leader.direct();
    Wait::up_to(2 * TIMEOUT).until("a finding about the disk", || {
        client.write("orders", "x").expect("acknowledged");
        leader.admin_get("/healthz").1.contains("its own disk")
    });
    let directory = leader.data().display().to_string();
    bench.disk_of(2).slow_syncs(Duration::ZERO);

    // The passing of this minute is what the test is about.
    std::thread::sleep(Duration::from_secs(60));

    let slow = bench.cluster.json("cluster slow --topic orders");
    assert_eq!(slow["causes"][0]["cause"], "the disk of node 2", "{slow}");
    let disk = &slow["requests"][0]["waited_for"];
    assert!(disk["directory"].as_str().expect("a disk").starts_with(&directory), "{disk}");
    assert!(slow["requests"][0]["stages"]["sync"].as_f64() > Some(300.0), "{slow}");
    bench.cluster.nodes()[1].wait_for_code("replica_slow");
}
