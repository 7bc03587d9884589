//! The load of 30,000 partitions, which takes minutes with a debug build.

use crate::common::cluster::{Cluster, metric};
use crate::common::neighbours::peak_mib;
use crate::common::scale::{connect, creation, write_all};
use purlin_base::protocol::ErrorCode;

const PARTITIONS: i32 = 30_000;
const BUDGET_MIB: u64 = 2_048;

#[test]
fn the_load_of_thirty_thousand_partitions_stays_inside_the_budget() {
    let budget = format!("--set=purlin.memory.bytes={}", BUDGET_MIB << 20);
    let cluster = Cluster::start_with(1, &[&budget]);
    let node = &cluster.nodes()[0];
    let mut client = connect(node);
    let created = client.call(&creation(&[("wide", PARTITIONS)], false), 7).expect("a response");
    assert_eq!(created.topics[0].error_code, ErrorCode::None);
    let mut clients = [client];
    for value in ["first", "second", "third"] {
        write_all(&mut clients, "wide", PARTITIONS, "key", value);
    }
    write_all(&mut clients, "wide", 1, "key", &"x".repeat(100_000));

    let top = cluster.json("top partitions --last 15m --limit 2000");
    assert_eq!(top["partitions"][0]["partition"], 0);
    let rows = top["partitions"].as_array().expect("rows").iter().map(|row| &row["rates"]);
    let rates = rows.chain([&top["others"]["partitions"]]);
    let records: f64 = rates.map(|rates| rates["records_in"].as_f64().expect("a rate")).sum();
    assert!((records * 900.0).round() >= f64::from(3 * PARTITIONS + 1), "{}", records * 900.0);

    let pool = |what: &str| {
        let name = format!("purlin_memory_{what}_bytes{{pool=\"activity\"}}");
        metric(&node.ready().admin, &name).expect("a pool")
    };
    let peak = peak_mib(node.pid());
    println!("{} of {} bytes for the load, {peak} MiB in all", pool("held"), pool("share"));
    assert!((1..=pool("share")).contains(&pool("held")) && peak < BUDGET_MIB);
}
