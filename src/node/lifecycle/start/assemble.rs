//! The third stage of a node's start: it creates the services, and gives each the handles that it
//! uses.
//!
//! This is where the extensions (schema registry, mirrors, tiering and the backup catalog) are
//! started. Nothing here needs a controller.

use super::broker::{create_broker, create_handles, create_reconciler};
use super::join::Membership;
use super::ports::{serve_clients, serve_nodes};
use super::serve::PeriodicWork;
use super::startup::Startup;
use crate::Error;
use crate::background::lag::Lags;
use crate::endpoints::control::ControlService;
use crate::endpoints::http::Gateway;
use crate::endpoints::http_topics::LocalTopics;
use crate::endpoints::registry;
use crate::extensions::Extensions;
use crate::lifecycle::Parts;
use crate::membership::clock;
use crate::monitoring::admin::{Probes, Sources};
use crate::monitoring::health::readiness::Readiness;
use crate::monitoring::health::{Health, activity};
use crate::monitoring::memory::{MemoryMonitor, PoolGauges};
use crate::monitoring::metrics::Exporter;
use crate::replicas::audit::Auditor;
use crate::replicas::outage;
use crate::replicas::outage::QuorumMonitor;
use crate::secure::Upkeep;
use crate::tasks::Task;
use crate::vitals::Vitals;
use purlin_base::env::shutdown::{Shutdown, Trigger};
use purlin_broker::delivery::Delivery;
use purlin_broker::kafka;
use std::sync::{Arc, OnceLock};
use tokio::net::TcpListener;
use tokio::sync::watch;

/// A node whose services exist, and which is not registered yet.
pub(super) struct Assembled {
    /// The services and tasks that the running node keeps.
    pub(super) parts: Parts,
    /// The services that the periodic tasks need. A later stage starts those tasks.
    pub(super) periodic: PeriodicWork,
    /// Tells the Kafka port to stop serving.
    pub(super) clients: Trigger,
    /// The task that serves the Kafka port.
    pub(super) serving: Task,
}

/// Creates and connects the services, and starts those that run before the node is ready.
pub(super) fn assemble(
    startup: &mut Startup,
    membership: Membership,
    rpc: TcpListener,
    probes: &Probes,
    (background, stop_background): (Trigger, Shutdown),
    mut tasks: Vec<Task>,
) -> Result<Assembled, Error> {
    let broker = create_broker(startup, &membership)?;
    let handles = Arc::new(create_handles(startup, &membership, &stop_background));
    let (registry, task) = {
        let _runtime_guard = startup.data.enter();
        registry::launch(&handles, &startup.config, startup.trust(), &mut startup.listeners)?
    };
    tasks.push(task);
    let registry::Running { registry, address: registry_address } = registry;
    let ready = watch::Sender::new(false);
    let tiering_may_run = watch::Sender::new(false);
    let (tiering, tiering_task) = {
        let _runtime_guard = startup.data.enter();
        purlin_tiering::start(&handles, tiering_may_run.subscribe())
    };
    let (mirrors, mirrors_task) = {
        let _runtime_guard = startup.data.enter();
        purlin_mirror::start(&handles, &registry, &tiering, ready.subscribe())
    };
    let control = Arc::new(ControlService {
        mirrors,
        delivery: Delivery::new(Arc::clone(&handles)),
        handles: Arc::clone(&handles),
        clock: Arc::clone(&startup.checked_clock),
        links: Arc::new(crate::network::links::Monitor::new(broker.node_id())),
        auditor: OnceLock::new(),
        admin_file: startup.admin_file(),
        catalog: OnceLock::new(),
        registry: Arc::clone(&registry),
    });
    tasks.extend(serve_nodes(startup, rpc, &membership, &broker, &control));
    let Membership { metadata, pool, .. } = membership;
    let upkeep = startup.trust().map(|trust| Upkeep::new(trust, metadata.clone(), pool.clone()));
    if let Some(upkeep) = upkeep.clone() {
        tasks.push(startup.spawn_control("certificates", upkeep.run(stop_background.clone())));
    }
    let (reconciler, notices) = create_reconciler(startup, &handles.core, &broker, pool.clone())?;
    // The auditor compares this node's replicas with those of other nodes.
    let auditor = || Arc::new(Auditor::new(Arc::clone(&reconciler), Arc::clone(&handles)));
    let auditor = Arc::clone(control.auditor.get_or_init(auditor));
    let comparing = clock::compare(
        Arc::clone(&startup.checked_clock),
        Arc::clone(&broker),
        pool,
        stop_background.clone(),
    );
    tasks.push(startup.spawn_control("clocks", comparing));
    // This only queues the partitions. The reconciler, which owns this node's replicas, opens them
    // once the metadata has this process's registration.
    reconciler.open_all(&metadata.image(), broker.registration.clean_shutdown);

    let pools = Arc::new(kafka::Pools::new(reconciler.config.memory_budget()));
    let (extensions, catalog_task) = {
        let _runtime_guard = startup.data.enter();
        let (catalog, catalog_task) =
            purlin_catalog::start(&handles, &tiering, &registry, ready.subscribe());
        let mirrors = Arc::clone(&control.mirrors);
        (Extensions { registry, mirrors, tiering, catalog }, catalog_task)
    };
    let kafka_metrics = Arc::<kafka::Metrics>::default();
    let topics =
        LocalTopics::new(Arc::clone(&handles), Arc::clone(&pools), Arc::clone(&reconciler.shared));
    let mut parts = Parts {
        vitals: Arc::new(Vitals::new(startup.started)),
        http: Gateway::new(&handles, Arc::clone(&kafka_metrics), topics),
        quorum: Arc::new(QuorumMonitor::new(Arc::clone(&broker), Arc::clone(&reconciler))),
        sockets: Arc::default(),
        reconciler,
        notices,
        metadata,
        broker,
        extensions,
        registry_address,
        background,
        stop_background,
        tasks,
    };
    let recorder = Arc::new(kafka::Activity::new(parts.reconciler.config.memory_budget()));
    let sources = create_monitoring(
        &parts,
        &control,
        &auditor,
        &kafka_metrics,
        &pools,
        &recorder,
        startup.addresses[2],
    );
    let health = Arc::clone(&probes.sources.get_or_init(|| Arc::new(sources)).health);
    parts.http.topics().set_registry(&parts.extensions.registry);
    let trust = startup.trust();
    let accepts = parts.quorum.accepts_clients.subscribe();
    parts.http.open(&startup.config, trust.as_deref(), &mut startup.listeners, accepts)?;
    control.catalog.get_or_init(|| Arc::downgrade(&parts.extensions.catalog));
    let monitoring = outage::monitor(Arc::clone(&parts.quorum), parts.stop_background.clone());
    parts.tasks.push(startup.spawn_control("quorum monitor", monitoring));
    // Tiering runs before the node is ready, because a node that has no metadata quorum still
    // serves reads, and some of them come from the object store.
    tiering_may_run.send_replace(true);
    parts.tasks.push(tiering_task);
    let node = (parts.broker.node_id(), parts.metadata.clone());
    let maintaining = startup.listeners.maintain(node, parts.stop_background.clone());
    parts.tasks.push(startup.spawn_control("listeners", maintaining));

    let hooks = kafka::Hooks {
        registry: Some(Arc::clone(&parts.extensions.registry) as _),
        sockets: Arc::clone(&parts.sockets),
        // This accepts connections for callers whom the node has authenticated itself, such as
        // clients of the HTTP port.
        delegated: parts.http.delegated(),
        pools,
        activity: recorder,
        read_only: Arc::clone(&parts.quorum.read_only),
        reporter: Some(Arc::<Health>::clone(&health)),
        trust: upkeep.map(|upkeep| upkeep as _),
        delivery: Some(Arc::clone(&control.delivery)),
        tiering: Some(Arc::clone(&parts.extensions.tiering) as _),
        // This uploads records to the object store before they are deleted.
        saver: Some(Arc::clone(&parts.extensions.catalog) as _),
        // This observes requests and drops responses, under `purlin dev --chaos` only.
        tap: startup.tap.take(),
    };
    let coordinators = Arc::clone(&handles.coordinators);
    let (clients, serving) = serve_clients(startup, &parts, coordinators, kafka_metrics, hooks);
    let periodic = PeriodicWork {
        handles,
        auditor,
        delivery: Arc::clone(&control.delivery),
        lags: Arc::clone(&health.lags),
        memory: Arc::clone(&health.memory),
        readiness: Arc::clone(&health.readiness),
        ready,
        waiting_tasks: vec![mirrors_task, catalog_task],
    };
    Ok(Assembled { parts, periodic, clients, serving })
}

/// Connects health, metrics and the console to the services that they report on.
fn create_monitoring(
    parts: &Parts,
    control: &ControlService,
    auditor: &Arc<Auditor>,
    kafka: &Arc<kafka::Metrics>,
    pools: &Arc<kafka::Pools>,
    recorder: &Arc<kafka::Activity>,
    admin: std::net::SocketAddr,
) -> Sources {
    let Parts { vitals, metadata, reconciler, broker, quorum, http, extensions, .. } = parts;
    let ControlService { handles, delivery, links, clock, .. } = control;
    let lags = Arc::<Lags>::default();
    let memory = Arc::new(MemoryMonitor::new(
        Arc::clone(handles),
        Arc::clone(reconciler),
        Arc::clone(&extensions.registry),
    ));
    let readiness = Readiness {
        vitals: Arc::clone(vitals),
        metadata: metadata.clone(),
        reconciler: Arc::clone(reconciler),
        broker: Arc::clone(broker),
        quorum: Arc::clone(quorum),
        kafka: Arc::clone(kafka),
    };
    let health = Health {
        readiness: Arc::new(readiness),
        handles: Arc::clone(handles),
        links: Arc::clone(links),
        clock: Arc::clone(clock),
        auditor: Arc::clone(auditor),
        lags: Arc::clone(&lags),
        delivery: Arc::clone(delivery),
        http: Arc::clone(http),
        memory: Arc::clone(&memory),
        requests: Arc::clone(recorder),
        traffic: activity::History::new(
            Arc::clone(kafka),
            Arc::clone(&broker.clock),
            vitals.started,
            admin,
        ),
        extensions: extensions.clone(),
    };
    let memory = PoolGauges {
        monitor: memory,
        auditor: Arc::clone(auditor),
        pools: Arc::clone(pools),
        activity: Arc::clone(recorder),
        http: Arc::clone(http),
        delivery: Arc::clone(delivery),
        tiering: Arc::clone(&extensions.tiering),
    };
    let metrics = Exporter {
        vitals: Arc::clone(vitals),
        handles: Arc::clone(handles),
        kafka: Arc::clone(kafka),
        reconciler: Arc::clone(reconciler),
        broker: Arc::clone(broker),
        quorum: Arc::clone(quorum),
        auditor: Arc::clone(auditor),
        lags,
        delivery: Arc::clone(delivery),
        http: Arc::clone(http),
        memory,
        extensions: extensions.clone(),
    };
    Sources {
        handles: Arc::clone(handles),
        broker: Arc::clone(broker),
        http: Arc::clone(http),
        delivery: Arc::clone(delivery),
        mirrors: Arc::clone(&extensions.mirrors),
        health: Arc::new(health),
        metrics,
    }
}
