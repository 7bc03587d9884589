//! What noisy neighbours send, for the isolation tests and their benchmark.

use crate::rest::{RestResponse, framed, response_in, tunnelled};
use crate::wire::{
    Client, Topic, eventually, fetch_partition, fetch_request, now, produce_request,
};
use bytes::Bytes;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::fetch::FetchRequest;
use purlin_base::protocol::records::{BatchBuilder, Compression};
use purlin_base::types::PartitionIndex;
use serde_json::{Value, json};

/// As many as fill a consumer's default fetch.
pub const BACKLOG_PARTITIONS: i32 = 50;

/// Turns the registry on.
pub const REGISTRY: &str = "purlin.schema.registry.listener=127.0.0.1:0";

pub fn connect(address: &str) -> Client {
    Client::connect(address.parse().expect("an address"))
}

/// The most resident memory that a process has had.
pub fn peak_mib(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("a process");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("a peak");
    line.trim_end_matches("kB").trim().parse::<u64>().expect("a number") / 1024
}

/// A batch with one record for each key from 0 to `keys`.
pub fn records(compression: Compression, keys: usize, value: &[u8]) -> Bytes {
    let mut batch = BatchBuilder::new(compression);
    for key in 0..keys {
        batch.append(now(), Some(key.to_string().as_bytes()), Some(value), &[]);
    }
    batch.build()
}

pub fn megabyte() -> Bytes {
    records(Compression::None, 100, &[b'x'; 10_000])
}

pub fn write(client: &mut Client, topic: &Topic, partition: i32, batch: &Bytes) -> ErrorCode {
    let mut request = produce_request(topic, Some(batch.clone()), -1);
    request.topic_data[0].partition_data[0].index = PartitionIndex(partition);
    client.call(&request, 12).responses[0].partition_responses[0].error_code
}

/// A topic with this many [`megabyte`] batches in each partition.
pub fn backlog(client: &mut Client, batches: i32) -> Topic {
    let (topic, batch) = (client.create_named("backlog", BACKLOG_PARTITIONS, &[]), megabyte());
    for number in 0..batches * BACKLOG_PARTITIONS {
        eventually(|| {
            write(client, &topic, number % BACKLOG_PARTITIONS, &batch).is_ok().then_some(())
        });
    }
    topic
}

/// A fetch of all partitions of a [`backlog`], with the default sizes.
pub fn wide_fetch(topic: &Topic, offset: i64) -> FetchRequest {
    let mut request = fetch_request(topic, offset);
    request.topics[0].partitions =
        (0..BACKLOG_PARTITIONS).map(|index| fetch_partition(index, offset)).collect();
    request
}

/// Consumers that have fetched enough to fill their sockets' buffers, and never read.
pub fn frozen_readers(address: &str, topic: &Topic, count: usize) -> Vec<Client> {
    let freeze = |_| {
        let mut client = connect(address);
        (0..8).for_each(|_| _ = client.send(&wide_fetch(topic, 0), 12));
        client
    };
    (0..count).map(freeze).collect()
}

/// A registry request over the Kafka port, repeated while the registry starts.
pub fn registry(client: &mut Client, line: &str, body: &Value) -> RestResponse {
    eventually(|| {
        Some(response_in(&client.call(&tunnelled(line, body), 1))).filter(|it| it.0 < 500)
    })
}

/// A topic with full validation, and a compressed batch for it.
fn validated(
    client: &mut Client,
    name: &str,
    kind: &str,
    schema: &str,
    payload: &[u8],
) -> (Topic, Bytes) {
    let body = json!({ "schemaType": kind, "schema": schema });
    let id = registry(client, &format!("POST /subjects/{name}-value/versions"), &body).id();
    let configs =
        [("confluent.value.schema.validation", "true"), ("purlin.schema.validation.mode", "full")];
    (client.create_named(name, 1, &configs), records(Compression::Zstd, 1, &framed(id, payload)))
}

/// A valid Protobuf record of 12 MB with three million messages.
pub fn huge_protobuf(client: &mut Client) -> (Topic, Bytes) {
    let schema = r#"syntax = "proto3"; message Basket { repeated Item items = 1; } message Item { int32 count = 1; }"#;
    validated(
        client,
        "baskets",
        "PROTOBUF",
        schema,
        &[vec![0], [0x0a, 2, 8, 1].repeat(3_000_000)].concat(),
    )
}

/// A valid JSON record of 12 MB with 1.5 million objects.
pub fn huge_json(client: &mut Client) -> (Topic, Bytes) {
    let payload = format!("[{}{{}}]", r#"{"a":1},"#.repeat(1_500_000));
    validated(client, "objects", "JSON", r#"{"type":"array"}"#, payload.as_bytes())
}

/// A valid Avro record of 8 MB with as many nested records.
pub fn huge_avro(client: &mut Client) -> (Topic, Bytes) {
    let item =
        json!({ "type": "record", "name": "Item", "fields": [{ "name": "count", "type": "int" }] });
    let payload = [vec![0x80, 0x80, 0x80, 0x08], vec![2; 1 << 23], vec![0]].concat();
    validated(
        client,
        "items",
        "AVRO",
        &json!({ "type": "array", "items": item }).to_string(),
        &payload,
    )
}

/// A JSON array of 600 kB, whose items each match only the last of 2,000 ranges.
pub fn costly_json(client: &mut Client) -> (Topic, Bytes) {
    let ranges = Vec::from_iter((0..2000).map(|n| json!({ "minimum": n, "maximum": n })));
    let schema = json!({ "type": "array", "items": { "anyOf": ranges } });
    validated(
        client,
        "ranges",
        "JSON",
        &schema.to_string(),
        json!(vec![1999; 120_000]).to_string().as_bytes(),
    )
}
