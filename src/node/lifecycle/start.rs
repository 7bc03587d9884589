//! Starts a node, in this order: directory, listeners, metadata, migration, registration,
//! partitions, clients.

use super::{Parts, RunningNode, Signals, founding};
use crate::Error;
use crate::background::maintenance::{self, NodeNotices};
use crate::background::{cleaner, defaults, lag};
use crate::data_dir::{self, DataDir};
use crate::endpoints::control::ControlService;
use crate::endpoints::registry;
use crate::membership::broker::{Broker, Gone};
use crate::membership::clock::{self, CheckedClock};
use crate::membership::join::{self, Candidate, Joiner, Seeding};
use crate::membership::migration::{self, Guest, Migration};
use crate::membership::ownership::{Applicant, Ownership};
use crate::membership::peers::PoolPeers;
use crate::membership::pod::Pod;
use crate::membership::provisioning::Provisioner;
use crate::membership::{changes, discovery, replenish, version};
use crate::monitoring::admin::{self, Probes};
use crate::monitoring::health;
use crate::monitoring::services::Services;
use crate::network::advertise;
use crate::network::listeners::Listeners;
use crate::network::ports::{Ports, listen};
use crate::network::replica_service::ReplicaService;
use crate::replicas::audit::Auditor;
use crate::replicas::reconcile::{Reconciler, removal};
use crate::replicas::{controller_requests, outage};
use crate::secure::{self, AdminFile, Security, Upkeep};
use crate::tasks::Task;
use crate::vitals::Phase;
use purlin_base::env::batch_waker::BatchWaker;
use purlin_base::env::clock::{Clock, SystemClock};
use purlin_base::env::descriptors::{self, Shares};
use purlin_base::env::disk::{Disk, RealDisk};
use purlin_base::env::disk_watch::Activity;
use purlin_base::env::file_cache::FileCache;
use purlin_base::env::shutdown::{self, Shutdown, Trigger};
use purlin_base::env::{memory, rng, spawn};
use purlin_base::metrics::{self, Recorder};
use purlin_base::types::IncarnationId;
use purlin_base::types::memory::Pool as MemoryPool;
use purlin_broker::delivery::Delivery;
use purlin_broker::handles::{Core, Handles};
use purlin_broker::kafka;
use purlin_coordinator::Coordinators;
use purlin_coordinator::transactions::Network;
use purlin_metadata::limits::REGISTRATION_MS_MAX;
use purlin_metadata::state::configs::{StaticConfigs, VERSION, voters};
use purlin_metadata::state::{RegisterBroker, features};
use purlin_metadata::{
    Admission, ControllerOptions, MetadataOptions, RaftTiming, SnapshotOptions, StartAs,
};
use purlin_replication::partition::Table;
use purlin_replication::partition::fetcher::{Manager, ManagerOptions};
use purlin_replication::partition::serve::ReplicaServer;
use purlin_rpc::{Newcomer, Own, Peers, Pool, Protocol};
use purlin_security::trust::Trust;
use purlin_settings::config::{BrokerConfig, HostPort, NodeConfig, StartMode};
use purlin_settings::{Only, broker};
use purlin_storage::flush::Flusher;
use purlin_storage::{Shared, SharedBounds, WalBounds, checkpoint};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

/// Threads of the data runtime, which serves clients: one per core, up to this.
const DATA_THREADS_MAX: usize = 16;
/// Threads of the data runtime that may wait for a disk at once: cold reads, look-ups by time.
const DATA_BLOCKING_THREADS_MAX: usize = 16;
/// Threads of the control runtime, which serves metadata, other nodes and probes.
const CONTROL_THREADS: usize = 2;
/// Threads of the control runtime that may wait for a disk at once.
const CONTROL_BLOCKING_THREADS_MAX: usize = 8;
/// How long an idle blocking thread waits for more work. Periodic jobs go to the threads in turn,
/// so a long wait would keep all threads of a burst alive, each with its stack and its cache of
/// free memory.
const BLOCKING_THREAD_IDLE_MS: u64 = 1_500;
/// Threads that sync for all logs of the node.
const FLUSH_THREADS: usize = 4;

/// What a node is started with, beside its settings. Only `purlin dev` departs from the default.
#[derive(Debug, Default)]
pub struct Options {
    pub security: secure::Options,
    pub tap: Option<Arc<dyn kafka::Tap>>,
    pub ports: Ports,
}

/// Starts a node, and returns once it is ready. Without a quorum it waits indefinitely, and serves
/// reads meanwhile. The `ready` line is left to the caller
/// ([`RunningNode::ready_line`]), so that tests and `purlin dev` can start several in a process.
///
/// Must not be called from within an async task: it builds the node's own runtimes.
///
/// # Errors Any failure to start, with its cause and the next step.
pub fn start(config: NodeConfig) -> Result<RunningNode, Error> {
    start_with(config, Options::default())
}

pub(crate) fn start_with(config: NodeConfig, options: Options) -> Result<RunningNode, Error> {
    let launched = launch(config, options, Seeding::default(), Host::Program)?;
    let mut node = launched.expect("invariant: only a signal interrupts a launch");
    node.become_ready(std::future::pending())?;
    Ok(node.into_running())
}

/// As [`start`], but SIGTERM or SIGINT stops a node that is not ready yet, which gives `None`.
fn start_unless_signalled(
    config: NodeConfig,
    security: secure::Options,
    seeding: Seeding,
    launched: impl FnOnce(&Parts),
) -> Result<Option<(RunningNode, Signals)>, Error> {
    let options = Options { security, ..Default::default() };
    let Some(mut node) = launch(config, options, seeding, Host::Process)? else { return Ok(None) };
    let mut signals = match node.startup.signals.take() {
        Some(signals) => signals,
        None => node.startup.control.block_on(async { Signals::listen() })?,
    };
    node.startup.control.block_on(async { launched(&node.parts) });
    let signalled = async {
        let signal = signals.next().await;
        purlin_base::info!(signal, "stopping");
    };
    match node.become_ready(signalled)? {
        Outcome::Ready => Ok(Some((node.into_running(), signals))),
        Outcome::Interrupted => node.into_running().stop().map(|()| None),
    }
}

/// Tells systemd that the settings are accepted and the ports bound. Recovery and the wait for a
/// quorum come later, so that systemd never times them out.
fn notify_systemd() {
    if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
        purlin_base::warn!(%error, "cannot tell systemd that the node has started");
    }
}

/// What a node runs in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Host {
    /// A process of its own, so it reports to systemd and handles signals.
    Process,
    /// A test, or `purlin dev`.
    Program,
}

/// Starts everything that needs no controller. `None` if a signal has ended the wait for a migration.
fn launch(
    mut config: NodeConfig,
    options: Options,
    seeding: Seeding,
    host: Host,
) -> Result<Option<Launched>, Error> {
    let bound: fn() = match host {
        Host::Process => notify_systemd,
        Host::Program => || (),
    };
    let Options { security, tap, ports } = options;
    let started = Instant::now();
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    memory::limit_arenas(cores);
    purlin_base::env::running::watch_for_pauses()
        .map_err(|error| Error::System { what: "the thread that detects pauses", error })?;
    descriptors::raise_limit();
    memory::reuse_large_blocks(config.broker.memory_budget().bytes());
    security.prepare(&mut config)?;
    let recorder = Arc::new(Recorder::new(broker::METRICS_DETAIL_ENABLE.get(&config.broker)));
    metrics::install(Some(Arc::clone(&recorder)));
    let disk_activity = Arc::new(Activity::observed_by(recorder));
    let disk = disk_activity.watch(Arc::new(RealDisk));
    let checked_clock = Arc::new(CheckedClock::new(Arc::new(SystemClock)));
    let clock: Arc<dyn Clock> = Arc::<CheckedClock>::clone(&checked_clock);
    let control = runtime("purlin-control", CONTROL_THREADS, CONTROL_BLOCKING_THREADS_MAX)?;
    let queries_seeds = config.mode == StartMode::Init && !config.seeds.is_empty();
    if queries_seeds && !data_dir::holds_node(&config.data_dir)? {
        let lobby = founding::Lobby { guard: security.early_admin_guard()?, ports, bound };
        // Connections to the lobby's ports end with this runtime.
        let waiting = runtime("purlin-founding", 1, CONTROL_BLOCKING_THREADS_MAX)?;
        waiting.block_on(founding::await_majority(&config, seeding.uncounted, lobby))?;
    }
    let mut source = None;
    if config.mode == StartMode::Join && !data_dir::holds_node(&config.data_dir)? {
        control.block_on(advertise::refuse_taken_rpc(&config))?;
        source = control.block_on(security.source_of_joiner(&config))?;
        if source.is_some() || !security.requests_security() {
            let guest = Guest::new(&config.data_dir, source.clone(), security.allows_plaintext);
            control.block_on(guest.check_seeds(&config.seeds))?;
        }
    }
    if config.mode == StartMode::Start {
        control.block_on(migration::check_directory(&config, &disk))?;
    }
    let dir = DataDir::take(&config, Arc::clone(&disk))?;
    let security = Security::plan(security, source, &mut config, &dir)?;
    let data = runtime(
        "purlin-data",
        cores.min(DATA_THREADS_MAX),
        DATA_BLOCKING_THREADS_MAX + kafka::decoder_threads(),
    )?;

    // The ports are bound first, so that a taken port is reported before anything is changed.
    let listeners = data.block_on(Listeners::bind(&config, ports))?;
    let rpc = control.block_on(listen(&config.rpc, "rpc", ports))?;
    let admin = control.block_on(listen(&config.admin, "admin", ports))?;
    bound();

    let startup = Startup {
        incarnation: IncarnationId(rng::id_bytes()),
        advertised_rpc: advertise::advertised_rpc(&config, rpc.address).to_string(),
        addresses: [listeners.address(), rpc.address, admin.address],
        listeners,
        security,
        tap,
        config,
        disk,
        disk_activity,
        clock,
        checked_clock,
        dir,
        started,
        host,
        signals: None,
        control,
        data,
    };
    startup.launch(Sockets { rpc: rpc.socket, admin: admin.socket }, seeding)
}

struct Sockets {
    rpc: TcpListener,
    admin: TcpListener,
}

struct Startup {
    incarnation: IncarnationId,
    listeners: Listeners,
    /// `None` on a plaintext node.
    security: Option<Security>,
    tap: Option<Arc<dyn kafka::Tap>>,
    /// The rpc address that is advertised to other nodes.
    advertised_rpc: String,
    addresses: [SocketAddr; 3],
    config: NodeConfig,
    disk: Arc<dyn Disk>,
    disk_activity: Arc<Activity>,
    clock: Arc<dyn Clock>,
    /// The same clock as `clock`, with its concrete type.
    checked_clock: Arc<CheckedClock>,
    dir: DataDir,
    started: Instant,
    host: Host,
    /// Present if the node has listened for signals during a migration.
    signals: Option<Signals>,
    control: Runtime,
    data: Runtime,
}

/// A node that runs, and is not ready yet.
struct Launched {
    startup: Startup,
    ownership: Ownership,
    parts: Parts,
    clients: Trigger,
    serving: Task,
}

enum Outcome {
    Ready,
    Interrupted,
}

/// The node's metadata member and peer connections, which exist before it holds any partition.
struct Membership {
    metadata: purlin_metadata::Handle,
    peers: Arc<PoolPeers>,
    pool: Pool,
}

fn runtime(name: &str, threads: usize, blocking_threads: usize) -> Result<Runtime, Error> {
    let recorder = metrics::current();
    Builder::new_multi_thread()
        .on_thread_start(move || {
            metrics::install(recorder.clone());
            spawn::allow_handover();
        })
        .thread_name(name)
        .worker_threads(threads)
        .max_blocking_threads(blocking_threads)
        .thread_keep_alive(Duration::from_millis(BLOCKING_THREAD_IDLE_MS))
        .enable_all()
        .build()
        .map_err(|error| Error::System { what: "a runtime's threads", error })
}

impl Startup {
    fn launch(mut self, sockets: Sockets, seeding: Seeding) -> Result<Option<Launched>, Error> {
        let (background, stop_background) = shutdown::channel();
        let is_joining = self.dir.joining().is_some();
        let probes = Arc::new(Probes {
            started: self.started,
            data: self.data.handle().clone(),
            stage: if is_joining {
                "starting: waiting for a seed to admit this node"
            } else if migration::is_old(&self.dir) {
                "starting: migrating the metadata, which needs a majority of the voters"
            } else {
                "starting: loading the metadata"
            },
            services: OnceLock::new(),
        });
        let guard = self.security.as_ref().map(Security::admin_guard).transpose()?;
        let host = self.config.admin.host.clone();
        let probed =
            admin::serve(sockets.admin, host, guard, Arc::clone(&probes), stop_background.clone());
        let mut tasks = vec![self.spawn_control("admin port", probed)];
        let candidate = Candidate {
            own: Newcomer { incarnation: self.incarnation, would_found: false },
            seeds: self.config.seeds.clone(),
            is_patient: is_joining && seeding.is_patient,
            port: (!self.dir.has_identity()).then_some(&sockets.rpc),
        };
        match &self.security {
            Some(security) => {
                let establishing = async || security.establish(&self.dir, self.hosts()).await;
                self.control.block_on(candidate.persist(establishing))?;
            }
            None => secure::warn_of_open_ports(self.addresses[1], self.addresses[2]),
        }
        let seed = is_joining.then(|| self.be_admitted(&candidate)).transpose()?;
        if let Some(security) = &self.security {
            security.admitted_as(self.dir.identity().node_id)?;
        }
        if let Some(seed) = seed {
            self.control.block_on(migration::check_admission(self.own(), seed, self.trust()))?;
        }
        let ownership = self.check_ownership(&sockets.rpc)?;
        self.listeners.load_built_in()?;
        self.listeners.warn(HostPort::parse(&self.advertised_rpc));
        let membership = self.become_member()?;
        let audience = broker::METADATA_COLD_START_QUORUM.get(&self.config.broker);
        membership.metadata.configure_cold_start(&audience);
        if membership.metadata.is_paused()
            && matches!(self.migrate(&membership, &sockets.rpc)?, Outcome::Interrupted)
        {
            return Ok(None);
        }
        let broker = self.broker(&membership)?;
        let handles = Arc::new(self.handles(&membership, &stop_background));
        let (registry, task) = {
            let _inside = self.data.enter();
            registry::launch(&handles, &self.config, self.trust(), &mut self.listeners)?
        };
        tasks.push(task);
        let control = Arc::new(ControlService {
            mirrors: purlin_mirror::Node::new(Arc::clone(&handles), Arc::clone(&registry.registry)),
            delivery: Delivery::new(Arc::clone(&handles)),
            handles: Arc::clone(&handles),
            clock: Arc::clone(&self.checked_clock),
            links: Arc::new(crate::network::links::Monitor::new(broker.node_id())),
            auditor: OnceLock::new(),
            admin_file: self.admin_file(),
            catalog: OnceLock::new(),
            registry: Arc::clone(&registry.registry),
        });
        tasks.extend(self.serve_nodes(sockets.rpc, &membership, &broker, &control));
        let Membership { metadata, pool, .. } = membership;
        let upkeep = self.trust().map(|trust| Upkeep::new(trust, metadata.clone(), pool.clone()));
        if let Some(upkeep) = upkeep.clone() {
            tasks.push(self.spawn_control("certificates", upkeep.run(stop_background.clone())));
        }
        let (reconciler, notices) = self.reconciler(&handles.core, &broker, pool.clone())?;
        let auditor = || Arc::new(Auditor::new(Arc::clone(&reconciler), handles));
        let auditor = Arc::clone(control.auditor.get_or_init(auditor));
        let comparing = clock::compare(
            Arc::clone(&self.checked_clock),
            Arc::clone(&broker),
            pool,
            stop_background.clone(),
        );
        tasks.push(self.spawn_control("clocks", comparing));
        // Opening is deferred until the metadata contains this process's registration.
        reconciler.open_all(&metadata.image(), broker.registration.clean_shutdown);

        let services = Services::new(
            self.started,
            Arc::clone(&reconciler),
            Arc::clone(&broker),
            auditor,
            &control,
        );
        let services = Arc::clone(probes.services.get_or_init(|| Arc::new(services)));
        services.http.topics().use_registry(&registry.registry);
        services.catalog.use_registry(&registry.registry);
        services.registry.get_or_init(|| registry);
        let trust = self.trust();
        let accepts = services.quorum.accepts_clients.subscribe();
        services.http.open(&self.config, trust.as_deref(), &mut self.listeners, accepts)?;
        control.catalog.get_or_init(|| Arc::downgrade(&services.catalog));
        let monitoring = outage::monitor(Arc::clone(&services.quorum), stop_background.clone());
        tasks.push(self.spawn_control("quorum monitor", monitoring));
        tasks.push({
            // Tiering starts before the node is ready, because read-only mode reads from the bucket
            // too.
            let _inside = self.data.enter();
            spawn::spawn("tiering", Arc::clone(&services.tiering).run(stop_background.clone()))
        });
        let node = (broker.node_id(), metadata.clone());
        let maintaining = self.listeners.maintain(node, stop_background.clone());
        tasks.push(self.spawn_control("listeners", maintaining));
        let parts = Parts {
            sockets: Arc::default(),
            reconciler,
            notices,
            metadata,
            broker,
            services,
            background,
            stop_background,
            tasks,
        };
        Ok(Some(self.serve_clients(ownership, parts, upkeep)))
    }

    fn admin_file(&self) -> Option<AdminFile> {
        Some(self.security.as_ref()?.admin_file(&self.config.broker, &self.listeners.endpoints()))
    }

    fn trust(&self) -> Option<Arc<Trust>> {
        self.security.as_ref().map(Security::trust)
    }

    /// The hosts that this node is known by.
    fn hosts(&self) -> Vec<String> {
        let others =
            HostPort::parse(&self.advertised_rpc).into_iter().chain([self.config.admin.clone()]);
        self.listeners
            .advertised_hosts()
            .into_iter()
            .chain(others.map(|address| address.host))
            .collect()
    }

    fn spawn_control(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> Task {
        let _inside = self.control.enter();
        spawn::spawn(name, task)
    }

    /// Asks the seeds until the cluster has let this directory in. Returns the seed that did.
    fn be_admitted(&mut self, candidate: &Candidate<'_>) -> Result<HostPort, Error> {
        let trust = self.trust();
        let guest = match &self.security {
            Some(security) => security.guest()?,
            None => Guest::new(self.dir.root(), None, false),
        };
        let joiner = Joiner {
            incarnation: self.incarnation,
            rpc: &self.advertised_rpc,
            wanted: self.config.node_id,
            preferred: self.config.broker.provisions().preferred_id,
            trust: trust.as_deref(),
            guest: &guest,
        };
        self.control.block_on(
            candidate.persist(async || join::request_admission(&mut self.dir, &joiner).await),
        )
    }

    /// Refuses a copy of a node's directory, before it can vote.
    fn check_ownership(&self, listener: &TcpListener) -> Result<Ownership, Error> {
        let applicant = Applicant {
            incarnation: self.incarnation,
            address: self.advertised_rpc.clone(),
            is_address_given: self.config.advertise_rpc.is_some()
                || self.config.advertise.is_some(),
            seeds: self.config.seeds.iter().map(HostPort::to_string).collect(),
            trust: self.trust(),
        };
        let disk = Arc::clone(&self.disk);
        self.control.block_on(Ownership::check(&self.dir, disk, applicant, listener))
    }

    /// The identity that this process presents to other nodes.
    fn own(&self) -> Own {
        let identity = self.dir.identity();
        Own {
            cluster_id: identity.cluster_id,
            node_id: identity.node_id,
            incarnation: self.incarnation,
            rpc: self.advertised_rpc.clone(),
        }
    }

    /// Starts this node's part of the metadata group, without waiting for the others.
    fn become_member(&self) -> Result<Membership, Error> {
        let identity = self.dir.identity();
        let _inside = self.control.enter();
        let pool = Pool::with_trust(self.own(), self.trust());
        let is_old = migration::is_old(&self.dir);
        let serving = Protocol::Serving(self.dir.version_gate());
        pool.speak(if is_old { Protocol::Migrating } else { serving });
        let peers = Arc::new(PoolPeers::new(pool.clone()));
        let start_as = if self.dir.is_initialising() {
            StartAs::Founder
        } else if self.dir.joining().is_some() {
            StartAs::Joiner
        } else {
            StartAs::Member
        };
        let settings = &self.config.broker;
        let options = MetadataOptions {
            disk: Arc::clone(&self.disk),
            dir: self.dir.raft_dir(),
            state_dir: self.dir.state_dir(),
            cluster_id: identity.cluster_id,
            node_id: identity.node_id,
            rpc: self.advertised_rpc.clone(),
            start_as,
            peers: Arc::<PoolPeers>::clone(&peers),
            timing: RaftTiming {
                heartbeat_ms: settings.metadata_heartbeat_ms(),
                election_ms_min: broker::METADATA_ELECTION_TIMEOUT_MS.get(settings) / 2,
                election_ms_max: broker::METADATA_ELECTION_TIMEOUT_MS.get(settings),
            },
            snapshots: SnapshotOptions::default(),
            controller: ControllerOptions {
                heartbeat_ms: settings.heartbeat_interval_ms(),
                voters: broker::METADATA_VOTERS.get(settings),
                session_timeout_ms: settings.session_timeout_ms(),
                auto_leader_rebalance: broker::AUTO_LEADER_REBALANCE_ENABLE.get(settings),
                rebalance_interval_s: broker::LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS.get(settings),
            },
            clock: Arc::clone(&self.clock),
        };
        let starting = purlin_metadata::start_node(options, is_old);
        let metadata =
            self.control.block_on(starting).map_err(|error| Error::Metadata(error.to_string()))?;
        Ok(Membership { metadata, peers, pool })
    }

    /// Runs only Raft until the metadata and the directory need no migration. Otherwise stops Raft.
    fn migrate(&mut self, membership: &Membership, port: &TcpListener) -> Result<Outcome, Error> {
        if self.host == Host::Process {
            self.signals = Some(self.control.block_on(async { Signals::listen() })?);
        }
        let migration = Migration {
            config: &self.config,
            dir: &self.dir,
            disk: &self.disk,
            clock: &self.clock,
            trust: self.trust(),
            metadata: &membership.metadata,
            pool: &membership.pool,
            peers: &membership.peers,
        };
        let signals = self.signals.as_mut();
        let signalled = async move {
            match signals {
                Some(signals) => signals.next().await,
                None => std::future::pending().await,
            }
        };
        let outcome = self.control.block_on(async {
            tokio::select! {
                result = Box::pin(migration.run(port)) => result.map(|()| Outcome::Ready),
                signal = signalled => {
                    purlin_base::info!(signal, "stopping");
                    Ok(Outcome::Interrupted)
                }
            }
        });
        if matches!(outcome, Ok(Outcome::Ready)) {
            return outcome;
        }
        let stopped = self.control.block_on(membership.metadata.shutdown());
        let outcome = outcome?;
        stopped.map_err(|error| Error::Unclean(format!("metadata: {error}")))?;
        Ok(outcome)
    }

    /// Creates the broker, which is not registered yet.
    fn broker(&self, membership: &Membership) -> Result<Arc<Broker>, Error> {
        let _inside = self.control.enter();
        // The mark is removed once the metadata can no longer refuse the start, and before any
        // partition opens.
        let clean_shutdown = checkpoint::take_clean_shutdown(&self.disk, &self.dir.logs_dir())
            .map_err(|error| Error::Corrupt(error.to_string()))?;
        let registration = self.registration(clean_shutdown);
        let clock = Arc::clone(&self.clock);
        let peers = Arc::clone(&membership.peers);
        Ok(Arc::new(Broker::new(membership.metadata.clone(), peers, clock, registration)))
    }

    /// Creates the reconciler, which opens and holds the partitions.
    fn reconciler(
        &self,
        core: &Arc<Core>,
        broker: &Broker,
        pool: Pool,
    ) -> Result<(Arc<Reconciler>, Arc<NodeNotices>), Error> {
        let flusher = Flusher::start(FLUSH_THREADS)
            .map_err(|error| Error::System { what: "the flusher's threads", error })?;
        let batch_waker = {
            let _inside = self.data.enter();
            BatchWaker::install().map_err(|error| Error::System { what: "a pipe", error })?
        };
        flusher.wake_through(batch_waker);
        let node = self.dir.identity().node_id;
        pool.limit_memory(self.config.broker.memory_budget());
        let fetchers = {
            // Followers copy on the runtime that serves clients.
            let _inside = self.data.enter();
            Manager::new(ManagerOptions {
                node,
                broker_epoch: broker.epoch(),
                pool,
                clock: Arc::clone(&self.clock),
                // This rate applies until the reconciler sets the one in the metadata.
                throttled_rate: broker::FOLLOWER_REPLICATION_THROTTLED_RATE
                    .get(&Only(Some(self.config.broker.given())))
                    .max(1),
            })
        };
        let notices = Arc::new(NodeNotices::default());
        let page_window_bytes =
            broker::PAGE_CACHE_BYTES.get(&self.config.broker).unwrap_or(u64::MAX);
        let open_files_max = Shares::current().sealed_segments;
        let budget = self.config.broker.memory_budget();
        let tail_bytes_max = budget.share(MemoryPool::TAIL_CACHE);
        let bounds = SharedBounds {
            open_files_max,
            tail_bytes_max,
            page_window_bytes,
            ..SharedBounds::default()
        };
        // The write-ahead log and the other files of the whole node always stay open.
        let logs_disk = FileCache::global().wrap(Arc::clone(&self.disk));
        let reconciler = Arc::new(Reconciler {
            core: Arc::clone(core),
            incarnation: self.incarnation,
            shared: Shared::within(Arc::clone(&self.disk), self.dir.root(), bounds, budget)
                .gated(self.dir.version_gate())
                .with_wal(
                    (Arc::clone(&self.disk), Arc::clone(&self.clock)),
                    (self.dir.root(), &self.dir.logs_dir()),
                    WalBounds::within(budget),
                )
                .with_direct_writes(broker::DIRECT_WRITES.get(&self.config.broker)),
            logs_dir: self.dir.logs_dir(),
            disk: Arc::clone(&logs_disk),
            flusher,
            removal: removal(logs_disk),
            notices: Arc::<NodeNotices>::clone(&notices),
            controller_requests: Arc::clone(&notices.controller_requests),
            fetchers: Arc::clone(&fetchers),
            failed: Default::default(),
            checkpoints: Default::default(),
            departures: Default::default(),
            turn: Default::default(),
        });
        notices.connect(&reconciler, fetchers);
        Ok((reconciler, notices))
    }

    /// Creates the shared handles. The coordinators serve once this node leads their partitions.
    fn handles(&self, membership: &Membership, stop: &Shutdown) -> Handles {
        let control = self.control.handle().clone();
        let data = self.data.handle().clone();
        let addresses = Arc::new(membership.metadata.clone());
        let peers = Peers::new(membership.pool.clone(), addresses, control, data);
        let partitions = Arc::new(Table::new());
        Handles {
            metadata: membership.metadata.clone(),
            coordinators: Coordinators::of_node(
                membership.metadata.clone(),
                Arc::clone(&partitions),
                Arc::clone(&self.clock),
                &self.config.broker,
                Network::new(peers.clone()),
            ),
            core: Arc::new(Core {
                node: self.dir.identity().node_id,
                table: partitions,
                clock: Arc::clone(&self.clock),
                config: Arc::new(self.config.broker.clone()),
                statics: Arc::new(self.static_configs()),
            }),
            peers,
            stop: stop.clone(),
        }
    }

    /// Answers other nodes from now on: the metadata group needs that before it can take this node
    /// in.
    fn serve_nodes(
        &self,
        listener: TcpListener,
        membership: &Membership,
        broker: &Arc<Broker>,
        control: &Arc<ControlService>,
    ) -> Vec<Task> {
        let Handles { metadata, core, stop, .. } = &*control.handles;
        let budget = self.config.broker.memory_budget();
        let server =
            ReplicaServer::within(Arc::clone(&core.table), Arc::clone(&self.clock), budget);
        let handlers = purlin_rpc::Handlers {
            raft: Arc::new(metadata.clone()),
            control: Arc::clone(control),
            replica: Arc::new(ReplicaService { server }),
        };
        let _inside = self.control.enter();
        let server = purlin_rpc::Server::new(membership.pool.clone(), handlers)
            .bulk_on(self.data.handle().clone())
            .within_descriptors(Shares::current().rpc);
        let broker = Arc::clone(broker);
        let seeds = self.config.seeds.clone();
        let replenishing = replenish::run(broker.node_id(), metadata.clone(), stop.clone());
        let pinging =
            Arc::clone(&control.links).run(metadata.clone(), membership.pool.clone(), stop.clone());
        vec![
            spawn::spawn("links", pinging),
            spawn::spawn("rpc port", server.serve(listener, stop.clone())),
            spawn::spawn("discovery", discovery::run(broker, seeds, stop.clone())),
            spawn::spawn("replenish", replenishing),
        ]
    }

    /// Registers this process with the controller, under the node id in the directory.
    async fn register(
        &self,
        metadata: &purlin_metadata::Handle,
        broker: &Broker,
    ) -> Result<(), Error> {
        let identity = self.dir.identity();
        if self.dir.is_initialising() {
            version::bootstrap(metadata).await?;
            // The first node lets itself in.
            let admission = Admission {
                directory: identity.directory_id,
                wanted: Some(identity.node_id),
                rpc: self.advertised_rpc.clone(),
            };
            let admitted = metadata.admit(admission).await;
            let outcome = admitted.map_err(|error| Error::Metadata(error.to_string()))?;
            outcome.map_err(|refusal| Error::NotRegistered(refusal.message))?;
        }
        // A member waits indefinitely. A first registration that fails suggests a wrong address.
        let is_new = self.dir.is_initialising() || self.dir.joining().is_some();
        broker.register(is_new.then_some(Duration::from_millis(REGISTRATION_MS_MAX))).await?;
        warn_of_other_voters(&self.config.broker, &metadata.image());
        let Some(security) = &self.security else { return Ok(()) };
        let endpoints = self.listeners.endpoints();
        security.provide_administrator(metadata, &self.config.broker, &endpoints).await
    }

    /// Starts the tasks of a registered broker. The result shows the last reconciled image.
    fn follow_metadata(&self, parts: &mut Parts) -> Result<watch::Receiver<Option<Taken>>, Error> {
        let Parts { reconciler, notices, metadata, broker, stop_background, tasks, .. } = parts;
        let stop = || stop_background.clone();
        reconciler.fetchers.set_broker_epoch(broker.epoch());
        let interval = Duration::from_millis(self.config.broker.heartbeat_interval_ms());
        tasks.push(self.spawn_control("heartbeats", Arc::clone(broker).beat(interval, stop())));
        let recorder = version::Recorder::new(&self.dir, Arc::clone(&self.disk), metadata.clone());
        recorder.record()?;

        let (taken, taking) = watch::channel(None);
        let following = follow(Arc::clone(reconciler), Arc::clone(broker), taken, stop());
        let proposing = controller_requests::carry(
            Arc::clone(&notices.controller_requests),
            Arc::clone(broker),
            Arc::clone(&reconciler.table),
            stop(),
        );
        let disk = Arc::clone(&self.disk);
        let root = self.dir.root().to_owned();
        tasks.extend([
            self.spawn_control("disk reserve", data_dir::reserve::maintain(disk, root, stop())),
            self.spawn_control("reconcile", following),
            self.spawn_control(
                "change log",
                changes::log(metadata.clone(), broker.node_id(), stop()),
            ),
            self.spawn_control("petitions", proposing),
            self.spawn_control("metadata version", recorder.follow(stop())),
        ]);
        Ok(taking)
    }

    /// Starts the client port. It accepts connections once the node is ready or read-only.
    fn serve_clients(
        mut self,
        ownership: Ownership,
        parts: Parts,
        upkeep: Option<Arc<Upkeep>>,
    ) -> Launched {
        let listeners = self.listeners.take();
        let node_id = self.dir.identity().node_id;
        let (clients, mut stop_clients) = shutdown::channel();
        let context = kafka::Context {
            node_id,
            metadata: parts.metadata.clone(),
            partitions: Arc::clone(&parts.reconciler.table),
            coordinators: Arc::clone(&parts.services.coordinators),
            clock: Arc::clone(&self.clock),
            config: Arc::clone(&parts.reconciler.config),
            static_configs: Arc::clone(&parts.reconciler.statics),
            data_dir: std::path::absolute(&parts.reconciler.logs_dir)
                .unwrap_or_else(|_| parts.reconciler.logs_dir.clone()),
            disk: Arc::clone(&self.disk),
            metrics: Arc::clone(&parts.services.kafka),
        };
        let hooks = kafka::Hooks {
            registry: parts
                .services
                .registry
                .get()
                .map(|service| Arc::clone(&service.registry) as _),
            sockets: Arc::clone(&parts.sockets),
            delegated: parts.services.http.delegated(),
            pools: Arc::clone(&parts.services.pools),
            read_only: Arc::clone(&parts.services.quorum.read_only),
            reporter: Some(Arc::<Services>::clone(&parts.services)),
            trust: upkeep.map(|upkeep| upkeep as _),
            delivery: Some(Arc::clone(&parts.services.delivery)),
            tiering: Some(Arc::clone(&parts.services.tiering) as _),
            saver: Some(Arc::clone(&parts.services.catalog) as _),
            tap: self.tap.take(),
        };
        let mut accepts = parts.services.quorum.accepts_clients.subscribe();
        let serving = {
            let _inside = self.data.enter();
            spawn::spawn("client port", async move {
                tokio::select! {
                    () = stop_clients.wait() => return,
                    _ = accepts.wait_for(|accepts| *accepts) => {}
                }
                kafka::serve(context, hooks, listeners, stop_clients).await;
            })
        };
        Launched { startup: self, ownership, parts, clients, serving }
    }

    /// Starts the background health checks.
    fn monitor_health(&self, parts: &mut Parts) -> Result<(), Error> {
        let services = Arc::clone(&parts.services);
        let vitals = || Arc::clone(&services.vitals);
        let stop = parts.stop_background.clone();
        let root = self.dir.root().to_owned();
        let activity = Arc::clone(&self.disk_activity);
        health::disk_monitor::start(
            &services,
            root,
            activity,
            Arc::clone(&parts.sockets),
            stop.clone(),
        )
        .map_err(|error| Error::System { what: "the disk monitor's threads", error })?;
        let auditing = Arc::clone(&services.auditor).run(stop.clone());
        parts.tasks.push(self.spawn_control("replica audit", auditing));
        let publishing = defaults::maintain(
            Arc::clone(&parts.reconciler),
            parts.metadata.clone(),
            vitals(),
            stop.clone(),
        );
        parts.tasks.push(self.spawn_control("defaults", publishing));
        let checking = health::metadata_check::run(parts.metadata.clone(), vitals(), stop);
        parts.tasks.push(self.spawn_control("metadata check", checking));
        Ok(())
    }

    /// What the process was started with, under the names that tools ask for.
    fn static_configs(&self) -> StaticConfigs {
        let identity = self.dir.identity();
        let mut values = self.config.broker.given().clone();
        let mut put = |name: &str, value: String| values.insert(name.to_owned(), value);
        let [bound, advertised] = self.listeners.describe();
        put(broker::NODE_ID.name, identity.node_id.to_string());
        put(broker::BROKER_ID.name, identity.node_id.to_string());
        put(broker::CLUSTER_ID.name, identity.cluster_id.to_string());
        put(broker::LISTENERS.name, bound);
        put(broker::ADVERTISED_LISTENERS.name, advertised);
        put(broker::LOG_DIRS.name, self.dir.logs_dir().display().to_string());
        put(broker::PROCESS_ROLES.name, "broker,controller".to_owned());
        put(VERSION, env!("CARGO_PKG_VERSION").to_owned());
        if let Some(rack) = &self.config.rack {
            put(broker::BROKER_RACK.name, rack.clone());
        }
        StaticConfigs(values)
    }

    /// The command that registers this process as a broker.
    fn registration(&self, clean_shutdown: bool) -> RegisterBroker {
        let identity = self.dir.identity();
        RegisterBroker {
            node_id: identity.node_id,
            incarnation: self.incarnation,
            endpoints: self.listeners.endpoints(),
            rpc: self.advertised_rpc.clone(),
            rack: self.config.rack.clone(),
            directories: vec![identity.directory_id],
            clean_shutdown,
            features: features::advertised(),
            now: self.clock.now(),
        }
    }
}

impl Launched {
    /// Registers, opens the partitions and starts serving, unless `interrupt` completes first.
    fn become_ready(&mut self, interrupt: impl Future<Output = ()>) -> Result<Outcome, Error> {
        let Self { startup, ownership, parts, .. } = self;
        let mut interrupt = std::pin::pin!(interrupt);
        let registered = startup.control.block_on(async {
            let registering = Box::pin(startup.register(&parts.metadata, &parts.broker));
            tokio::select! {
                () = &mut interrupt => Ok(false),
                result = ownership.guard(&parts.broker.peers, registering) => result.map(|()| true),
            }
        })?;
        if !registered {
            return Ok(Outcome::Interrupted);
        }
        let is_new = startup.dir.is_initialising() || startup.dir.joining().is_some();
        let mut provisioner =
            Provisioner::new(startup.config.broker.provisions(), startup.dir.root(), is_new);
        startup.dir.initialised()?;
        startup.dir.joined()?;
        let taken = startup.follow_metadata(parts)?;
        ownership.registered();
        let preparing = async {
            take_up(parts, taken).await?;
            // Declared topics are created before a client can create them with other settings.
            Box::pin(provisioner.attempt(&parts.services.handles)).await;
            Ok(Outcome::Ready)
        };
        let outcome = startup.control.block_on(async {
            tokio::select! {
                () = &mut interrupt => Ok(Outcome::Interrupted),
                error = parts.broker.ended() => Err(error),
                result = preparing => result,
            }
        })?;
        if matches!(outcome, Outcome::Ready) {
            self.follow_deployment(provisioner);
            self.serve()?;
        }
        Ok(outcome)
    }

    /// Starts the tasks that act on what a chart or an image has given the node.
    fn follow_deployment(&mut self, provisioner: Provisioner) {
        let Self { startup, parts, .. } = self;
        let handles = Arc::clone(&parts.services.handles);
        let stop = || parts.stop_background.clone();
        parts
            .tasks
            .push(startup.spawn_control("provisioning", stop().bound(provisioner.finish(handles))));
        if let Some(pod) = Pod::of(startup.dir.root()) {
            parts
                .tasks
                .push(startup.spawn_control("pod", stop().bound(pod.run(parts.metadata.clone()))));
        }
        if let Some(file) = startup.admin_file() {
            let following =
                file.follow(parts.metadata.clone(), parts.services.handles.peers.clone());
            parts.tasks.push(startup.spawn_control("admin password", stop().bound(following)));
        }
    }

    /// Starts the periodic work, and lets clients in.
    fn serve(&mut self) -> Result<(), Error> {
        let Self { startup, parts, .. } = self;
        startup.monitor_health(parts)?;
        {
            let _inside = startup.data.enter();
            let reconciler = || Arc::clone(&parts.reconciler);
            let metadata = || parts.metadata.clone();
            let stop = || parts.services.stop.clone();
            let Services { handles, delivery, mirrors, catalog, vitals, quorum, lags, .. } =
                &*parts.services;
            let compaction = Arc::new(cleaner::Cleaner {
                reconciler: reconciler(),
                metadata: metadata(),
                auditor: Arc::clone(&parts.services.auditor),
                vitals: Arc::clone(vitals),
            });
            let retention = crate::background::history::run_retention(
                reconciler(),
                metadata(),
                Arc::clone(catalog),
                Arc::clone(vitals),
                stop(),
            );
            let key_expiry = crate::background::idempotency::watch(
                Arc::clone(handles),
                Arc::clone(&parts.reconciler.shared),
                Arc::clone(&parts.services.memory.keys),
                stop(),
            );
            let notices = Arc::clone(&parts.notices);
            parts.tasks.extend([
                spawn::spawn("compaction", cleaner::clean(compaction, stop())),
                spawn::spawn("retention", retention),
                spawn::spawn("checkpoints", maintenance::checkpoint(reconciler(), notices, stop())),
                spawn::spawn(
                    "high watermarks",
                    outage::record_watermarks(Arc::clone(quorum), stop()),
                ),
                spawn::spawn("upkeep", maintenance::keep_up(reconciler(), metadata(), stop())),
                spawn::spawn(
                    "memory",
                    crate::monitoring::memory::watch(Arc::clone(&parts.services), stop()),
                ),
                spawn::spawn("idempotency keys", key_expiry),
                spawn::spawn(
                    "group lags",
                    lag::watch(Arc::clone(lags), Arc::clone(handles), stop()),
                ),
                spawn::spawn("groups", Arc::clone(&handles.coordinators).oversee_boxed(stop())),
                spawn::spawn("share-partitions", Arc::clone(delivery).oversee()),
                spawn::spawn("mirrors", Arc::clone(mirrors).run(stop())),
                spawn::spawn("catalog", purlin_catalog::maintain(Arc::clone(catalog), stop())),
            ]);
        }
        // Only the first listener is checked, because another may advertise a port that only a host
        // or a load balancer forwards.
        let first = startup.listeners.first_advertised().clone();
        drop(startup.spawn_control("advertised address", advertise::check(first)));
        parts.services.quorum.accepts_clients.send_replace(true);
        parts.services.vitals.enter(Phase::Ready);
        let identity = startup.dir.identity();
        purlin_base::info!(
            node = %identity.node_id, cluster = %identity.cluster_id,
            advertised = startup.listeners.describe()[1], rpc = startup.advertised_rpc,
            settings = startup.config.broker.summary(), version = crate::release::VERSION,
            took_ms = startup.started.elapsed().as_millis(),
            "the node serves"
        );
        Ok(())
    }

    fn into_running(self) -> RunningNode {
        let Startup { dir, addresses, control, data, .. } = self.startup;
        RunningNode::new(dir, addresses, control, data, self.parts, self.clients, self.serving)
    }
}

/// Waits until the partitions are open, the controller has unfenced this node, and the partitions
/// reflect that.
async fn take_up(parts: &Parts, mut taken: watch::Receiver<Option<Taken>>) -> Result<(), Error> {
    let ended = |_| Error::Metadata("the partitions could not be taken up".to_owned());
    parts.broker.seeds.refuse_if_apart(&parts.broker).await?;
    // The first reconciled image is at least as new as the registration.
    taken.wait_for(Option::is_some).await.map_err(ended)?;
    // Losses are reported first, or the node could be elected for records that it has lost.
    parts.notices.controller_requests.all_reported().await;
    // The defaults are published before the node gets records that other nodes' defaults might
    // delete.
    defaults::publish(&parts.reconciler, &parts.metadata).await;
    // The clock is compared before the node assigns any timestamp.
    parts.services.clock.compared().await;
    parts.broker.set_ready();
    parts.broker.unfenced().await;
    // The heartbeat response can arrive before this node has applied the entry that unfences it.
    taken.wait_for(|taken| taken.is_some_and(|one| one.alive)).await.map_err(ended)?;
    Ok(())
}

/// The state of the newest image that the reconciler has applied.
#[derive(Debug, Clone, Copy)]
struct Taken {
    /// Whether this node is unfenced in that image.
    alive: bool,
}

/// Warns if the voters setting differs from the stored value. It applies only to a new cluster.
fn warn_of_other_voters(settings: &BrokerConfig, image: &purlin_metadata::Image) {
    let key = broker::METADATA_VOTERS;
    if let Some(own) = key.given(settings)
        && let Some(stored) = voters::stored(image.state())
        && own != stored
    {
        purlin_base::warn!(
            "{key}={own} has no effect, because the cluster has stored {stored}; remove the \
             setting, or run `purlin quorum set-voters {own}`"
        );
    }
}

/// Applies each new metadata image to the partitions, until the shutdown.
async fn follow(
    reconciler: Arc<Reconciler>,
    broker: Arc<Broker>,
    taken: watch::Sender<Option<Taken>>,
    mut shutdown: Shutdown,
) {
    let mut news = broker.metadata.subscribe();
    loop {
        let next = tokio::select! {
            () = shutdown.wait() => return,
            next = news.next() => next,
        };
        let Some((image, delta)) = next else { return };
        let alive = image.is_alive(broker.node_id());
        if image.state().node(broker.node_id()).is_some_and(|node| node.removed) {
            let reason = format!("node {} was removed from the cluster", broker.node_id());
            broker.gone(Gone::Removed(reason));
        }
        let worker = Arc::clone(&reconciler);
        let applied_count = image.applied_count();
        let done = spawn::blocking("reconcile", move || worker.apply(&image, &delta)).await;
        if done.is_none() {
            purlin_base::error!("the partitions no longer follow the metadata; restart the node");
            return;
        }
        broker.metadata.set_taken_up(applied_count);
        taken.send_replace(Some(Taken { alive }));
    }
}

/// Starts a node, says `ready …` on stdout once it serves, and blocks until SIGTERM or SIGINT; then
/// stops cleanly, also while it still waits for its quorum. This is what `purlin node init` and
/// `purlin node start` do. Calls `launched` within the control runtime, before the node waits for
/// its quorum.
///
/// # Errors
/// As [`start`] and [`RunningNode::wait`].
pub(crate) fn run(
    config: NodeConfig,
    security: secure::Options,
    seeding: Seeding,
    launched: impl FnOnce(&Parts),
) -> Result<(), Error> {
    let Some((node, signals)) = start_unless_signalled(config, security, seeding, launched)? else {
        return Ok(());
    };
    purlin_base::development::warn_of_speed();
    // Whoever waits for this line may be gone; the node serves all the same.
    let mut stdout = std::io::stdout().lock();
    let _ = std::io::Write::write_all(&mut stdout, format!("{}\n", node.ready_line()).as_bytes());
    let _ = std::io::Write::flush(&mut stdout);
    drop(stdout);
    node.wait(signals)
}
