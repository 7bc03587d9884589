//! Several nodes, of which the registry's leader is killed.

use super::rest::{self, Rest, framed, record, simple};
use super::{LIMIT, WAIT};
use crate::common::Node;
use crate::common::cluster::{Cluster, id_of, metric};
use crate::common::direct::{self, Direct, PRODUCE_VERSION};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::records::{BatchBuilder, Compression};
use purlin_base::types::{ProducerEpoch, ProducerId, Sequence, TimestampMs};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

const VALIDATED: [(&str, &str); 1] = [("confluent.value.schema.validation", "true")];

fn rest_of(node: &Node) -> Rest {
    let mut direct = Direct::connect(node.bootstrap(), LIMIT).unwrap();
    let response = direct.call(&rest::tunnelled("GET /purlin/v1/url", &Value::Null), 1);
    Rest::at(rest::response_in(&response.unwrap()))
}

fn leader(cluster: &Cluster) -> i32 {
    let leads = |node: &&Node| metric(&node.ready().admin, "purlin_registry_leader") == Some(1);
    WAIT.eventually("a leader", || {
        cluster.nodes().iter().find(leads).map(|node| id_of(node.ready()))
    })
}

/// Produces one record, as `producer` with that sequence if it is given.
fn produce(
    node: &Node,
    (topic, partition): (&str, i32),
    id: i32,
    producer: Option<(i64, i32)>,
) -> Result<i64, ErrorCode> {
    let mut batch = BatchBuilder::new(Compression::None);
    if let Some((producer, sequence)) = producer {
        batch.set_producer(ProducerId(producer), ProducerEpoch(0), Sequence(sequence));
    }
    batch.append(TimestampMs(crate::common::now_ms()), None, Some(&framed(id, &[2])), &[]);
    let mut request = direct::produce(topic, partition, "", 30_000);
    request.topic_data[0].partition_data[0].records = Some(batch.build());
    let mut direct = Direct::connect(node.bootstrap(), LIMIT).unwrap();
    direct.send(&request, PRODUCE_VERSION).unwrap();
    direct.receive_produced().unwrap()
}

/// The partition of a topic that each node leads.
fn led(cluster: &Cluster, topic: &str) -> BTreeMap<i32, i32> {
    let view = cluster.view().unwrap();
    let own = view.iter().filter(|((name, _), _)| name == topic);
    own.map(|((_, index), partition)| (partition.leader.unwrap(), *index)).collect()
}

#[test]
fn ids_are_the_same_everywhere_and_survive_the_leader() {
    let mut cluster = Cluster::start_with(3, &["--schema-registry", "127.0.0.1:0"]);
    cluster.create_topic("orders", 3, 1, &VALIDATED);
    scenario_04_a_new_id_is_found_and_accepted_on_every_node_at_once(&cluster);
    scenario_03_concurrent_registrations_stay_consistent_through_a_kill(&mut cluster);
}

fn scenario_04_a_new_id_is_found_and_accepted_on_every_node_at_once(cluster: &Cluster) {
    let partitions = led(cluster, "orders");
    assert_eq!(partitions.len(), 3);
    let nodes: Vec<(&Node, Rest)> = cluster.nodes().iter().map(|it| (it, rest_of(it))).collect();
    for id in 1..=6 {
        let send =
            |node: &Node| produce(node, ("orders", partitions[&id_of(node.ready())]), id, None);
        for (node, rest) in &nodes {
            rest.get(&format!("/schemas/ids/{id}")).fails(40403);
            assert_eq!(send(node), Err(ErrorCode::InvalidRecord));
        }
        let fields = json!([{ "name": "n", "type": "long", "doc": id.to_string() }]);
        let rest = &nodes[usize::try_from(id).unwrap() % 3].1;
        assert_eq!(rest.register("orders-value", &record("Order", fields)).id(), id);
        for (node, rest) in &nodes {
            assert_eq!(rest.get("/subjects/orders-value/versions/latest").id(), id);
            send(node).unwrap();
        }
    }
}

fn scenario_03_concurrent_registrations_stay_consistent_through_a_kill(cluster: &mut Cluster) {
    const CLIENTS: usize = 6;
    const ROUNDS: usize = 12;
    cluster.wait_healthy();
    let rests: Vec<Rest> = cluster.nodes().iter().map(rest_of).collect();
    let victim = leader(cluster);
    let acknowledged = Mutex::new(Vec::new());
    let register = |client: usize, subject: &str, schema: Value| {
        let mut turn = client;
        let response = WAIT.eventually("a verdict", || {
            turn += 1;
            let line = format!("POST /subjects/{subject}/versions");
            rests[turn % 3].try_call(&line, &schema).ok().filter(|response| response.0 < 500)
        });
        if response.0 == 409 {
            return;
        }
        acknowledged.lock().unwrap().push(response.ok());
    };
    let client = |client: usize| {
        for round in 0..ROUNDS {
            // Every client sends the same compatible schemas.
            let doc = json!([{ "name": "n", "type": "long", "doc": round.to_string() }]);
            register(client, "same", record("Same", doc));
            // Each of these may follow the base, but none may follow another.
            let competitor = format!("rival-{round}");
            register(client, &competitor, record("Rival", json!([])));
            let kind = json!({ "type": "fixed", "name": "F", "size": client + 1 });
            let field = json!([{ "name": "f", "type": ["null", kind], "default": null }]);
            register(client, &competitor, record("Rival", field));
        }
    };
    std::thread::scope(|scope| {
        for number in 0..CLIENTS {
            scope.spawn(move || client(number));
        }
        WAIT.eventually("some registrations", || {
            (acknowledged.lock().unwrap().len() > 20).then_some(())
        });
        cluster.node(victim).kill_nine();
    });
    cluster.restart(victim);

    let rest = rest_of(cluster.node(victim));
    let stored =
        WAIT.eventually("the listing", || Some(rest.get("/schemas")).filter(|it| it.0 == 200)).ok();
    let stored = stored.as_array().unwrap();
    for response in acknowledged.into_inner().unwrap() {
        assert!(stored.contains(&response), "{response} is lost");
    }
    let distinct =
        |key: &dyn Fn(&Value) -> String| stored.iter().map(key).collect::<BTreeSet<_>>().len();
    let pairs = distinct(&|it| format!("{} {}", it["id"], it["schema"]));
    assert_eq!(distinct(&|it| it["id"].to_string()), pairs, "an id has two schemas");
    assert_eq!(distinct(&|it| it["schema"].to_string()), pairs, "a schema has two ids");
    assert_eq!(rest.get("/subjects/same/versions").ok(), json!((1..=ROUNDS).collect::<Vec<_>>()));
    for round in 0..ROUNDS {
        assert_eq!(rest.get(&format!("/subjects/rival-{round}/versions")).ok(), json!([1, 2]));
    }
}

#[test]
#[ignore = "tests/tier long"]
fn without_the_registry_known_ids_pass_and_others_are_retried_in_order() {
    let mut cluster = Cluster::start_with(3, &["--schema-registry", "127.0.0.1:0"]);
    cluster.create_topic("orders", 3, 1, &VALIDATED);
    let rest = rest_of(&cluster.nodes()[0]);
    rest.set_level("orders-value", "NONE");
    let known = rest.register("orders-value", &simple("Known")).id();
    let unseen = rest.register("orders-value", &simple("Unseen")).id();
    let survivor = leader(&cluster) % 3 + 1;
    let topic_partition = ("orders", led(&cluster, "orders")[&survivor]);
    assert_eq!(produce(cluster.node(survivor), topic_partition, known, None), Ok(0));

    // Its leader cannot be replaced while the other voters stand still.
    let others: Vec<i32> = cluster.ids().into_iter().filter(|id| *id != survivor).collect();
    others.iter().for_each(|id| cluster.node(*id).signal(rustix::process::Signal::STOP));
    let node = cluster.node(survivor);
    assert_eq!(produce(node, topic_partition, known, None), Ok(1));
    assert_eq!(
        produce(node, topic_partition, unseen, Some((7, 0))),
        Err(ErrorCode::NotEnoughReplicas)
    );
    assert!(
        produce(node, topic_partition, known, Some((7, 1))).is_err(),
        "it overtook its predecessor"
    );
    assert!(node.admin_get("/healthz").1.contains("schema_registry_unavailable"));

    others.iter().for_each(|id| cluster.node(*id).signal(rustix::process::Signal::CONT));
    let node = cluster.node(survivor);
    assert_eq!(
        WAIT.eventually("the retry", || produce(node, topic_partition, unseen, Some((7, 0))).ok()),
        2
    );
    assert_eq!(
        WAIT.eventually("its successor", || produce(node, topic_partition, known, Some((7, 1)))
            .ok()),
        3
    );
}
