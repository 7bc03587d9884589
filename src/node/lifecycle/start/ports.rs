//! Starts the servers of the admin port, the rpc port and the client port.

use super::join::Membership;
use super::startup::Startup;
use crate::Error;
use crate::endpoints::control::ControlService;
use crate::lifecycle::Parts;
use crate::membership::broker::Broker;
use crate::membership::migration;
use crate::membership::{discovery, replenish};
use crate::monitoring::admin::{self, Probes};
use crate::network::replica_service::ReplicaService;
use crate::secure::Security;
use crate::tasks::Task;
use purlin_base::env::descriptors::Shares;
use purlin_base::env::shutdown::{self, Shutdown, Trigger};
use purlin_base::env::spawn;
use purlin_broker::handles::Handles;
use purlin_broker::kafka;
use purlin_coordinator::Coordinators;
use purlin_replication::partition::serve::ReplicaServer;
use std::sync::{Arc, OnceLock};
use tokio::net::TcpListener;

/// Serves liveness and readiness probes from now on, so that an orchestrator can see why the node
/// is not ready.
pub(super) fn serve_admin(
    startup: &Startup,
    socket: TcpListener,
    stop: &Shutdown,
) -> Result<(Arc<Probes>, Task), Error> {
    let is_joining = startup.dir.joining().is_some();
    let probes = Arc::new(Probes {
        started: startup.started,
        data: startup.data.handle().clone(),
        stage: if is_joining {
            "starting: waiting for a seed to admit this node"
        } else if migration::has_old_metadata_version(&startup.dir) {
            "starting: migrating the metadata, which needs a majority of the voters"
        } else {
            "starting: loading the metadata"
        },
        sources: OnceLock::new(),
    });
    let guard = startup.security.as_ref().map(Security::admin_guard).transpose()?;
    let host = startup.config.admin.host.clone();
    let probed = admin::serve(socket, host, guard, Arc::clone(&probes), stop.clone());
    Ok((probes, startup.spawn_control("admin port", probed)))
}

/// Answers other nodes from now on: the metadata quorum needs that before it can admit this node.
pub(super) fn serve_nodes(
    startup: &Startup,
    listener: TcpListener,
    membership: &Membership,
    broker: &Arc<Broker>,
    control: &Arc<ControlService>,
) -> Vec<Task> {
    let Handles { metadata, core, stop, .. } = &*control.handles;
    let budget = startup.config.broker.memory_budget();
    let server = ReplicaServer::with_memory_budget(
        Arc::clone(&core.table),
        Arc::clone(&startup.clock),
        budget,
    );
    let handlers = purlin_rpc::Handlers {
        raft: Arc::new(metadata.clone()),
        control: Arc::clone(control),
        replica: Arc::new(ReplicaService { server }),
    };
    let _runtime_guard = startup.control.enter();
    let server = purlin_rpc::Server::new(membership.pool.clone(), handlers)
        .with_bulk_runtime(startup.data.handle().clone())
        .with_descriptor_share(Shares::current().rpc);
    let broker = Arc::clone(broker);
    let seeds = startup.config.seeds.clone();
    // Replenishing raises the replication factor of topics as nodes join.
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

/// Starts the client port. The port accepts connections once the node is ready, or once the node
/// has begun to serve only reads because it has no metadata quorum. Returns the trigger that stops
/// the port, and the port's task.
pub(super) fn serve_clients(
    startup: &mut Startup,
    parts: &Parts,
    coordinators: Arc<Coordinators>,
    metrics: Arc<kafka::Metrics>,
    hooks: kafka::Hooks,
) -> (Trigger, Task) {
    let listeners = startup.listeners.take();
    let node_id = startup.dir.identity().node_id;
    let (clients, mut stop_clients) = shutdown::channel();
    let context = kafka::Context {
        node_id,
        metadata: parts.metadata.clone(),
        partitions: Arc::clone(&parts.reconciler.table),
        coordinators,
        clock: Arc::clone(&startup.clock),
        config: Arc::clone(&parts.reconciler.config),
        static_configs: Arc::clone(&parts.reconciler.statics),
        data_dir: std::path::absolute(&parts.reconciler.logs_dir)
            .unwrap_or_else(|_| parts.reconciler.logs_dir.clone()),
        disk: Arc::clone(&startup.disk),
        metrics,
    };
    let mut accepts = parts.quorum.accepts_clients.subscribe();
    let serving = {
        let _runtime_guard = startup.data.enter();
        spawn::spawn("client port", async move {
            tokio::select! {
                () = stop_clients.wait() => return,
                _ = accepts.wait_for(|accepts| *accepts) => {}
            }
            kafka::serve(context, hooks, listeners, stop_clients).await;
        })
    };
    (clients, serving)
}
