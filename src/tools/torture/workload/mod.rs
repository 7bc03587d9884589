//! What clients do to the cluster.
//!
//! Each workload is a few kinds of processes over the same keys and one history, so that any of them run
//! together. A process does one thing at a time; one that crashes goes on under a new number.
//!
//! | where | what |
//! |---|---|
//! | `queue` | records are sent and read, by readers that choose their partitions |
//! | `idempotent` | batches are sent again that were stored before |
//! | `pipelined` | several batches are in flight, with librdkafka's reactions to errors |
//! | `http` | records are posted and read through the HTTP port of any node; a topic grows under a v2 consumer |
//! | `applications` | the well-behaved clients of a routine run |
//! | `pairs` | its topics with other replication factors and minimum ISRs |
//! | `canary` | records that only a wrong clock or a changed default expires |
//! | `driver` | the client that `queue` uses: ours, or librdkafka |
//! | `groups`, `zombie` | members of groups read and commit, crash and come back; some do not know that they crashed |
//! | `txn` | transactions send, read and commit offsets |
//! | `state` | compaction, transactions, deletion, moves and backups at once; every replica is read |
//! | `share` | share groups work off queues, with retries and dead letters |
//! | `compact` | the last value of each key of a compacted topic |
//! | `metadata`, `topics` | settings are written, topics made and deleted, and every node is asked |
//! | `tier` | limits and offsets of tiered topics, for all workloads |
//! | `watch` | questions beside: high watermarks, committed offsets, leaders |
//! | `probe` | writes to every partition during a minority fault |
//! | `minority` | clients and direct reads of nodes that are isolated from the majority |
//! | `end` | after all faults: everything takes writes, and everything is read |
//!
//! Invariant: what a process does is in the history before it is done, and how it ended after.
//!
//! A workload never retries by itself what may have taken effect; the client under it does that.

pub(super) mod applications;
pub(super) mod canary;
mod compact;
mod driver;
mod end;
mod groups;
pub(super) mod http;
mod idempotent;
mod metadata;
pub(super) mod minority;
pub(super) mod pairs;
mod pipelined;
mod probe;
mod queue;
pub(super) mod share;
pub(super) mod state;
pub(super) mod tier;
mod topics;
mod txn;
mod watch;
mod zombie;

pub(super) use end::{last_values, read_all, write_all};
pub(super) use metadata::query_settled;
pub(super) use probe::{probe, unwritable};

use super::check::routine::{Event, ROUTINE};
use super::history::{Key, Process, Value};
use crate::recorder::Recorder;
use purlin_base::env::rng::{self, Seeded};
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use purlin_base::types::NodeId;
use purlin_base::types::version::Feature;
use purlin_client_core::admin::NewTopic;
use purlin_client_core::{
    Address, Admin, Cluster, ClusterOptions, Error, ProducerOptions, Security,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// How long a client may look for a broker, or wait for a response: much less than a fault lasts.
const CLIENT_TIMEOUT_MS: u64 = 3_000;

/// The pause before the next attempt after an error.
const REST: Duration = Duration::from_millis(100);

/// Settings of topics whose records are all read back in the end, whatever the defaults of the cluster are.
const KEEPS_ALL: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")];

/// The replicas of each partition, if there are enough brokers.
pub(super) const REPLICAS: usize = 3;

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
pub(super) struct Load {
    pub(super) workloads: Vec<Workload>,
    /// Whether the workload `txn` runs beside those.
    pub(super) has_txn: bool,
    /// Whether the workload `pipelined` runs too.
    pub(super) has_pipelined: bool,
    /// Whether this is a routine run, whose topics keep their defaults.
    pub(super) is_routine: bool,
    /// Whether one topic has the default replication factor, which follows the cluster's size.
    pub(super) has_unchosen_factor: bool,
    /// Whether a fault damages the node that was in sync last.
    pub(super) corrupts_last_replica: bool,
    /// Set if the workload `state` runs too.
    pub(super) state: Option<Arc<state::State>>,
    /// Set if the workload `share` runs too.
    pub(super) share: Option<Arc<share::Share>>,
    /// Set if the nodes have an HTTP port.
    pub(super) http: Option<Arc<http::Http>>,
    /// Set if topics are tiered.
    pub(super) tiering: Option<tier::Tiering>,
    /// Records a second, all senders together.
    pub(super) rate: u64,
    /// Processes that send and read.
    pub(super) clients: u32,
    /// Whether those processes use librdkafka, in builds that have it.
    pub(super) librdkafka: bool,
    pub(super) topics: u32,
    pub(super) partitions: u32,
    /// The replicas of each partition. The default is the number of brokers, up to three.
    pub(super) replicas: Option<i16>,
}

/// What all processes of a run share.
#[derive(Debug)]
pub(super) struct World {
    pub(super) recorder: Arc<Recorder>,
    pub(super) bootstrap: Vec<Address>,
    security: Mutex<Security>,
    pub(super) load: Load,
    /// The prefix of this run's topic and group names.
    name: String,
    seed: u64,
    /// The next value of each key.
    values: Vec<AtomicU64>,
    /// Pauses the writer of the workload `metadata` while every node is checked.
    turns: metadata::Turns,
    /// The progress of the workload `metadata` in creating topics, and below in deleting them.
    topics_made: AtomicU64,
    topics_deleted: AtomicU64,
    processes: AtomicU32,
    /// By workload: whether anything of it succeeded.
    worked: [AtomicBool; Workload::ALL.len()],
    /// Whether a transaction of the workload `txn` committed.
    has_committed: AtomicBool,
    /// Whether a burst of the workload `pipelined` was acknowledged.
    has_delivered_burst: AtomicBool,
    /// Why the workload `txn` was left out.
    pub(super) txn_refusal: Option<Error>,
    stopped: AtomicBool,
}

impl World {
    /// Creates the topics. Workloads that the brokers do not support are dropped from
    /// [`Self::workloads`].
    pub(super) async fn prepare(
        bootstrap: Vec<Address>,
        security: Security,
        load: Load,
        seed: u64,
        recorder: Arc<Recorder>,
    ) -> Result<Arc<Self>, Error> {
        let mut world = Self {
            recorder,
            bootstrap,
            security: Mutex::new(security),
            name: format!("torture-{seed}-{:x}", rng::positive_i32()),
            load,
            seed,
            values: Vec::new(),
            turns: metadata::Turns::default(),
            topics_made: AtomicU64::new(0),
            topics_deleted: AtomicU64::new(0),
            processes: AtomicU32::new(0),
            worked: Default::default(),
            has_committed: AtomicBool::new(false),
            has_delivered_burst: AtomicBool::new(false),
            txn_refusal: None,
            stopped: AtomicBool::new(false),
        };
        world.values = world.all_keys().iter().map(|_| AtomicU64::new(1)).collect();
        let cluster = world.patient_cluster().await?;
        let brokers: Vec<NodeId> = cluster.snapshot().brokers.keys().copied().collect();
        let replicas = i16::try_from(brokers.len().min(REPLICAS)).unwrap_or(1);
        world.load.replicas.get_or_insert(replicas);
        if let Some(node) = brokers.first() {
            let broker = cluster.broker(*node).await?;
            if broker.version_of::<ConsumerGroupHeartbeatRequest>(i16::MAX).is_none() {
                world.load.workloads.retain(|workload| *workload != Workload::Groups);
            }
        }
        let admin = Admin::new(cluster);
        if world.load.has_unchosen_factor {
            let version = admin.metadata_version().await?;
            world.load.has_unchosen_factor = version.supports(Feature::GrowingReplication);
        }
        if let Err(error) = world.make_topics(&admin).await {
            world.delete_topics().await;
            return Err(error);
        }
        if world.load.has_txn {
            world.txn_refusal = txn::warm_up(&world).await.err();
            world.load.has_txn = world.txn_refusal.is_none();
        }
        let world = Arc::new(world);
        if let Some(run) = state::Run::of(&world) {
            run.create_topics().await?;
        }
        for queue in share::Run::all(&world) {
            queue.create().await?;
        }
        Ok(world)
    }

    async fn make_topics(&self, admin: &Admin) -> Result<(), Error> {
        for number in 0..self.load.topics {
            let least = self.min_isr(number).to_string();
            let mut configs = KEEPS_ALL.to_vec();
            configs.extend(self.tier_configs());
            configs.extend(self.can_spare_one().then_some(("min.insync.replicas", least.as_str())));
            if self.load.is_routine {
                configs.clear();
            }
            self.create(admin, self.topic(number), self.load.partitions, &configs).await?;
        }
        self.make_pair_topics(admin).await?;
        if self.load.http.is_some() {
            let mut configs = KEEPS_ALL.to_vec();
            configs.extend(self.can_spare_one().then_some(("min.insync.replicas", "2")));
            self.create(admin, self.growing_topic(), 1, &configs).await?;
        }
        if self.load.workloads.contains(&Workload::Compact) {
            let configs = [
                ("cleanup.policy", "compact"),
                ("segment.bytes", "1048576"),
                ("segment.ms", "5000"),
                ("min.cleanable.dirty.ratio", "0.01"),
            ];
            self.create(admin, self.compact_topic(), self.load.partitions, &configs).await?;
        }
        if self.load.workloads.contains(&Workload::Metadata) {
            self.create(admin, self.settings_topic(), 1, &[]).await?;
        }
        Ok(())
    }

    /// The security settings for a client that starts now.
    fn security(&self) -> Security {
        self.security.lock().clone()
    }

    pub(super) fn set_security(&self, security: Security) {
        self.load.http.iter().for_each(|http| http.client.trust(&security));
        *self.security.lock() = security;
    }

    /// Records something for the checker of a routine run.
    pub(super) fn observe(&self, event: &Event) {
        self.recorder.event(ROUTINE, event);
    }

    /// The selected workloads that this cluster supports.
    pub(super) fn workloads(&self) -> &[Workload] {
        &self.load.workloads
    }

    /// The names of all workloads that run, for people.
    pub(super) fn workload_names(&self) -> Vec<String> {
        let names = self.load.workloads.iter().map(|one| format!("{one:?}"));
        let names = names.chain(self.load.has_txn.then(|| "Txn".to_owned()));
        let names = names.chain(self.load.has_pipelined.then(|| "Pipelined".to_owned()));
        let names = names.chain(self.load.share.is_some().then(|| "Share".to_owned()));
        let names = names.chain(self.load.http.is_some().then(|| "Http".to_owned()));
        let names = names.chain(self.load.is_routine.then(|| "Applications".to_owned()));
        names.chain(self.load.state.is_some().then(|| "State".to_owned())).collect()
    }

    /// Describes the main topics, for the report.
    pub(super) fn layout(&self) -> String {
        let Load { topics, partitions, .. } = self.load;
        let replicas = self.load.replicas.unwrap_or_default();
        let others = match self.pair_topics().len() {
            0 => String::new(),
            count => format!(", and {count} with other replication factors and minimum ISRs"),
        };
        format!("{topics} topics of {partitions} partitions with {replicas} replicas each{others}")
    }

    /// Whether there are enough replicas for a minimum ISR of two to survive the loss of one.
    fn can_spare_one(&self) -> bool {
        self.load.replicas.is_some_and(|replicas| replicas >= 3)
    }

    /// The minimum ISR of a topic. With 1 (Kafka's default) more can go wrong, but nothing that was
    /// acknowledged depends on the node that fails first, as long as it returns with its disk.
    fn min_isr(&self, topic: u32) -> usize {
        if self.can_spare_one() && (topic.is_multiple_of(2) || self.load.corrupts_last_replica) {
            2
        } else {
            1
        }
    }

    async fn create(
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

    /// Takes note that something of a workload succeeded.
    fn worked(&self, workload: Workload) {
        self.worked[workload as usize].store(true, Ordering::Relaxed);
    }

    /// What the names of all topics of this run begin with.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Removes what this run has made, as far as that can be done.
    pub(super) async fn delete_topics(&self) {
        let Ok(admin) = self.admin("torture").await else { return };
        let Ok(topics) = admin.all_topics().await else { return };
        for name in topics.topics.keys().filter(|name| name.starts_with(&self.name)) {
            // They are left behind where nobody may delete topics.
            let _ = admin.delete_topic(name).await;
        }
        let _ = admin.delete_group(&self.group()).await;
        if self.load.has_txn {
            let _ = admin.delete_group(&self.txn_group()).await;
        }
    }

    /// A client of its own, with connections of its own.
    pub(super) async fn cluster(&self, client_id: &str) -> Result<Arc<Cluster>, Error> {
        self.cluster_via(0, client_id).await
    }

    pub(super) async fn admin(&self, client_id: &str) -> Result<Admin, Error> {
        self.cluster(client_id).await.map(Admin::new)
    }

    /// A client with a long request timeout, for the setup, where a timeout would end the run and
    /// only means a slow machine.
    async fn patient_cluster(&self) -> Result<Arc<Cluster>, Error> {
        let usual = cluster_options(self.bootstrap.clone(), "torture");
        let options = ClusterOptions { request_timeout_ms: 10 * CLIENT_TIMEOUT_MS, ..usual };
        Cluster::connect_with(options, self.security()).await
    }

    /// As [`Self::cluster`], starting at another address of the bootstrap list.
    async fn cluster_via(&self, first: usize, client_id: &str) -> Result<Arc<Cluster>, Error> {
        let mut bootstrap = self.bootstrap.clone();
        bootstrap.rotate_left(first % self.bootstrap.len().max(1));
        self.connect(bootstrap, client_id).await
    }

    async fn connect(
        &self,
        bootstrap: Vec<Address>,
        client_id: &str,
    ) -> Result<Arc<Cluster>, Error> {
        let options = cluster_options(bootstrap, client_id);
        Cluster::connect_with(options, self.security()).await
    }

    fn topic(&self, number: u32) -> String {
        format!("{}-{number}", self.name)
    }

    fn compact_topic(&self) -> String {
        format!("{}-compact", self.name)
    }

    fn growing_topic(&self) -> String {
        format!("{}-growing", self.name)
    }

    fn settings_topic(&self) -> String {
        format!("{}-settings", self.name)
    }

    fn group(&self) -> String {
        format!("{}-group", self.name)
    }

    fn txn_group(&self) -> String {
        format!("{}-txn-group", self.name)
    }

    pub(super) fn topics(&self) -> Vec<String> {
        (0..self.load.topics).map(|number| self.topic(number)).collect()
    }

    /// The names of the main topics and of [`Self::pair_topics`].
    fn all_topics(&self) -> Vec<String> {
        self.topics()
            .into_iter()
            .chain(self.pair_topics().into_iter().map(|(name, _)| name))
            .collect()
    }

    /// The keys of [`Self::all_topics`].
    fn all_keys(&self) -> Vec<Key> {
        self.keys()
            .into_iter()
            .chain(self.pair_partitions().iter().map(|partition| partition.key))
            .collect()
    }

    /// The keys of [`Self::topics`].
    pub(super) fn keys(&self) -> Vec<Key> {
        (0..self.load.topics * self.load.partitions).map(Key).collect()
    }

    /// The topic and partition of a key.
    pub(super) fn place(&self, key: Key) -> (String, i32) {
        let partition = i32::try_from(key.0 % self.load.partitions);
        (self.topic(key.0 / self.load.partitions), partition.unwrap_or_default())
    }

    /// The key of a partition; none if it is of another workload.
    pub(super) fn key(&self, topic: &str, partition: i32) -> Option<Key> {
        let number: u32 = topic.strip_prefix(&self.name)?.strip_prefix('-')?.parse().ok()?;
        Some(Key(number * self.load.partitions + u32::try_from(partition).ok()?))
    }

    /// A value that nobody has sent to the key.
    fn next_value(&self, key: Key) -> Value {
        let counter = usize::try_from(key.0).ok().and_then(|at| self.values.get(at));
        counter.map_or(0, |counter| counter.fetch_add(1, Ordering::Relaxed))
    }

    /// Allocates an unused process number.
    fn new_process(&self) -> Process {
        Process::Client(self.processes.fetch_add(1, Ordering::Relaxed))
    }

    /// A random generator for this process, derived from the run's seed.
    fn chance(&self, process: Process) -> Seeded {
        let Process::Client(number) = process else { return Seeded::new(self.seed) };
        Seeded::new(self.seed.wrapping_add(u64::from(number).wrapping_mul(0x9e37_79b9)))
    }

    /// Tells every process to come to its end.
    pub(super) fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    fn is_over(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// Records who leads, until [`Self::stop`]. Only Purlin's metadata names the real controller.
    pub(super) fn watch_leaders(self: &Arc<Self>, with_controller: bool) -> JoinHandle<Option<()>> {
        spawn::spawn("torture leaders", watch::leaders(self.clone(), with_controller))
    }

    /// Starts the processes. They end after [`Self::stop`], each after what it is doing.
    pub(super) fn start(self: &Arc<Self>) -> Vec<JoinHandle<Option<()>>> {
        let mut running = Vec::new();
        for workload in &self.load.workloads {
            match workload {
                Workload::Queue => {
                    for _ in 0..self.load.clients {
                        running.push(spawn::spawn("torture queue", queue::live(self.clone())));
                    }
                    running
                        .push(spawn::spawn("torture watermarks", watch::watermarks(self.clone())));
                }
                Workload::Idempotent => {
                    for _ in 0..idempotent::PROCESSES {
                        running
                            .push(spawn::spawn("torture repeats", idempotent::live(self.clone())));
                    }
                }
                Workload::Groups => {
                    // The members need a writer, even without the workload `queue`.
                    if !self.load.workloads.contains(&Workload::Queue) {
                        for _ in 0..self.load.clients.div_ceil(2) {
                            running.push(spawn::spawn("torture queue", queue::live(self.clone())));
                        }
                    }
                    for _ in 0..groups::MEMBERS {
                        running.push(spawn::spawn("torture member", groups::live(self.clone())));
                    }
                    running.push(spawn::spawn("torture offsets", watch::committed(self.clone())));
                }
                Workload::Compact => {
                    running.push(spawn::spawn("torture compaction", compact::live(self.clone())));
                }
                Workload::Metadata => {
                    running.push(spawn::spawn("torture settings", metadata::write(self.clone())));
                    running.push(spawn::spawn("torture settings", metadata::read(self.clone())));
                    running.push(spawn::spawn("torture topics", topics::write(self.clone())));
                    running.push(spawn::spawn("torture topics", topics::read(self.clone())));
                }
            }
        }
        for _ in (0..pipelined::PROCESSES).filter(|_| self.load.has_pipelined) {
            running.push(spawn::spawn("torture pipelined", pipelined::live(self.clone())));
        }
        for slot in (0..txn::SLOTS).filter(|_| self.load.has_txn) {
            running.push(spawn::spawn("torture txn", txn::live(self.clone(), slot)));
        }
        running.extend(state::Run::of(self).iter().flat_map(state::Run::start));
        running.extend(share::Run::all(self).iter().flat_map(share::Run::start));
        running.extend(self.load.http.iter().flat_map(|http| http.start(self)));
        running
    }
}

fn cluster_options(bootstrap: Vec<Address>, client_id: &str) -> ClusterOptions {
    ClusterOptions {
        bootstrap,
        client_id: client_id.to_owned(),
        reach_timeout_ms: CLIENT_TIMEOUT_MS,
        connect_timeout_ms: CLIENT_TIMEOUT_MS,
        request_timeout_ms: CLIENT_TIMEOUT_MS,
        first_timeout_ms: CLIENT_TIMEOUT_MS,
        retry_backoff_ms: 20,
        // Metadata is refreshed often, because an isolated node may have returned a stale view.
        metadata_age_ms_max: 2_000,
    }
}

fn producer_options(delivery_timeout_ms: u64) -> ProducerOptions {
    ProducerOptions {
        request_timeout_ms: CLIENT_TIMEOUT_MS,
        delivery_timeout_ms,
        ..Default::default()
    }
}

/// Repeats `attempt` after any error. The first error after `until` is returned.
pub(super) async fn patiently<T, E, F: Future<Output = Result<T, E>>>(
    until: Instant,
    pause: Duration,
    attempt: impl Fn() -> F,
) -> Result<T, E> {
    loop {
        match attempt().await {
            Err(_) if Instant::now() < until => tokio::time::sleep(pause).await,
            result => return result,
        }
    }
}

/// A caveat for each workload in which nothing succeeded, and which therefore tested nothing.
pub(super) fn idle(world: &Arc<World>) -> Vec<String> {
    let has_worked =
        |workload: &&Workload| world.worked[**workload as usize].load(Ordering::Relaxed);
    let idle = world.load.workloads.iter().filter(|workload| !has_worked(workload));
    let is_txn_idle = world.load.has_txn && !world.has_committed.load(Ordering::Relaxed);
    let names = idle.map(|one| format!("{one:?}")).chain(is_txn_idle.then(|| "Txn".to_owned()));
    let is_pipelined_idle =
        world.load.has_pipelined && !world.has_delivered_burst.load(Ordering::Relaxed);
    let names = names.chain(is_pipelined_idle.then(|| "Pipelined".to_owned()));
    let is_state_idle = state::Run::of(world).is_some_and(|run| !run.has_written());
    let names = names.chain(is_state_idle.then(|| "State".to_owned()));
    let is_share_idle = world.load.share.as_ref().is_some_and(|share| !share.has_accepted());
    let names = names.chain(is_share_idle.then(|| "Share".to_owned()));
    let is_http_idle = world.load.http.as_ref().is_some_and(|http| !http.has_written());
    let names = names.chain(is_http_idle.then(|| "Http".to_owned()));
    names.map(|name| format!("the workload {name} got nothing done")).collect()
}

/// Rows by key, from partitions of which some belong to other workloads.
fn by_key<T>(world: &World, rows: impl Iterator<Item = ((String, i32), T)>) -> BTreeMap<Key, T> {
    rows.filter_map(|((topic, partition), row)| Some((world.key(&topic, partition)?, row)))
        .collect_tree()
}
