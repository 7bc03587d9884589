//! The first stage of a start: the process, the data directory and the ports.

use super::startup::{Host, Startup};
use crate::Error;
use crate::data_dir::{self, DataDir};
use crate::lifecycle::founding;
use crate::membership::clock::CheckedClock;
use crate::membership::join::SeedPolicy;
use crate::membership::migration::{self, Guest};
use crate::network::advertise;
use crate::network::listeners::Listeners;
use crate::network::ports::{Ports, listen};
use crate::secure::{self, Security};
use purlin_base::env::clock::{Clock, SystemClock};
use purlin_base::env::descriptors;
use purlin_base::env::disk::RealDisk;
use purlin_base::env::disk_watch::Activity;
use purlin_base::env::{memory, rng, spawn};
use purlin_base::metrics::{self, Recorder};
use purlin_base::types::IncarnationId;
use purlin_broker::kafka;
use purlin_settings::broker;
use purlin_settings::config::{NodeConfig, StartMode};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};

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

/// What a node is started with, beside its settings. Only `purlin dev` departs from the default.
#[derive(Debug, Default)]
pub struct Options {
    pub security: secure::Options,
    /// An observer of the traffic on the Kafka port.
    pub tap: Option<Arc<dyn kafka::Tap>>,
    /// Whether another process may reserve the node's ports across its restarts.
    pub ports: Ports,
}

/// The bound ports that later stages serve.
pub(super) struct Sockets {
    pub(super) rpc: TcpListener,
    pub(super) admin: TcpListener,
}

/// Sets up the process, takes the data directory and binds the ports.
pub(super) fn prepare(
    mut config: NodeConfig,
    options: Options,
    seed_policy: SeedPolicy,
    host: Host,
) -> Result<(Startup, Sockets), Error> {
    // `bound` is called once the ports are bound. Only a node that is a process of its own, and not
    // part of another program, reports that to systemd.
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
    let disk_activity = Arc::new(Activity::with_sync_observer(recorder));
    let disk = disk_activity.watch(Arc::new(RealDisk));
    let checked_clock = Arc::new(CheckedClock::new(Arc::new(SystemClock)));
    let clock: Arc<dyn Clock> = Arc::<CheckedClock>::clone(&checked_clock);
    let control = build_runtime("purlin-control", CONTROL_THREADS, CONTROL_BLOCKING_THREADS_MAX)?;
    // A founder is a node that creates a new cluster. If it has seeds (the addresses of other
    // nodes), it first waits for a majority, and fails if a seed already belongs to a cluster.
    let queries_seeds = config.mode == StartMode::Init && !config.seeds.is_empty();
    if queries_seeds && !data_dir::holds_node(&config.data_dir)? {
        let founder_ports =
            founding::FounderPorts { guard: security.early_admin_guard()?, ports, bound };
        // The wait has its own runtime, so that dropping the runtime closes the connections that
        // were made to this node's ports meanwhile.
        let waiting = build_runtime("purlin-founding", 1, CONTROL_BLOCKING_THREADS_MAX)?;
        waiting.block_on(founding::await_majority(
            &config,
            seed_policy.uncounted,
            founder_ports,
        ))?;
    }
    // `source` says where a joining node gets its certificate, if that is known yet.
    let mut source = None;
    if config.mode == StartMode::Join && !data_dir::holds_node(&config.data_dir)? {
        control.block_on(advertise::refuse_taken_rpc_address(&config))?;
        source = control.block_on(security.joiner_certificate_source(&config))?;
        if source.is_some() || !security.requests_security() {
            let guest = Guest::new(&config.data_dir, source.clone(), security.allows_plaintext);
            control.block_on(guest.wait_and_check_seeds(&config.seeds))?;
        }
    }
    if config.mode == StartMode::Start {
        control.block_on(migration::check_directory(&config, &disk))?;
    }
    let dir = DataDir::take(&config, Arc::clone(&disk))?;
    let security = Security::plan(security, source, &mut config, &dir)?;
    let data = build_runtime(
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
    Ok((startup, Sockets { rpc: rpc.socket, admin: admin.socket }))
}

/// Tells systemd that the settings are accepted and the ports bound. Recovery and the wait for a
/// quorum come later, so that systemd never times them out.
fn notify_systemd() {
    if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
        purlin_base::warn!(%error, "cannot tell systemd that the node has started");
    }
}

fn build_runtime(name: &str, threads: usize, blocking_threads: usize) -> Result<Runtime, Error> {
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
