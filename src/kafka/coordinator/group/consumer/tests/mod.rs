//! Tests of consumer groups, as scripts and as random lives.

mod classic;
mod commits;
mod heartbeats;
mod lives;
mod migration;
mod patterns;
mod reading;

use super::super::testing::Script;
use super::super::{Request, Response};
use purlin_base::protocol::messages::consumer_group_describe::DescribedConsumerGroup;
use purlin_base::protocol::messages::consumer_group_heartbeat::{
    AssignedTopicPartitions, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
    MemberAssignment,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{PartitionIndex, TopicId};

/// A heartbeat that says nothing new.
fn beat(member: &str, epoch: i32) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member.into(),
        member_epoch: epoch,
        ..Default::default()
    }
}

/// A join that wants these topics.
fn join(member: &str, topics: &[&str]) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        rebalance_timeout_ms: 300_000,
        subscribed_topic_names: Some(topics.iter().map(|topic| (*topic).into()).collect()),
        topic_partitions: Some(Vec::new()),
        ..beat(member, 0)
    }
}

/// The same, by the member of an instance id.
fn named(request: ConsumerGroupHeartbeatRequest, instance: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest { instance_id: Some(instance.into()), ..request }
}

/// A heartbeat that says which partitions the member has.
fn owning(
    request: ConsumerGroupHeartbeatRequest,
    partitions: &[(TopicId, &[i32])],
) -> ConsumerGroupHeartbeatRequest {
    let topics = partitions.iter().map(|(topic_id, partitions)| AssignedTopicPartitions {
        topic_id: *topic_id,
        partitions: partitions.iter().map(|index| PartitionIndex(*index)).collect(),
        ..Default::default()
    });
    ConsumerGroupHeartbeatRequest { topic_partitions: Some(topics.collect()), ..request }
}

/// Partition numbers of an assignment, all topics together.
fn numbers(assignment: &MemberAssignment) -> Vec<i32> {
    let topics = assignment.topic_partitions.iter();
    topics.flat_map(|topic| topic.partitions.iter().map(|index| index.0)).collect()
}

impl Script {
    fn beat_in(
        &mut self,
        version: i16,
        request: ConsumerGroupHeartbeatRequest,
    ) -> ConsumerGroupHeartbeatResponse {
        match self.call(version, Request::ConsumerGroupHeartbeat(request)) {
            Some(Response::ConsumerGroupHeartbeat(response)) => response,
            other => panic!("{other:?}"),
        }
    }

    fn beat(&mut self, request: ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatResponse {
        let response = self.beat_in(1, request);
        assert_eq!(response.error_code, ErrorCode::None, "{:?}", response.error_message);
        response
    }

    fn refused(&mut self, request: ConsumerGroupHeartbeatRequest) -> ErrorCode {
        self.beat_in(1, request).error_code
    }

    fn describe(&mut self) -> DescribedConsumerGroup {
        match self.call(1, Request::DescribeConsumerGroup(Str::from("g"))) {
            Some(Response::DescribeConsumerGroup(group)) => group,
            other => panic!("{other:?}"),
        }
    }

    fn state(&mut self) -> String {
        self.describe().group_state.to_string()
    }
}
