//! A mirror's cluster loses power while it copies, and right after it has truncated for a failback.

use super::bench::Bench;
use crate::common::Node;
use crate::common::mirror::Pair;
use purlin_torture::disk::PowerCut;

// CI has this in `a_mirror_holds_the_same_history`, `the_standby_drill_runs_as_written` and
// `nothing_acknowledged_is_lost_when_all_nodes_lose_power_at_once`.
#[test]
fn soak_a_mirror_has_no_gap_or_duplicate_after_a_power_loss() {
    let few =
        ["--set=offsets.topic.num.partitions=1", "--set=transaction.state.log.num.partitions=1"];
    let mut bench = Bench::start(3, &few);
    let source = Node::init(&few);
    let pair = Pair::new(source.bootstrap(), &bench.cluster.bootstrap(), "t");
    pair.run("a topic create t -p 3; seq 30000 | a produce t -q --batch-bytes 2000; mirror --max-rate 50000; soon says . values b");
    bench.power_cycle(|_| PowerCut::Everything);
    pair.run("soon m update --max-rate 0; soon m verify; same; soon m promote; m failback; a mirror failover t; seq 5000 | b produce t -q; a mirror failback t");
    bench.power_cycle(|_| PowerCut::Everything);
    pair.run("put a last; soon m verify; same; is 30001 wc -l <b.out; soon b cluster verify; soon b cluster health");
}
