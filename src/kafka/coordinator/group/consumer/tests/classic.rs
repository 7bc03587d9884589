//! A consumer of the classic protocol, as clients are: it assigns when it leads, eagerly or
//! cooperatively, and has in its hands what it was given and has not given up.

use super::*;
use crate::group::api::Caller;
use crate::group::subscription::{Assignment, CONSUMER, Partitions, Subscription};
use crate::machine::Ticket;
use purlin_base::protocol::messages::heartbeat::HeartbeatRequest;
use purlin_base::protocol::messages::join_group::{
    JoinGroupProtocol, JoinGroupRequest, JoinGroupResponse,
};
use purlin_base::protocol::messages::leave_group::{LeaveGroupRequest, LeavingMember};
use purlin_base::protocol::messages::sync_group::{SyncGroupAssignment, SyncGroupRequest};
use std::collections::{BTreeMap, BTreeSet};

/// A partition by the name of its topic.
type Named = (Str, PartitionIndex);

/// What it does next.
#[derive(Debug, Clone)]
enum Phase {
    /// Joins.
    Join,
    /// Waits for the new generation.
    Joining(Ticket),
    /// Waits for its assignment.
    Syncing(Ticket),
    /// Sends heartbeats.
    Settled,
}

#[derive(Debug, Clone)]
pub(super) struct Classic {
    name: String,
    is_cooperative: bool,
    topics: Vec<Str>,
    id: Str,
    generation: i32,
    phase: Phase,
    pub(super) instance: Option<Str>,
    /// What it has in its hands.
    pub(super) held: BTreeSet<Named>,
}

fn to_named(partitions: &BTreeSet<Named>) -> Vec<Partitions> {
    let mut topics: BTreeMap<&Str, Vec<PartitionIndex>> = BTreeMap::new();
    for (topic, index) in partitions {
        topics.entry(topic).or_default().push(*index);
    }
    let topics = topics.into_iter();
    topics
        .map(|(topic, partitions)| Partitions {
            topic: topic.clone(),
            partitions,
            ..Default::default()
        })
        .collect()
}

fn from_named(partitions: &[Partitions]) -> BTreeSet<Named> {
    let named = partitions
        .iter()
        .flat_map(|entry| entry.partitions.iter().map(|index| (entry.topic.clone(), *index)));
    named.collect()
}

impl Classic {
    pub(super) fn new(name: &str, is_cooperative: bool, topics: &[&str]) -> Self {
        Self {
            name: name.to_owned(),
            is_cooperative,
            topics: topics.iter().map(|topic| (*topic).into()).collect(),
            id: Str::EMPTY,
            generation: -1,
            phase: Phase::Join,
            instance: None,
            held: BTreeSet::new(),
        }
    }

    /// The id that it was given.
    pub(super) fn id(&self) -> &str {
        &self.id
    }

    /// The generation that it knows of.
    pub(super) fn generation(&self) -> i32 {
        self.generation
    }

    fn send(&self, script: &mut Script, version: i16, request: Request) -> Ticket {
        let caller = Caller {
            version,
            client_id: self.name.as_str().into(),
            client_host: "/127.0.0.1".into(),
            fresh_id: Str::EMPTY,
        };
        script.send_as(caller, request)
    }

    /// One heartbeat, whatever it thinks of it.
    pub(super) fn beat(&self, script: &mut Script) -> ErrorCode {
        let request = HeartbeatRequest {
            group_id: "g".into(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            ..Default::default()
        };
        let ticket = self.send(script, 4, Request::Heartbeat(request));
        match script.response(ticket) {
            Some(Response::Heartbeat(response)) => response.error_code,
            other => panic!("{other:?}"),
        }
    }

    fn join(&mut self, script: &mut Script) {
        if !self.is_cooperative {
            self.held.clear();
        }
        let owned = if self.is_cooperative { to_named(&self.held) } else { Vec::new() };
        let subscription = Subscription {
            topics: self.topics.clone(),
            owned,
            generation: self.generation,
            ..Default::default()
        };
        let name = if self.is_cooperative { "cooperative-sticky" } else { "range" };
        let metadata = subscription.to_bytes(3);
        let protocol = JoinGroupProtocol {
            name: name.into(),
            metadata: metadata.clone(),
            ..Default::default()
        };
        // All have this in common and like it best: after a failover only the chosen one is known.
        let common = JoinGroupProtocol { name: "any".into(), metadata, ..Default::default() };
        let request = JoinGroupRequest {
            group_id: "g".into(),
            session_timeout_ms: 45_000,
            rebalance_timeout_ms: 60_000,
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
            protocol_type: CONSUMER.into(),
            protocols: vec![common, protocol],
            ..Default::default()
        };
        let ticket = self.send(script, 9, Request::JoinGroup(request));
        self.phase = Phase::Joining(ticket);
    }

    fn joined(&mut self, script: &mut Script, response: JoinGroupResponse) {
        match response.error_code {
            ErrorCode::None => {}
            ErrorCode::MemberIdRequired => {
                self.id = response.member_id;
                return self.join(script);
            }
            error => return self.fail(error),
        }
        self.generation = response.generation_id;
        let mut assignments = Vec::new();
        if response.leader == response.member_id {
            assignments = assign(script, &response);
        }
        self.id = response.member_id;
        let request = SyncGroupRequest {
            group_id: "g".into(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            protocol_type: response.protocol_type,
            protocol_name: response.protocol_name,
            assignments,
            ..Default::default()
        };
        let ticket = self.send(script, 5, Request::SyncGroup(request));
        self.phase = Phase::Syncing(ticket);
    }

    fn fail(&mut self, error: ErrorCode) {
        match error {
            ErrorCode::RebalanceInProgress => {}
            ErrorCode::UnknownMemberId => {
                self.id = Str::EMPTY;
                self.held.clear();
                self.generation = -1;
            }
            ErrorCode::IllegalGeneration => {
                self.held.clear();
                self.generation = -1;
            }
            other => panic!("{self:?}: {other:?}"),
        }
        self.phase = Phase::Join;
    }

    /// Looks at responses, and does what a client does next.
    pub(super) fn turn(&mut self, script: &mut Script) {
        match self.phase.clone() {
            Phase::Join => self.join(script),
            Phase::Joining(ticket) => match script.response(ticket) {
                Some(Response::JoinGroup(response)) => self.joined(script, response),
                None => {}
                other => panic!("{other:?}"),
            },
            Phase::Syncing(ticket) => match script.response(ticket) {
                Some(Response::SyncGroup(response)) if response.error_code == ErrorCode::None => {
                    let (_, assignment) =
                        Assignment::parse(&response.assignment).unwrap_or_default();
                    let assigned = from_named(&assignment.assigned);
                    // Who has to give something up cooperatively joins again to say that it did.
                    let gave_up = self.is_cooperative && !self.held.is_subset(&assigned);
                    self.held = assigned;
                    self.phase = if gave_up { Phase::Join } else { Phase::Settled };
                }
                Some(Response::SyncGroup(response)) => self.fail(response.error_code),
                None => {}
                other => panic!("{other:?}"),
            },
            Phase::Settled => match self.beat(script) {
                ErrorCode::None => {}
                error => self.fail(error),
            },
        }
    }

    /// The responses that it waits for are lost, as after a failover: it asks again.
    pub(super) fn lose_responses(&mut self) {
        if !matches!(self.phase, Phase::Settled) {
            self.phase = Phase::Join;
        }
    }

    /// It has seen that topics changed, and joins again for it, as leaders do.
    pub(super) fn see_topics(&mut self) {
        if matches!(self.phase, Phase::Settled) {
            self.phase = Phase::Join;
        }
    }

    /// Leaves with a version that has one member id instead of a list, as librdkafka does.
    pub(super) fn leave_alone(&self, script: &mut Script) -> ErrorCode {
        let member_id = self.id.clone();
        let request = LeaveGroupRequest { group_id: "g".into(), member_id, ..Default::default() };
        let ticket = self.send(script, 1, Request::LeaveGroup(request));
        match script.response(ticket) {
            Some(Response::LeaveGroup(response)) => response.error_code,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn leave(&mut self, script: &mut Script) {
        let member_id = self.id.clone();
        let request = LeaveGroupRequest {
            group_id: "g".into(),
            members: vec![LeavingMember { member_id, ..Default::default() }],
            ..Default::default()
        };
        self.send(script, 5, Request::LeaveGroup(request));
        self.held.clear();
        self.id = Str::EMPTY;
        self.phase = Phase::Join;
    }
}

/// What a leader does: everybody gets the same share, and nobody what another still has.
fn assign(script: &Script, response: &JoinGroupResponse) -> Vec<SyncGroupAssignment> {
    let subscriptions: Vec<(Str, Subscription)> = response
        .members
        .iter()
        .map(|member| {
            let (_, subscription) = Subscription::parse(&member.metadata).expect("a subscription");
            (member.member_id.clone(), subscription)
        })
        .collect();
    let mut holders: BTreeMap<Named, usize> = BTreeMap::new();
    for (member_index, (_, subscription)) in subscriptions.iter().enumerate() {
        for partition in from_named(&subscription.owned) {
            holders.insert(partition, member_index);
        }
    }
    let topics: BTreeSet<&Str> =
        subscriptions.iter().flat_map(|(_, subscription)| &subscription.topics).collect();
    let mut shares = vec![BTreeSet::new(); subscriptions.len()];
    let mut next = 0;
    for name in topics {
        let Some(topic) = crate::group::Topics::by_name(&script.topics, name) else {
            continue;
        };
        for index in 0..topic.partition_count {
            let wants = |member_index: &usize| subscriptions[*member_index].1.topics.contains(name);
            let mut indexes =
                (next..next + shares.len()).map(|member_index| member_index % shares.len());
            let Some(member_index) = indexes.find(wants) else { continue };
            next = member_index + 1;
            let partition = (name.clone(), PartitionIndex(index));
            if holders.get(&partition).is_none_or(|holder| *holder == member_index) {
                shares[member_index].insert(partition);
            }
        }
    }
    let shares = subscriptions.into_iter().zip(shares);
    shares
        .map(|((member_id, _), share)| SyncGroupAssignment {
            member_id,
            assignment: Assignment { assigned: to_named(&share), ..Default::default() }.to_bytes(3),
            ..Default::default()
        })
        .collect()
}
