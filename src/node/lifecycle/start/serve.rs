//! The last stage of a start: the periodic work begins, and clients are let in.

use super::startup::Startup;
use crate::Error;
use crate::background::lag::Lags;
use crate::background::maintenance;
use crate::background::{cleaner, defaults, lag};
use crate::lifecycle::Parts;
use crate::membership::pod::Pod;
use crate::membership::provisioning::Provisioner;
use crate::monitoring::health;
use crate::monitoring::health::readiness::Readiness;
use crate::monitoring::memory::MemoryMonitor;
use crate::network::advertise;
use crate::replicas::audit::Auditor;
use crate::replicas::outage;
use crate::tasks::Task;
use crate::vitals::Phase;
use purlin_base::env::spawn;
use purlin_broker::delivery::Delivery;
use purlin_broker::handles::Handles;
use std::sync::Arc;
use tokio::sync::watch;

/// The services that the periodic tasks need. Those tasks begin once the node is ready.
pub(super) struct PeriodicWork {
    /// What the node's services share, such as the metadata, the coordinators and the peers.
    pub(super) handles: Arc<Handles>,
    /// Compares the replicas of partitions, to find one that has diverged.
    pub(super) auditor: Arc<Auditor>,
    /// Delivers records to share groups from the partitions that this node leads.
    pub(super) delivery: Arc<Delivery>,
    /// The last measurement of the consumer groups' lags.
    pub(super) lags: Arc<Lags>,
    /// Limits the stored state of partitions and coordinators when memory is short.
    pub(super) memory: Arc<MemoryMonitor>,
    /// The state from which the health probes are answered.
    pub(super) readiness: Arc<Readiness>,
    /// Setting this to true lets `waiting_tasks` run. If it is dropped first, they end without
    /// having run.
    pub(super) ready: watch::Sender<bool>,
    /// The tasks of the extensions that need a ready node.
    pub(super) waiting_tasks: Vec<Task>,
}

impl PeriodicWork {
    /// Starts the periodic work, and lets clients in.
    pub(super) fn start(&mut self, startup: &Startup, parts: &mut Parts) -> Result<(), Error> {
        self.monitor_health(startup, parts)?;
        {
            let _runtime_guard = startup.data.enter();
            let reconciler = || Arc::clone(&parts.reconciler);
            let metadata = || parts.metadata.clone();
            let stop = || self.handles.stop.clone();
            let Self { handles, auditor, delivery, lags, memory, .. } = &*self;
            let Readiness { vitals, quorum, .. } = &*self.readiness;
            let compaction = Arc::new(cleaner::Cleaner {
                reconciler: reconciler(),
                metadata: metadata(),
                auditor: Arc::clone(auditor),
                vitals: Arc::clone(vitals),
            });
            let retention = crate::background::history::run_retention(
                reconciler(),
                metadata(),
                Arc::clone(&parts.extensions.catalog),
                Arc::clone(vitals),
                stop(),
            );
            let key_expiry = crate::background::idempotency::watch(
                Arc::clone(handles),
                Arc::clone(&parts.reconciler.shared),
                Arc::clone(&memory.keys),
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
                spawn::spawn(
                    "upkeep",
                    maintenance::maintain_replicas(reconciler(), metadata(), stop()),
                ),
                spawn::spawn("memory", Arc::clone(memory).watch(stop())),
                spawn::spawn("idempotency keys", key_expiry),
                spawn::spawn(
                    "group lags",
                    lag::watch(Arc::clone(lags), Arc::clone(handles), stop()),
                ),
                spawn::spawn("groups", Arc::clone(&handles.coordinators).run_shards_boxed(stop())),
                spawn::spawn("share-partitions", Arc::clone(delivery).run_background_tasks()),
            ]);
        }
        self.ready.send_replace(true);
        parts.tasks.append(&mut self.waiting_tasks);
        // The advertised address is checked only for the first listener, because another listener
        // may advertise a port that only a host or a load balancer forwards.
        let first = startup.listeners.first_advertised().clone();
        drop(startup.spawn_control("advertised address", advertise::check(first)));
        parts.quorum.accepts_clients.send_replace(true);
        parts.vitals.enter(Phase::Ready);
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

    /// Starts the background health checks.
    fn monitor_health(&self, startup: &Startup, parts: &mut Parts) -> Result<(), Error> {
        let vitals = || Arc::clone(&self.readiness.vitals);
        let stop = parts.stop_background.clone();
        let root = startup.dir.root().to_owned();
        let activity = Arc::clone(&startup.disk_activity);
        health::disk_monitor::start(
            &self.readiness,
            root,
            activity,
            Arc::clone(&parts.sockets),
            stop.clone(),
        )
        .map_err(|error| Error::System { what: "the disk monitor's threads", error })?;
        let auditing = Arc::clone(&self.auditor).run(stop.clone());
        parts.tasks.push(startup.spawn_control("replica audit", auditing));
        // This task publishes the node's default settings and the state of its storage in the
        // metadata.
        let publishing = defaults::maintain(
            Arc::clone(&parts.reconciler),
            parts.metadata.clone(),
            vitals(),
            stop.clone(),
        );
        parts.tasks.push(startup.spawn_control("defaults", publishing));
        let checking = health::metadata_check::run(parts.metadata.clone(), vitals(), stop);
        parts.tasks.push(startup.spawn_control("metadata check", checking));
        Ok(())
    }
}

/// Starts the tasks that act on the deployment's settings: they create declared resources such as
/// topics, run the Helm chart's pod logic, and keep the administrator's password file current.
pub(super) fn follow_deployment(
    startup: &Startup,
    parts: &mut Parts,
    handles: &Arc<Handles>,
    provisioner: Provisioner,
) {
    let stop = || parts.stop_background.clone();
    parts.tasks.push(
        startup
            .spawn_control("provisioning", stop().bound(provisioner.finish(Arc::clone(handles)))),
    );
    if let Some(pod) = Pod::of(startup.dir.root()) {
        parts
            .tasks
            .push(startup.spawn_control("pod", stop().bound(pod.run(parts.metadata.clone()))));
    }
    if let Some(file) = startup.admin_file() {
        let following = file.follow(parts.metadata.clone(), handles.peers.clone());
        parts.tasks.push(startup.spawn_control("admin password", stop().bound(following)));
    }
}
