//! The state that all HTTP requests on a node share, and the shutdown of the HTTP port.
//!
//! A session is the Kafka client that the port keeps for one user at one address.

use crate::metrics::Metrics;
use crate::session::Sessions;
use crate::states::StateMap;
use crate::{Host, Memory};
use purlin_base::env::fair_semaphore::FairSemaphore;
use purlin_base::env::shutdown::{self, Shutdown, Trigger};
use purlin_base::env::spawn;
use purlin_base::metrics::Page;
use purlin_http_server::Responses;
use purlin_security::access::Policy;
use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::timeout;

/// How long a stopping node waits for requests in progress.
pub(crate) const DRAIN_MAX: Duration = Duration::from_secs(5);

/// How often idle sessions are closed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// The memory budget allows one session for each this many bytes.
const BUDGET_BYTES_PER_SESSION: u64 = 256 * 1024;
const SESSIONS_MAX: u64 = 16 * 1024;

/// The most listings, which are responses that grow with the cluster, that are built at once. One
/// caller may use all but two of these permits.
const LISTINGS_MAX: usize = 8;

/// The state that the HTTP requests of a node share. A node creates this state if it listens for
/// HTTP, or else when another node first forwards a request to it.
pub struct Port {
    /// The node that serves this port.
    host: Arc<dyn Host>,
    /// The node's authorisation settings.
    policy: Policy,
    /// The pools from which requests reserve memory for their bodies and for records in responses.
    memory: Arc<Memory>,
    /// The memory for responses without records. It is separate from `memory`, so that listings
    /// never hold up records.
    responses: Responses,
    /// Limits how many listings (responses that grow with the cluster) are built at once.
    listings: FairSemaphore,
    sessions: Sessions,
    /// The values that `state` returns, one for each type.
    states: StateMap,
    metrics: Arc<Metrics>,
    /// Begins the port's shutdown.
    trigger: Trigger,
    /// Tells tasks that `trigger` has begun the shutdown.
    shutdown: Shutdown,
    /// Each `StopDelay` holds a receiver of this channel, and `stop` waits until all are dropped.
    delays: watch::Sender<()>,
}

/// A stopping node waits a few seconds for this to be dropped.
#[derive(Debug)]
pub struct StopDelay {
    _held: watch::Receiver<()>,
}

impl Port {
    /// Creates the port, and starts the task that closes idle sessions on the current runtime.
    pub fn start(host: Arc<dyn Host>) -> Arc<Self> {
        let budget = host.config().memory_budget();
        let (trigger, shutdown) = shutdown::channel();
        let sessions_max = (budget.bytes() / BUDGET_BYTES_PER_SESSION).min(SESSIONS_MAX);
        let port = Arc::new(Self {
            policy: host.config().access_policy(),
            host,
            memory: Arc::new(Memory::new(budget)),
            responses: Responses::new(budget),
            listings: FairSemaphore::new(LISTINGS_MAX, LISTINGS_MAX - 2),
            sessions: Sessions::with_capacity(sessions_max as usize),
            states: StateMap::default(),
            metrics: Arc::default(),
            trigger,
            shutdown,
            delays: watch::Sender::new(()),
        });
        let sweeper_port = Arc::clone(&port);
        spawn::spawn("http sessions", async move {
            while timeout(SWEEP_INTERVAL, sweeper_port.stopping()).await.is_err() {
                sweeper_port.sessions.close_idle(Instant::now());
            }
        });
        port
    }

    pub fn host(&self) -> &dyn Host {
        &*self.host
    }

    pub fn memory(&self) -> &Arc<Memory> {
        &self.memory
    }

    /// Reserves memory for the responses that have no records.
    pub fn responses(&self) -> &Responses {
        &self.responses
    }

    pub(crate) fn listings(&self) -> &FairSemaphore {
        &self.listings
    }

    /// The one value of type `T` that all requests share, which is created on first use.
    pub fn state<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        self.states.get()
    }

    pub(crate) fn policy(&self) -> &Policy {
        &self.policy
    }

    pub(crate) fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    pub(crate) fn metrics(&self) -> &Arc<Metrics> {
        &self.metrics
    }

    pub(crate) fn shutdown(&self) -> Shutdown {
        self.shutdown.clone()
    }

    pub fn is_stopping(&self) -> bool {
        self.shutdown.has_begun()
    }

    /// Resolves when the node begins to stop. Its Kafka service still works then.
    pub async fn stopping(&self) {
        self.shutdown().wait().await;
    }

    /// Returns a guard for which `stop` waits, for at most `DRAIN_MAX`.
    pub fn delay_stop(&self) -> StopDelay {
        StopDelay { _held: self.delays.subscribe() }
    }

    /// Closes the port, ends waits and streams, and lets other requests finish.
    pub async fn stop(&self) {
        self.trigger.begin();
        let _ = timeout(DRAIN_MAX, self.delays.closed()).await;
        self.sessions.close_all();
        self.states.clear();
    }

    /// When a client was last refused because the port was at its connection limit.
    pub fn last_refusal(&self) -> Option<Instant> {
        self.metrics.last_refusal()
    }

    pub fn export_metrics(&self, out: &mut Page) {
        let help = "Pairs of user and address for which the HTTP port holds a client.";
        out.gauge("purlin_http_sessions", help, self.sessions.count());
        self.metrics.export(out);
        let rows = self.memory.refusals().map(|(pool, count)| ([pool.name.to_owned()], count));
        let help = "Waits of HTTP requests for memory that ran out of time.";
        out.counters("purlin_http_memory_refusals", help, ["pool"], rows);
    }
}
