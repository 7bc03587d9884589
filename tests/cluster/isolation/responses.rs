//! Small requests with large responses, from many clients at once.

mod requests;
mod stored;

use crate::common::cluster::metric;
use crate::common::neighbours::{connect, peak_mib, write};
use crate::common::wait::{LIMIT, Wait, eventually};
use crate::common::wire::{Client, batch};
use crate::common::{Node, msg};
use purlin_base::protocol::messages::SERVED;
use purlin_base::protocol::{ApiKey, ErrorCode, Str};
use requests::{GROUP, configs_request, encoded, newest};
use rustix::process::Signal;
use socket2::{Domain, Socket, Type};
use std::io::{ErrorKind, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};
use stored::{MIB, PARTITIONS, SETTINGS, Stored, names, stable_group, topics_request};

const BUDGET_MIB: u64 = 128;
const CLIENTS: usize = 100;

fn small_node() -> Node {
    let budget = format!("purlin.memory.bytes={BUDGET_MIB}MiB");
    let settings = SETTINGS.into_iter().chain([budget.as_str()]);
    Node::init(&Vec::from_iter(settings.flat_map(|setting| ["--set", setting])))
}

/// The most resident memory that the node has had, without its mapped program.
fn peak_without_code_mib(node: &Node) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
    let mapped = status.lines().find_map(|line| line.strip_prefix("RssFile:")).unwrap();
    let mapped_mib = mapped.trim_end_matches("kB").trim().parse::<u64>().unwrap() / 1024;
    peak_mib(node.pid()).saturating_sub(mapped_mib)
}

fn evictions(node: &Node) -> i64 {
    metric(&node.ready().admin, "purlin_memory_evictions_total").unwrap()
}

/// A connection whose buffers are small, so that an unread response stays in the node's memory.
fn narrow_connection(node: &Node) -> TcpStream {
    let address: SocketAddr = node.bootstrap().parse().unwrap();
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None).unwrap();
    socket.set_tcp_mss(1_000).unwrap();
    socket.set_recv_buffer_size(32 * 1024).unwrap();
    socket.connect(&address.into()).unwrap();
    socket.into()
}

/// Sends a request, and reads nothing.
fn send_request(mut stream: TcpStream, frame: &[u8]) -> TcpStream {
    stream.write_all(frame).unwrap();
    stream.set_nonblocking(true).unwrap();
    stream
}

/// Whether a response has begun to arrive; `None` while the client still waits.
fn has_response(stream: &TcpStream) -> Option<bool> {
    match stream.peek(&mut [0]) {
        Err(error) if error.kind() == ErrorKind::WouldBlock => None,
        peeked => Some(peeked.is_ok_and(|bytes| bytes > 0)),
    }
}

/// Sends `frame` from clients that do not read, until the node has served as many as it will.
fn flood(node: &Node, api: ApiKey, frame: &[u8]) {
    /// Those that still wait after such a pause do so for the memory of the others.
    const PAUSE: Duration = Duration::from_millis(400);
    let clients =
        Vec::from_iter((0..CLIENTS).map(|_| send_request(narrow_connection(node), frame)));
    let mut served = 0;
    let mut served_at = Instant::now();
    Wait::up_to(LIMIT).every_ms(10).until(api.name(), || {
        let peak = peak_without_code_mib(node);
        assert!(peak < BUDGET_MIB, "{api}: {peak} MiB");
        let count = clients.iter().filter_map(has_response).count();
        if count > served {
            served = count;
            served_at = Instant::now();
        }
        served == CLIENTS || (served > 0 && served_at.elapsed() > PAUSE)
    });
    let is_login = matches!(api, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate);
    assert!(is_login || clients.iter().any(|client| has_response(client) == Some(true)), "{api}");
}

/// Checks that these cases find their state, because an error is a response too.
fn assert_large_responses(stored: &Stored, client: &mut Client) {
    for (api, bytes_min) in [
        (ApiKey::ConsumerGroupDescribe, 1_400_000),
        (ApiKey::ShareGroupDescribe, 1_300_000),
        (ApiKey::DescribeShareGroupOffsets, 10_000),
        (ApiKey::StreamsGroupDescribe, 700_000),
        (ApiKey::ListTransactions, 80_000),
        (ApiKey::DescribeTransactions, 80_000),
        (ApiKey::DescribeProducers, 70_000),
        (ApiKey::DescribeUserScramCredentials, 1_000_000),
    ] {
        for frame in stored.requests(api) {
            client.send_raw(&frame);
            let bytes = client.receive_frame().map_or(0, |response| response.len());
            assert!(bytes >= bytes_min, "{api}: {bytes} bytes");
        }
    }
}

#[test]
#[ignore = "tests/tier long"]
fn no_api_exceeds_the_budget_for_clients_that_do_not_read() {
    let node = small_node();
    let mut client = connect(node.bootstrap());
    let stored = Stored::on(&node, &mut client);
    assert_large_responses(&stored, &mut client);
    for api in SERVED {
        for frame in stored.requests(api.key) {
            flood(&node, api.key, &frame);
        }
    }

    let configs = client.call(&stored.broker_configs(20_000), 4).results;
    assert!(
        matches!(&configs[..], [broker] if broker.configs.len() > 100),
        "{} results",
        configs.len()
    );
    let offsets = client.call(&stored.offsets(), 7);
    assert_eq!(offsets.topics[0].partitions.len(), PARTITIONS as usize);
    // Nothing has expired in the meantime.
    assert_large_responses(&stored, &mut client);
    let peak = peak_without_code_mib(&node);
    assert!(peak < BUDGET_MIB, "{peak} MiB");

    // Every row of this response would be 50 times the size of its entry.
    let coordinator_keys = vec![Str::from_static("g"); 500_000];
    client.send(&msg!(find_coordinator::FindCoordinatorRequest { coordinator_keys }), 4);
    assert!(client.is_closed());
}

#[test]
#[ignore = "tests/tier long"]
fn configs_are_left_out_only_of_responses_that_would_exceed_the_pool() {
    let node = small_node();
    let mut client = connect(node.bootstrap());

    for (count, expected) in [(1_500, 1_500..=1_500), (4_000, 2_000..=3_000)] {
        let mut request = configs_request(GROUP, names("group", count));
        request.include_synonyms = false;
        request.include_documentation = false;
        let rows = client.call(&request, 4).results;
        assert_eq!(rows.len(), count);
        let described = rows.iter().take_while(|row| !row.configs.is_empty()).count();
        assert!(expected.contains(&described), "{described} of {count} groups");
        assert!(rows[described..].iter().all(|row| row.error_code == ErrorCode::PolicyViolation));
    }

    // The pool has 16 MiB, and a topic counts as 32 KiB. A dry run has the same response.
    for count in [512, 520] {
        let mut request = topics_request("topic", count);
        request.validate_only = true;
        let rows = client.call(&request, 7).topics;
        assert_eq!(rows.len(), count);
        for (index, row) in rows.iter().enumerate() {
            assert_eq!((row.error_code, row.num_partitions), (ErrorCode::None, 1), "{row:?}");
            let has_configs = row.configs.as_ref().is_some_and(|configs| !configs.is_empty());
            let code = if has_configs { ErrorCode::None } else { ErrorCode::PolicyViolation };
            assert_eq!((has_configs, row.topic_config_error_code), (index < 512, code), "{index}");
        }
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_stalled_reader_keeps_its_response_until_another_needs_the_memory() {
    let node = small_node();
    let mut client = connect(node.bootstrap());
    stable_group(&mut client);
    let request = msg!(describe_groups::DescribeGroupsRequest { groups: vec!["stable".into()] });
    let stall = || send_request(narrow_connection(&node), &encoded(&request, 5));

    let patient = stall();
    assert!(eventually("a response", || has_response(&patient)));
    // A reader is judged once a second.
    std::thread::sleep(Duration::from_millis(2_500));
    patient.set_nonblocking(false).unwrap();
    assert!(Client::over(patient).receive_frame().unwrap().len() > 4 * MIB);
    assert_eq!(evictions(&node), 0);

    let _stalled = [stall(), stall(), stall()];
    eventually("an eviction", || (evictions(&node) > 0).then_some(()));
    assert_eq!(client.call(&request, 5).groups[0].members.len(), 1);
}

#[test]
#[ignore = "tests/tier long"]
fn writes_and_small_requests_get_turns_while_a_crowd_asks_for_all_metadata() {
    let node = Node::init(&[]);
    let mut client = connect(node.bootstrap());
    client.create_named("wide", 2 * PARTITIONS, &[]);
    let topic = client.create_named("orders", 1, &[("write.caching", "true")]);
    let record = batch(&["order"]);
    let own = vec![msg!(metadata::MetadataRequestTopic { name: Some(topic.name.clone()) })];
    let own = msg!(metadata::MetadataRequest { topics: Some(own) });
    let crowd = Vec::from_iter((0..300).map(|_| TcpStream::connect(node.bootstrap()).unwrap()));
    assert_eq!(write(&mut client, &topic, 0, &record), ErrorCode::None);

    // The node finds all requests at once.
    let all = newest(&msg!(metadata::MetadataRequest { topics: None }));
    node.signal(Signal::STOP);
    let mut waiting = Vec::from_iter(crowd.into_iter().map(|stream| send_request(stream, &all)));
    node.signal(Signal::CONT);

    let mut turns = 0;
    let began = Instant::now();
    while !waiting.is_empty() {
        assert!(began.elapsed() < LIMIT, "{} clients still wait", waiting.len());
        assert_eq!(write(&mut client, &topic, 0, &record), ErrorCode::None);
        assert_eq!(client.call(&own, 12).topics.len(), 1);
        waiting
            .retain(|stream| has_response(stream).inspect(|is_open| assert!(*is_open)).is_none());
        turns += 1;
    }
    assert!(turns >= 15, "{turns} turns while the crowd was served");
}
