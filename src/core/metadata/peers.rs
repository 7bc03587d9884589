//! The transport for the metadata group's calls to other nodes.
//!
//! Production uses `purlin_rpc::Pool`, and tests inject faults through the trait. `messages`
//! defines the payloads. An implementation makes each call once and never retries, because only the
//! caller knows whether that is safe.
//!
//! The *metadata group* is the Raft group that replicates the metadata. A *control call* is any of
//! its calls that is not part of the Raft protocol.

use futures::future::BoxFuture;
use purlin_base::types::NodeId;
use purlin_rpc::{Disconnected, Payload, ProbeResponse};
use std::fmt;
use std::time::Duration;
use tokio::sync::broadcast;

/// One call between members of the Raft group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RaftCall {
    /// Entries, or a heartbeat.
    Append(Payload),
    /// A candidate asks for a vote.
    Vote(Payload),
    /// A piece of a snapshot.
    Snapshot(Payload),
}

/// The pending response to a call.
pub type ResponseFuture = BoxFuture<'static, Result<Payload, purlin_rpc::Error>>;

/// Calls to other nodes.
pub trait Peers: Send + Sync + fmt::Debug + 'static {
    /// Makes a Raft call to a node, on the connection that is kept for Raft, and waits up to
    /// `within` for the response.
    fn raft(&self, node: NodeId, address: &str, call: RaftCall, within: Duration)
    -> ResponseFuture;

    /// Waits up to `within` until the connection for control calls to a node is open. It sends no
    /// call.
    fn connect(
        &self,
        node: NodeId,
        address: &str,
        within: Duration,
    ) -> BoxFuture<'static, Result<(), purlin_rpc::Error>>;

    /// Makes a control call to a node, and waits up to `within` for the response.
    fn control(
        &self,
        node: NodeId,
        address: &str,
        call: Payload,
        within: Duration,
    ) -> ResponseFuture;

    /// Asks which process listens at an address, with a short timeout.
    fn probe(&self, address: &str) -> BoxFuture<'static, ProbeResponse>;

    /// Subscribes to the connections that other nodes close. Returns `None` if there is no
    /// transport.
    fn disconnections(&self) -> Option<broadcast::Receiver<Disconnected>>;
}

impl Peers for purlin_rpc::Pool {
    fn raft(
        &self,
        node: NodeId,
        address: &str,
        call: RaftCall,
        within: Duration,
    ) -> ResponseFuture {
        let peer = Self::raft(self, node, address);
        Box::pin(async move {
            match call {
                RaftCall::Append(payload) => peer.append_entries(payload, within).await,
                RaftCall::Vote(payload) => peer.vote(payload, within).await,
                RaftCall::Snapshot(payload) => peer.install_snapshot(payload, within).await,
            }
        })
    }

    fn connect(
        &self,
        node: NodeId,
        address: &str,
        within: Duration,
    ) -> BoxFuture<'static, Result<(), purlin_rpc::Error>> {
        let peer = Self::control(self, node, address);
        Box::pin(async move { peer.connect(within).await })
    }

    fn control(
        &self,
        node: NodeId,
        address: &str,
        call: Payload,
        within: Duration,
    ) -> ResponseFuture {
        let peer = Self::control(self, node, address);
        Box::pin(async move { peer.control(call, within).await })
    }

    fn probe(&self, address: &str) -> BoxFuture<'static, ProbeResponse> {
        let pool = self.clone();
        let address = address.to_owned();
        Box::pin(async move { Self::probe(&pool, &address).await })
    }

    fn disconnections(&self) -> Option<broadcast::Receiver<Disconnected>> {
        Some(Self::disconnections(self))
    }
}

/// The transport of a node that runs alone: every call fails.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoPeers;

impl Peers for NoPeers {
    fn raft(&self, _: NodeId, address: &str, _: RaftCall, _: Duration) -> ResponseFuture {
        fail_unreachable(address)
    }

    fn connect(
        &self,
        _: NodeId,
        address: &str,
        _: Duration,
    ) -> BoxFuture<'static, Result<(), purlin_rpc::Error>> {
        fail_unreachable(address)
    }

    fn control(&self, _: NodeId, address: &str, _: Payload, _: Duration) -> ResponseFuture {
        fail_unreachable(address)
    }

    fn probe(&self, _: &str) -> BoxFuture<'static, ProbeResponse> {
        Box::pin(async { ProbeResponse::Unknown })
    }

    fn disconnections(&self) -> Option<broadcast::Receiver<Disconnected>> {
        None
    }
}

fn fail_unreachable<T>(address: &str) -> BoxFuture<'static, Result<T, purlin_rpc::Error>> {
    let reason = "this node was started without a way to others".to_owned();
    let error = purlin_rpc::Error::Unreachable { address: address.to_owned(), reason };
    Box::pin(async { Err(error) })
}
