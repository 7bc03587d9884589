//! Typed rpc calls, by which a feature such as audits or transactions talks to its counterpart
//! on another node.
//!
//! A feature declares its calls as an enum. Each variant has a [`Reply`] field, which takes no
//! bytes on the wire, and ties the caller and the handler to one type of response.

use super::{Declined, Delegate, DelegatedProtocol, Error, Payload, Pool, Service};
use futures::future::BoxFuture;
use purlin_base::env::spawn;
use purlin_base::types::NodeId;
use purlin_security::access::Session;
use purlin_security::tls::Pipe;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::marker::PhantomData;
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fmt, io};
use tokio::runtime::Handle;
use tokio::time::timeout;

/// The enum of one service's calls. New variants must go at the end, because nodes of other
/// versions decode them.
pub trait Message: Serialize {
    /// The service whose handler receives these calls.
    const SERVICE: Service;

    /// How long the caller waits for the response.
    fn limit(&self) -> Duration;
}

/// A marker in a call that fixes the type of its response. The handler responds through it.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Reply<T>(PhantomData<fn(T) -> T>);

impl<T: Serialize> Reply<T> {
    /// Encodes `response` as the payload that the handler returns.
    pub fn with(self, response: &T) -> Payload {
        Payload::encode(response)
    }
}

impl<T> fmt::Debug for Reply<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reply")
    }
}

/// An encoded call whose response is a `T`.
pub struct Request<T> {
    service: Service,
    payload: Payload,
    /// How long the caller waits for the response.
    limit: Duration,
    /// A guard, such as a permit of a concurrency limit, that is dropped when the call ends.
    slot: Option<Box<dyn Send + Sync>>,
    response: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> Request<T> {
    /// Encodes the call that `message` builds around the `Reply` marker.
    pub fn new<M: Message>(message: impl FnOnce(Reply<T>) -> M) -> Self {
        let message = message(Reply(PhantomData));
        let payload = Payload::encode(&message);
        let limit = message.limit();
        Self { service: M::SERVICE, payload, limit, slot: None, response: PhantomData }
    }

    /// Lowers the timeout to `limit`, unless that of the message is already shorter.
    #[must_use]
    pub fn within(self, limit: Duration) -> Self {
        Self { limit: limit.min(self.limit), ..self }
    }

    /// Keeps `slot`, a guard such as a permit of a concurrency limit, alive while the call is in
    /// flight, even if its caller has stopped waiting.
    #[must_use]
    pub fn holding(self, slot: impl Send + Sync + 'static) -> Self {
        Self { slot: Some(Box::new(slot)), ..self }
    }

    /// Hands the call to a handler in this process.
    pub async fn call_local_handler<F>(self, handler: impl FnOnce(Payload) -> F) -> Option<T>
    where
        F: Future<Output = Option<Payload>>,
    {
        handler(self.payload).await?.decode().ok()
    }
}

/// Looks up the rpc address that a node has registered with the cluster.
pub trait Addresses: fmt::Debug + Send + Sync {
    fn rpc_address(&self, node: NodeId) -> Option<String>;
}

/// The connections to other nodes, and the node's two runtimes.
#[derive(Debug, Clone)]
pub struct Peers {
    pool: Pool,
    addresses: Arc<dyn Addresses>,
    control: Handle,
    data: Handle,
}

impl Peers {
    pub fn new(pool: Pool, addresses: Arc<dyn Addresses>, control: Handle, data: Handle) -> Self {
        Self { pool, addresses, control, data }
    }

    pub fn node_id(&self) -> NodeId {
        self.pool.own().node_id
    }

    /// The runtime of Raft, heartbeats and connections, which a hung disk must not block.
    pub fn control(&self) -> &Handle {
        &self.control
    }

    /// The runtime for work that takes partition locks.
    pub fn data(&self) -> &Handle {
        &self.data
    }

    /// Calls another node at its registered address. Fails if the node is not registered.
    pub async fn call<T: DeserializeOwned>(
        &self,
        node: NodeId,
        request: Request<T>,
    ) -> Result<T, Error> {
        let Request { service, payload, limit, slot, .. } = request;
        self.exchange(node, (service, payload, limit), slot).await?.decode()
    }

    /// Sends an encoded call and returns the encoded response. `slot` is a guard that is kept until
    /// the call ends.
    async fn exchange(
        &self,
        node: NodeId,
        (service, payload, limit): (Service, Payload, Duration),
        slot: Option<Box<dyn Send + Sync>>,
    ) -> Result<Payload, Error> {
        let Some(address) = self.addresses.rpc_address(node) else {
            let reason = "it is not registered".to_owned();
            return Err(Error::Unreachable { address: format!("node {node}"), reason });
        };
        let peer = self.pool.control(node, &address);
        // The call runs on the control runtime, because it may open the control connection to the
        // node. Heartbeats use that connection too, so it must not live on a runtime that a hung
        // disk can block.
        let response = spawn::run_on(&self.control, "peer call", async move {
            let _slot = slot;
            peer.service(service, payload, limit).await
        });
        response.await.unwrap_or_else(|| {
            let reason = "this node is stopping".to_owned();
            Err(Error::Unknown { address, reason })
        })
    }

    /// Makes `delegate` serve the connections that are opened to this node with [`Self::open_as`].
    /// They may come from any node, including this one.
    pub fn set_delegate(&self, delegate: Weak<dyn Delegate>) {
        self.pool.tunnels.delegate.get_or_init(|| delegate);
    }

    /// Opens a connection to `node`, which may be this one. That node serves it as if `caller` had
    /// connected.
    pub fn open_as<'a>(
        &'a self,
        node: NodeId,
        protocol: DelegatedProtocol,
        caller: &'a Session,
    ) -> BoxFuture<'a, io::Result<Pipe>> {
        Box::pin(async move {
            if node == self.node_id() {
                let (near, far) = Pipe::pair();
                self.pool.tunnels.accept(protocol, caller.clone(), far);
                return Ok(near);
            }
            let address = self.addresses.rpc_address(node);
            let address = address.ok_or_else(|| io::Error::other("it is not registered"))?;
            let dial_context = self.pool.dial_context();
            let opened =
                self.pool.tunnels.open(dial_context, (node, address), &self.data, protocol, caller);
            opened.await.map_err(io::Error::other)
        })
    }

    /// Runs a handler away from the threads that serve Raft, for at most `limit`.
    pub async fn serve(
        &self,
        limit: Duration,
        handler: impl Future<Output = Option<Payload>> + Send + 'static,
    ) -> Result<Payload, Declined> {
        let handler: BoxFuture<'static, _> = Box::pin(handler);
        let work = async move { timeout(limit, handler).await.ok().flatten() };
        let response = spawn::run_on(&self.data, "peer call", work).await.flatten();
        response.ok_or_else(|| Declined("the call was not completed".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize, Deserialize)]
    enum Typed {
        Bare(Reply<u8>),
        Named { number: u16, reply: Reply<String> },
    }

    #[derive(Serialize)]
    enum Released {
        Bare,
        Named { number: u16 },
    }

    #[test]
    fn a_reply_takes_no_bytes() {
        let named = Typed::Named { number: 7, reply: Reply(PhantomData) };
        let released = [Released::Bare, Released::Named { number: 7 }];
        for (typed, released) in [Typed::Bare(Reply(PhantomData)), named].iter().zip(released) {
            assert_eq!(Payload::encode(typed), Payload::encode(&released));
            assert!(Payload::encode(&released).decode::<Typed>().is_ok());
        }
    }
}
