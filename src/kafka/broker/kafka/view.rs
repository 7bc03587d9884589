//! The cluster as it may be reported to clients.
//!
//! Invariants:
//! - Only live brokers and those that have just left are listed, and the list is never empty.
//! - The controller that is named is one of the listed brokers.
//! - A node that has lost contact with the cluster never names itself as a leader.
//!
//! Clients depend on these. An empty list or a controller of -1 makes them wait for ever, and a
//! deposed leader that names itself keeps them from the real one.
//!
//! A view does no I/O: it is a function of one metadata image.

use super::Delegated;
use super::call::Call;
use super::context::Context;
use purlin_base::ordered::SortDyn as _;
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{LeaderEpoch, NodeId, TopicPartition};
use purlin_metadata::Image;
use purlin_metadata::state::configs::advertised;
use purlin_metadata::state::{Broker, Endpoint, Partition};

/// One metadata snapshot (*image*), as this node reports it on one listener.
#[derive(Debug, Clone, Copy)]
pub(super) struct View<'a> {
    pub(super) image: &'a Image,
    /// This node.
    pub(super) local_node: NodeId,
    /// The listener that the client came in on.
    pub(super) listener: &'a str,
    /// Whether this node has lost the controller for so long that others may have taken over its
    /// partitions. It then does not count itself as alive.
    pub(super) isolated: bool,
}

/// A broker's address as responses carry it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NodeAddress {
    /// The broker's id.
    pub(super) node_id: NodeId,
    /// Its host.
    pub(super) host: Str,
    /// Its port.
    pub(super) port: i32,
    /// Its rack; `None` rather than an empty text.
    pub(super) rack: Option<Str>,
}

impl NodeAddress {
    pub(super) fn new(broker: &Broker, endpoint: &Endpoint) -> Self {
        Self {
            node_id: broker.id,
            host: Str::from(endpoint.host.as_str()),
            port: i32::from(endpoint.port),
            rack: broker.rack.as_deref().filter(|rack| !rack.is_empty()).map(Str::from),
        }
    }
}

/// Who leads a partition as far as this node knows, and where, for clients that asked the wrong
/// node (KIP-951). Without a leader both numbers are -1.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LeaderHint {
    /// The leader, or [`NodeId::NONE`].
    pub(super) leader: NodeId,
    /// Its epoch, or [`LeaderEpoch::NONE`].
    pub(super) epoch: LeaderEpoch,
    /// Its endpoint for this listener.
    pub(super) endpoint: Option<NodeAddress>,
}

impl<'a> View<'a> {
    /// Creates the view for the client that made `call`.
    pub(super) fn of(context: &'a Context, call: &'a Call, image: &'a Image) -> Self {
        Self {
            image,
            local_node: context.node_id,
            listener: &call.session.listener,
            isolated: context.metadata.is_isolated(),
        }
    }

    /// Whether a broker may be sent requests, as far as this node knows.
    pub(super) fn is_alive(&self, id: NodeId) -> bool {
        self.image.is_alive(id) && !(self.isolated && id == self.local_node)
    }

    /// The live brokers in order of id. If there is none, the list holds only the local node, which
    /// can serve the client because it is answering this request.
    pub(super) fn brokers(&self) -> Vec<&'a Broker> {
        let alive: Vec<&Broker> =
            self.image.brokers().map(|broker| &**broker).filter(|b| self.is_alive(b.id)).collect();
        if alive.is_empty() {
            return self
                .image
                .broker(self.local_node)
                .map(|broker| &**broker)
                .into_iter()
                .collect();
        }
        alive
    }

    /// The live brokers and those that have just been fenced, in order of id. Listing a departed
    /// broker does no harm, but if a response both omits it and moves its partitions, librdkafka
    /// stalls them until its next refresh.
    pub(super) fn brokers_and_departed(&self) -> Vec<&'a Broker> {
        let mut named = self.brokers();
        let others = self.image.brokers().map(|broker| &**broker);
        named.extend(
            others.filter(|b| !self.is_alive(b.id) && self.image.was_recently_fenced(b.id)),
        );
        named.sort_dyn_by_key(|broker| broker.id);
        named.dedup_by_key(|broker| broker.id);
        named
    }

    /// The broker that clients should send administrative requests to: the controller if it is
    /// among [`Self::brokers`], or else the first of those. Some broker must be named, because
    /// Java's admin client waits for ever if the id is -1.
    pub(super) fn controller(&self) -> NodeId {
        let brokers = self.brokers();
        let controller = self.image.controller();
        let known = |id: &NodeId| brokers.iter().any(|broker| broker.id == *id);
        let first = || brokers.first().map(|broker| broker.id);
        controller.filter(known).or_else(first).unwrap_or(NodeId::NONE)
    }

    /// Whether the client reaches brokers by their ids, and not at an advertised address. That
    /// holds for the connections that a node opens on behalf of its HTTP callers.
    pub(super) fn addresses_brokers_by_id(&self) -> bool {
        self.listener == Delegated::LISTENER
    }

    /// The endpoint of a broker on this listener.
    pub(super) fn endpoint(&self, broker: &'a Broker) -> Option<&'a Endpoint> {
        if self.addresses_brokers_by_id() {
            broker.endpoints.first()
        } else {
            broker.endpoint(self.listener)
        }
    }

    /// The address of a broker on this listener.
    pub(super) fn address(&self, broker: &'a Broker) -> Option<NodeAddress> {
        if self.addresses_brokers_by_id() {
            let host = Delegated::host_of(broker.id).into();
            return Some(NodeAddress {
                host,
                port: 0,
                ..NodeAddress::new(broker, self.endpoint(broker)?)
            });
        }
        Some(NodeAddress::new(
            broker,
            &*advertised::endpoint(self.image.state(), broker, self.listener)?,
        ))
    }

    /// The leader of a partition, if it lives.
    pub(super) fn leader(&self, state: &Partition) -> Option<NodeId> {
        state.leader.filter(|id| self.is_alive(*id))
    }

    /// The leader of a partition if clients of this listener can reach it, else why not.
    ///
    /// # Errors
    /// LEADER_NOT_AVAILABLE, or LISTENER_NOT_FOUND.
    pub(super) fn reachable_leader(&self, state: &Partition) -> Result<NodeId, ErrorCode> {
        let leader = self.leader(state).ok_or(ErrorCode::LeaderNotAvailable)?;
        let has_endpoint = |broker| self.endpoint(broker).is_some();
        if self.image.broker(leader).is_some_and(|broker| has_endpoint(broker)) {
            Ok(leader)
        } else {
            Err(ErrorCode::ListenerNotFound)
        }
    }

    /// The replicas on brokers that are not alive, and those whose storage failed.
    pub(super) fn offline(&self, state: &Partition) -> Vec<NodeId> {
        let is_offline = |id: &NodeId| !self.is_alive(*id) || state.offline.contains(id);
        state.replicas.iter().copied().filter(is_offline).collect()
    }

    /// The leader to suggest to a client that asked the wrong node.
    pub(super) fn leader_hint(&self, partition: &TopicPartition) -> LeaderHint {
        let state = self.image.partition(partition);
        let leader = state.and_then(|state| Some((self.leader(state)?, state.leader_epoch)));
        let Some((leader, epoch)) = leader else {
            return LeaderHint { leader: NodeId::NONE, epoch: LeaderEpoch::NONE, endpoint: None };
        };
        let endpoint = self.image.broker(leader).and_then(|broker| self.address(broker));
        LeaderHint { leader, epoch, endpoint }
    }
}

#[cfg(test)]
mod tests;
