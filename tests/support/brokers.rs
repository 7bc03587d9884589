//! The brokers under test, with what the groups need of them: three nodes of ours or, to know the
//! tests good, one Apache Kafka (`PURLIN_TEST_AGAINST=kafka`).

use crate::broker::Broker;
use crate::cluster::Cluster;
use crate::direct::Direct;
use crate::load::librdkafka::quiet_admin;
use crate::wait::Wait;
use purlin_base::protocol::messages::find_coordinator::FindCoordinatorRequest;
use purlin_base::protocol::messages::metadata::MetadataRequest;
use purlin_base::protocol::{ErrorCode, Request, Str};
use rdkafka::admin::{AdminOptions, NewTopic, TopicReplication};
use std::time::Duration;

/// The topic of the coordinators.
const OFFSETS: &str = "__consumer_offsets";

/// How long anything that the brokers do by themselves may take.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// Each node leads a partition of each coordinators' topic. The default of 50 would slow every restart.
const FEW_SHARDS: [&str; 2] =
    ["--set=offsets.topic.num.partitions=3", "--set=transaction.state.log.num.partitions=3"];

/// The settings by which a killed member of a consumer group is missed after ten seconds.
const SHORT_SESSION: [&str; 6] = [
    "--set=group.streams.session.timeout.ms=6000",
    "--set=group.streams.heartbeat.interval.ms=500",
    "--set",
    "group.consumer.session.timeout.ms=10000",
    "--set",
    "group.consumer.heartbeat.interval.ms=1000",
];

/// The brokers.
pub enum Brokers {
    /// Ours.
    Purlin(Cluster),
    /// Apache Kafka.
    Kafka(Box<Broker>),
}

impl Brokers {
    /// Starts them.
    pub fn start(short_session: bool) -> Self {
        match std::env::var_os("PURLIN_TEST_AGAINST") {
            Some(_) => Self::Kafka(Box::new(Broker::start())),
            None if short_session => {
                Self::Purlin(Cluster::start_with(3, &[&FEW_SHARDS[..], &SHORT_SESSION].concat()))
            }
            None => Self::Purlin(Cluster::start_with(3, &FEW_SHARDS)),
        }
    }

    /// `HOST:PORT,…` for clients.
    pub fn bootstrap(&self) -> String {
        match self {
            Self::Purlin(cluster) => cluster.bootstrap(),
            Self::Kafka(broker) => broker.bootstrap().to_owned(),
        }
    }

    /// The nodes' ids.
    pub fn ids(&self) -> Vec<i32> {
        match self {
            Self::Purlin(cluster) => cluster.ids(),
            Self::Kafka(_) => vec![1],
        }
    }

    /// SIGKILL for a node.
    pub fn kill(&mut self, id: i32) {
        match self {
            Self::Purlin(cluster) => cluster.node(id).kill_nine(),
            Self::Kafka(broker) => {
                broker.kill_nine();
                // There is nobody else who could take over meanwhile.
                broker.restart();
            }
        }
    }

    /// SIGTERM for a node, and its clean end.
    pub fn stop(&mut self, id: i32) {
        match self {
            Self::Purlin(cluster) => {
                let status = cluster.node(id).terminate();
                assert!(status.success(), "SIGTERM must end with 0, not {status}");
            }
            Self::Kafka(broker) => broker.stop(),
        }
    }

    /// Starts a stopped node again, and waits until every replica is in sync, those of the
    /// coordinators' topic as well.
    pub fn revive(&mut self, id: i32) {
        match self {
            Self::Purlin(cluster) => cluster.restart(id),
            Self::Kafka(broker) => {
                // It runs already after a kill.
                if std::net::TcpStream::connect(broker.bootstrap()).is_err() {
                    broker.restart();
                }
            }
        }
        self.wait_in_sync();
    }

    /// Makes a topic with a replica on each node.
    pub fn create_topic(&self, name: &str, partitions: i32) {
        let client = quiet_admin(&self.bootstrap());
        let replicas = i32::try_from(self.ids().len()).expect("few");
        let topic = NewTopic::new(name, partitions, TopicReplication::Fixed(replicas));
        let made = client.create_topics([&topic], &AdminOptions::new());
        let made = crate::cluster::block_on(made).expect("an answer");
        made.into_iter().for_each(|one| drop(one.expect("the topic is made")));
        self.wait_in_sync();
    }

    /// The answer of the first node that gives one.
    fn send_request<R: Request>(&self, request: &R, version: i16) -> Result<R::Response, String> {
        let mut last = "nobody asked".to_owned();
        for address in self.bootstrap().split(',') {
            let response = Direct::connect(address, Duration::from_secs(10))
                .and_then(|mut node| node.call(request, version));
            match response {
                Ok(response) => return Ok(response),
                Err(error) => last = format!("{address}: {error}"),
            }
        }
        Err(last)
    }

    /// Asks again and again until `found` finds what it wants.
    pub fn request_until<R: Request, T>(
        &self,
        what: &str,
        request: &R,
        version: i16,
        found: impl Fn(&R::Response) -> Option<T>,
    ) -> T
    where
        R::Response: std::fmt::Debug,
    {
        let deadline = Wait::up_to(TIMEOUT).every_ms(50).start();
        loop {
            let response = self.send_request(request, version);
            if let Some(found) = response.as_ref().ok().and_then(&found) {
                return found;
            }
            deadline.pause(|| format!("{what}: {response:?}\n{}", self.logs()));
        }
    }

    fn wait_in_sync(&self) {
        self.request_until("replicas in sync", &MetadataRequest::default(), 12, |response| {
            let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            let whole = partitions
                .all(|one| one.leader_id.0 >= 0 && one.isr_nodes.len() == one.replica_nodes.len());
            whole.then_some(())
        });
    }

    /// Names that begin as wished and belong to one partition of the coordinators' topic, so that
    /// one node coordinates all these groups.
    pub fn names_of_one_shard(&self, prefixes: &[&str]) -> Vec<String> {
        // The first question makes the topic.
        self.coordinator(&["any".to_owned()]);
        let partitions =
            self.request_until("the offsets topic", &MetadataRequest::default(), 12, |response| {
                let name = |topic: &&_| is_named(topic, OFFSETS);
                response.topics.iter().find(name).map(|topic| topic.partitions.len())
            });
        let partitions = i32::try_from(partitions).expect("a count");
        let of_shard = |begin: &&str| {
            let mut names = (0..).map(|number| format!("{begin}-{number}"));
            names.find(|name| shard_of(name, partitions) == 0).expect("one of many")
        };
        prefixes.iter().map(of_shard).collect()
    }

    /// The node that coordinates all these groups.
    pub fn coordinator(&self, groups: &[String]) -> i32 {
        let keys = groups.iter().map(|name| Str::from(name.as_str())).collect();
        let request = FindCoordinatorRequest { coordinator_keys: keys, ..Default::default() };
        self.request_until("one coordinator", &request, 4, |response| {
            let first = response.coordinators.first()?.node_id;
            let same = |one: &_| is_found(one) == Some(first.0);
            response.coordinators.iter().all(same).then_some(first.0)
        })
    }

    /// The ends of our nodes' logs.
    pub fn logs(&self) -> String {
        match self {
            Self::Purlin(cluster) => cluster.logs(),
            Self::Kafka(_) => String::new(),
        }
    }
}

fn is_named(
    topic: &purlin_base::protocol::messages::metadata::MetadataResponseTopic,
    name: &str,
) -> bool {
    topic.name.as_ref().is_some_and(|found| &**found == name)
}

fn is_found(one: &purlin_base::protocol::messages::find_coordinator::Coordinator) -> Option<i32> {
    (one.error_code == ErrorCode::None).then_some(one.node_id.0)
}

/// The partition of the coordinators' topic that a group belongs to: Java's hash of the name, made
/// positive, by the number of partitions.
fn shard_of(group: &str, partitions: i32) -> i32 {
    let hash = group
        .encode_utf16()
        .fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)));
    hash.checked_abs().unwrap_or(0) % partitions
}
