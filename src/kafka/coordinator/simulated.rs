//! Runs the coordinators without a metadata quorum or sockets, for the deterministic simulation.

use super::runtime::Local;
use super::source::Source;
use super::topics::change;
use super::transactions::Network;
use super::{Coordinators, Settings};
use purlin_base::env::clock::Clock;
use purlin_base::env::sync::Mutex;
use purlin_base::types::NodeId;
use purlin_metadata::{Delta, Image};
use purlin_replication::partition::Table;
use purlin_rpc::Payload;
use purlin_settings::config::BrokerConfig;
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
pub struct Surroundings {
    pub(super) node_id: NodeId,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    image: Arc<Image>,
    has_lease: bool,
    /// The simulation takes them after each step.
    calls: Vec<PeerCall>,
}

impl Surroundings {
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

    pub fn take_calls(&self) -> Vec<PeerCall> {
        std::mem::take(&mut self.state.lock().calls)
    }

    pub(super) async fn call(&self, to: NodeId, request: Payload) -> Option<Payload> {
        let (reply, response) = oneshot::channel();
        self.state.lock().calls.push(PeerCall { to, request, reply });
        response.await.ok()
    }
}

impl Coordinators {
    /// Coordinators that [`Self::follow`] keeps current, in place of [`Self::oversee`].
    pub fn simulated(
        surroundings: &Arc<Surroundings>,
        partitions: Arc<Table>,
        clock: Arc<dyn Clock>,
        config: &BrokerConfig,
    ) -> Arc<Self> {
        let metadata = Source::Simulated(Arc::clone(surroundings));
        let local = Local { node_id: surroundings.node_id, metadata, partitions, clock };
        let network = Network::Simulated(Arc::clone(surroundings));
        Self::assemble(local, Settings::of(config), config, Some(network))
    }

    /// One round of [`Self::oversee`].
    pub fn follow(&self, image: &Image, delta: &Delta) {
        if let Some(change) = change(image, delta) {
            self.groups.all().iter().for_each(|shard| shard.topics_changed(&change));
            self.shares.runtime.all().iter().for_each(|shard| shard.topics_changed(&change));
        }
        self.groups.follow_leaderships();
        self.shares.runtime.follow_leaderships();
        self.transactions.runtime.follow_leaderships();
    }
}
