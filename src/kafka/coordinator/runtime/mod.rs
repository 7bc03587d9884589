//! Runs a coordinator's state machine on this node, with one instance (a shard) for each partition
//! of its internal topic that this node leads.
//!
//! `shard` joins a state machine to its partition, `loader` replays it, and `topic` creates the
//! topic.
//!
//! A *step* is one run of a state machine, whose records are appended together.

pub(crate) mod batch;
pub(crate) mod loader;
pub mod shard;
pub(crate) mod simulation;
pub(crate) mod source;
pub mod topic;
pub(crate) mod topics;

use super::Error;
use super::machine::{EncodedRecord, Machine};
use super::roles::{Role, Roles};
use super::runtime::shard::Shard;
use super::runtime::source::Source;
use super::runtime::topic::TopicSpec;
use super::runtime::topics::change;
use futures::future::BoxFuture;
use purlin_base::env::clock::Clock;
use purlin_base::env::coalesced_timer;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::sync::Mutex;
use purlin_base::types::{LeaderEpoch, NodeId, PartitionIndex, TopicName, TopicPartition};
use purlin_replication::partition::{Partition, Table};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// The interval at which the node checks which partitions of an internal topic it leads.
const LEADERSHIP_CHECK_MS: u64 = 500;

/// How long a request waits for its shard to load before the client is told to retry. Some old
/// clients handle that error badly, and most shards load quickly.
const SHARD_LOAD_WAIT_MS: u64 = 2_000;

/// The parts of the node that coordinators use.
#[derive(Debug, Clone)]
pub struct LocalNode {
    pub(super) node_id: NodeId,
    /// Where the metadata comes from: the quorum, or the simulation.
    pub(super) metadata: Source,
    /// The partition replicas on this node.
    pub(super) partitions: Arc<Table>,
    pub clock: Arc<dyn Clock>,
}

impl LocalNode {
    /// Waits while this node is about to become the leader of any of these partitions, and returns
    /// false on a timeout (see [`Roles::hold`]). A simulated node never waits, because it takes up
    /// leaderships together with the metadata change.
    pub(super) async fn hold(&self, roles: &[Role<'_>]) -> bool {
        let Source::Quorum(metadata) = &self.metadata else { return true };
        Roles::new(self.node_id, metadata, &self.partitions).hold(roles.iter().copied()).await
    }
}

/// Creates state machines, and performs their effects: work outside the shard, such as writing
/// transaction markers.
pub trait Driver<M: Machine>: Debug + Send + Sync {
    /// An empty state machine.
    fn create(&self) -> M;

    /// Is called with the records that a step has appended, for logs and metrics.
    fn appended(&self, _records: &[EncodedRecord]) {}

    /// Performs an effect of the shard that leads in `epoch`, and returns the request that reports
    /// its completion. The future is dropped when the shard ends.
    fn perform(&self, effect: M::Effect, epoch: LeaderEpoch) -> BoxFuture<'_, M::Request>;
}

/// One shard per partition of [`Machine::TOPIC`] that this node leads.
#[derive(Debug)]
pub struct Runtime<M: Machine> {
    pub(super) local: LocalNode,
    /// The settings with which the internal topic is created.
    pub(super) spec: TopicSpec,
    driver: Arc<dyn Driver<M>>,
    shards: Mutex<BTreeMap<PartitionIndex, Arc<Shard<M>>>>,
}

impl<M: Machine> Runtime<M> {
    pub fn new(local: LocalNode, spec: TopicSpec, driver: Arc<dyn Driver<M>>) -> Self {
        Self { local, spec, driver, shards: Mutex::default() }
    }

    /// The partition that holds `key`, whoever leads it; `None` until the topic exists.
    pub(super) fn partition_of(&self, key: &str) -> Option<PartitionIndex> {
        let count = self.local.metadata.image().topic_by_name(M::TOPIC)?.partition_count();
        topic::partition_for(key, i32::try_from(count).ok()?)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.all().iter().filter_map(|shard| shard.inspect(M::memory_bytes)).sum()
    }

    /// Looks at the state that holds `key`, if it is loaded here.
    pub(super) fn inspect<T>(&self, key: &str, read: impl FnOnce(&M) -> Option<T>) -> Option<T> {
        self.get_or_start_shard(self.partition_of(key)?)?.inspect(read)?
    }

    /// The loaded shard that holds `key`.
    pub(super) async fn shard_of(&self, key: &str) -> Result<Arc<Shard<M>>, Error> {
        self.loaded_shard(self.partition_of(key).ok_or(Error::Unavailable)?).await
    }

    /// The shard of a partition, after a bounded wait for its leadership and for it to load.
    pub async fn loaded_shard(&self, index: PartitionIndex) -> Result<Arc<Shard<M>>, Error> {
        if !self.local.hold(&[Role::by_name(M::TOPIC, index)]).await {
            return Err(Error::Loading);
        }
        let shard = self.get_or_start_shard(index).ok_or(Error::NotCoordinator)?;
        let wait = Duration::from_millis(SHARD_LOAD_WAIT_MS);
        tokio::time::timeout(wait, shard.wait_until_loaded()).await.map_err(|_| Error::Loading)?;
        Ok(shard)
    }

    /// Calls every shard. The call fails if any shard is still loading, because the client would
    /// take a partial list for a complete one.
    pub(super) async fn call_all(
        &self,
        request: impl Fn() -> M::Request,
    ) -> Result<Vec<M::Response>, Error> {
        let image = self.local.metadata.image();
        let roles = Vec::from_iter(
            image
                .topic_by_name(M::TOPIC)
                .into_iter()
                .flat_map(|topic| topic.partitions())
                .map(|(index, _)| Role::by_name(M::TOPIC, index)),
        );
        if !self.local.hold(&roles).await {
            return Err(Error::Loading);
        }
        let mut responses = Vec::new();
        for index in self.led_partitions() {
            let response = async { self.loaded_shard(index).await?.call(request()).await };
            match response.await {
                Ok(response) => responses.push(response),
                // The shard is skipped, because another node now leads it and answers for it.
                Err(Error::NotCoordinator) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(responses)
    }

    /// The current shards, in any state.
    pub fn all(&self) -> Vec<Arc<Shard<M>>> {
        self.shards.lock().values().cloned().collect()
    }

    /// Starts a shard for each new leadership, and ends those whose leadership is over.
    pub(super) fn follow_leaderships(&self) {
        // Only shards that exist at this point may be ended below. A request may start another
        // meanwhile, for a leadership that `led_partitions` does not show yet.
        let known = self.all();
        let led_partitions = self.led_partitions();
        for index in &led_partitions {
            let _ = self.get_or_start_shard(*index);
        }
        self.retain(|index, shard| {
            led_partitions.contains(&index) || !known.iter().any(|old| Arc::ptr_eq(old, shard))
        });
    }

    /// Ends all shards except those that are kept.
    pub(super) fn retain(&self, is_kept: impl Fn(PartitionIndex, &Arc<Shard<M>>) -> bool) {
        self.shards.lock().retain(|index, shard| {
            let stays = is_kept(*index, shard);
            if !stays {
                shard.end();
            }
            stays
        });
    }

    /// The partitions that this node leads.
    fn led_partitions(&self) -> Vec<PartitionIndex> {
        let image = self.local.metadata.image();
        let Some(topic) = image.topic_by_name(M::TOPIC) else { return Vec::new() };
        let leads = |index| self.partition(index).is_some_and(|partition| partition.is_leader());
        topic.partitions().map(|(index, _)| index).filter(|index| leads(*index)).collect()
    }

    fn partition(&self, index: PartitionIndex) -> Option<Arc<Partition>> {
        let name = TopicName::new(M::TOPIC).ok()?;
        self.local.partitions.get(&TopicPartition::new(name, index))
    }

    /// Returns the shard of a partition that this node leads. A new shard is started if there is
    /// none, if the old one belongs to an earlier leadership, or if a reload is due.
    fn get_or_start_shard(&self, index: PartitionIndex) -> Option<Arc<Shard<M>>> {
        let partition = self.partition(index)?;
        let (epoch, _) = partition.leadership()?;
        let mut shards = self.shards.lock();
        let old = shards.get(&index).filter(|shard| shard.belongs_to(&partition, epoch));
        if let Some(shard) = old.filter(|shard| !shard.is_reload_due()) {
            return Some(Arc::clone(shard));
        }
        // The previous failure is still reported until a load succeeds.
        let failure = old.and_then(|shard| shard.load_failure());
        let shard = Shard::new(partition, epoch, &self.local, Arc::clone(&self.driver), failure);
        if let Some(old) = shards.insert(index, Arc::clone(&shard)) {
            old.end();
        }
        drop(shards);
        shard.start();
        Some(shard)
    }

    /// Starts and ends shards until the shutdown. A request starts its shard on demand, but without
    /// this loop a shard that gets no requests would never run its timers or background work.
    pub async fn run_shards(&self, mut shutdown: Shutdown) {
        let Some(mut updates) = self.local.metadata.subscribe() else { return };
        let interval = Duration::from_millis(LEADERSHIP_CHECK_MS);
        loop {
            tokio::select! {
                () = shutdown.wait() => break,
                next = updates.next() => {
                    let Some((image, delta)) = next else { break };
                    if let Some(change) = change(&image, &delta) {
                        for shard in self.all() {
                            shard.topics_changed(&change);
                        }
                    }
                }
                // Partitions change leadership a little after the metadata, so they are also
                // polled.
                () = coalesced_timer::sleep(interval) => {}
            }
            self.follow_leaderships();
            // The timeout keeps a proposal without a quorum from blocking this loop.
            let _ = timeout(interval, self.raise_replication_factor()).await;
        }
        self.retain(|_, _| false);
    }
}
