//! What every stage of a start works with: the settings, the directory, the ports and the runtimes.

use crate::data_dir::DataDir;
use crate::lifecycle::Signals;
use crate::membership::clock::CheckedClock;
use crate::network::listeners::Listeners;
use crate::secure::{AdminFile, Security};
use crate::tasks::Task;
use purlin_base::env::clock::Clock;
use purlin_base::env::disk::Disk;
use purlin_base::env::disk_watch::Activity;
use purlin_base::env::spawn;
use purlin_base::types::IncarnationId;
use purlin_broker::kafka;
use purlin_rpc::LocalIdentity;
use purlin_security::trust::Trust;
use purlin_settings::config::NodeConfig;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;
use tokio::runtime::Runtime;

/// What a node runs in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Host {
    /// The node has a process of its own, so it reports to systemd and handles signals.
    Process,
    /// The node runs inside another program: a test, or `purlin dev`.
    Program,
}

/// Whether a stage ran to its end, or a signal stopped it.
pub(super) enum Outcome {
    Ready,
    Interrupted,
}

/// The resources of a starting node that has taken its data directory and bound its ports.
pub(super) struct Startup {
    /// The id that distinguishes this run of the node from its earlier ones.
    pub(super) incarnation: IncarnationId,
    pub(super) listeners: Listeners,
    /// `None` on a plaintext node.
    pub(super) security: Option<Security>,
    /// An observer of the traffic on the Kafka port, which only `purlin dev` sets.
    pub(super) tap: Option<Arc<dyn kafka::Tap>>,
    /// The rpc address that is advertised to other nodes.
    pub(super) advertised_rpc: String,
    /// The bound addresses of the Kafka, rpc and admin ports, in that order.
    pub(super) addresses: [SocketAddr; 3],
    pub(super) config: NodeConfig,
    pub(super) disk: Arc<dyn Disk>,
    /// Tracks the running and the finished operations of `disk`.
    pub(super) disk_activity: Arc<Activity>,
    pub(super) clock: Arc<dyn Clock>,
    /// The same clock as `clock`, with its concrete type.
    pub(super) checked_clock: Arc<CheckedClock>,
    pub(super) dir: DataDir,
    /// When the start began.
    pub(super) started: Instant,
    pub(super) host: Host,
    /// The listener for process signals, if a migration of an older release's data has already set
    /// it up.
    pub(super) signals: Option<Signals>,
    /// The runtime that serves metadata, other nodes and probes.
    pub(super) control: Runtime,
    /// The runtime that serves clients.
    pub(super) data: Runtime,
}

impl Startup {
    /// The node's `admin.properties`, or `None` on a plaintext node.
    pub(super) fn admin_file(&self) -> Option<AdminFile> {
        Some(self.security.as_ref()?.admin_file(&self.config.broker, &self.listeners.endpoints()))
    }

    /// The node's certificate and the CAs that verify other nodes, or `None` on a plaintext node.
    pub(super) fn trust(&self) -> Option<Arc<Trust>> {
        self.security.as_ref().map(Security::trust)
    }

    pub(super) fn spawn_control(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> Task {
        let _runtime_guard = self.control.enter();
        spawn::spawn(name, task)
    }

    /// The identity that this process presents to other nodes.
    pub(super) fn own(&self) -> LocalIdentity {
        let identity = self.dir.identity();
        LocalIdentity {
            cluster_id: identity.cluster_id,
            node_id: identity.node_id,
            incarnation: self.incarnation,
            rpc: self.advertised_rpc.clone(),
        }
    }
}
