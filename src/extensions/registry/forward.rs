//! Forwards a schema registry request to the leader of `__purlin_schemas`, and retries it through a
//! failover.

use crate::body::timed_out;
use crate::call::{Call, ForwardResponse};
use crate::leader::execute;
use crate::limits::{CALLS_MAX, REQUEST_MS_MAX, RETRY_MS};
use crate::route::CallKind;
use crate::state::{Error, Schemas, View, code};
use crate::work::WorkerPools;
use purlin_base::env::fair_semaphore::FairSemaphore;
use purlin_base::env::spawn;
use purlin_base::types::{NodeId, PartitionIndex};
use purlin_broker::handles::Handles;
use purlin_coordinator::SCHEMAS_TOPIC;
use purlin_rpc::{Declined, Message, Payload, Reply, Service};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// The longest wait for this node's metadata to catch up, while it lacks the registry's topic.
const CATCH_UP_MS_MAX: u64 = 2_000;

/// A registry call as it is sent to the leader, with the type of its reply.
#[derive(Serialize, Deserialize)]
struct ForwardedCall<C>(C, Reply<Result<ForwardResponse, Error>>);

impl Message for ForwardedCall<&Call> {
    const SERVICE: Service = Service::Registry;

    fn limit(&self) -> Duration {
        Duration::from_millis(REQUEST_MS_MAX)
    }
}

fn no_leader(cause: impl std::fmt::Display) -> Error {
    let message = format!("The registry is unavailable: {cause}; see `purlin cluster health`.");
    Error::new(code::NO_LEADER, message)
}

/// Limits the calls in flight, separately for clients' reads, lookups and writes. A lookup is a
/// read for the validation of a produced batch.
#[derive(Debug)]
struct CallLimits([FairSemaphore; 3]);

impl Default for CallLimits {
    fn default() -> Self {
        Self(std::array::from_fn(|_| FairSemaphore::new(CALLS_MAX, CALLS_MAX / 4 * 3)))
    }
}

/// Sends a node's calls to the registry's leader, which may be the node itself.
#[derive(Debug)]
pub(super) struct Forwarder {
    /// What the node's services share, such as the metadata and the connections to peers.
    host: Arc<Handles>,
    /// The registry's topic and the state that is built from it.
    schemas: Arc<Schemas>,
    /// Bounds the registry's slow work on this node.
    work: Arc<WorkerPools>,
    /// The permits for calls in flight.
    slots: CallLimits,
}

impl Forwarder {
    pub(super) fn new(host: Arc<Handles>, schemas: Arc<Schemas>, work: Arc<WorkerPools>) -> Self {
        Self { host, schemas, work, slots: CallLimits::default() }
    }

    pub(super) fn has_topic(&self) -> bool {
        self.host.metadata.image().topic_by_name(SCHEMAS_TOPIC).is_some()
    }

    /// Runs a call on the leader.
    pub(super) async fn on_leader(
        &self,
        call: Call,
        call_kind: CallKind,
        deadline: Instant,
    ) -> Result<ForwardResponse, Error> {
        let pause = Duration::from_millis(RETRY_MS);
        loop {
            let attempt = timeout_at(deadline, self.attempt(&call, call_kind, deadline)).await;
            let error = match attempt.map_err(|_| timed_out())? {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            let is_repeatable = match error.code {
                code::NO_LEADER => true,
                code::STORE | code::FORWARDING => call_kind != CallKind::Deletion,
                _ => false,
            };
            if !is_repeatable || Instant::now() + 2 * pause >= deadline {
                return Err(error);
            }
            sleep(pause).await;
        }
    }

    async fn attempt(
        &self,
        call: &Call,
        call_kind: CallKind,
        deadline: Instant,
    ) -> Result<ForwardResponse, Error> {
        let slots = match call_kind {
            CallKind::Read => &self.slots.0[0],
            CallKind::Lookup => &self.slots.0[1],
            CallKind::Write | CallKind::Deletion => &self.slots.0[2],
        };
        let slot = slots.take(call.user()).await;
        if !self.has_topic() {
            self.catch_up().await?;
        }
        if !self.has_topic() {
            if matches!(call_kind, CallKind::Read | CallKind::Lookup) {
                return execute(&self.host, &self.work, &View::EMPTY, call, deadline).await;
            }
            self.schemas.ensure_topic().await.map_err(no_leader)?;
        }
        let leader = self.leader().ok_or_else(|| no_leader("its topic has no leader"))?;
        if leader == self.host.node {
            return execute(&self.host, &self.work, &self.schemas.view().await?, call, deadline)
                .await;
        }
        let request = purlin_rpc::Request::new(|reply| ForwardedCall(call, reply)).holding(slot);
        let wait = deadline.saturating_duration_since(Instant::now());
        let sending = self.host.peers.call(leader, request.within(wait));
        // The call is abandoned once the metadata names another leader, because a leader that hangs
        // is replaced long before the call's deadline.
        let replaced = async {
            while self.leader() == Some(leader) {
                sleep(Duration::from_millis(RETRY_MS)).await;
            }
        };
        let unknown = |cause: &dyn std::fmt::Display| {
            Error::new(code::FORWARDING, format!("The call to node {leader} failed: {cause}."))
        };
        let response = tokio::select! {
            response = sending => response,
            () = replaced => return Err(unknown(&"it lost the registry's leadership")),
        };
        match response {
            Ok(result) => result,
            Err(error) if error.is_certainly_not_done() => Err(no_leader(error)),
            Err(error) => Err(unknown(&error)),
        }
    }

    pub(super) fn leader(&self) -> Option<NodeId> {
        self.host
            .metadata
            .image()
            .topic_by_name(SCHEMAS_TOPIC)?
            .partition(PartitionIndex(0))?
            .leader
    }

    /// Waits until this node's metadata is current. Another node may just have created the
    /// registry's topic and given a client a schema id, which this node must then find.
    pub(super) async fn catch_up(&self) -> Result<(), Error> {
        self.host.catch_up(Duration::from_millis(CATCH_UP_MS_MAX)).await.map_err(no_leader)
    }

    /// Serves another node's call.
    pub(super) async fn serve_peer(self: &Arc<Self>, call: Payload) -> Result<Payload, Declined> {
        let this = Arc::clone(self);
        let ForwardedCall::<Call>(call, reply) = call.decode()?;
        let call = call.received();
        let serving = spawn::run_on(self.host.peers.data(), "registry call", async move {
            let deadline = Instant::now() + Duration::from_millis(REQUEST_MS_MAX);
            let work = async {
                execute(&this.host, &this.work, &this.schemas.view().await?, &call, deadline).await
            };
            timeout_at(deadline, work).await.unwrap_or_else(|_| Err(timed_out()))
        });
        // If the task is cancelled, the reply is this error. `Declined` would tell the sender that
        // the call had no effect, which is not known.
        let stopped = Error::new(code::FORWARDING, "The registry's leader is stopping.");
        Ok(reply.with(&serving.await.unwrap_or(Err(stopped))))
    }
}
