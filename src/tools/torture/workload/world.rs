//! What all processes of a run share: the selected workloads, the names of the topics, the keys
//! and the way to connect.
//!
//! A process is a simulated client of the torture run. A key is the number of a partition in the
//! run's history. The main topics are the numbered ones that most workloads share. A routine run
//! performs maintenance instead of injecting faults.

use super::http::Http;
use super::options::{CLIENT_TIMEOUT_MS, cluster_options};
use super::share::Share;
use super::state::State;
use super::tier::Tiering;
use super::write_gate::WriteGate;
use crate::check::routine::{Event, ROUTINE};
use crate::history::{Key, Process, Value};
use crate::recorder::Recorder;
use purlin_base::env::rng::{self, Seeded};
use purlin_base::env::sync::Mutex;
use purlin_base::ordered::CollectTree as _;
use purlin_client_core::admin::{NewTopic, TopicPartition};
use purlin_client_core::{Address, Admin, Cluster, ClusterOptions, Error, Security};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

/// The replicas of each partition, if there are enough brokers.
pub(crate) const REPLICAS: usize = 3;

/// A kind of load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Workload {
    /// Records are sent and read by readers that choose their partitions
    Queue,
    /// Batches are sent again that were stored before
    Idempotent,
    /// Members of groups read and commit, crash and come back
    Groups,
    /// The last value of each key of a compacted topic
    Compact,
    /// Settings are written, topics made and deleted, and every node is asked
    Metadata,
}

impl Workload {
    /// All of them.
    pub const ALL: [Self; 5] =
        [Self::Queue, Self::Idempotent, Self::Groups, Self::Compact, Self::Metadata];
}

/// The workloads of a run, and their rates and sizes.
#[derive(Debug, Clone)]
pub(crate) struct Load {
    pub(crate) workloads: Vec<Workload>,
    /// Whether the workload `txn` runs in addition to `workloads`.
    pub(crate) has_txn: bool,
    /// Whether the workload `pipelined` runs too.
    pub(crate) has_pipelined: bool,
    /// Whether this is a routine run, whose topics keep their defaults.
    pub(crate) is_routine: bool,
    /// Whether one topic has the default replication factor, which follows the cluster's size.
    pub(crate) has_default_factor_topic: bool,
    /// Whether one of the run's faults corrupts the disk of a partition's last in-sync replica.
    pub(crate) corrupts_last_replica: bool,
    /// Set if the workload `state` runs too.
    pub(crate) state: Option<Arc<State>>,
    /// Set if the workload `share` runs too.
    pub(crate) share: Option<Arc<Share>>,
    /// Set if the nodes have an HTTP port.
    pub(crate) http: Option<Arc<Http>>,
    /// Set if topics are tiered.
    pub(crate) tiering: Option<Tiering>,
    /// Records a second, all senders together.
    pub(crate) rate: u64,
    /// Processes that send and read.
    pub(crate) clients: u32,
    /// Whether those processes use librdkafka, in builds that have it.
    pub(crate) librdkafka: bool,
    /// The number of main topics.
    pub(crate) topics: u32,
    /// The number of partitions of each main topic.
    pub(crate) partitions: u32,
    /// The replicas of each partition. The default is the number of brokers, up to three.
    pub(crate) replicas: Option<i16>,
}

/// What all processes of a run share.
#[derive(Debug)]
pub(crate) struct World {
    /// Writes the run's history, the record of operations that is checked afterwards.
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) bootstrap: Vec<Address>,
    security: Mutex<Security>,
    pub(crate) load: Load,
    /// The prefix of this run's topic and group names.
    pub(super) name: String,
    seed: u64,
    /// For each key, the next unique value to send to its partition.
    next_values: Vec<AtomicU64>,
    /// Pauses the writer of the workload `metadata` while every node is checked.
    pub(super) write_gate: WriteGate,
    /// The number of the last topic that the workload `metadata` has tried to create.
    pub(super) topics_created: AtomicU64,
    /// The number of the last topic that the workload `metadata` has begun to delete.
    pub(super) topics_deleted: AtomicU64,
    /// The next unused process number.
    next_process: AtomicU32,
    /// Whether any operation of each workload has succeeded.
    pub(super) has_succeeded: [AtomicBool; Workload::ALL.len()],
    /// Whether a transaction of the workload `txn` committed.
    pub(super) has_committed: AtomicBool,
    /// Whether a burst of the workload `pipelined` was acknowledged.
    pub(super) has_delivered_burst: AtomicBool,
    /// Set if the workload `txn` was left out. It holds the cluster's error that caused this.
    pub(crate) txn_unsupported_error: Option<Error>,
    stopped: AtomicBool,
}

impl World {
    pub(super) fn new(
        bootstrap: Vec<Address>,
        security: Security,
        load: Load,
        seed: u64,
        recorder: Arc<Recorder>,
    ) -> Self {
        let mut world = Self {
            recorder,
            bootstrap,
            security: Mutex::new(security),
            name: format!("torture-{seed}-{:x}", rng::positive_i32()),
            load,
            seed,
            next_values: Vec::new(),
            write_gate: WriteGate::default(),
            topics_created: AtomicU64::new(0),
            topics_deleted: AtomicU64::new(0),
            next_process: AtomicU32::new(0),
            has_succeeded: Default::default(),
            has_committed: AtomicBool::new(false),
            has_delivered_burst: AtomicBool::new(false),
            txn_unsupported_error: None,
            stopped: AtomicBool::new(false),
        };
        world.next_values = world.all_keys().iter().map(|_| AtomicU64::new(1)).collect();
        world
    }

    /// The security settings for a client that starts now.
    pub(super) fn security(&self) -> Security {
        self.security.lock().clone()
    }

    pub(crate) fn set_security(&self, security: Security) {
        self.load.http.iter().for_each(|http| http.client.trust(&security));
        *self.security.lock() = security;
    }

    /// Records something for the checker of a routine run.
    pub(crate) fn observe(&self, event: &Event) {
        self.recorder.event(ROUTINE, event);
    }

    /// The selected workloads that this cluster supports.
    pub(crate) fn workloads(&self) -> &[Workload] {
        &self.load.workloads
    }

    /// The names of all workloads that run, for display.
    pub(crate) fn workload_names(&self) -> Vec<String> {
        let names = self.load.workloads.iter().map(|workload| format!("{workload:?}"));
        let names = names.chain(self.load.has_txn.then(|| "Txn".to_owned()));
        let names = names.chain(self.load.has_pipelined.then(|| "Pipelined".to_owned()));
        let names = names.chain(self.load.share.is_some().then(|| "Share".to_owned()));
        let names = names.chain(self.load.http.is_some().then(|| "Http".to_owned()));
        let names = names.chain(self.load.is_routine.then(|| "Applications".to_owned()));
        names.chain(self.load.state.is_some().then(|| "State".to_owned())).collect()
    }

    /// Describes the main topics, for the report.
    pub(crate) fn layout(&self) -> String {
        let Load { topics, partitions, .. } = self.load;
        let replicas = self.load.replicas.unwrap_or_default();
        let others = match self.pair_topics().len() {
            0 => String::new(),
            count => format!(", and {count} with other replication factors and minimum ISRs"),
        };
        format!("{topics} topics of {partitions} partitions with {replicas} replicas each{others}")
    }

    /// Whether there are enough replicas for a minimum ISR of two to survive the loss of one.
    pub(super) fn tolerates_replica_loss(&self) -> bool {
        self.load.replicas.is_some_and(|replicas| replicas >= 3)
    }

    /// The minimum ISR of the main topic with this number. Odd topics usually get 1, Kafka's
    /// default, which exercises more failure cases. That is safe as long as the last in-sync
    /// replica returns with its disk intact, so all get 2 if a fault corrupts that replica.
    pub(super) fn min_isr(&self, topic: u32) -> usize {
        if self.tolerates_replica_loss()
            && (topic.is_multiple_of(2) || self.load.corrupts_last_replica)
        {
            2
        } else {
            1
        }
    }

    /// Creates a topic with the run's replication factor.
    pub(super) async fn create(
        &self,
        admin: &Admin,
        name: String,
        partitions: u32,
        configs: &[(&str, &str)],
    ) -> Result<(), Error> {
        let configs = configs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let topic = NewTopic {
            name,
            partitions: i32::try_from(partitions).ok(),
            replication_factor: self.load.replicas,
            configs: configs.collect(),
        };
        admin.create_topic(&topic, false).await.map(drop)
    }

    /// Records that an operation of the workload succeeded.
    pub(super) fn mark_succeeded(&self, workload: Workload) {
        self.has_succeeded[workload as usize].store(true, Ordering::Relaxed);
    }

    /// What the names of all topics of this run begin with.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Deletes this run's topics and groups, and ignores errors.
    pub(crate) async fn delete_topics(&self) {
        let Ok(admin) = self.admin("torture").await else { return };
        let Ok(topics) = admin.all_topics().await else { return };
        for name in topics.topics.keys().filter(|name| name.starts_with(&self.name)) {
            // An error is ignored, so the topics stay behind on a cluster that forbids deleting
            // them.
            let _ = admin.delete_topic(name).await;
        }
        let _ = admin.delete_group(&self.group()).await;
        if self.load.has_txn {
            let _ = admin.delete_group(&self.txn_group()).await;
        }
    }

    /// Connects a new client, which shares no connections.
    pub(crate) async fn cluster(&self, client_id: &str) -> Result<Arc<Cluster>, Error> {
        self.cluster_via(0, client_id).await
    }

    pub(crate) async fn admin(&self, client_id: &str) -> Result<Admin, Error> {
        self.cluster(client_id).await.map(Admin::new)
    }

    /// A client with a long request timeout, for the setup, where a timeout would end the run and
    /// only means a slow machine.
    pub(super) async fn setup_cluster(&self) -> Result<Arc<Cluster>, Error> {
        let usual = cluster_options(self.bootstrap.clone(), "torture");
        let options = ClusterOptions { request_timeout_ms: 10 * CLIENT_TIMEOUT_MS, ..usual };
        Cluster::connect_with(options, self.security()).await
    }

    /// As [`Self::cluster`], starting at another address of the bootstrap list.
    pub(super) async fn cluster_via(
        &self,
        first: usize,
        client_id: &str,
    ) -> Result<Arc<Cluster>, Error> {
        let mut bootstrap = self.bootstrap.clone();
        bootstrap.rotate_left(first % self.bootstrap.len().max(1));
        self.connect(bootstrap, client_id).await
    }

    pub(super) async fn connect(
        &self,
        bootstrap: Vec<Address>,
        client_id: &str,
    ) -> Result<Arc<Cluster>, Error> {
        let options = cluster_options(bootstrap, client_id);
        Cluster::connect_with(options, self.security()).await
    }

    pub(super) fn topic(&self, number: u32) -> String {
        format!("{}-{number}", self.name)
    }

    pub(super) fn compact_topic(&self) -> String {
        format!("{}-compact", self.name)
    }

    pub(super) fn growing_topic(&self) -> String {
        format!("{}-growing", self.name)
    }

    pub(super) fn settings_topic(&self) -> String {
        format!("{}-settings", self.name)
    }

    pub(super) fn group(&self) -> String {
        format!("{}-group", self.name)
    }

    pub(super) fn txn_group(&self) -> String {
        format!("{}-txn-group", self.name)
    }

    pub(crate) fn topics(&self) -> Vec<String> {
        (0..self.load.topics).map(|number| self.topic(number)).collect()
    }

    /// The names of the main topics and of [`Self::pair_topics`]. The latter test other
    /// combinations of replication factor and minimum ISR.
    pub(super) fn all_topics(&self) -> Vec<String> {
        self.topics()
            .into_iter()
            .chain(self.pair_topics().into_iter().map(|(name, _)| name))
            .collect()
    }

    /// The keys of [`Self::all_topics`].
    pub(super) fn all_keys(&self) -> Vec<Key> {
        self.keys()
            .into_iter()
            .chain(self.pair_partitions().iter().map(|partition| partition.key))
            .collect()
    }

    /// The keys of [`Self::topics`].
    pub(crate) fn keys(&self) -> Vec<Key> {
        (0..self.load.topics * self.load.partitions).map(Key).collect()
    }

    /// The topic and partition of a key.
    pub(crate) fn topic_partition(&self, key: Key) -> TopicPartition {
        let partition = i32::try_from(key.0 % self.load.partitions);
        (self.topic(key.0 / self.load.partitions), partition.unwrap_or_default())
    }

    /// The key of a partition; none if it is of another workload.
    pub(crate) fn key(&self, topic: &str, partition: i32) -> Option<Key> {
        let number: u32 = topic.strip_prefix(&self.name)?.strip_prefix('-')?.parse().ok()?;
        Some(Key(number * self.load.partitions + u32::try_from(partition).ok()?))
    }

    /// A value that nobody has sent to the key.
    pub(super) fn next_value(&self, key: Key) -> Value {
        let counter = usize::try_from(key.0).ok().and_then(|at| self.next_values.get(at));
        counter.map_or(0, |counter| counter.fetch_add(1, Ordering::Relaxed))
    }

    /// Allocates an unused process number.
    pub(super) fn new_process(&self) -> Process {
        Process::Client(self.next_process.fetch_add(1, Ordering::Relaxed))
    }

    /// A random generator for this process, derived from the run's seed.
    pub(super) fn new_rng(&self, process: Process) -> Seeded {
        let Process::Client(number) = process else { return Seeded::new(self.seed) };
        Seeded::new(self.seed.wrapping_add(u64::from(number).wrapping_mul(0x9e37_79b9)))
    }

    /// Tells every process to stop.
    pub(crate) fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_over(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }
}

/// Indexes rows by key, and drops those of other workloads' partitions.
pub(super) fn by_key<T>(
    world: &World,
    rows: impl Iterator<Item = (TopicPartition, T)>,
) -> BTreeMap<Key, T> {
    rows.filter_map(|((topic, partition), row)| Some((world.key(&topic, partition)?, row)))
        .collect_tree()
}
