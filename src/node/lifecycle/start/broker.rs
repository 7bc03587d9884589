//! Creates the parts of a broker: its registration, the handles that its tasks share, and its
//! reconciler, which opens and closes partitions as the metadata assigns them to this node.

use super::join::Membership;
use super::startup::Startup;
use crate::Error;
use crate::background::maintenance::NodeNotices;
use crate::membership::broker::Broker;
use crate::replicas::reconcile::{Reconciler, removal};
use purlin_base::env::batch_waker::BatchWaker;
use purlin_base::env::descriptors::Shares;
use purlin_base::env::file_cache::FileCache;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::types::memory::Pool as MemoryPool;
use purlin_broker::handles::{Core, Handles};
use purlin_coordinator::Coordinators;
use purlin_coordinator::transactions::Network;
use purlin_metadata::state::configs::{StaticConfigs, VERSION};
use purlin_metadata::state::{RegisterBroker, features};
use purlin_replication::partition::Table;
use purlin_replication::partition::fetcher::{Manager, ManagerOptions};
use purlin_rpc::{Peers, Pool};
use purlin_settings::{SingleLayer, broker};
use purlin_storage::flush::Flusher;
use purlin_storage::{SharedBounds, SharedResources, WalBounds, checkpoint};
use std::sync::Arc;

/// The number of threads that fsync the node's logs.
const FLUSH_THREADS: usize = 4;

/// Creates the broker, which is not registered yet.
pub(super) fn create_broker(
    startup: &Startup,
    membership: &Membership,
) -> Result<Arc<Broker>, Error> {
    let _runtime_guard = startup.control.enter();
    // The clean-shutdown mark is read and removed here, before any partition opens. If it were
    // removed earlier, it would be lost whenever the checks of the metadata refuse the start.
    let clean_shutdown = checkpoint::take_clean_shutdown(&startup.disk, &startup.dir.logs_dir())
        .map_err(|error| Error::Corrupt(error.to_string()))?;
    let registration = registration(startup, clean_shutdown);
    let clock = Arc::clone(&startup.clock);
    let peers = Arc::clone(&membership.peers);
    Ok(Arc::new(Broker::new(membership.metadata.clone(), peers, clock, registration)))
}

/// Creates the shared handles. The coordinators serve once this node leads their partitions.
pub(super) fn create_handles(
    startup: &Startup,
    membership: &Membership,
    stop: &Shutdown,
) -> Handles {
    let control = startup.control.handle().clone();
    let data = startup.data.handle().clone();
    let addresses = Arc::new(membership.metadata.clone());
    let peers = Peers::new(membership.pool.clone(), addresses, control, data);
    let partitions = Arc::new(Table::new());
    Handles {
        metadata: membership.metadata.clone(),
        coordinators: Coordinators::of_node(
            membership.metadata.clone(),
            Arc::clone(&partitions),
            Arc::clone(&startup.clock),
            &startup.config.broker,
            Network::new(peers.clone()),
        ),
        core: Arc::new(Core {
            node: startup.dir.identity().node_id,
            table: partitions,
            clock: Arc::clone(&startup.clock),
            config: Arc::new(startup.config.broker.clone()),
            statics: Arc::new(static_configs(startup)),
        }),
        peers,
        stop: stop.clone(),
    }
}

/// Creates the reconciler, which opens and owns the partitions. Also returns the receiver of the
/// partitions' notifications.
pub(super) fn create_reconciler(
    startup: &Startup,
    core: &Arc<Core>,
    broker: &Broker,
    pool: Pool,
) -> Result<(Arc<Reconciler>, Arc<NodeNotices>), Error> {
    let flusher = Flusher::start(FLUSH_THREADS)
        .map_err(|error| Error::System { what: "the flusher's threads", error })?;
    let batch_waker = {
        let _runtime_guard = startup.data.enter();
        BatchWaker::install().map_err(|error| Error::System { what: "a pipe", error })?
    };
    flusher.set_batch_waker(batch_waker);
    let node = startup.dir.identity().node_id;
    pool.limit_memory(startup.config.broker.memory_budget());
    let fetchers = {
        // The replica fetchers run on the data runtime, which also serves clients.
        let _runtime_guard = startup.data.enter();
        Manager::new(ManagerOptions {
            node,
            broker_epoch: broker.epoch(),
            pool,
            clock: Arc::clone(&startup.clock),
            // This rate applies until the reconciler sets the one in the metadata.
            throttled_rate: broker::FOLLOWER_REPLICATION_THROTTLED_RATE
                .get(&SingleLayer(Some(startup.config.broker.given())))
                .max(1),
        })
    };
    let notices = Arc::new(NodeNotices::default());
    let page_window_bytes =
        broker::PAGE_CACHE_BYTES.get(&startup.config.broker).unwrap_or(u64::MAX);
    let open_files_max = Shares::current().sealed_segments;
    let budget = startup.config.broker.memory_budget();
    let tail_bytes_max = budget.share(MemoryPool::TAIL_CACHE);
    let bounds = SharedBounds {
        open_files_max,
        tail_bytes_max,
        page_window_bytes,
        ..SharedBounds::default()
    };
    // Only the partitions' files go through the file cache, which may close them. The write-ahead
    // log and the other files of the whole node always stay open.
    let logs_disk = FileCache::global().wrap(Arc::clone(&startup.disk));
    let reconciler = Arc::new(Reconciler {
        core: Arc::clone(core),
        incarnation: startup.incarnation,
        shared: SharedResources::within(
            Arc::clone(&startup.disk),
            startup.dir.root(),
            bounds,
            budget,
        )
        .gated(startup.dir.version_gate())
        .with_wal(
            (Arc::clone(&startup.disk), Arc::clone(&startup.clock)),
            (startup.dir.root(), &startup.dir.logs_dir()),
            WalBounds::within(budget),
        )
        .with_direct_writes(broker::DIRECT_WRITES.get(&startup.config.broker)),
        logs_dir: startup.dir.logs_dir(),
        disk: Arc::clone(&logs_disk),
        flusher,
        removal: removal(logs_disk),
        notices: Arc::<NodeNotices>::clone(&notices),
        controller_requests: Arc::clone(&notices.controller_requests),
        fetchers: Arc::clone(&fetchers),
        failed: Default::default(),
        checkpoints: Default::default(),
        departures: Default::default(),
        deferred_work: Default::default(),
    });
    notices.connect(&reconciler, fetchers);
    Ok((reconciler, notices))
}

/// The settings that the process was started with, under the Kafka config names that tools ask for.
fn static_configs(startup: &Startup) -> StaticConfigs {
    let identity = startup.dir.identity();
    let mut values = startup.config.broker.given().clone();
    let mut put = |name: &str, value: String| values.insert(name.to_owned(), value);
    let [bound, advertised] = startup.listeners.describe();
    put(broker::NODE_ID.name, identity.node_id.to_string());
    put(broker::BROKER_ID.name, identity.node_id.to_string());
    put(broker::CLUSTER_ID.name, identity.cluster_id.to_string());
    put(broker::LISTENERS.name, bound);
    put(broker::ADVERTISED_LISTENERS.name, advertised);
    put(broker::LOG_DIRS.name, startup.dir.logs_dir().display().to_string());
    put(broker::PROCESS_ROLES.name, "broker,controller".to_owned());
    put(VERSION, env!("CARGO_PKG_VERSION").to_owned());
    if let Some(rack) = &startup.config.rack {
        put(broker::BROKER_RACK.name, rack.clone());
    }
    StaticConfigs(values)
}

/// The command that registers this process as a broker.
fn registration(startup: &Startup, clean_shutdown: bool) -> RegisterBroker {
    let identity = startup.dir.identity();
    RegisterBroker {
        node_id: identity.node_id,
        incarnation: startup.incarnation,
        endpoints: startup.listeners.endpoints(),
        rpc: startup.advertised_rpc.clone(),
        rack: startup.config.rack.clone(),
        directories: vec![identity.directory_id],
        clean_shutdown,
        features: features::advertised(),
        now: startup.clock.now(),
    }
}
