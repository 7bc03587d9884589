//! The workloads of the torture tests: what clients do to the cluster while faults are injected.
//!
//! Each workload consists of a few kinds of processes, which are simulated clients. They share one
//! history (the record of all operations, which is checked afterwards) and the same keys (the
//! history's numbers for partitions), so any workloads can run together. A process does one thing
//! at a time, and after a crash it continues under a new process number. A routine run performs
//! maintenance instead of injecting faults.
//!
//! | where | what |
//! |---|---|
//! | `world`, `options` | what all workloads share: names, keys, connections and timeouts |
//! | `queue` | records are sent and read, by readers that choose their partitions |
//! | `idempotent` | batches that are already stored are sent again |
//! | `pipelined` | several batches are in flight, with librdkafka's reactions to errors |
//! | `http` | records are posted and read through the HTTP port of any node; a topic grows under a v2 consumer |
//! | `applications` | the well-behaved clients of a routine run |
//! | `pairs` | a routine run's topics with other pairs of replication factor and minimum ISR |
//! | `canary` | records that would expire only through a wrong clock or a changed default |
//! | `driver` | the client that `queue` uses: ours, or librdkafka |
//! | `groups`, `zombie` | members of groups read and commit, crash and come back; some do not know that they crashed |
//! | `txn` | transactions send, read and commit offsets |
//! | `state` | compaction, transactions, deletion, moves and backups at once; every replica is read |
//! | `share` | share groups work off queues, with retries and dead letters |
//! | `compact` | the last value of each key of a compacted topic |
//! | `metadata`, `topics` | settings are written, topics made and deleted, and every node is asked |
//! | `tier` | limits and offsets of tiered topics, for all workloads |
//! | `watch` | background polls of high watermarks, committed offsets, leaders |
//! | `probe` | writes to every partition during a minority fault |
//! | `minority` | clients and direct reads of nodes that are isolated from the majority |
//! | `final_phase` | after all faults: everything takes writes, and everything is read |
//!
//! Invariant: an operation is recorded before it starts, and its outcome after it ends.
//!
//! A workload never retries an operation that may have taken effect. Only the client library that
//! it uses does that.

pub(super) mod applications;
pub(super) mod canary;
mod compact;
mod driver;
mod final_phase;
mod groups;
pub(super) mod http;
mod idempotent;
mod metadata;
pub(super) mod minority;
mod options;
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
mod world;
mod write_gate;
mod zombie;

pub(super) use final_phase::{read_all, read_last_values, write_all};
pub(super) use metadata::check_settings_propagated;
pub(super) use options::retry_until;
pub(super) use probe::{probe, unwritable};
pub use world::Workload;
pub(super) use world::{Load, REPLICAS, World};

use crate::recorder::Recorder;
use options::RETAIN_ALL_CONFIGS;
use purlin_base::env::spawn;
use purlin_base::protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use purlin_base::types::NodeId;
use purlin_base::types::version::Feature;
use purlin_client_core::{Address, Admin, Error, Security};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::task::JoinHandle;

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
        let mut world = Self::new(bootstrap, security, load, seed, recorder);
        let cluster = world.setup_cluster().await?;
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
        if world.load.has_default_factor_topic {
            let version = admin.features().metadata_version().await?;
            world.load.has_default_factor_topic = version.supports(Feature::GrowingReplication);
        }
        if let Err(error) = world.create_topics(&admin).await {
            world.delete_topics().await;
            return Err(error);
        }
        if world.load.has_txn {
            world.txn_unsupported_error = txn::warm_up(&world).await.err();
            world.load.has_txn = world.txn_unsupported_error.is_none();
        }
        let world = Arc::new(world);
        if let Some(run) = state::StateWorkload::of(&world) {
            run.create_topics().await?;
        }
        for queue in share::QueueWorkload::all(&world) {
            queue.create().await?;
        }
        Ok(world)
    }

    async fn create_topics(&self, admin: &Admin) -> Result<(), Error> {
        for number in 0..self.load.topics {
            let min_isr = self.min_isr(number).to_string();
            let mut configs = RETAIN_ALL_CONFIGS.to_vec();
            configs.extend(self.tier_configs());
            configs.extend(
                self.tolerates_replica_loss().then_some(("min.insync.replicas", min_isr.as_str())),
            );
            if self.load.is_routine {
                configs.clear();
            }
            self.create(admin, self.topic(number), self.load.partitions, &configs).await?;
        }
        self.create_pair_topics(admin).await?;
        if self.load.http.is_some() {
            let mut configs = RETAIN_ALL_CONFIGS.to_vec();
            configs.extend(self.tolerates_replica_loss().then_some(("min.insync.replicas", "2")));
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

    /// Records who leads, until [`Self::stop`]. `with_controller` also records the controller,
    /// which makes sense only for Purlin, because other brokers' metadata does not name the real
    /// one.
    pub(super) fn watch_leaders(self: &Arc<Self>, with_controller: bool) -> JoinHandle<Option<()>> {
        spawn::spawn("torture leaders", watch::leaders(self.clone(), with_controller))
    }

    /// Starts the processes. They end after [`Self::stop`], each after its current operation.
    pub(super) fn start(self: &Arc<Self>) -> Vec<JoinHandle<Option<()>>> {
        let mut running = Vec::new();
        for workload in &self.load.workloads {
            match workload {
                Workload::Queue => {
                    for _ in 0..self.load.clients {
                        running.push(spawn::spawn("torture queue", queue::run(self.clone())));
                    }
                    running
                        .push(spawn::spawn("torture watermarks", watch::watermarks(self.clone())));
                }
                Workload::Idempotent => {
                    for _ in 0..idempotent::PROCESSES {
                        running
                            .push(spawn::spawn("torture repeats", idempotent::run(self.clone())));
                    }
                }
                Workload::Groups => {
                    // The members need a writer, even without the workload `queue`.
                    if !self.load.workloads.contains(&Workload::Queue) {
                        for _ in 0..self.load.clients.div_ceil(2) {
                            running.push(spawn::spawn("torture queue", queue::run(self.clone())));
                        }
                    }
                    for _ in 0..groups::MEMBERS {
                        running.push(spawn::spawn("torture member", groups::run(self.clone())));
                    }
                    running.push(spawn::spawn("torture offsets", watch::committed(self.clone())));
                }
                Workload::Compact => {
                    running.push(spawn::spawn("torture compaction", compact::run(self.clone())));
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
            running.push(spawn::spawn("torture pipelined", pipelined::run(self.clone())));
        }
        for slot in (0..txn::SLOTS).filter(|_| self.load.has_txn) {
            running.push(spawn::spawn("torture txn", txn::run(self.clone(), slot)));
        }
        running.extend(state::StateWorkload::of(self).iter().flat_map(state::StateWorkload::start));
        running
            .extend(share::QueueWorkload::all(self).iter().flat_map(share::QueueWorkload::start));
        running.extend(self.load.http.iter().flat_map(|http| http.start(self)));
        running
    }
}

/// Returns a warning for each workload in which nothing succeeded, and which therefore tested
/// nothing.
pub(super) fn idle(world: &Arc<World>) -> Vec<String> {
    let has_worked =
        |workload: &&Workload| world.has_succeeded[**workload as usize].load(Ordering::Relaxed);
    let idle = world.load.workloads.iter().filter(|workload| !has_worked(workload));
    let is_txn_idle = world.load.has_txn && !world.has_committed.load(Ordering::Relaxed);
    let names =
        idle.map(|workload| format!("{workload:?}")).chain(is_txn_idle.then(|| "Txn".to_owned()));
    let is_pipelined_idle =
        world.load.has_pipelined && !world.has_delivered_burst.load(Ordering::Relaxed);
    let names = names.chain(is_pipelined_idle.then(|| "Pipelined".to_owned()));
    let is_state_idle = state::StateWorkload::of(world).is_some_and(|run| !run.has_written());
    let names = names.chain(is_state_idle.then(|| "State".to_owned()));
    let is_share_idle = world.load.share.as_ref().is_some_and(|share| !share.has_accepted());
    let names = names.chain(is_share_idle.then(|| "Share".to_owned()));
    let is_http_idle = world.load.http.as_ref().is_some_and(|http| !http.has_written());
    let names = names.chain(is_http_idle.then(|| "Http".to_owned()));
    names.map(|name| format!("the workload {name} got nothing done")).collect()
}
