//! Decides which brokers are fenced, like Kafka's `BrokerHeartbeatManager`.
//!
//! ```text
//!              ready and caught up               asks to stop
//!    fenced ----------------------> unfenced ------------------> controlled shutdown
//!       ^                              |                                |
//!       +------------------------------+--------------------------------+
//!          the session expires, or a probe finds the process gone
//! ```
//!
//! The module is pure: each input comes with a monotonic time. The controller's event loop carries
//! out the outputs, and reports what was applied with [`Input::Registered`]. Outputs are repeated
//! until the event loop reports them as applied, so a lost proposal costs only time.
//!
//! Every broker but the previous controller gets a whole session at the start of a term, and the
//! controller's own stalls do not count against a broker's session. A broker is unfenced only once
//! it has applied its own registration. Heartbeats of another registration change nothing.
//!
//! No safety rule depends on this module: a wrong guess costs availability, never data.

mod fitness;
mod sessions;
mod silence;

use purlin_base::types::{BrokerEpoch, IncarnationId, NodeId};

pub(crate) use fitness::Fitness;
pub use sessions::Liveness;
#[cfg(test)]
pub(crate) use silence::Silence;
pub(crate) use silence::VoterTimeout;

/// The timeouts of broker sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LivenessConfig {
    /// Milliseconds without a heartbeat after which a broker is fenced
    /// (`broker.session.timeout.ms`).
    pub session_ms: u64,
    /// Milliseconds between two heartbeats of a broker (`broker.heartbeat.interval.ms`).
    pub heartbeat_ms: u64,
    /// Milliseconds before an output that had no effect yet is repeated.
    pub repeat_ms: u64,
}

/// A registered broker, as the applied state has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerView {
    /// The broker.
    pub node_id: NodeId,
    /// Its registration.
    pub broker_epoch: BrokerEpoch,
    /// The process that registered.
    pub incarnation: IncarnationId,
    /// Whether it is fenced.
    pub fenced: bool,
    /// Whether it hands over its leaderships and is about to stop.
    pub in_controlled_shutdown: bool,
    /// The Raft index of the state from which this view was taken. A broker is not unfenced before
    /// it has applied this much.
    pub index: u64,
}

/// The heartbeat that a broker sends every [`LivenessConfig::heartbeat_ms`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionHeartbeat {
    /// The broker.
    pub node_id: NodeId,
    /// The registration that it knows of.
    pub broker_epoch: BrokerEpoch,
    /// Its process.
    pub incarnation: IncarnationId,
    /// The Raft index that it has applied.
    pub applied_index: u64,
    /// Whether it has opened its replicas and can serve.
    pub ready: bool,
    /// Whether it wants to stop.
    pub wants_shutdown: bool,
}

/// What a probe of a broker's rpc address found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeOutcome {
    /// Nobody listens there: the process is gone.
    Refused,
    /// The process with this incarnation id responds.
    Alive(IncarnationId),
    /// The probe timed out, or was inconclusive.
    Unknown,
}

/// An event that may change a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// This node is the controller from now on; these brokers are registered.
    TermStarted(Vec<BrokerView>),
    /// This node is no longer the controller.
    TermEnded,
    /// The applied state of a broker changed: it registered, was fenced or unfenced, or began a
    /// controlled shutdown.
    Registered(BrokerView),
    /// A broker was unregistered.
    Unregistered(NodeId),
    /// A heartbeat.
    Heartbeat(SessionHeartbeat),
    /// The broker's connections were reset or closed, so its process may be gone.
    Suspected(NodeId),
    /// The result of an [`Output::Probe`].
    Probed {
        /// The broker that was probed.
        node_id: NodeId,
        /// The registration that the probe was for.
        broker_epoch: BrokerEpoch,
        /// What it found.
        outcome: ProbeOutcome,
    },
    /// Time has passed. The event loop sends this at least every [`LivenessConfig::heartbeat_ms`].
    Tick,
}

/// Why a broker is fenced, for the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FenceReason {
    /// No heartbeat for a whole session.
    SessionExpired,
    /// Its address refuses connections.
    Refused,
    /// Another process responds at its address.
    Replaced,
}

/// An action for the controller. All outputs for one input fit into one metadata command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Propose to fence the broker.
    Fence {
        /// The broker.
        node_id: NodeId,
        /// The registration that is meant.
        broker_epoch: BrokerEpoch,
        /// The reason, for the log.
        reason: FenceReason,
    },
    /// Propose to unfence the broker.
    Unfence {
        /// The broker.
        node_id: NodeId,
        /// The registration that is meant.
        broker_epoch: BrokerEpoch,
    },
    /// Connect to the broker's rpc address, and report with [`Input::Probed`].
    Probe {
        /// The broker.
        node_id: NodeId,
        /// The registration that is meant.
        broker_epoch: BrokerEpoch,
    },
    /// Propose `in_controlled_shutdown`: leaderships move away. Once that is applied, and reported
    /// with [`Input::Registered`], its heartbeats are answered with
    /// [`SessionHeartbeatResponse::shutdown_granted`].
    GrantShutdown {
        /// The broker.
        node_id: NodeId,
        /// The registration that is meant.
        broker_epoch: BrokerEpoch,
    },
}

/// The response to a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionHeartbeatResponse {
    /// Whether the broker is fenced.
    pub fenced: bool,
    /// Whether it may stop now, because every partition that can move has moved.
    pub shutdown_granted: bool,
    /// Whether the registration in the heartbeat is not the current one, so that the broker has to
    /// register again.
    pub unknown: bool,
}

#[cfg(test)]
mod tests;
