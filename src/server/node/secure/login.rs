//! Passes the administrator's login to a node that has none, such as a pod with a new volume whose
//! Secret is stale. The calls need `Feature::SharedLogin`.
//!
//! Every member can already set that password. The node that asks stores only one that still works.

use crate::rpc::{Declined, Payload};
use crate::rpc::{Message, Peers, Reply, Request, Service};
use crate::security::tls::Secret;
use crate::types::NodeId;
use serde::{Deserialize, Serialize};
use std::time::Duration;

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

/// The password that another node has stored, if it responds with one.
pub(super) async fn ask(peers: &Peers, node: NodeId) -> Option<Secret> {
    peers.call(node, Request::new(Call::Password)).await.ok()?.map(Secret::new)
}

pub(super) fn respond(request: &Payload, password: Option<&Secret>) -> Result<Payload, Declined> {
    let Call::Password(reply) = request.decode()?;
    Ok(reply.with(&password.map(|password| password.expose().to_owned())))
}
