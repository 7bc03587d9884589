//! HTTP clients that ask for large responses, and never read them.

use crate::common::neighbours::{connect, records, write};
use crate::common::ports::Ports;
use crate::common::rest::Rest;
use crate::common::wait::eventually;
use crate::common::{Node, try_http_get};
use purlin_base::protocol::records::Compression;
use serde_json::json;
use std::io::Write as _;
use std::net::TcpStream;

/// The admin port has room for these and the probes.
const CLIENTS: usize = 56;

/// Their responses of 2 MB would take 107 MiB.
const GROWTH_MIB_MAX: u64 = 64;

/// The route of one port that gives the largest response for the least work.
struct Case<'a> {
    address: &'a str,
    large: &'a str,
    large_bytes_min: usize,
    /// It queues behind the work for the large ones, so its response shows that they were built.
    small: &'a str,
}

fn wait_for_response(address: &str, path: &str, bytes_min: usize) {
    eventually(path, || {
        let (status, body) = try_http_get(address, path).ok()?;
        (status == 200 && body.len() >= bytes_min).then_some(())
    });
}

fn request_without_reading(address: &str, path: &str) -> TcpStream {
    let mut socket = TcpStream::connect(address).unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\n\r\n");
    socket.write_all(request.as_bytes()).unwrap();
    socket
}

#[test]
#[ignore = "tests/tier long"]
fn clients_that_do_not_read_take_little_memory_on_any_http_port() {
    let ports = Ports::reserve();
    let [http, registry, ..] = ports.addresses("127.0.0.1");
    let node = Node::init(&[
        "--set=purlin.memory.bytes=134217728",
        &format!("--set=purlin.http.listener={http}"),
        &format!("--set=purlin.schema.registry.listener={registry}"),
    ]);
    let mut client = connect(node.bootstrap());
    let topic = client.create_named("orders", 1, &[]);
    let batch = records(Compression::None, 10, &[b'x'; 10_000]);
    for _ in 0..20 {
        eventually("a write", || write(&mut client, &topic, 0, &batch).is_ok().then_some(()));
    }
    let schema =
        json!({ "type": "record", "name": "Order", "doc": "x".repeat(500_000), "fields": [] });
    let body = json!({ "schema": schema.to_string() });
    let rest = Rest(registry.clone());
    for subject in ["a", "b", "c", "d"] {
        rest.register(subject, &body).id();
    }

    let admin = &node.ready().admin;
    let cases = [
        Case {
            address: &registry,
            large: "/schemas",
            large_bytes_min: 2_000_000,
            small: "/subjects",
        },
        Case {
            address: admin,
            large: "/api/v1/topics/orders/records?offset=earliest&limit=200",
            large_bytes_min: 2_000_000,
            small: "/api/v1/topics/orders/records?offset=earliest&limit=1",
        },
        Case {
            address: &http,
            large: "/v1/topics/orders/records?offset=earliest&limit=200",
            large_bytes_min: 100_000,
            small: "/v1/topics/orders/records?offset=earliest&limit=1",
        },
    ];
    for Case { address, large, large_bytes_min, small } in cases {
        wait_for_response(address, large, large_bytes_min);
        let before = node.rss_bytes();
        let stalled = Vec::from_iter((0..CLIENTS).map(|_| request_without_reading(address, large)));
        assert_eq!(node.admin_get("/livez").0, 200);
        wait_for_response(address, small, 1);
        let growth_mib = node.rss_bytes().saturating_sub(before) >> 20;
        assert!(growth_mib < GROWTH_MIB_MAX, "{large} took {growth_mib} MiB");
        assert_eq!(node.admin_get("/readyz").0, 200);
        assert!(write(&mut client, &topic, 0, &batch).is_ok());
        drop(stalled);
        wait_for_response(address, large, large_bytes_min);
    }
}
