//! What the deterministic simulation puts in place of the metadata quorum and the network.

use purlin_base::env::sync::Mutex;
use purlin_base::types::NodeId;
use purlin_metadata::Image;
use purlin_rpc::Payload;
use std::sync::Arc;
use tokio::sync::oneshot;

/// A transaction call to another node. Dropping `reply` makes its outcome indeterminate.
#[derive(Debug)]
pub struct PeerCall {
    /// The node that is called.
    pub to: NodeId,
    /// The encoded request.
    pub request: Payload,
    /// Takes the encoded response.
    pub reply: oneshot::Sender<Payload>,
}

/// The metadata, lease and network of one simulated process.
#[derive(Debug)]
pub struct SimulatedEnvironment {
    pub(crate) node_id: NodeId,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The cluster metadata that the process currently sees.
    image: Arc<Image>,
    /// Whether the node is sure that the controller has not fenced it.
    has_lease: bool,
    /// The outgoing calls, which the simulation takes after each step.
    calls: Vec<PeerCall>,
}

impl SimulatedEnvironment {
    pub fn new(node_id: NodeId, image: Arc<Image>) -> Arc<Self> {
        let state = Mutex::new(State { image, has_lease: false, calls: Vec::new() });
        Arc::new(Self { node_id, state })
    }

    pub fn image(&self) -> Arc<Image> {
        Arc::clone(&self.state.lock().image)
    }

    pub fn set_image(&self, image: Arc<Image>) {
        self.state.lock().image = image;
    }

    pub fn has_lease(&self) -> bool {
        self.state.lock().has_lease
    }

    pub fn set_lease(&self, has_lease: bool) {
        self.state.lock().has_lease = has_lease;
    }

    /// Removes and returns the calls to other nodes that were made since the last take.
    pub fn take_calls(&self) -> Vec<PeerCall> {
        std::mem::take(&mut self.state.lock().calls)
    }

    /// Queues a call for the simulation to deliver. Returns `None` if its outcome is unknown.
    pub(crate) async fn call(&self, to: NodeId, request: Payload) -> Option<Payload> {
        let (reply, response) = oneshot::channel();
        self.state.lock().calls.push(PeerCall { to, request, reply });
        response.await.ok()
    }
}
