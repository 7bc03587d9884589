//! Clients that take much memory or CPU.

use crate::common::Node;
use crate::common::cluster::metric;
use crate::common::direct::Direct;
use crate::common::neighbours::{
    self, backlog, connect, frozen_readers, peak_mib, records, wide_fetch, write,
};
use crate::common::share::{Queue, row_of};
use crate::common::wait::{LIMIT, eventually};
use crate::common::wire::{Topic, fetch_request, produce_request};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::records::Compression;
use std::time::Duration;

fn pool(node: &Node, what: &str, name: &str) -> i64 {
    metric(&node.ready().admin, &format!("purlin_memory_{what}_bytes{{pool=\"{name}\"}}"))
        .expect(name)
}

#[test]
#[ignore = "tests/tier long"]
fn validating_a_huge_record_takes_a_small_multiple_of_its_size() {
    let node = Node::init(&["--set", neighbours::REGISTRY]);
    let mut client = connect(node.bootstrap());
    for (huge, mib_max) in [
        (neighbours::huge_protobuf as fn(&mut _) -> _, 100),
        (neighbours::huge_avro, 100),
        (neighbours::huge_json, 350),
    ] {
        let (topic, batch) = huge(&mut client);
        let before = peak_mib(node.pid());
        let row = client.produce(&topic, batch);
        assert!(!row.error_code.is_retriable(), "{row:?}");
        let growth = peak_mib(node.pid()) - before;
        assert!(growth < mib_max, "{}: {growth} MiB for {row:?}", topic.name);
    }
}

#[test]
#[ignore = "tests/tier long"]
fn other_topics_do_not_queue_behind_a_costly_schema() {
    let node = Node::init(&["--set", neighbours::REGISTRY]);
    let mut client = connect(node.bootstrap());
    let plain = client.create_named("plain", 1, &[]);
    let (topic, batch) = neighbours::costly_json(&mut client);
    let request = produce_request(&topic, Some(batch), -1);
    let count = 8 * std::thread::available_parallelism().unwrap().get();
    let start = |_| {
        let (mut producer, request) =
            (Direct::connect(node.bootstrap(), 10 * LIMIT).unwrap(), request.clone());
        std::thread::spawn(move || producer.call(&request, 12))
    };
    let producers = Vec::from_iter((0..count).map(start));
    let finished = || producers.iter().filter(|it| it.is_finished()).count();
    eventually("the first verdict", || (finished() > 0).then_some(()));
    for _ in 0..5 {
        assert_eq!(
            write(&mut client, &plain, 0, &records(Compression::Zstd, 1, b"x")),
            ErrorCode::None
        );
    }
    assert!(finished() < count * 3 / 4, "{} of {count} went first", finished());
}

/// No response may wait for the stall timeout of another connection.
fn read_all(node: &Node, topic: &Topic) {
    let mut reader = Direct::connect(node.bootstrap(), Duration::from_secs(20)).unwrap();
    let mut request = wide_fetch(topic, 0);
    // Without a wait, a fetch gives up on memory after a second, which is what one eviction takes.
    request.max_wait_ms = 15_000;
    while !request.topics[0].partitions.is_empty() {
        let response = reader.call(&request, 12).expect("a response");
        let rows = response.responses[0]
            .partitions
            .iter()
            .filter(|it| it.records.as_ref().is_some_and(|it| !it.is_empty()));
        let served = Vec::from_iter(rows.map(|it| it.partition_index));
        assert!(!served.is_empty());
        request.topics[0].partitions.retain(|it| !served.contains(&it.partition));
    }
}

// CI has this in `pools_follow_the_budget_and_stalled_holders_yield`.
#[test]
#[ignore = "tests/tier long"]
fn soak_frozen_consumers_do_not_hold_up_another() {
    let node = Node::init(&[]);
    let topic = backlog(&mut connect(node.bootstrap()), 1);
    let _frozen = frozen_readers(node.bootstrap(), &topic, 8);
    (0..3).for_each(|_| read_all(&node, &topic));
}

#[test]
#[ignore = "tests/tier long"]
fn pools_follow_the_budget_and_stalled_holders_yield() {
    let node = Node::init(&[
        "--set",
        "purlin.memory.bytes=268435456",
        "--set",
        "log.cleaner.dedupe.buffer.size=5000000",
    ]);
    assert_eq!(
        ["responses", "compaction"].map(|name| pool(&node, "share", name)),
        [32 << 20, 5_000_000]
    );
    let topic = backlog(&mut connect(node.bootstrap()), 1);
    let frozen = frozen_readers(node.bootstrap(), &topic, 24);

    eventually("an eviction", || {
        metric(&node.ready().admin, "purlin_memory_evictions_total").filter(|it| *it > 0)
    });
    read_all(&node, &topic);
    assert!(peak_mib(node.pid()) < 256, "{} MiB", peak_mib(node.pid()));
    drop(frozen);
    eventually("an empty pool", || (pool(&node, "held", "responses") == 0).then_some(()));
}

#[test]
#[ignore = "tests/tier long"]
fn readers_of_a_huge_batch_pay_for_it_before_it_is_loaded() {
    let node = Node::init(&["--set", "purlin.memory.bytes=536870912"]);
    let mut client = connect(node.bootstrap());
    let topic = client.create_named("huge", 1, &[("max.message.bytes", "30000000")]);
    let batch = records(Compression::None, 1, &vec![7; 28 << 20]);
    assert!(write(&mut client, &topic, 0, &batch).is_ok());
    let mut frozen = Vec::from_iter((0..30).map(|_| connect(node.bootstrap())));
    let mut request = fetch_request(&topic, 0);
    request.max_wait_ms = 30_000;
    frozen.iter_mut().for_each(|it| _ = it.send(&request, 12));
    eventually("an eviction", || {
        metric(&node.ready().admin, "purlin_memory_evictions_total").filter(|it| *it > 0)
    });
    assert!(peak_mib(node.pid()) < 512, "{} MiB", peak_mib(node.pid()));
    drop(frozen);
    eventually("the batch", || {
        client.fetch(&topic, 0).records.filter(|it| it.len() == batch.len())
    });
    let mut worker = Queue::on(client, topic, &[]).member_on(connect(node.bootstrap()));
    let mut request = worker.fetch_request(1, 30_000);
    request.max_bytes = 1000;
    assert_eq!(row_of(&worker.call(&request)).acquired_records.len(), 1);
}

#[test]
#[ignore = "tests/tier long"]
fn a_small_fetch_that_waits_holds_none_of_the_pool() {
    let node = Node::init(&[]);
    let mut client = connect(node.bootstrap());
    let mut request = fetch_request(&client.create_named("idle", 1, &[]), 0);
    request.max_wait_ms = 300_000;
    client.send(&request, 12);
    assert_eq!(Vec::from_iter((0..20).map(|_| pool(&node, "held", "requests")))[19], 0);
}

#[test]
#[ignore = "tests/tier long"]
fn a_queue_of_oversized_requests_evicts_no_other_client() {
    let node = Node::init(&["--set", "purlin.memory.bytes=536870912"]);
    let mut client = connect(node.bootstrap());
    let mut request = fetch_request(&client.create_named("idle", 1, &[]), 0);
    (request.max_wait_ms, request.rack_id) = (5000, "r".repeat(3000).into());
    for _ in 0..2 {
        let mut sender = connect(node.bootstrap());
        sender.send_raw(&(40_u32 << 20).to_be_bytes());
        sender.send_raw(&vec![0; 25 << 20]);
        std::thread::spawn(move || {
            for _ in 0..60 {
                sender.try_send_raw(&vec![0; 100_000]);
                std::thread::sleep(Duration::from_millis(100));
            }
        });
    }
    assert!(client.call(&request, 12).error_code.is_ok());
}
