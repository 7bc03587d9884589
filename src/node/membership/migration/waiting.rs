//! Runs Raft and nothing else on a node whose metadata version is too old to serve. The migration
//! is the Raft entry that raises the version. The wait ends once the node has applied it, and has
//! recorded the new version in its data directory.

use super::decision::{Decision, VersionFacts};
use super::peer_poll::{PAUSE, PeerPoll};
use super::{member_addresses, read_log, seed_addresses};
use crate::Error;
use crate::data_dir::DataDir;
use crate::membership::discovery;
use crate::membership::peers::PoolPeers;
use crate::membership::version::VersionRecorder;
use crate::network::replica_service::ReplicaService;
use futures::future::join_all;
use purlin_base::env::clock::Clock;
use purlin_base::env::disk::Disk;
use purlin_base::env::{shutdown, spawn};
use purlin_base::types::NodeId;
use purlin_base::types::version::MetadataVersion;
use purlin_metadata::Survivor;
use purlin_metadata::state::migration::defaults_to_preserve;
use purlin_replication::partition::Table;
use purlin_replication::partition::serve::ReplicaServer;
use purlin_rpc::{Pool, Protocol};
use purlin_security::trust::Trust;
use purlin_settings::config::NodeConfig;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;

/// How often the node repeats in its log which nodes it waits for, if those have not changed.
const REMINDER_INTERVAL: Duration = Duration::from_secs(30);

/// The parts of a node that already exist while it waits for the migration.
pub(crate) struct Migration<'a> {
    pub(crate) config: &'a NodeConfig,
    pub(crate) dir: &'a DataDir,
    pub(crate) disk: &'a Arc<dyn Disk>,
    pub(crate) clock: &'a Arc<dyn Clock>,
    /// The certificates with which nodes authenticate each other, in a secure cluster.
    pub(crate) trust: Option<Arc<Trust>>,
    pub(crate) metadata: &'a purlin_metadata::Handle,
    /// The connections to other nodes. `set_protocol` sets the protocol that they announce.
    pub(crate) pool: &'a Pool,
    /// Makes calls to other nodes through `pool`.
    pub(crate) peers: &'a PoolPeers,
}

impl Migration<'_> {
    /// Returns once the broker may start, however long a quorum takes. Meanwhile `listener` serves
    /// Raft.
    pub(crate) async fn run(&self, listener: &TcpListener) -> Result<(), Error> {
        // The replica server has an empty table, so it tells a follower that the partition is
        // unknown, as a node does before it has opened its partitions.
        let no_partitions = Arc::new(Table::new());
        let budget = self.config.broker.memory_budget();
        let replicas =
            ReplicaServer::with_memory_budget(no_partitions, Arc::clone(self.clock), budget);
        let handlers = purlin_rpc::Handlers {
            raft: Arc::new(self.metadata.clone()),
            control: Arc::new(self.metadata.clone()),
            replica: Arc::new(ReplicaService { server: replicas }),
        };
        let (_running, stop) = shutdown::channel();
        let serving = purlin_rpc::Server::new(self.pool.clone(), handlers).serve(listener, stop);
        let steps = async {
            tokio::select! {
                biased;
                outcome = self.await_migration() => outcome?,
                outcome = self.poll_and_act() => outcome?,
            }
            self.finish().await
        };
        tokio::select! {
            outcome = steps => outcome,
            () = serving => unreachable!("invariant: the port responds until it is dropped"),
        }
    }

    fn applied_version(&self) -> MetadataVersion {
        self.metadata.image().state().metadata_version()
    }

    /// Waits until the migration is applied. It runs beside `poll_and_act`, so that the wait ends
    /// at once even if `poll_and_act` is waiting for a node that does not respond.
    async fn await_migration(&self) -> Result<(), Error> {
        let mut changes = self.metadata.subscribe();
        while self.applied_version().needs_migration() {
            changes.next().await.ok_or_else(|| Error::Metadata("it has stopped".to_owned()))?;
        }
        Ok(())
    }

    /// Polls the cluster and acts on each decision, until the decision is to serve, or to refuse to
    /// start.
    async fn poll_and_act(&self) -> Result<(), Error> {
        // `recorded` is the version that the data directory states, and `logged` the one in the
        // stored metadata log.
        let recorded = self.dir.version_gate().version();
        purlin_base::info!(
            version = %self.applied_version(),
            "the metadata is too old to serve; only Raft runs until it is migrated or has caught up"
        );
        let log = self.read_log().await;
        let logged = log.as_ref().map_or(recorded, |log| log.state().metadata_version());
        let mut addresses = seed_addresses(&self.config.seeds);
        addresses.extend(log.iter().flat_map(|log| member_addresses(log.state())));
        let mut poll = PeerPoll::new(self.pool.own().clone(), self.trust.clone());
        let mut last_reminder = None;
        loop {
            // The applied version is read after `leads_with_whole_log`, which waits until a leader
            // has applied all committed entries. A version that was read earlier could lack a
            // migration that is already committed.
            let has_whole_log = self.metadata.migration().leads_with_whole_log().await;
            let applied = self.applied_version();
            let facts = VersionFacts {
                applied,
                has_whole_log,
                ..VersionFacts::of_directory(recorded, logged)
            };
            let mut targets = addresses.clone();
            targets.extend(member_addresses(self.metadata.image().state()));
            targets.extend(self.pool.last_incompatible_caller());
            match poll.round(&targets, facts).await.decide() {
                Decision::Serve => return Ok(()),
                Decision::Refuse => return Err(poll.refusal()),
                Decision::QueryAgain => self.pool.set_protocol(Protocol::Migrating),
                Decision::CatchUp => self.pool.set_protocol(Protocol::CatchingUp),
                Decision::Migrate => {
                    self.pool.set_protocol(Protocol::Migrating);
                    if has_whole_log {
                        self.propose_migration(applied).await;
                    }
                }
            }
            self.exchange_addresses(&poll, log.as_ref()).await;
            self.check_can_rejoin(&poll)?;
            self.log_waiting(&poll, &mut last_reminder);
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Reads this node's stored metadata log, for the metadata version and the addresses in it.
    async fn read_log(&self) -> Option<Survivor> {
        let disk = Arc::clone(self.disk);
        let root = self.dir.root().to_owned();
        let identity = self.dir.identity().clone();
        spawn::blocking("stored addresses", move || read_log(&*disk, &root, &identity)).await?
    }

    /// Proposes the migration, which stores some old config defaults as explicit values. They are
    /// logged first, because `defaults_to_preserve` no longer lists them afterwards.
    async fn propose_migration(&self, from: MetadataVersion) {
        let to = MetadataVersion::LATEST;
        purlin_base::info!(%from, %to, "migrating the cluster; there is no rollback");
        for kept in defaults_to_preserve(self.metadata.image().state()) {
            purlin_base::info!("the migration stores {kept}");
        }
        if let Err(error) = self.metadata.migration().migrate().await {
            purlin_base::warn!(%error, "the migration is not committed yet; trying again");
        }
    }

    /// Lets members find each other at new addresses, which no registration can announce yet. It
    /// calls each member, because a Raft call tells its receiver the caller's address, and a
    /// learner would otherwise make no call.
    async fn exchange_addresses(&self, poll: &PeerPoll, log: Option<&Survivor>) {
        let mut calls = Vec::new();
        for peer in poll.members() {
            let node = peer.sighting.identity.node_id;
            self.metadata.note_node_address(node, &peer.address);
            calls.extend(log.map(|log| log.compare(self.peers, node, &peer.address)));
        }
        join_all(calls).await;
    }

    /// Fails if no wait can help: this node was removed, left out when the cluster was recovered
    /// under a new id, or has diverged.
    fn check_can_rejoin(&self, poll: &PeerPoll) -> Result<(), Error> {
        let ours = self.dir.identity().cluster_id;
        let recovered = poll.foreign_nodes().find_map(|peer| {
            discovery::superseded(&peer.address, peer.sighting.identity.cluster_id, ours)
        });
        if let Some(exit_reason) = recovered.or_else(|| self.peers.superseded()) {
            return Err(exit_reason.into());
        }
        self.metadata.status().failure.map_or(Ok(()), |failure| Err(Error::Metadata(failure)))
    }

    /// Logs whom this node waits for, when that changes and from time to time.
    fn log_waiting(&self, poll: &PeerPoll, last: &mut Option<(Instant, Vec<NodeId>)>) {
        let status = self.metadata.status();
        let is_silent = |node: &NodeId| {
            *node != status.node_id
                && !poll.members().any(|peer| peer.sighting.identity.node_id == *node)
        };
        let mut nodes: Vec<NodeId> = status.voters.iter().copied().filter(is_silent).collect();
        for node in self.metadata.awaited() {
            if !nodes.contains(&node) {
                nodes.push(node);
            }
        }
        let is_logged = |(at, logged_nodes): &(Instant, Vec<NodeId>)| {
            *logged_nodes == nodes && at.elapsed() < REMINDER_INTERVAL
        };
        if last.as_ref().is_some_and(is_logged) {
            return;
        }
        if nodes.is_empty() {
            purlin_base::info!("every voter runs; waiting for their leader");
        } else {
            purlin_base::warn!(
                "waiting for nodes {}: start them with this release; a majority of the voters ({}) \
                 is needed",
                crate::recover::list(&nodes),
                crate::recover::list(&status.voters)
            );
        }
        *last = Some((Instant::now(), nodes));
    }

    /// Makes the directory ready for the applied version, and resumes the metadata service, which
    /// was paused for the migration.
    async fn finish(&self) -> Result<(), Error> {
        let version = self.applied_version();
        purlin_base::info!(%version, "the metadata is up to date; preparing the directory");
        let recorder = VersionRecorder::new(self.dir, Arc::clone(self.disk), self.metadata.clone());
        let recorded = spawn::blocking("metadata version", move || recorder.record()).await;
        let failed = || Error::Metadata("its version could not be recorded".to_owned());
        recorded.ok_or_else(failed)??;
        self.pool.set_protocol(Protocol::Serving(self.dir.version_gate()));
        // Without the snapshot, a later start merely replays more.
        if let Err(error) = self.metadata.take_snapshot().await {
            purlin_base::warn!(%error, "no snapshot of the migrated metadata was taken");
        }
        self.metadata.migration().resume();
        purlin_base::info!(%version, "the directory is migrated; starting the broker");
        Ok(())
    }
}
