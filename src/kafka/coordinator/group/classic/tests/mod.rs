//! Classic groups, as scripts: what members send, and what they hear.

mod commit;
mod joining;
mod leaving;
mod lives;
mod manage;
mod static_members;
mod timing;

use super::ClassicGroup;
use crate::group::api::{Caller, Request, Response};
use crate::group::subscription::Subscription;
use crate::group::testing::Script;
use crate::group::{Group, GroupConfig};
use crate::machine::Ticket;
use bytes::Bytes;
use purlin_base::protocol::messages::describe_groups::DescribedGroup;
use purlin_base::protocol::messages::heartbeat::HeartbeatRequest;
use purlin_base::protocol::messages::join_group::{
    JoinGroupProtocol, JoinGroupRequest, JoinGroupResponse,
};
use purlin_base::protocol::messages::leave_group::{
    LeaveGroupRequest, LeaveGroupResponse, LeavingMember,
};
use purlin_base::protocol::messages::sync_group::{
    SyncGroupAssignment, SyncGroupRequest, SyncGroupResponse,
};
use purlin_base::protocol::{ErrorCode, Str};

const SESSION_MS: i32 = 10_000;
const REBALANCE_MS: i32 = 60_000;
const DELAY_MS: i64 = 3_000;

/// The script of one group, `g`.
struct GroupFixture {
    script: Script,
}

impl Default for GroupFixture {
    fn default() -> Self {
        Self::new(GroupConfig::default())
    }
}

/// A JoinGroup of a consumer of topic `t`.
fn consumer(member_id: &Str) -> JoinGroupRequest {
    with_protocols(member_id, "consumer", &[("range", subscription(&["t"]))])
}

fn named(instance: &str) -> JoinGroupRequest {
    JoinGroupRequest { group_instance_id: Some(instance.into()), ..consumer(&Str::EMPTY) }
}

fn subscription(topics: &[&str]) -> Bytes {
    let topics = topics.iter().map(|topic| Str::from(*topic)).collect();
    Subscription { topics, ..Default::default() }.to_bytes(3)
}

fn with_protocols(
    member_id: &Str,
    protocol_type: &str,
    protocols: &[(&str, Bytes)],
) -> JoinGroupRequest {
    let protocol = |(name, metadata): &(&str, Bytes)| JoinGroupProtocol {
        name: (*name).into(),
        metadata: metadata.clone(),
        ..Default::default()
    };
    JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: SESSION_MS,
        rebalance_timeout_ms: REBALANCE_MS,
        member_id: member_id.clone(),
        protocol_type: protocol_type.into(),
        protocols: protocols.iter().map(protocol).collect(),
        ..Default::default()
    }
}

impl GroupFixture {
    fn new(config: GroupConfig) -> Self {
        Self { script: Script::new(config) }
    }

    fn group(&self) -> &ClassicGroup {
        match self.script.groups.table.groups.get("g") {
            Some(Group::Classic(group)) => group,
            other => panic!("no classic group: {other:?}"),
        }
    }

    fn join(&mut self, version: i16, request: JoinGroupRequest) -> Ticket {
        self.script.send(version, Request::JoinGroup(request))
    }

    /// What a JoinGroup was answered, if it was.
    fn joined(&self, ticket: Ticket) -> Option<JoinGroupResponse> {
        match self.script.response(ticket)? {
            Response::JoinGroup(response) => Some(response),
            other => panic!("{other:?}"),
        }
    }

    /// Joins, and is answered at once.
    fn join_now(&mut self, version: i16, request: JoinGroupRequest) -> JoinGroupResponse {
        let ticket = self.join(version, request);
        self.joined(ticket).expect("an answer at once")
    }

    /// Gets an id for a new dynamic member.
    fn admit(&mut self) -> Str {
        let response = self.join_now(9, consumer(&Str::EMPTY));
        assert_eq!(response.error_code, ErrorCode::MemberIdRequired);
        response.member_id
    }

    fn sync(&mut self, joined: &JoinGroupResponse, assignments: &[(&Str, &str)]) -> Ticket {
        let assignment = |(id, text): &(&Str, &str)| SyncGroupAssignment {
            member_id: (*id).clone(),
            assignment: Bytes::copy_from_slice(text.as_bytes()),
            ..Default::default()
        };
        self.script.send(
            5,
            Request::SyncGroup(SyncGroupRequest {
                group_id: "g".into(),
                generation_id: joined.generation_id,
                member_id: joined.member_id.clone(),
                protocol_type: Some(joined.protocol_type.clone().unwrap_or_default()),
                protocol_name: Some(joined.protocol_name.clone().unwrap_or_default()),
                assignments: assignments.iter().map(assignment).collect(),
                ..Default::default()
            }),
        )
    }

    fn synced(&self, ticket: Ticket) -> Option<SyncGroupResponse> {
        match self.script.response(ticket)? {
            Response::SyncGroup(response) => Some(response),
            other => panic!("{other:?}"),
        }
    }

    fn beat(&mut self, member_id: &Str, generation_id: i32) -> ErrorCode {
        self.beat_as(member_id, None, generation_id)
    }

    fn beat_as(&mut self, id: &Str, instance: Option<&str>, generation_id: i32) -> ErrorCode {
        let request = HeartbeatRequest {
            group_id: "g".into(),
            generation_id,
            member_id: id.clone(),
            group_instance_id: instance.map(Str::from),
            ..Default::default()
        };
        match self.script.call(4, Request::Heartbeat(request)) {
            Some(Response::Heartbeat(response)) => response.error_code,
            other => panic!("{other:?}"),
        }
    }

    /// Members leave, named by id and instance id.
    fn leave(&mut self, version: i16, members: &[(&str, Option<&str>)]) -> LeaveGroupResponse {
        let member = |(id, instance): &(&str, Option<&str>)| LeavingMember {
            member_id: (*id).into(),
            group_instance_id: instance.map(Str::from),
            ..Default::default()
        };
        let mut request = LeaveGroupRequest { group_id: "g".into(), ..Default::default() };
        if version < 3 {
            request.member_id = members[0].0.into();
        } else {
            request.members = members.iter().map(member).collect();
        }
        match self.script.call(version, Request::LeaveGroup(request)) {
            Some(Response::LeaveGroup(response)) => response,
            other => panic!("{other:?}"),
        }
    }

    fn describe(&mut self, version: i16) -> DescribedGroup {
        match self.script.call(version, Request::DescribeGroup("g".into())) {
            Some(Response::DescribeGroup(group)) => group,
            other => panic!("{other:?}"),
        }
    }

    /// Lets these join (again), lets the time to join pass if need be, and has the leader assign
    /// each member its index in the list. Gives what each was told; the leader comes first.
    fn settle(&mut self, requests: Vec<JoinGroupRequest>) -> Vec<JoinGroupResponse> {
        let tickets: Vec<Ticket> = requests.into_iter().map(|one| self.join(9, one)).collect();
        while self.joined(tickets[0]).is_none() {
            self.script.advance(DELAY_MS);
        }
        let joined = tickets.into_iter().map(|ticket| self.joined(ticket).expect("an answer"));
        let mut joined: Vec<JoinGroupResponse> = joined.collect();
        joined.sort_by_key(|response| response.leader != response.member_id);
        let shares: Vec<String> = (0..joined.len()).map(|index| index.to_string()).collect();
        let ids = joined.iter().map(|response| &response.member_id);
        let assignments: Vec<(&Str, &str)> = ids.zip(shares.iter().map(String::as_str)).collect();
        for (response, index) in joined.iter().zip(&shares) {
            assert_eq!(response.error_code, ErrorCode::None);
            let is_leader = response.leader == response.member_id;
            let ticket = self.sync(response, if is_leader { &assignments } else { &[] });
            let synced = self.synced(ticket).expect("the leader came first");
            assert_eq!(synced.assignment, index.as_bytes());
        }
        joined
    }

    /// A stable group of new dynamic members.
    fn form(&mut self, count: usize) -> Vec<JoinGroupResponse> {
        let ids: Vec<Str> = (0..count).map(|_| self.admit()).collect();
        self.settle(ids.iter().map(consumer).collect())
    }
}

/// A caller of that name.
fn caller(version: i16, client_id: &str, fresh_id: &str) -> Caller {
    let client_host = "/10.0.0.1".into();
    Caller { version, client_id: client_id.into(), client_host, fresh_id: fresh_id.into() }
}
