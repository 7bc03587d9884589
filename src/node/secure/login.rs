//! Passes the administrator's login to a node whose stored login is missing or outdated, such as a
//! pod that has a new volume and an outdated Kubernetes Secret.
//!
//! Sharing the password grants nothing new, because every node of the cluster can already change
//! that password. The asking node stores a password that it receives only if the password is still
//! valid.

use purlin_base::types::NodeId;
use purlin_metadata::Image;
use purlin_rpc::{Declined, Message, Payload, Peers, Reply, Request, Service};
use purlin_security::tls::Secret;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The number of requests that are sent without a back-off. After that, [`PasswordFetcher::query`]
/// sends a request only once in this many calls.
const EAGER_REQUESTS: usize = 16;

#[derive(Serialize, Deserialize)]
enum Call {
    Password(Reply<Option<String>>),
}

impl Message for Call {
    const SERVICE: Service = Service::Login;

    fn limit(&self) -> Duration {
        Duration::from_secs(2)
    }
}

/// Asks the other nodes in turn for the administrator's password.
pub(super) struct PasswordFetcher {
    peers: Peers,
    /// The requests that were sent since the last reset. It also selects the next node to ask.
    request_count: usize,
    /// The calls of `query`, including those that sent no request.
    calls: usize,
}

impl PasswordFetcher {
    pub(super) fn new(peers: Peers) -> Self {
        Self { peers, request_count: 0, calls: 0 }
    }

    /// The password that the next node has stored, if it responds with one.
    pub(super) async fn query(&mut self, image: &Image) -> Option<Secret> {
        self.calls += 1;
        (self.request_count < EAGER_REQUESTS || self.calls.is_multiple_of(EAGER_REQUESTS))
            .then_some(())?;
        let alive = image.brokers_alive().map(|other| other.id);
        let others: Vec<NodeId> = alive.filter(|id| *id != self.peers.node_id()).collect();
        let node = *others.get(self.request_count.checked_rem(others.len())?)?;
        self.request_count += 1;
        self.peers.call(node, Request::new(Call::Password)).await.ok()?.map(Secret::new)
    }

    /// Ends the back-off, so that the next query is sent at once.
    pub(super) fn reset(&mut self) {
        self.request_count = 0;
    }
}

/// Answers another node's request with the password that this node has stored, if any.
pub(super) fn respond(request: &Payload, password: Option<&Secret>) -> Result<Payload, Declined> {
    let Call::Password(reply) = request.decode()?;
    Ok(reply.with(&password.map(|password| password.expose().to_owned())))
}
