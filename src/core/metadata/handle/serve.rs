//! Responds to the Raft and control calls of other nodes.
//!
//! Control calls are the requests to the metadata layer that are not part of Raft itself. One of
//! them is *admission*, by which a new process joins the cluster and gets a node id.

use super::Handle;
use crate::controller::{ControlCall, ControlResponse};
use crate::{Error, RaftCall, raft, wire};
use futures::future::BoxFuture;
use purlin_base::types::NodeId;
use purlin_rpc::{Caller, ControlHandler, Declined, Payload, RaftHandler};

impl Handle {
    /// Records the address that a calling node gave in its handshake.
    pub(crate) fn note_address(&self, caller: &Caller) {
        if let Some(node) = caller.node {
            self.note_node_address(node, &caller.rpc);
        }
    }

    /// Remembers `address` as another one at which to try `node`, in case its address in the
    /// metadata is out of date.
    pub fn note_node_address(&self, node: NodeId, address: &str) {
        if node.0 >= 0 {
            self.0.contacts.note_address(raft::raft_id(node), address);
        }
    }

    /// Responds to a Raft call of another member. An error means that nothing was done.
    ///
    /// # Errors
    /// The call was declined, and had no effect.
    pub async fn serve_raft(&self, call: RaftCall) -> Result<Payload, Declined> {
        self.0.raft_service.serve(call).await
    }

    /// As [`Self::serve_raft`], compiled in this crate instead of the caller's.
    fn serve_raft_boxed(&self, call: RaftCall) -> BoxFuture<'_, Result<Payload, Declined>> {
        Box::pin(self.serve_raft(call))
    }

    /// Responds to another node's control call.
    ///
    /// # Errors
    /// The call was declined, and had no effect.
    pub async fn serve_control(&self, call: &Payload) -> Result<Payload, Declined> {
        let call: ControlCall = wire::unpack(call)?;
        // A node that is migrating its metadata serves only `History` calls, which voters need to
        // compare their logs in an election.
        if self.0.proposer.is_paused() && !matches!(call, ControlCall::History(_)) {
            return Err(Declined("this node is migrating its metadata".to_owned()));
        }
        Ok(wire::pack(&self.0.control_service.respond(call).await))
    }

    /// As [`Self::serve_control`], compiled in this crate instead of the caller's.
    pub fn serve_control_boxed<'a>(
        &'a self,
        call: &'a Payload,
    ) -> BoxFuture<'a, Result<Payload, Declined>> {
        Box::pin(self.serve_control(call))
    }

    /// Responds to the admission call of a process that has no id yet: any member asks the
    /// controller on its behalf. Nothing else can be asked for in this way.
    ///
    /// # Errors
    /// The call was declined, and had no effect.
    pub async fn serve_admission(&self, call: &Payload) -> Result<Payload, Declined> {
        let call: ControlCall = wire::unpack(call)?;
        let ControlCall::Admit(admission) = call else {
            return Err(Declined("only admission can be asked for without an id".to_owned()));
        };
        // The joining node is told to retry while this node migrates its metadata, or while the
        // cluster's first node has not admitted itself, since the joiner could take that node's id.
        if self.0.proposer.is_paused() || self.image().state().nodes().next().is_none() {
            let no_controller =
                Error::NotController { here: self.0.proposer.node_id, controller: None };
            return Ok(wire::pack(&ControlResponse::failed(&no_controller)));
        }
        let response = match self.admit(admission).await {
            Ok(outcome) => ControlResponse::Admitted(outcome),
            Err(error) => ControlResponse::failed(&error),
        };
        Ok(wire::pack(&response))
    }
}

impl RaftHandler for Handle {
    async fn append_entries(&self, caller: Caller, request: Payload) -> Result<Payload, Declined> {
        self.note_address(&caller);
        self.serve_raft_boxed(RaftCall::Append(request)).await
    }

    async fn vote(&self, caller: Caller, request: Payload) -> Result<Payload, Declined> {
        self.note_address(&caller);
        self.serve_raft_boxed(RaftCall::Vote(request)).await
    }

    async fn install_snapshot(&self, _: Caller, request: Payload) -> Result<Payload, Declined> {
        self.serve_raft_boxed(RaftCall::Snapshot(request)).await
    }
}

impl ControlHandler for Handle {
    async fn control(&self, caller: Caller, request: Payload) -> Result<Payload, Declined> {
        self.note_address(&caller);
        self.serve_control(&request).await
    }

    async fn admit(&self, _: Caller, request: Payload) -> Result<Payload, Declined> {
        self.serve_admission(&request).await
    }

    fn refuses(&self, node: NodeId) -> Option<String> {
        let image = self.image();
        let removed = image.state().node(node).is_some_and(|known| known.removed);
        removed.then(|| {
            format!(
                "node {node} was removed from the cluster; empty its data directory and join again \
                 to get a new id"
            )
        })
    }
}

impl purlin_rpc::Addresses for Handle {
    fn rpc_address(&self, node: purlin_base::types::NodeId) -> Option<String> {
        self.image().broker(node).map(|broker| broker.rpc.clone())
    }
}
