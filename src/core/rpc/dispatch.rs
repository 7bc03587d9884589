//! Passes each rpc call that arrives from another node to its handler.
//!
//! Invariant: a process without a node id can make only two control calls: `identify`, which asks
//! which node this is, and `admit`, which asks to join the cluster.

use super::connect::relay::Relay;
use super::handlers::Declined;
use super::service::{Call, CallResponse, Cluster, Raft, Replica};
use super::{Caller, ControlHandler, Identity, Payload, RaftHandler, ReplicaHandler, replica};
use std::sync::Arc;
use tarpc::context::Context;

/// Hands the calls of one connection to a handler.
#[derive(Debug)]
pub(super) struct Calls<H> {
    pub(super) handler: Arc<H>,
    pub(super) caller: Caller,
    /// This node's identity, which is the response to `identify`.
    pub(super) local: Arc<Identity>,
    /// Issues one-time tickets. A caller presents such a ticket to have this node relay a
    /// connection.
    pub(super) relay: Arc<Relay>,
}

impl<H> Clone for Calls<H> {
    fn clone(&self) -> Self {
        Self {
            handler: Arc::clone(&self.handler),
            caller: self.caller.clone(),
            local: Arc::clone(&self.local),
            relay: Arc::clone(&self.relay),
        }
    }
}

impl<H> Calls<H> {
    /// Fails unless the caller has a node id, which makes it a member of the cluster.
    fn check_member(&self) -> Result<(), Declined> {
        let refusal = || Declined("a process without a node id may only ask for one".to_owned());
        self.caller.node.map(drop).ok_or_else(refusal)
    }
}

// The traits `Cluster`, `Raft` and `Replica` define the rpc services, with one method per call.
impl<C: ControlHandler> Cluster for Calls<C> {
    async fn identify(self, _: Context, _: Call) -> CallResponse {
        Ok(Payload::encode(&*self.local))
    }

    async fn control(self, _: Context, call: Call) -> CallResponse {
        self.check_member()?;
        self.handler.control(self.caller, call.payload).await
    }

    async fn admit(self, _: Context, call: Call) -> CallResponse {
        self.handler.admit(self.caller, call.payload).await
    }

    async fn transaction(self, _: Context, call: Call) -> CallResponse {
        self.check_member()?;
        self.handler.transaction(self.caller, call.payload).await
    }

    async fn cluster_copy(self, _: Context, call: Call) -> CallResponse {
        self.check_member()?;
        self.handler.cluster_copy(self.caller, call.payload).await
    }

    async fn lag(self, _: Context, call: Call) -> CallResponse {
        self.check_member()?;
        self.handler.lag(self.caller, call.payload).await
    }

    async fn login(self, _: Context, call: Call) -> CallResponse {
        self.check_member()?;
        self.handler.login(self.caller, call.payload).await
    }

    async fn bucket(self, _: Context, call: Call) -> CallResponse {
        self.check_member()?;
        self.handler.bucket(self.caller, call.payload).await
    }

    async fn registry(self, _: Context, call: Call) -> CallResponse {
        self.check_member()?;
        self.handler.registry(self.caller, call.payload).await
    }

    async fn clock(self, _: Context, _: Call) -> CallResponse {
        self.check_member()?;
        let time = self.handler.wall_clock();
        Ok(Payload::encode(&time.ok_or_else(|| Declined("this node shows no clock".to_owned()))?))
    }

    async fn audit(self, _: Context, call: Call) -> CallResponse {
        self.check_member()?;
        self.handler.audit(self.caller, call.payload).await
    }

    async fn delivery(self, _: Context, call: Call) -> CallResponse {
        self.check_member()?;
        self.handler.delivery(self.caller, call.payload).await
    }

    async fn ping(self, _: Context, call: Call) -> CallResponse {
        self.check_member()?;
        self.handler.ping(self.caller, call.payload)
    }

    async fn ticket(self, _: Context, call: Call) -> CallResponse {
        self.check_member()?;
        Ok(Payload::encode(&self.relay.issue(call.payload.decode()?)?))
    }
}

impl<R: RaftHandler> Raft for Calls<R> {
    async fn append_entries(self, _: Context, call: Call) -> CallResponse {
        self.handler.append_entries(self.caller, call.payload).await
    }

    async fn vote(self, _: Context, call: Call) -> CallResponse {
        self.handler.vote(self.caller, call.payload).await
    }

    async fn install_snapshot(self, _: Context, call: Call) -> CallResponse {
        self.handler.install_snapshot(self.caller, call.payload).await
    }
}

impl<P: ReplicaHandler> Replica for Calls<P> {
    async fn fetch(self, _: Context, call: Call) -> CallResponse {
        let request = replica::FetchRequest::decode(&call.payload)?;
        Ok(self.handler.fetch(self.caller, request).await.encode())
    }

    async fn report(self, _: Context, call: Call) -> CallResponse {
        let report = replica::Report::decode(&call.payload)?;
        Ok(Payload::encode(&self.handler.report(self.caller, report).await))
    }

    async fn read_range(self, _: Context, call: Call) -> CallResponse {
        let read = self.handler.read_range(self.caller, call.payload.decode()?).await;
        let batches = read.map_err(|error| Declined(error.to_string()))?;
        Ok(Payload::encode(&()).with_raw(vec![batches]))
    }
}
