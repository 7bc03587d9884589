//! The second stage of a node's start: it obtains admission to the cluster, starts its member of
//! the metadata Raft group, and migrates metadata that an older release wrote.

use super::startup::{Host, Outcome, Startup};
use crate::Error;
use crate::lifecycle::Signals;
use crate::membership::join::{self, Candidate, Joiner, SeedPolicy};
use crate::membership::migration::{self, Guest, Migration};
use crate::membership::ownership::{Ownership, StartingProcess};
use crate::membership::peers::PoolPeers;
use crate::secure;
use purlin_metadata::{ControllerOptions, MetadataOptions, RaftTiming, SnapshotOptions, StartAs};
use purlin_rpc::{Newcomer, Pool, Protocol};
use purlin_settings::broker;
use purlin_settings::config::HostPort;
use std::sync::Arc;
use tokio::net::TcpListener;

/// The node's metadata member and peer connections, which exist before it holds any partition.
pub(super) struct Membership {
    pub(super) metadata: purlin_metadata::Handle,
    pub(super) peers: Arc<PoolPeers>,
    pub(super) pool: Pool,
}

/// Makes this node a member of the metadata group. The returned `Ownership` is this process's claim
/// to the node id in its data directory. Returns `None` if a signal has ended the wait for a
/// migration.
pub(super) fn join_cluster(
    startup: &mut Startup,
    rpc: &TcpListener,
    seed_policy: SeedPolicy,
) -> Result<Option<(Ownership, Membership)>, Error> {
    let is_joining = startup.dir.joining().is_some();
    // Seeds are the configured addresses of other nodes. While no seed responds, the `Candidate`
    // repeats the steps below that need one, if this node waits indefinitely or a seed is about to
    // found a cluster.
    let candidate = Candidate {
        own: Newcomer { incarnation: startup.incarnation, would_create_cluster: false },
        seeds: startup.config.seeds.clone(),
        waits_indefinitely: is_joining && seed_policy.waits_indefinitely,
        port: (!startup.dir.has_identity()).then_some(rpc),
    };
    match &startup.security {
        Some(security) => {
            let establishing =
                async || security.establish(&startup.dir, known_hosts(startup)).await;
            startup.control.block_on(candidate.retry_until_seed_responds(establishing))?;
        }
        None => secure::warn_of_open_ports(startup.addresses[1], startup.addresses[2]),
    }
    let seed = is_joining.then(|| obtain_admission(startup, &candidate)).transpose()?;
    if let Some(security) = &startup.security {
        security.switch_to_node_id(startup.dir.identity().node_id)?;
    }
    if let Some(seed) = seed {
        startup.control.block_on(migration::check_admission(
            startup.own(),
            seed,
            startup.trust(),
        ))?;
    }
    let ownership = check_ownership(startup, rpc)?;
    startup.listeners.load_built_in_certificate()?;
    startup.listeners.warn(HostPort::parse(&startup.advertised_rpc));
    let membership = start_metadata(startup)?;
    let cold_start_quorum = broker::METADATA_COLD_START_QUORUM.get(&startup.config.broker);
    membership.metadata.configure_cold_start(&cold_start_quorum);
    if membership.metadata.migration().is_paused()
        && matches!(migrate(startup, &membership, rpc)?, Outcome::Interrupted)
    {
        return Ok(None);
    }
    Ok(Some((ownership, membership)))
}

/// The hosts that this node is known by.
fn known_hosts(startup: &Startup) -> Vec<String> {
    let others =
        HostPort::parse(&startup.advertised_rpc).into_iter().chain([startup.config.admin.clone()]);
    startup
        .listeners
        .advertised_hosts()
        .into_iter()
        .chain(others.map(|address| address.host))
        .collect()
}

/// Asks the seeds until the cluster has let this directory in. Returns the seed that did.
fn obtain_admission(startup: &mut Startup, candidate: &Candidate<'_>) -> Result<HostPort, Error> {
    let trust = startup.trust();
    // This node has no id in the cluster yet, so it asks the seeds about the cluster as a `Guest`.
    let guest = match &startup.security {
        Some(security) => security.guest()?,
        None => Guest::new(startup.dir.root(), None, false),
    };
    let joiner = Joiner {
        incarnation: startup.incarnation,
        rpc: &startup.advertised_rpc,
        wanted: startup.config.node_id,
        preferred: startup.config.broker.provisions().preferred_id,
        trust: trust.as_deref(),
        guest: &guest,
    };
    startup.control.block_on(candidate.retry_until_seed_responds(async || {
        join::request_admission(&mut startup.dir, &joiner).await
    }))
}

/// Refuses to start if the data directory is a copy of another node's. This runs before Raft
/// starts, so that the copy never votes.
fn check_ownership(startup: &Startup, listener: &TcpListener) -> Result<Ownership, Error> {
    let applicant = StartingProcess {
        incarnation: startup.incarnation,
        address: startup.advertised_rpc.clone(),
        is_address_given: startup.config.advertise_rpc.is_some()
            || startup.config.advertise.is_some(),
        seeds: startup.config.seeds.iter().map(HostPort::to_string).collect(),
        trust: startup.trust(),
    };
    let disk = Arc::clone(&startup.disk);
    startup.control.block_on(Ownership::check(&startup.dir, disk, applicant, listener))
}

/// Starts this node's part of the metadata group, without waiting for the others.
fn start_metadata(startup: &Startup) -> Result<Membership, Error> {
    let identity = startup.dir.identity();
    let _runtime_guard = startup.control.enter();
    let pool = Pool::with_trust(startup.own(), startup.trust());
    let has_old_metadata_version = migration::has_old_metadata_version(&startup.dir);
    let serving = Protocol::Serving(startup.dir.version_gate());
    pool.set_protocol(if has_old_metadata_version { Protocol::Migrating } else { serving });
    let peers = Arc::new(PoolPeers::new(pool.clone()));
    let start_as = if startup.dir.is_initialising() {
        StartAs::Founder
    } else if startup.dir.joining().is_some() {
        StartAs::Joiner
    } else {
        StartAs::Member
    };
    let settings = &startup.config.broker;
    let options = MetadataOptions {
        disk: Arc::clone(&startup.disk),
        dir: startup.dir.raft_dir(),
        state_dir: startup.dir.state_dir(),
        cluster_id: identity.cluster_id,
        node_id: identity.node_id,
        rpc: startup.advertised_rpc.clone(),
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
        clock: Arc::clone(&startup.clock),
    };
    let starting = purlin_metadata::start_node(options, has_old_metadata_version);
    let metadata =
        startup.control.block_on(starting).map_err(|error| Error::Metadata(error.to_string()))?;
    Ok(Membership { metadata, peers, pool })
}

/// Runs Raft, and no other service, until the metadata and the directory are migrated. If the
/// migration fails or a signal interrupts it, Raft is stopped.
fn migrate(
    startup: &mut Startup,
    membership: &Membership,
    port: &TcpListener,
) -> Result<Outcome, Error> {
    if startup.host == Host::Process {
        startup.signals = Some(startup.control.block_on(async { Signals::listen() })?);
    }
    let migration = Migration {
        config: &startup.config,
        dir: &startup.dir,
        disk: &startup.disk,
        clock: &startup.clock,
        trust: startup.trust(),
        metadata: &membership.metadata,
        pool: &membership.pool,
        peers: &membership.peers,
    };
    let signals = startup.signals.as_mut();
    let signalled = async move {
        match signals {
            Some(signals) => signals.next().await,
            None => std::future::pending().await,
        }
    };
    let outcome = startup.control.block_on(async {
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
    let stopped = startup.control.block_on(membership.metadata.shutdown());
    let outcome = outcome?;
    stopped.map_err(|error| Error::Unclean(format!("metadata: {error}")))?;
    Ok(outcome)
}
