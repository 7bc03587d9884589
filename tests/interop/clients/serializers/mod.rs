//! Confluent's Python serializers and franz-go's `sr`, unmodified, while the registry's leader is killed.
//!
//! A client takes the bootstrap addresses and the registry's URLs. In each round it registers a new
//! version, produces to a topic that decodes every record, reads the record back through a new
//! registry client, and prints a line. It exits at the first mismatch.

use crate::common::cluster::{Cluster, id_of, metric};
use crate::common::ports::Ports;
use crate::common::shell::Guard;
use crate::common::wait::Wait;
use crate::common::{Node, NodeLocation, scratch, setting, tools};
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(120);
const TOPICS: [&str; 4] = ["avro", "json", "protobuf", "go"];
const VALIDATION: [(&str, &str); 2] =
    [("confluent.value.schema.validation", "true"), ("purlin.schema.validation.mode", "full")];

/// Runs one round for each line on its input.
struct Client {
    name: &'static str,
    process: Guard,
    lines: Receiver<String>,
}

impl Client {
    fn start(name: &'static str, command: &mut Command, addresses: [&str; 2]) -> Self {
        command.args(addresses).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = Guard(command.spawn().expect("the client starts"));
        let output = BufReader::new(process.0.stdout.take().expect("piped"));
        let (sender, lines) = sync_channel(16);
        std::thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|it| sender.send(it))
        });
        Self { name, process, lines }
    }

    fn begin(&mut self, rounds: usize) {
        let input = self.process.0.stdin.as_mut().expect("piped");
        input.write_all("\n".repeat(rounds).as_bytes()).expect("the client runs");
    }

    fn finish(&self, rounds: usize) {
        for _ in 0..rounds {
            let line = self.lines.recv_timeout(LIMIT);
            assert_eq!(line.as_deref(), Ok("ok"), "{} failed; see its output above", self.name);
        }
    }
}

fn leader(cluster: &Cluster) -> i32 {
    let leads = |node: &&Node| metric(&node.ready().admin, "purlin_registry_leader") == Some(1);
    let deadline = Wait::up_to(LIMIT).every_ms(50).start();
    loop {
        if let Some(node) = cluster.nodes().iter().find(leads) {
            return id_of(node.ready());
        }
        deadline.pause(|| format!("the registry has no leader\n{}", cluster.logs()));
    }
}

#[test]
fn scenario_01_serializers_round_trip_with_prefix_and_header_through_kills() {
    let python = tools::kafka_python().unwrap_or_else(|why| panic!("{why}"));
    let go = tools::franz_go_program("serializers", "serializers/client.go");
    let go = go.unwrap_or_else(|why| panic!("{why}"));

    let (folder, ports) = (scratch("serializers-"), Ports::reserve());
    let addresses = ports.addresses("127.0.0.1");
    let mut nodes: Vec<Node> = Vec::new();
    for (number, address) in addresses.iter().enumerate() {
        let seed = nodes.first().map(|first| first.ready().rpc.clone());
        let how = seed.as_deref().map_or(vec!["init"], |seed| vec!["join", "--seed", seed]);
        let location = NodeLocation::loopback(&folder.path().join(number.to_string()));
        nodes.push(
            Node::at(location).flags(vec![format!("--schema-registry={address}")]).start(&how),
        );
    }
    let mut cluster = Cluster::of(nodes);
    cluster.wait_for_voters();
    TOPICS.iter().for_each(|topic| cluster.create_topic(topic, 1, 3, &VALIDATION));

    let (bootstrap, urls) =
        (cluster.bootstrap(), addresses.map(|it| format!("http://{it}")).join(","));
    let script =
        concat!(env!("CARGO_MANIFEST_DIR"), "/tests/interop/clients/serializers/client.py");
    let mut clients = [
        Client::start("confluent-kafka", Command::new(python).arg(script), [&bootstrap, &urls]),
        Client::start("franz-go", &mut Command::new(go), [&bootstrap, &urls]),
    ];
    clients.iter_mut().for_each(|client| client.begin(1));
    clients.iter().for_each(|client| client.finish(1));
    for _ in 0..setting("PURLIN_REGISTRY_KILLS", 1) {
        cluster.wait_healthy();
        let victim = leader(&cluster);
        clients.iter_mut().for_each(|client| client.begin(4));
        // The other rounds are in flight.
        clients[1].finish(1);
        cluster.node(victim).kill_nine();
        clients[0].finish(4);
        clients[1].finish(3);
        cluster.restart(victim);
    }
}
