//! The coordinator's side of share groups: membership, offsets and configs.

mod configs;
mod members;
mod offsets;

use std::net::SocketAddr;
use std::sync::OnceLock;

use purlin_base::protocol::messages::alter_share_group_offsets::AlterShareGroupOffsetsResponse;
use purlin_base::protocol::messages::describe_share_group_offsets::DescribedSharePartition;
use purlin_base::protocol::messages::share_group_describe::DescribedShareGroup;
use purlin_base::protocol::messages::share_group_heartbeat::ShareGroupHeartbeatResponse;
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{Offset, PartitionIndex};

use crate::common::msg;
use crate::harness::{Client, TestNode, Topic, eventually, fresh_name};

const OK: ErrorCode = ErrorCode::None;
const JOIN: i32 = 0;
const LEAVE: i32 = -1;
const GROUP_RESOURCE: i8 = 32;

/// A node with short bounds. Tests of the defaults use [`crate::harness::shared`].
fn node() -> SocketAddr {
    static SHARED: OnceLock<SocketAddr> = OnceLock::new();
    *SHARED.get_or_init(|| {
        let node = TestNode::start(&[
            ("group.share.assignment.interval.ms", "0"),
            ("group.share.min.heartbeat.interval.ms", "1"),
            ("group.share.min.session.timeout.ms", "2"),
            ("group.share.max.size", "3"),
        ]);
        let address = node.address();
        std::mem::forget(node);
        address
    })
}

/// A group, its topic, and a connection to their node.
struct Group {
    client: Client,
    name: Str,
    topic: Topic,
}

impl Group {
    fn new(partitions: i32) -> Self {
        Self::at(node(), partitions)
    }

    fn at(address: SocketAddr, partitions: i32) -> Self {
        let mut client = Client::connect(address);
        let topic = client.create("jobs", partitions, &[]);
        let mut group = Self { client, name: fresh_name("team:workers").into(), topic };
        group.await_coordinator();
        group
    }

    fn await_coordinator(&mut self) {
        let find = msg!(find_coordinator::FindCoordinatorRequest { key: self.name.clone() });
        eventually(|| self.client.call(&find, 3).error_code.is_ok().then_some(()));
        eventually(|| (!self.describe().error_code.is_retriable()).then_some(()));
    }

    /// Subscribes if it joins. Retries while a coordinator is loading.
    fn heartbeat(&mut self, member: &str, member_epoch: i32) -> ShareGroupHeartbeatResponse {
        let request = msg!(share_group_heartbeat::ShareGroupHeartbeatRequest {
            group_id: self.name.clone(),
            member_id: member.into(),
            member_epoch,
            subscribed_topic_names: (member_epoch == JOIN).then(|| vec![self.topic.name.clone()]),
        });
        eventually(|| {
            Some(self.client.call(&request, 1)).filter(|it| !it.error_code.is_retriable())
        })
    }

    fn describe(&mut self) -> DescribedShareGroup {
        let group_ids = vec![self.name.clone()];
        let request = msg!(share_group_describe::ShareGroupDescribeRequest { group_ids });
        self.client.call(&request, 1).groups.remove(0)
    }

    fn delete(&mut self) -> ErrorCode {
        let groups_names = vec![self.name.clone()];
        let request = msg!(delete_groups::DeleteGroupsRequest { groups_names });
        self.client.call(&request, 2).results[0].error_code
    }

    fn configure(&mut self, name: &str, value: &str) -> (ErrorCode, String) {
        let config = msg!(incremental_alter_configs::AlterableConfig {
            name: name.into(),
            value: Some(value.into()),
        });
        let resources = vec![msg!(incremental_alter_configs::AlterConfigsResource {
            resource_type: GROUP_RESOURCE,
            resource_name: self.name.clone(),
            configs: vec![config],
        })];
        let request = msg!(incremental_alter_configs::IncrementalAlterConfigsRequest { resources });
        let row = self.client.call(&request, 1).responses.remove(0);
        (row.error_code, row.error_message.unwrap_or_default().to_string())
    }

    /// Sets the start offset of partition 0.
    fn seek(&mut self, start: i64, finished: &[(i64, i64)]) -> AlterShareGroupOffsetsResponse {
        let range = |(first, last): &(i64, i64)| {
            msg!(describe_share_group_offsets::FinishedRange {
                first_offset: Offset(*first),
                last_offset: Offset(*last),
            })
        };
        let partitions = vec![msg!(alter_share_group_offsets::AlterSharePartition {
            start_offset: Offset(start),
            finished: finished.iter().map(range).collect(),
        })];
        let topic_name = self.topic.name.clone();
        let request = msg!(alter_share_group_offsets::AlterShareGroupOffsetsRequest {
            group_id: self.name.clone(),
            topics: vec![msg!(alter_share_group_offsets::AlterShareTopic {
                topic_name,
                partitions
            })],
        });
        let is_final = |response: &AlterShareGroupOffsetsResponse| {
            response.responses.iter().all(|it| !it.partitions[0].error_code.is_retriable())
        };
        eventually(|| Some(self.client.call(&request, 0)).filter(is_final))
    }

    /// Every partition that the group has state for.
    fn offsets(&mut self) -> Vec<DescribedSharePartition> {
        let groups = vec![msg!(describe_share_group_offsets::DescribeShareOffsetsGroup {
            group_id: self.name.clone(),
            include_finished: true,
        })];
        let request =
            msg!(describe_share_group_offsets::DescribeShareGroupOffsetsRequest { groups });
        let group = eventually(|| {
            Some(self.client.call(&request, 1).groups.remove(0)).filter(|it| it.error_code.is_ok())
        });
        group.topics.into_iter().flat_map(|topic| topic.partitions).collect()
    }

    /// The start offset and lag of each partition.
    fn progress(&mut self) -> Vec<(i64, i64)> {
        self.offsets().iter().map(|row| (row.start_offset.0, row.lag)).collect()
    }
}

/// The partitions in a response that has an assignment.
fn assigned(response: &ShareGroupHeartbeatResponse) -> Vec<i32> {
    let assignment = response.assignment.as_ref().unwrap_or_else(|| panic!("{response:?}"));
    let partitions = assignment.topic_partitions.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|PartitionIndex(index)| *index).collect()
}
