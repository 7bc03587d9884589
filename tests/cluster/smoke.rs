//! Three processes from end to end: init, join, produce, kill, consume.

use crate::common::cluster::Cluster;
use crate::common::load::{Plan, Run};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn three_nodes_lose_nothing_when_each_is_killed_in_turn() {
    let mut cluster = Cluster::start(3);
    cluster.create_topic("orders", 3, 3, &[]);
    let run = Run::start(&cluster.clients(), Plan { rate: 200, ..Plan::native("orders", 3) });
    for id in cluster.ids() {
        run.load.wait_for_more(100, LIMIT);
        cluster.node(id).kill_nine();
        run.load.wait_for_each(run.start.us(), LIMIT);
        cluster.restart(id);
        cluster.wait_in_sync(LIMIT);
    }
    assert_eq!(run.load.errors(), Vec::<String>::new());
    run.finish(false).assert_faultless("each node killed in turn");
}
