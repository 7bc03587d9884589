//! Tests of the whole way from a connection's requests to a report.

use super::*;
use crate::kafka::testing::Cluster;
use purlin_admin_api::load::{self, ClientKey, Sample, Sort, Subject, View, WINDOW_MS_MAX};
use purlin_admin_api::slow::{self, Stage};
use purlin_base::protocol::{ApiKey, ErrorCode, Str};
use purlin_base::types::{NodeId, PartitionIndex, TimestampMs, TopicId};
use purlin_security::access::Principal;
use std::sync::Arc;

/// A user who may describe the topics and groups whose names begin with its own, or all if it is
/// `admin`.
struct User(&'static str);

const ADMIN: User = User("admin");

impl Reader for User {
    fn user(&self) -> &str {
        self.0
    }

    fn is_restricted(&self) -> bool {
        self.0 != ADMIN.0
    }

    fn may_describe_cluster(&self) -> bool {
        !self.is_restricted()
    }

    fn may_describe_topic(&self, topic: &str) -> bool {
        !self.is_restricted() || topic.starts_with(self.0)
    }

    fn may_describe_group(&self, group: &str) -> bool {
        self.may_describe_topic(group)
    }
}

/// A node with the smallest budget, and the topics `ann` and `bob`.
struct Node {
    activity: Arc<Activity>,
    image: Image,
}

impl Node {
    fn with_partitions(count: usize) -> Self {
        let mut cluster = Cluster::with_brokers(1);
        for name in ["ann", "bob"] {
            cluster.topic(name, &vec![&[1][..]; count]);
        }
        Self { activity: Arc::new(Activity::new(MemoryBudget::new(0))), image: cluster.image() }
    }

    fn connect(&self) -> Arc<Meter> {
        Meter::new(Arc::clone(&self.activity), ([10, 0, 0, 1], 4_000).into())
    }

    fn topic(&self, name: &str) -> TopicId {
        self.image.topic_by_name(name).expect("created").id
    }

    fn report<'a>(&'a self, reader: &'a User) -> Report<'a> {
        Report {
            activity: &self.activity,
            reader,
            image: &self.image,
            node: NodeId(1),
            data_dir: std::path::Path::new("/data"),
            now: TimestampMs(1_000_000),
        }
    }

    fn load(&self, reader: &User, view: View, sort: Sort, limit: usize) -> Sample {
        let query = load::Query { view, sort, window_ms: WINDOW_MS_MAX, topic: None, limit };
        self.report(reader).load(&query)
    }

    fn clients(&self, reader: &User) -> load::Clients {
        self.report(reader).clients(&load::ClientQuery {
            sort: Sort::Requests,
            window_ms: WINDOW_MS_MAX,
            client_id: None,
            user: None,
            limit: usize::MAX,
        })
    }

    fn slow(&self, reader: &User, topic: Option<&str>) -> Vec<slow::Request> {
        let topic = topic.map(str::to_owned);
        let query = slow::Query { window_ms: u64::MAX, topic, client_id: None, limit: 10 };
        self.report(reader).slow(&query).requests
    }

    fn is_within_its_pool(&self) -> bool {
        self.activity.bytes() <= MemoryBudget::new(0).share(Pool::ACTIVITY)
    }
}

fn begin(meter: &Arc<Meter>, api: ApiKey, user: &str, id: &str) -> Trace {
    meter.begin(api, Some(&Principal::user(user)), Some(&Str::from(id)), Instant::now())
}

fn written(index: i32, bytes_in: u64) -> (PartitionIndex, Counts) {
    (PartitionIndex(index), Counts { bytes_in, records_in: 1, ..Counts::default() })
}

/// The count over the whole window that a rate stands for.
fn total(rate: f64) -> u64 {
    (rate * WINDOW_MS_MAX as f64 / 1e3).round() as u64
}

#[test]
fn a_request_counts_once_for_its_topic_and_client_and_shares_out_its_throttle() {
    let node = Node::with_partitions(3);
    let meter = node.connect();
    let trace = begin(&meter, ApiKey::Produce, "ann", "writer");
    trace.throttled(Duration::from_millis(8));
    let failed = (PartitionIndex(2), Counts::error());
    trace.traffic(node.topic("ann"), 400, [written(0, 100), written(1, 300), failed]);
    trace.responded(Instant::now(), Some(ErrorCode::NotLeaderOrFollower));
    drop(trace);
    let figures = |view| {
        let rates = node.load(&ADMIN, view, Sort::Bytes, 10).rows.into_iter().map(|row| row.rates);
        Vec::from_iter(rates.map(|rates| {
            [rates.bytes_in, rates.records_in, rates.requests, rates.errors, rates.throttled_ms]
                .map(total)
        }))
    };
    assert_eq!(figures(View::Topics), [[400, 2, 1, 1, 8]]);
    assert_eq!(figures(View::Clients), [[400, 2, 1, 1, 8]]);
    assert_eq!(figures(View::Partitions), [[300, 1, 1, 0, 6], [100, 1, 1, 0, 2], [0, 0, 1, 1, 0]]);
}

#[test]
fn a_user_sees_only_what_it_may_describe_in_rows_limits_and_sums() {
    let node = Node::with_partitions(2);
    let meters = [("ann", 10), ("bob", 1_000)].map(|(user, bytes)| {
        let meter = node.connect();
        let trace = begin(&meter, ApiKey::Produce, user, "writer");
        trace.traffic(node.topic(user), 0, [written(0, 2 * bytes), written(1, bytes)]);
        begin(&meter, ApiKey::OffsetCommit, user, "writer").member_of(user, [node.topic(user)]);
        let read = (PartitionIndex(0), Counts { records_out: 1, ..Counts::default() });
        begin(&meter, ApiKey::Fetch, user, "writer").traffic(node.topic(user), 0, [read]);
        meter
    });
    let ann = User("ann");
    for view in [View::Topics, View::Partitions, View::Clients, View::Groups] {
        let shown = |reader| serde_json::to_string(&node.load(reader, view, Sort::Bytes, 9));
        let [restricted, whole] = [&ann, &ADMIN].map(|reader| shown(reader).expect("encodes"));
        assert!(restricted.contains("ann") && !restricted.contains("bob"), "{restricted}");
        assert!(whole.contains("ann") && whole.contains("bob"), "{whole}");
    }
    let first = node.load(&ann, View::Partitions, Sort::Bytes, 1);
    assert_eq!([first.rows[0].rates.bytes_in, first.others.bytes_in].map(total), [20, 10]);

    // Her own requests name a topic and a group that she may not describe.
    meters[0].waited_for_memory(Duration::from_secs(1));
    let trace = begin(&meters[0], ApiKey::Produce, "ann", "writer");
    trace.traffic(node.topic("bob"), 0, [(PartitionIndex(0), Counts::error())]);
    trace.for_group("bob");
    drop(trace);
    meters[1].waited_for_memory(Duration::from_secs(2));
    drop(begin(&meters[1], ApiKey::Metadata, "bob", "writer"));
    let clients = node.clients(&ann);
    assert_eq!((clients.clients.len(), clients.omitted, &clients.clients[0].group), (1, 0, &None));
    let own = node.slow(&ann, None);
    assert!(own.iter().all(|request| request.client.user == "ann" && request.topic.is_none()));
    assert_eq!(own[0].stages[&Stage::Memory], 1_000.0);
    assert!(node.slow(&ann, Some("bob")).is_empty() && !node.slow(&ADMIN, Some("bob")).is_empty());
    assert_eq!(node.slow(&ADMIN, None)[0].client.user, "bob");
}

#[test]
fn the_view_of_groups_reveals_no_client_of_another_user() {
    let node = Node::with_partitions(1);
    let read = (PartitionIndex(0), Counts { bytes_out: 700, ..Counts::default() });
    // Ann may describe the topic and both groups. Bob has also committed for her own group once.
    for (user, group) in [("ann", "ann-own"), ("bob", "ann-foreign")] {
        let meter = node.connect();
        begin(&meter, ApiKey::Heartbeat, user, "reader").member_of(group, []);
        begin(&meter, ApiKey::Fetch, user, "reader").traffic(node.topic("ann"), 700, [read]);
    }
    begin(&node.connect(), ApiKey::OffsetCommit, "bob", "tool").member_of("ann-own", []);

    let whole = node.load(&ADMIN, View::Groups, Sort::Bytes, 9);
    assert_eq!([whole.rows.len(), whole.reads.len(), whole.members.len()], [2, 2, 3]);
    let own = node.load(&User("ann"), View::Groups, Sort::Bytes, 9);
    assert_eq!([own.rows.len(), own.reads.len(), own.members.len()], [1, 1, 1]);
    let hers = load::ClientHash::of(&node.clients(&User("ann")).clients[0].key);
    assert_eq!([own.reads[0].client, own.members[0].client], [hers, hers]);
    assert_eq!(own.rows[0].subject, Subject::Group { group: "ann-own".to_owned() });
}

#[test]
fn fetches_on_one_node_count_for_the_group_that_another_coordinates() {
    let [leader, coordinator] = [(); 2].map(|()| Node::with_partitions(1));
    let read = (PartitionIndex(0), Counts { bytes_out: 700, ..Counts::default() });
    let fetching = leader.connect();
    begin(&fetching, ApiKey::Fetch, "ann", "reader").traffic(leader.topic("ann"), 700, [read]);
    begin(&coordinator.connect(), ApiKey::Heartbeat, "ann", "reader").member_of("readers", []);
    // A share fetch names its own group, and must not count a second time.
    let shared = begin(&fetching, ApiKey::ShareFetch, "ann", "reader");
    shared.for_group("workers");
    shared.traffic(leader.topic("ann"), 700, [read]);
    drop(shared);
    let samples = [leader, coordinator].map(|node| node.load(&ADMIN, View::Groups, Sort::Bytes, 9));
    for (rows, group) in [(&load::group_reads(&samples), "readers"), (&samples[0].rows, "workers")]
    {
        let found =
            Vec::from_iter(rows.iter().map(|row| (&row.subject, total(row.rates.bytes_out))));
        assert_eq!(found, [(&Subject::Group { group: group.to_owned() }, 700)]);
    }
}

#[test]
fn a_client_has_the_software_from_before_its_login_and_a_shortened_id() {
    let node = Node::with_partitions(1);
    let meter = node.connect();
    meter.begin(ApiKey::ApiVersions, None, None, Instant::now()).software("librdkafka", "2.12");
    assert_eq!(node.clients(&ADMIN).clients, []);
    drop(begin(&meter, ApiKey::Metadata, "ann", &"ä".repeat(10_000)));
    let client = node.clients(&ADMIN).clients.remove(0);
    assert_eq!(client.key.client_id, Some("ä".repeat(127) + "…"));
    assert_eq!(client.software.as_deref(), Some("librdkafka 2.12"));
    assert_eq!((&*client.address, client.connections, client.left_at), ("10.0.0.1:4000", 1, None));
    drop(meter);
    let client = node.clients(&ADMIN).clients.remove(0);
    assert!(client.connections == 0 && client.left_at.is_some(), "{client:?}");
}

#[test]
fn a_new_id_in_each_request_is_one_flood() {
    let node = Node::with_partitions(1);
    let meter = node.connect();
    for number in 0..10_000 {
        drop(begin(&meter, ApiKey::Metadata, "ann", &format!("id-{number}")));
    }
    let clients = node.clients(&ADMIN).clients;
    let flood = ClientKey { client_id: None, user: "ann".to_owned(), host: "10.0.0.1".to_owned() };
    assert_eq!(
        (clients.len(), &clients[0].key, total(clients[0].rates.requests)),
        (5, &flood, 9_996)
    );
}

#[test]
fn a_flood_stands_out_among_10_000_connections_within_the_smallest_budget() {
    let node = Node::with_partitions(1);
    let meters = Vec::from_iter((0..10_000).map(|number| {
        let meter = node.connect();
        for _ in 0..if number == 7_777 { 20_000 } else { 1 } {
            drop(begin(&meter, ApiKey::Metadata, "ann", &format!("id-{number}")));
        }
        meter
    }));
    let clients = node.clients(&ADMIN);
    assert_eq!(clients.clients[0].key.client_id.as_deref(), Some("id-7777"));
    assert_eq!((clients.clients.len(), clients.omitted), (load::ROWS_MAX, 8_000));
    assert!(node.is_within_its_pool());
    drop(meters);
    assert!(node.is_within_its_pool() && node.clients(&ADMIN).clients.len() < 100);
}

#[test]
fn a_hot_partition_stands_out_among_30_000_within_the_smallest_budget() {
    let node = Node::with_partitions(8);
    let meter = node.connect();
    let trace = begin(&meter, ApiKey::Produce, "ann", "writer");
    let cold = (1..30_000).map(|index| written(index, 1));
    trace.traffic(node.topic("ann"), 0, cold.chain([written(0, 5_000)]));
    assert!(node.is_within_its_pool());
    let sample = node.load(&User("ann"), View::Partitions, Sort::Bytes, 1);
    let hot = Subject::Partition { topic: "ann".to_owned(), partition: 0 };
    assert_eq!((&sample.rows[0].subject, total(sample.rows[0].rates.bytes_in)), (&hot, 5_000));
    assert_eq!(total(sample.others.bytes_in), 29_999);
}
