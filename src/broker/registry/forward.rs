//! Takes a call to the leader of `__purlin_schemas`, and retries it through a failover.

use super::Registry;
use super::access::Caller;
use super::route::Needs;
use super::validation::{Found, Lookup};
use crate::coordinator::SCHEMAS_TOPIC;
use crate::coordinator::schemas::{Error, View, code};
use crate::env::spawn;
use crate::env::turns::Turns;
use crate::limits::registry::{CALLS_MAX, CATCH_UP_MS_MAX, REQUEST_MS_MAX, RETRY_MS};
use crate::rpc::{Declined, Payload, Pool};
use crate::types::registry::Request;
use crate::types::version::Feature;
use crate::types::{NodeId, PartitionIndex};
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

use tokio::time::{Instant, sleep, timeout, timeout_at};

/// A call to the leader, whose response is `Result<Answer, Error>`. Variants are only ever appended.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Call {
    Api { caller: Caller, request: Request },
    Lookup(Lookup),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Answer {
    Body(String),
    Found(Found),
}

impl Answer {
    pub(super) fn into_body(self) -> Result<String, Error> {
        let Self::Body(body) = self else { return Err(out_of_kind()) };
        Ok(body)
    }

    pub(super) fn into_found(self) -> Result<Found, Error> {
        let Self::Found(found) = self else { return Err(out_of_kind()) };
        Ok(found)
    }
}

fn out_of_kind() -> Error {
    Error::new(code::FORWARDING, "The registry's leader answered another call.")
}

pub(super) fn timed_out() -> Error {
    Error::new(code::TIMEOUT, "The registry did not answer in time; see `purlin cluster health`.")
}

fn no_leader(cause: impl std::fmt::Display) -> Error {
    let message = format!("The registry is unavailable: {cause}; see `purlin cluster health`.");
    Error::new(code::NO_LEADER, message)
}

/// The route to other nodes, and this node's runtimes.
#[derive(Debug)]
pub struct Peers {
    pool: Pool,
    control: Handle,
    data: Handle,
    /// For reads, lookups and writes.
    slots: [Turns; 3],
}

async fn run_on<T: Send + 'static>(
    runtime: &Handle,
    work: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let task = {
        let _inside = runtime.enter();
        spawn::spawn("registry call", work)
    };
    task.await.ok().flatten()
}

impl Peers {
    pub fn new(pool: Pool, control: Handle, data: Handle) -> Self {
        let slots = std::array::from_fn(|_| Turns::new(CALLS_MAX, CALLS_MAX / 4 * 3));
        Self { pool, control, data, slots }
    }

    pub(super) fn node(&self) -> NodeId {
        self.pool.own().node_id
    }
}

impl Registry {
    /// Runs a call on the leader.
    pub(super) async fn on_leader(
        &self,
        call: Call,
        needs: Needs,
        deadline: Instant,
    ) -> Result<Answer, Error> {
        let pause = Duration::from_millis(RETRY_MS);
        loop {
            let attempt = timeout_at(deadline, self.attempt(&call, needs, deadline)).await;
            let error = match attempt.map_err(|_| timed_out())? {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            let is_repeatable = match error.code {
                code::NO_LEADER => true,
                code::STORE | code::FORWARDING => needs != Needs::Deletion,
                _ => false,
            };
            if !is_repeatable || Instant::now() + 2 * pause >= deadline {
                return Err(error);
            }
            sleep(pause).await;
        }
    }

    async fn attempt(&self, call: &Call, needs: Needs, deadline: Instant) -> Result<Answer, Error> {
        let slots = match needs {
            Needs::Read => &self.peers.slots[0],
            Needs::Lookup => &self.peers.slots[1],
            Needs::Write | Needs::Deletion => &self.peers.slots[2],
        };
        let slot =
            slots.take(if let Call::Api { caller, .. } = call { caller.user() } else { "" }).await;
        if !self.has_topic() {
            self.catch_up().await?;
        }
        if !self.has_topic() {
            if matches!(needs, Needs::Read | Needs::Lookup) {
                return self.execute(&View::EMPTY, call, deadline).await;
            }
            let version = self.metadata.image().state().metadata_version();
            let enabled = version.require(Feature::Schemas, "the schema registry");
            enabled.map_err(|message| Error::new(code::NOT_PERMITTED, message))?;
            self.schemas.ensure_topic().await.map_err(no_leader)?;
        }
        let leader = self.leader().ok_or_else(|| no_leader("its topic has no leader"))?;
        if leader == self.node {
            return self.execute(&self.schemas.view().await?, call, deadline).await;
        }
        let peer = {
            let image = self.metadata.image();
            let broker = image.broker(leader).ok_or_else(|| no_leader("its leader is unknown"))?;
            self.peers.pool.control(leader, &broker.rpc)
        };
        let payload = Payload::encode(call);
        let wait = deadline.saturating_duration_since(Instant::now());
        // The call may open the connection, which heartbeats share and a hung disk must not block.
        let sending = run_on(&self.peers.control, async move {
            let _slot = slot;
            peer.registry(payload, wait).await
        });
        // A leader that hangs is replaced long before the call's deadline.
        let replaced = async {
            while self.leader() == Some(leader) {
                sleep(Duration::from_millis(RETRY_MS)).await;
            }
        };
        let unknown = |cause: &dyn std::fmt::Display| {
            Error::new(code::FORWARDING, format!("The call to node {leader} failed: {cause}."))
        };
        let response = tokio::select! {
            response = sending => response.ok_or_else(|| unknown(&"this node is stopping"))?,
            () = replaced => return Err(unknown(&"it lost the registry's leadership")),
        };
        match response {
            Ok(payload) => payload.decode().map_err(|error| unknown(&error))?,
            Err(error) if error.is_certainly_not_done() => Err(no_leader(error)),
            Err(error) => Err(unknown(&error)),
        }
    }

    pub(super) fn leader(&self) -> Option<NodeId> {
        self.metadata.image().topic_by_name(SCHEMAS_TOPIC)?.partition(PartitionIndex(0))?.leader
    }

    /// Another node may just have created the topic, and returned an id.
    pub(super) async fn catch_up(&self) -> Result<(), Error> {
        let wait = Duration::from_millis(CATCH_UP_MS_MAX);
        let committed = match timeout(wait, self.metadata.quorum()).await {
            Ok(quorum) => quorum.map_err(no_leader)?.high_watermark,
            Err(_) => return Err(no_leader("the controller does not respond")),
        };
        match self.metadata.wait_beyond(committed.saturating_sub(1), wait).await {
            true => Ok(()),
            false => Err(no_leader("this node's metadata lags")),
        }
    }

    /// Serves another node's call.
    pub fn serve_peer(self: &Arc<Self>, call: Payload) -> BoxFuture<'_, Result<Payload, Declined>> {
        Box::pin(self.serve_peer_unboxed(call))
    }

    async fn serve_peer_unboxed(self: &Arc<Self>, call: Payload) -> Result<Payload, Declined> {
        let this = Arc::clone(self);
        let serving = run_on(&self.peers.data, async move {
            let call: Call = call.decode()?;
            let deadline = Instant::now() + Duration::from_millis(REQUEST_MS_MAX);
            let work = async { this.execute(&this.schemas.view().await?, &call, deadline).await };
            let result = timeout_at(deadline, work).await.unwrap_or_else(|_| Err(timed_out()));
            Ok::<_, Declined>(Payload::encode(&result))
        });
        // Declining would claim that nothing was done.
        let stopped = Error::new(code::FORWARDING, "The registry's leader is stopping.");
        serving.await.unwrap_or_else(|| Ok(Payload::encode(&Err::<Answer, _>(stopped))))
    }
}
