//! A node's reconciliation, ISR proposals and election reports, without tasks or sockets.
//!
//! The deterministic simulation drives the production code through this. It is not a stable API.
//!
//! *Reconciliation* opens, closes and changes the roles of the node's replicas to match the
//! metadata. An *election report* describes a replica's log to the controller.

mod services;
mod upkeep;

pub use super::replicas::handover::{Backlogs, readiness, stop_sequence};
pub use purlin_coordinator::simulated::PeerCall;
pub use services::{Refusal, Services, TransactionalProducer};
pub use upkeep::{HealthFinding, Upkeep};

use super::membership::clock::CheckedClock;
use super::replicas::controller_requests::{ControllerRequests, ProposalOutcome, Request};
use super::replicas::reconcile::{Fetchers, Reconciler, removal};
use purlin_base::env::clock::Clock;
use purlin_base::env::disk::Disk;
use purlin_base::env::sync::{Mutex, MutexGuard};
use purlin_base::types::version::VersionGate;
use purlin_base::types::{
    BrokerEpoch, ClusterId, IncarnationId, LeaderEpoch, NodeId, PartitionId, PartitionIndex,
    TopicId, TopicPartition,
};
use purlin_broker::handles::Core;
use purlin_metadata::state::State;
use purlin_metadata::state::configs::StaticConfigs;
use purlin_metadata::state::recovery::LogReports;
use purlin_metadata::{Command, Delta, Image, Response};
use purlin_replication::partition::{Notices, Partition, Table};
use purlin_replication::replica::{FlushReport, IsrProposal};
use purlin_settings::config::BrokerConfig;
use purlin_storage::flush::Flusher;
use purlin_storage::{SharedResources, WalBounds, checkpoint};
use purlin_tiering::Tiering;
use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::{Arc, Weak};

/// An instruction for the simulated fetchers.
#[derive(Debug)]
pub enum FetchOrder {
    /// Copy the partition from this leader, and from no other.
    Follow(Arc<Partition>, NodeId, LeaderEpoch),
    /// Stop copying the partition.
    Stop(TopicId, PartitionIndex),
    /// Tell the leader that this follower has flushed its log.
    Flushed(TopicId, PartitionIndex, FlushReport),
}

/// The partition replicas of one simulated node process that has registered with the controller.
#[derive(Debug)]
pub struct Host {
    reconciler: Arc<Reconciler<Outbox>>,
    image: Arc<Image>,
    /// The process's clock, which knows whether the other nodes agree with it.
    clock: Arc<CheckedClock>,
    broker_epoch: BrokerEpoch,
    /// The requests for the controller that are being proposed, one at a time. The first is in
    /// flight.
    requests: VecDeque<Request>,
}

impl Host {
    /// Opens the partitions in `dir`. `state` must contain the process's registration.
    #[must_use]
    pub fn start(
        (node, incarnation): (NodeId, IncarnationId),
        (disk, dir): (Arc<dyn Disk>, &Path),
        clock: Arc<dyn Clock>,
        flusher: Flusher,
        table: Arc<Table>,
        config: BrokerConfig,
        state: &State,
    ) -> Self {
        let clean_shutdown = checkpoint::take_clean_shutdown(&disk, dir).unwrap_or(false);
        let checked = Arc::new(CheckedClock::new(clock));
        let clock: Arc<dyn Clock> = Arc::<CheckedClock>::clone(&checked);
        let gate = VersionGate::new(state.metadata_version());
        let reconciler = Arc::new_cyclic(|reconciler| {
            let outbox =
                Arc::new(Outbox { reconciler: reconciler.clone(), orders: Mutex::default() });
            let statics = Arc::new(StaticConfigs(config.given().clone()));
            Reconciler {
                incarnation,
                logs_dir: dir.to_owned(),
                shared: SharedResources::new(Arc::clone(&disk), dir).gated(gate).with_wal(
                    (Arc::clone(&disk), Arc::clone(&clock)),
                    (dir, dir),
                    WalBounds::SIMULATED,
                ),
                removal: removal(Arc::clone(&disk)),
                disk,
                core: Arc::new(Core { node, table, clock, config: Arc::new(config), statics }),
                flusher,
                notices: Arc::<Outbox>::clone(&outbox),
                controller_requests: Arc::default(),
                fetchers: outbox,
                failed: Default::default(),
                checkpoints: Default::default(),
                departures: Default::default(),
                deferred_work: Default::default(),
            }
        });
        let image = image_of(state);
        reconciler.open_all(&image, clean_shutdown);
        reconciler.apply(&image, &Delta::everything(state));
        let broker_epoch = state.broker(node).map_or(BrokerEpoch::NONE, |broker| broker.epoch);
        Self { reconciler, image, clock: checked, broker_epoch, requests: VecDeque::new() }
    }

    /// Creates this process's tiered storage service, which the caller has to run.
    pub fn tiering(&self, metadata: Arc<dyn purlin_tiering::Quorum>) -> Arc<Tiering> {
        Tiering::new(Arc::clone(&self.reconciler.core), metadata)
    }

    /// Adopts the broker epoch that this process got by registering again.
    pub fn set_broker_epoch(&mut self, epoch: BrokerEpoch) {
        self.broker_epoch = epoch;
    }

    /// Reconciles the partitions with newer metadata.
    pub fn apply(&mut self, state: &State) {
        let delta = Delta::between(self.image.state(), state);
        self.image = image_of(state);
        self.reconciler.apply(&self.image, &delta);
    }

    /// Takes the instructions for the fetchers, oldest first.
    #[must_use]
    pub fn take_fetch_orders(&self) -> Vec<FetchOrder> {
        std::mem::take(&mut self.reconciler.fetchers.orders())
    }

    /// The next metadata command to propose to the controller. It stays the same until
    /// [`Self::proposed`].
    pub fn proposal(&mut self) -> Option<Command> {
        if self.requests.is_empty() {
            self.requests = self.reconciler.controller_requests.requests().into();
        }
        Some(self.requests.front()?.command(self.reconciler.node, self.broker_epoch))
    }

    /// Completes the current [`Self::proposal`] with its `response`, which is `None` if the outcome
    /// is indeterminate.
    pub fn proposed(&mut self, response: Option<Response>) {
        let Some(request) = self.requests.pop_front() else { return };
        let outcome = response.map_or(ProposalOutcome::Unknown, ProposalOutcome::Responded);
        self.reconciler.controller_requests.completed(
            request,
            outcome,
            &self.reconciler.table,
            &self.image,
        );
    }

    /// Whether the controller knows of every failed replica, so that the node may be unfenced.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.reconciler.controller_requests.is_all_reported()
    }

    /// How many partitions did not open.
    #[must_use]
    pub fn unopened_count(&self) -> usize {
        self.reconciler.not_yet_open_count()
    }

    /// The election reports on this node's logs. The controller compares such reports to elect a
    /// leader for a partition with an empty ISR.
    #[must_use]
    pub fn log_reports(&self) -> Vec<LogReports> {
        let controller_requests = &self.reconciler.controller_requests;
        let Core { table, node, .. } = &*self.reconciler.core;
        controller_requests.evidence.reports(table, *node, self.broker_epoch)
    }

    /// Reviews the ISRs, retries partitions that stopped or did not open, and removes deleted ones.
    pub fn tick(&self) {
        self.reconciler.table.tick();
        for partition in self.reconciler.table.active() {
            if self.reconciler.can_reopen(&self.image, &partition) {
                self.reconciler.reopen(&self.image, &partition);
            }
        }
        self.reconciler.retry_failed(|| Arc::clone(&self.image));
        self.reconciler.remove_moved(|| Arc::clone(&self.image));
    }

    /// Writes the checkpoint files.
    pub fn checkpoint(&self) {
        self.reconciler.checkpoint();
    }

    /// Closes the logs, and marks the stop as clean if all of them closed.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn close(self) -> Result<(), purlin_storage::Error> {
        let can_stop_cleanly = self.reconciler.can_stop_cleanly(false) == Some(true);
        // This saves which records this leader has acknowledged but not yet committed.
        self.reconciler.record_promised();
        let mut checkpoints = BTreeMap::new();
        for partition in self.reconciler.table.all() {
            let closed = partition
                .close()
                .map_err(|error| purlin_storage::Error::Failed(error.to_string()))?;
            checkpoints.extend(closed.map(|closed| (partition.topic_partition().clone(), closed)));
        }
        self.reconciler.shared.clear_wal()?;
        self.reconciler.save_checkpoints(&checkpoints)?;
        if self.unopened_count() > 0 || !can_stop_cleanly {
            return Ok(());
        }
        self.reconciler.record_clean_stop();
        checkpoint::write_clean_shutdown(&self.reconciler.disk, &self.reconciler.logs_dir)
    }
}

fn image_of(state: &State) -> Arc<Image> {
    Arc::new(Image::of(ClusterId([0; 16]), state.clone(), 0, None))
}

/// Stands in for the fetcher tasks, and routes the partitions' notices.
#[derive(Debug)]
struct Outbox {
    reconciler: Weak<Reconciler<Self>>,
    /// The instructions that the simulation has not taken yet.
    orders: Mutex<Vec<FetchOrder>>,
}

impl Outbox {
    fn orders(&self) -> MutexGuard<'_, Vec<FetchOrder>> {
        self.orders.lock()
    }

    fn queue_for_controller(&self, add: impl FnOnce(&ControllerRequests)) {
        if let Some(reconciler) = self.reconciler.upgrade() {
            add(&reconciler.controller_requests);
        }
    }
}

/// The setters do nothing, because simulated fetchers need no broker epoch, address or throttle
/// from the reconciler.
impl Fetchers for Outbox {
    const THREADED: bool = false;

    fn assign(&self, partition: &Arc<Partition>, leader: NodeId, _: &str, epoch: LeaderEpoch) {
        self.orders().push(FetchOrder::Follow(Arc::clone(partition), leader, epoch));
    }

    fn remove(&self, topic_id: TopicId, partition: PartitionIndex) {
        self.orders().push(FetchOrder::Stop(topic_id, partition));
    }

    fn set_broker_epoch(&self, _: BrokerEpoch) {}

    fn set_address(&self, _: NodeId, _: &str) {}

    fn set_throttles(
        &self,
        _: u64,
        _: Option<purlin_replication::partition::fetcher::ListedReplicas>,
    ) {
    }

    fn set_throttled_moves(&self, _: Vec<purlin_replication::partition::fetcher::ListedReplicas>) {}
}

impl Notices for Outbox {
    fn isr_wanted(&self, name: &TopicPartition, topic_id: TopicId, proposal: IsrProposal) {
        self.queue_for_controller(|controller_requests| {
            controller_requests.isr(PartitionId::new(topic_id, name.partition), proposal)
        });
    }

    fn storage_failed(&self, name: &TopicPartition, topic_id: TopicId, _: &str) {
        self.queue_for_controller(|controller_requests| {
            controller_requests.failed(PartitionId::new(topic_id, name.partition))
        });
    }

    fn log_start_moved(&self, _: &TopicPartition) {}

    fn flushed_as_follower(&self, name: &TopicPartition, topic_id: TopicId, report: FlushReport) {
        self.orders().push(FetchOrder::Flushed(topic_id, name.partition, report));
    }

    fn recovery_point_lowered(&self, _: &TopicPartition) {
        if let Some(reconciler) = self.reconciler.upgrade() {
            reconciler.write_checkpoints();
        }
    }
}
