//! Builds the response to ConsumerGroupDescribe.

use super::ConsumerGroups;
use super::member::Member;
use super::partitions::{Partitions, by_topic};
use crate::group::api::{Response, unknown_group_error};
use crate::group::step::Step;
use crate::group::table::Group;
use crate::machine::Topics;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::Str;
use purlin_base::protocol::messages::consumer_group_describe::{
    DescribedAssignment, DescribedConsumerGroup, DescribedConsumerGroupMember,
    DescribedTopicPartitions,
};

impl ConsumerGroups<'_> {
    /// Handles ConsumerGroupDescribe for one group. `step` is the context in which the coordinator
    /// handles this request, and supplies the topics' names.
    pub(in crate::group) fn describe_consumer_group(
        &self,
        step: &Step<'_>,
        name: &Str,
    ) -> Response {
        let group_id = name.clone();
        let Some(Group::Consumer(group)) = self.table.groups.get(name) else {
            let is_known = self.table.groups.contains_key(name);
            let why = if is_known { "is not a consumer group" } else { "not found" };
            return Response::DescribeConsumerGroup(DescribedConsumerGroup {
                error_code: unknown_group_error(name),
                error_message: Some(format!("Group {name} {why}.").into()),
                group_id,
                ..Default::default()
            });
        };
        let members = group.members.iter();
        Response::DescribeConsumerGroup(DescribedConsumerGroup {
            group_id,
            group_state: Str::from_static(group.state_name()),
            group_epoch: group.epoch,
            assignment_epoch: group.target_epoch,
            assignor_name: group.assignor(self.config).into(),
            members: members.map(|(id, member)| describe(id, member, step.topics)).collect(),
            ..Default::default()
        })
    }
}

fn describe(id: &Str, member: &Member, topics: &dyn Topics) -> DescribedConsumerGroupMember {
    // The assignment includes partitions that are being revoked, because the member owns them until
    // it reports that it has given them up.
    let assigned = member.current.as_ref().map(|current| current.held().copied().collect_tree());
    let metadata = &member.metadata;
    DescribedConsumerGroupMember {
        member_id: id.clone(),
        instance_id: metadata.instance.clone(),
        rack_id: metadata.rack.clone(),
        member_epoch: member.epoch(),
        client_id: metadata.client_id.clone(),
        client_host: metadata.client_host.clone(),
        subscribed_topic_names: metadata.topics.clone(),
        subscribed_topic_regex: Some(metadata.pattern.clone().unwrap_or_default()),
        assignment: describe_partitions(assigned.as_ref(), topics),
        target_assignment: describe_partitions(member.target.as_ref(), topics),
        member_type: i8::from(!member.is_classic()),
        ..Default::default()
    }
}

/// Partitions with the names of their topics; those of deleted topics have none and are left out.
fn describe_partitions(
    partitions: Option<&Partitions>,
    topics: &dyn Topics,
) -> DescribedAssignment {
    let by_topic = partitions.map(by_topic).unwrap_or_default().into_iter();
    let named = by_topic.filter_map(|(topic_id, partitions)| {
        let topic_name = topics.by_id(topic_id)?.name;
        Some(DescribedTopicPartitions { topic_id, topic_name, partitions, ..Default::default() })
    });
    DescribedAssignment { topic_partitions: named.collect(), ..Default::default() }
}
