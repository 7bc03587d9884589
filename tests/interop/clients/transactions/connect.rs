//! Distributed Kafka Connect: an exactly-once file source, and a file sink that reads its topic.

use super::harness::{OUTPUT, Pipeline, Table, java_in, line};
use crate::common::ports::Ports;
use crate::common::try_http_get;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

/// Settings that only make the test faster.
const QUICK: &str = "plugin.discovery=service_load
offset.storage.partitions=2
status.storage.partitions=1
offset.flush.interval.ms=1000
session.timeout.ms=6000
heartbeat.interval.ms=500
scheduled.rebalance.max.delay.ms=0
reconnect.backoff.max.ms=200
producer.reconnect.backoff.max.ms=200
consumer.reconnect.backoff.max.ms=200
consumer.session.timeout.ms=6000
consumer.heartbeat.interval.ms=500
";

/// The source's records have no key.
fn lines(count: usize) -> Table {
    Table::from([(String::new(), (0..count).map(line).collect())])
}

/// Creates or updates a connector, and returns the HTTP response.
fn put_connector(rest: &str, name: &str, config: &Value) -> std::io::Result<String> {
    let body = config.to_string();
    let mut stream = TcpStream::connect(rest)?;
    stream.set_read_timeout(Some(Duration::from_secs(100)))?;
    write!(
        stream,
        "PUT /connectors/{name}/config HTTP/1.0\r\nHost: {rest}\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )?;
    std::io::read_to_string(stream.take(1 << 20))
}

/// The topic has each line of the file once and in order, through a kill of a node and of the
/// worker. The sink is at-least-once, so it labels lines with their offsets: it must write every
/// committed record and no other.
pub fn copy_through_kills() {
    let mut worker = java_in("interop/clients/transactions/connect", "256m");
    let ports = Ports::reserve();
    let [rest, ..] = ports.addresses("127.0.0.1");
    let mut pipeline = Pipeline::start(1, lines);
    let [properties, source, sink] =
        ["worker.properties", "source.txt", "sink.txt"].map(|name| pipeline.path(name));
    let settings = format!(
        "{}{QUICK}bootstrap.servers={}\nlisteners=http://{rest}\n",
        include_str!("connect/worker.properties"),
        pipeline.site.bootstrap()
    );
    std::fs::write(&properties, settings).expect("the worker's settings");
    worker.arg("org.apache.kafka.connect.cli.ConnectDistributed").arg(properties);
    pipeline.spawn("worker", &mut worker);

    let mut file = std::fs::File::create(&source).expect("the source file");
    pipeline.feed(Box::new(move |number| {
        file.write_all(format!("{}\n", line(number)).as_bytes()).expect("a line is appended");
    }));
    pipeline.wait("the worker", |_| try_http_get(&rest, "/health").is_ok_and(|got| got.0 == 200));
    let source_config = json!({
        "connector.class": "FileStreamSource",
        "file": source,
        "topic": OUTPUT,
        "exactly.once.support": "required",
        // Keeps a transaction open most of the time, for the kills to hit.
        "transaction.boundary": "interval",
        "transaction.boundary.interval.ms": "500",
    });
    let sink_config = json!({
        "connector.class": "FileStreamSink",
        "file": sink,
        "topics": OUTPUT,
        "transforms": "wrap,label",
        "transforms.wrap.type": "org.apache.kafka.connect.transforms.HoistField$Value",
        "transforms.wrap.field": "line",
        "transforms.label.type": "org.apache.kafka.connect.transforms.InsertField$Value",
        "transforms.label.offset.field": "offset",
    });
    for (name, config) in [("source", source_config), ("sink", sink_config)] {
        pipeline.wait(&format!("the {name} connector"), |_| {
            let response = put_connector(&rest, name, &config).expect("the worker responds");
            match response.split(' ').nth(1) {
                Some("200" | "201") => true,
                // A rebalance is in progress.
                Some("409" | "500") => false,
                _ => panic!("{response}"),
            }
        });
    }
    pipeline.wait_for_progress("the start");

    super::kill_nodes(&mut pipeline, "connect");
    pipeline.restart_program("worker", &mut worker);

    let label = |(offset, line): &(i64, String)| format!("Struct{{line={line},offset={offset}}}");
    let committed: BTreeSet<String> = pipeline.finish().records.iter().map(label).collect();
    pipeline.wait("the sink's file", |_| {
        let text = std::fs::read_to_string(&sink).unwrap_or_default();
        let complete = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        let written: BTreeSet<String> = complete.map(str::to_owned).collect();
        assert_eq!(written.difference(&committed).next(), None, "written, but not committed");
        written == committed
    });
}
