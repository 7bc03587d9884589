//! One member of a classic group, which is a group that uses JoinGroup and SyncGroup. A *ticket* is
//! the handle through which a waiting request gets its response.

use crate::group::api::Caller;
use crate::group::record::{ClassicMemberValue, ClassicProtocol};
use crate::machine::Ticket;
use bytes::Bytes;
use purlin_base::protocol::Str;
use purlin_base::protocol::messages::join_group::{JoinGroupProtocol, JoinGroupRequest};
use std::collections::BTreeSet;

/// The estimated memory overhead of a member.
const MEMBER_BYTES: usize = 512;

/// The estimated memory overhead of each protocol of a member.
const PROTOCOL_BYTES: usize = 128;

/// A member. Its id is the key that it is kept under.
#[derive(Debug, Clone, Default)]
pub(in crate::group) struct Member {
    /// The `group.instance.id` of a static member.
    pub(in crate::group) instance: Option<Str>,
    /// The client id.
    pub(in crate::group) client_id: Str,
    /// The client's address.
    pub(in crate::group) client_host: Str,
    /// How long the member may take to rejoin during a rebalance, in milliseconds.
    pub(in crate::group) rebalance_timeout_ms: i32,
    /// The milliseconds without a heartbeat after which the member is removed.
    pub(in crate::group) session_timeout_ms: i32,
    /// The protocols that the member supports, in order of preference. After a failover this holds
    /// only the chosen one, until the member rejoins.
    pub(in crate::group) protocols: Vec<ClassicProtocol>,
    /// The assignment from the group's leader.
    pub(in crate::group) assignment: Bytes,
    /// The handle for responding to its JoinGroup, while that request waits for the new generation.
    /// Change it only through the group, which counts the waiting members.
    pub(in crate::group) join: Option<Ticket>,
    /// The handle for responding to its SyncGroup, while that request waits for the leader's
    /// assignment.
    pub(in crate::group) sync: Option<Ticket>,
    /// Whether it has not been in any generation yet.
    pub(in crate::group) is_new: bool,
}

impl Member {
    /// A member that joins for the first time.
    pub(super) fn new(
        caller: &Caller,
        request: &JoinGroupRequest,
        protocols: Vec<ClassicProtocol>,
        ticket: Ticket,
    ) -> Self {
        let mut member = Self {
            instance: request.group_instance_id.as_ref().map(Str::detach),
            client_id: caller.client_id.detach(),
            client_host: caller.client_host.detach(),
            is_new: true,
            ..Self::default()
        };
        member.rejoin(request, protocols, ticket);
        member
    }

    /// Takes the protocols and timeouts from a JoinGroup, and keeps its ticket for the response.
    pub(super) fn rejoin(
        &mut self,
        request: &JoinGroupRequest,
        protocols: Vec<ClassicProtocol>,
        ticket: Ticket,
    ) {
        self.protocols = protocols;
        self.rebalance_timeout_ms = request.rebalance_timeout_ms;
        self.session_timeout_ms = request.session_timeout_ms;
        self.join = Some(ticket);
    }

    /// Builds a member from its record. Fields that the record lacks, such as waiting requests, are
    /// taken from `old`. `name` is the group's chosen protocol.
    pub(super) fn restore(
        value: ClassicMemberValue,
        old: Option<Self>,
        name: Option<&Str>,
    ) -> Self {
        let mut old = old.unwrap_or_default();
        let is_known = name.is_some_and(|name| {
            old.protocols
                .iter()
                .any(|protocol| protocol.name == *name && protocol.metadata == value.subscription)
        });
        if !is_known {
            let name = name.cloned().unwrap_or_default();
            let metadata = value.subscription;
            old.protocols = vec![ClassicProtocol { name, metadata, ..Default::default() }];
        }
        let session_timeout_ms = value.session_timeout_ms;
        let has_timeout = value.rebalance_timeout_ms >= 0;
        Self {
            instance: value.instance,
            client_id: value.client_id,
            client_host: value.client_host,
            rebalance_timeout_ms: if has_timeout {
                value.rebalance_timeout_ms
            } else {
                session_timeout_ms
            },
            session_timeout_ms,
            assignment: value.assignment,
            ..old
        }
    }

    /// The member's metadata for a protocol, or empty bytes if it does not list the protocol.
    pub(super) fn metadata(&self, protocol: Option<&str>) -> Bytes {
        let candidate =
            self.protocols.iter().find(|candidate| Some(candidate.name.as_str()) == protocol);
        candidate.map(|candidate| candidate.metadata.clone()).unwrap_or_default()
    }

    /// Whether it waits for a response, and so cannot send heartbeats.
    pub(super) fn is_waiting(&self) -> bool {
        self.join.is_some() || self.sync.is_some()
    }

    /// Estimates the member's memory.
    pub(super) fn bytes(&self, id: &str) -> usize {
        let names = self.instance.as_ref().map_or(0, |name| name.len());
        let names = names + self.client_id.len() + self.client_host.len();
        let protocols = self.protocols.iter();
        let protocols = protocols
            .map(|protocol| protocol.name.len() + protocol.metadata.len() + PROTOCOL_BYTES);
        id.len() + names + MEMBER_BYTES + protocols.sum::<usize>()
    }

    /// Estimates the memory of a member id that was handed out, and that its client has not joined
    /// with yet (KIP-394).
    pub(super) fn pending_id_bytes(id: &Str) -> usize {
        id.len() + MEMBER_BYTES / 2
    }
}

/// Estimates the memory of the member that a JoinGroup would add.
pub(super) fn requested_bytes(request: &JoinGroupRequest) -> usize {
    let protocols = request.protocols.iter();
    let protocols =
        protocols.map(|protocol| protocol.name.len() + protocol.metadata.len() + PROTOCOL_BYTES);
    let instance = request.group_instance_id.as_ref().map_or(0, |name| name.len());
    request.member_id.len() + instance + MEMBER_BYTES + protocols.sum::<usize>()
}

/// Copies the protocols of a request. Of two with the same name, the first is kept.
pub(super) fn protocols(requested: &[JoinGroupProtocol]) -> Vec<ClassicProtocol> {
    let mut names = BTreeSet::new();
    let distinct = requested.iter().filter(|protocol| names.insert(protocol.name.as_str()));
    distinct
        .map(|protocol| ClassicProtocol {
            name: protocol.name.detach(),
            metadata: Bytes::copy_from_slice(&protocol.metadata),
            ..Default::default()
        })
        .collect()
}
