//! Third-party consumers with a rack leave a follower that names the leader, and miss no record.

use super::java::{CONSUMER, tool};
use crate::common::cluster::{Cluster, metric};
use crate::common::shell::run_well;
use crate::common::survivor::RECORDS;
use crate::common::wait::{LIMIT, eventually};
use crate::common::wire::{Topic, fetch_request, row_of};
use crate::common::{Node, NodeLocation, scratch, tools};
use purlin_base::protocol::messages::fetch::FetchRequest;
use purlin_base::types::{NodeId, TopicId};
use std::process::Command;

/// Waits until a node sends a consumer of rack `b` to the `other` one.
fn wait_for_referral(node: &Node, other: i32) {
    let topic = Topic { name: "t".into(), id: TopicId::ZERO };
    let request = FetchRequest { rack_id: "b".into(), max_wait_ms: 0, ..fetch_request(&topic, 3) };
    let mut connection = node.direct();
    eventually("a preferred replica", || {
        let row = row_of(&connection.call(&request, 11).expect("a response"));
        (row.preferred_read_replica == NodeId(other)).then_some(())
    });
}

fn output(command: &mut Command) -> String {
    run_well(command, LIMIT * 2).unwrap_or_else(|error| panic!("{error}")).text()
}

#[test]
fn kcat_java_and_franz_go_leave_a_follower_in_maintenance() {
    let _shared = super::beside_others();
    let mut kcat = Command::new(tools::kcat().expect("kcat"));
    let reader = tools::franz_go_program("reader", "conformance/reader.go").expect("franz-go");
    let mut franz = Command::new(reader);

    let folder = scratch("nearby-");
    let first = Cluster::start(1);
    let seed = first.nodes()[0].ready().rpc.clone();
    let location = NodeLocation::loopback(&folder.path().join("2"));
    let rack = vec!["--rack".to_owned(), "b".to_owned()];
    let mut cluster = first.with(Node::at(location).flags(rack).start(&["join", "--seed", &seed]));
    cluster.fill("t", &[1, 2]);
    let leader = &cluster.nodes()[0];
    let follower = &cluster.nodes()[1];
    wait_for_referral(leader, 2);
    let bytes = follower.direct().fetch("t", 0).records.expect("records").len() as i64;
    let served =
        || metric(&follower.ready().admin, "purlin_kafka_fetch_bytes_total").expect("a metric");
    let before = served();

    let bootstrap = leader.bootstrap();
    kcat.args(["-b", bootstrap, "-t", "t", "-q", "-C", "-c", "4", "-X", "client.rack=b"]);
    franz.args([bootstrap, "t", "4", "b"]);
    let java = format!(
        "--bootstrap-server {bootstrap} --topic t --partition 0 --offset earliest \
         --max-messages 4 --timeout-ms 120000 --command-property client.rack=b"
    );
    let java: Vec<&str> = java.split(' ').collect();
    std::thread::scope(|scope| {
        let kcat = scope.spawn(|| output(&mut kcat));
        let franz = scope.spawn(|| output(&mut franz));
        let java = scope.spawn(|| tool(CONSUMER, &java).text());
        eventually("each reads from the follower", || {
            (served() >= before + 3 * bytes).then_some(())
        });
        cluster.output("node maintenance 2");
        wait_for_referral(follower, 1);
        let until_then = served();
        cluster.produce("t", "four\n");
        let all = format!("{RECORDS}four\n");
        assert_eq!(kcat.join().expect("kcat"), all);
        assert_eq!(java.join().expect("Java"), all);
        assert_eq!(franz.join().expect("franz-go"), "0\tone\n1\ttwo\n2\tthree\n3\tfour\n");
        assert_eq!(served(), until_then, "the last record came from the leader");
    });
}
