//! What a node remembers about its clients stays inside its memory budget.

use super::{batch, client_of, column, write};
use crate::common::cluster::{Cluster, metric};
use crate::common::direct::Direct;
use crate::common::neighbours::peak_mib;
use crate::common::wait::LIMIT;
use purlin_base::protocol::messages::metadata::MetadataRequest;

/// The budget of the node, in MiB.
const BUDGET_MIB: u64 = 512;

fn start() -> Cluster {
    let budget = format!("--set=purlin.memory.bytes={}", BUDGET_MIB << 20);
    let limits = ["--set=max.connections=12000", "--set=max.connections.per.ip=12000"];
    let cluster = Cluster::start_with(1, &[&budget, limits[0], limits[1]]);
    cluster.create_topic("t", 1, 1, &[]);
    cluster
}

fn call_as(client: &mut Direct, number: usize) {
    client.set_client_id(&format!("{number:0200}"));
    let no_topics = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
    client.call(&no_topics, 4).unwrap();
}

/// Also checks that the crowd does not hide a client that floods the node.
fn assert_within_budget(cluster: &Cluster) {
    write(&mut client_of(cluster, "t", 0, "flood"), &batch("t", 0, 500, |_| None));
    assert_eq!(cluster.json("top clients")["clients"][0]["client_id"], "flood");
    assert_eq!(cluster.json("client list --limit 2000")["clients"][0]["client_id"], "flood");
    let node = &cluster.nodes()[0];
    let pool = |what: &str| {
        let name = format!("purlin_memory_{what}_bytes{{pool=\"activity\"}}");
        metric(&node.ready().admin, &name).unwrap()
    };
    assert!((1..=pool("share")).contains(&pool("held")), "{} of {}", pool("held"), pool("share"));
    assert!(peak_mib(node.pid()) < BUDGET_MIB, "{} MiB", peak_mib(node.pid()));
}

#[test]
#[ignore = "tests/tier long"]
fn a_new_client_id_in_every_request_takes_few_rows_and_little_memory() {
    let cluster = start();
    let node = &cluster.nodes()[0];
    let mut client = node.direct();
    (0..1_000).for_each(|number| call_as(&mut client, number));
    let before = peak_mib(node.pid());
    // These ids alone have 12 MB.
    (1_000..60_000).for_each(|number| call_as(&mut client, number));
    (60_000..63_000).for_each(|number| call_as(&mut node.direct(), number));
    let growth = peak_mib(node.pid()) - before;
    assert!(growth < 10, "{growth} MiB");
    let top = cluster.json("top clients --sort requests --last 15m");
    assert_eq!(column(&top["clients"], "client_id")[0], "null", "{top}");
    assert!(top["clients"][0]["rates"]["requests"].as_f64().unwrap() * 900.0 > 59_000.0, "{top}");
    assert!(cluster.output("top clients --sort requests").contains("(changing ids)"));
    assert_within_budget(&cluster);
}

#[test]
#[ignore = "tests/tier long"]
fn ten_thousand_connections_stay_inside_the_budget() {
    purlin_base::env::descriptors::raise_limit();
    let cluster = start();
    let connect = |number| {
        let mut client = Direct::connect(cluster.nodes()[0].bootstrap(), LIMIT).unwrap();
        call_as(&mut client, number);
        client
    };
    let clients = Vec::from_iter((0..10_000).map(connect));
    let list = cluster.json("client list --limit 1");
    assert!(list["omitted"].as_u64() >= Some(9_000), "{list}");
    assert_within_budget(&cluster);
    drop(clients);
    assert_within_budget(&cluster);
}
