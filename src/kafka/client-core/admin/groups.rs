//! Lists, describes and deletes groups, and reads and changes their committed offsets.

use super::Admin;
use super::errors::{check, omitted_error};
use crate::Error;
use crate::cluster::Purpose;
use crate::coordinator::Coordinator;
use crate::group::offsets::{self, Committed, TopicIdPartition};
use crate::partition::TopicPartition;
use bytes::Bytes;
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::protocol::messages::consumer_group_describe::{
    ConsumerGroupDescribeRequest, DescribedAssignment, DescribedConsumerGroup,
};
use purlin_base::protocol::messages::delete_groups::DeleteGroupsRequest;
use purlin_base::protocol::messages::describe_groups::{DescribeGroupsRequest, DescribedGroup};
use purlin_base::protocol::messages::list_groups::ListGroupsRequest;
use purlin_base::protocol::messages::offset_delete::{
    OffsetDeletePartition, OffsetDeleteRequest, OffsetDeleteTopic,
};
use purlin_base::protocol::{ErrorCode, Reader, Str};
use purlin_base::types::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A group in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupListing {
    /// Its name.
    pub group: String,
    /// `consumer` (the broker assigns), `classic` (a member does) or `share`; none from old brokers.
    pub kind: Option<String>,
    /// The protocol type, such as `consumer` or `connect`. It is empty if the group only has
    /// offsets.
    pub protocol: String,
    /// Its state, for instance `Stable`; none from old brokers.
    pub state: Option<String>,
    /// The broker that coordinates it.
    pub coordinator: NodeId,
}

/// A group with its members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupInfo {
    /// Its name.
    pub group: String,
    /// `consumer`, `classic` or `share`.
    pub kind: &'static str,
    /// Its state, for instance `Stable`.
    pub state: String,
    /// The name of the assignor, which is empty before the first assignment.
    pub assignor: String,
    /// The broker that coordinates it.
    pub coordinator: NodeId,
    /// Its members.
    pub members: Vec<GroupMember>,
}

/// A member of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupMember {
    /// Its id.
    pub id: String,
    /// Its `group.instance.id`, if it is a static member.
    pub instance_id: Option<String>,
    /// Its `client.id`.
    pub client_id: String,
    /// Where it connects from.
    pub host: String,
    /// The partitions that are assigned to it.
    pub partitions: Vec<TopicPartition>,
    /// Its target assignment, if the broker reports one that differs from `partitions`.
    pub target: Option<Vec<TopicPartition>>,
}

impl Admin {
    /// The groups of the cluster, by name: each broker is asked for those that it coordinates.
    ///
    /// # Errors
    /// [`Error::Refused`] with a broker's reason, or an error in reaching a broker. One failure
    /// fails the call, because a partial list would be mistaken for a complete one.
    pub async fn list_groups(&self) -> Result<Vec<GroupListing>, Error> {
        let mut retry = self.cluster.retry();
        loop {
            self.cluster.refresh(Some(&[])).await?;
            let nodes: Vec<NodeId> = self.cluster.snapshot().brokers.keys().copied().collect();
            let requests = nodes.iter().map(|node| self.groups_of(*node));
            match futures::future::try_join_all(requests).await {
                Ok(lists) => {
                    let listed = lists.into_iter().flatten();
                    // A group that moves during the listing may be reported by two brokers.
                    let by_name: BTreeMap<String, GroupListing> =
                        listed.map(|listing| (listing.group.clone(), listing)).collect_tree();
                    return Ok(by_name.into_values().collect());
                }
                // The listing is retried with fresh metadata, because a coordinator may be loading,
                // or a broker may be gone.
                Err(error) => retry.after(error).await?,
            }
        }
    }

    /// The groups that one broker coordinates.
    #[doc(hidden)]
    pub async fn groups_of(&self, node: NodeId) -> Result<Vec<GroupListing>, Error> {
        let connection = self.cluster.connection(node, Purpose::Control).await?;
        let response = connection.call(&ListGroupsRequest::default()).await?;
        check(format!("listing the groups of broker {node}"), response.error_code, None)?;
        let reported = |text: &Str| (!text.is_empty()).then(|| text.to_string());
        let listing = response.groups.iter().map(|group| GroupListing {
            group: group.group_id.to_string(),
            kind: reported(&group.group_type),
            protocol: group.protocol_type.to_string(),
            state: reported(&group.group_state),
            coordinator: node,
        });
        Ok(listing.collect())
    }

    /// A group with its members, whichever protocol they speak.
    ///
    /// # Errors
    /// [`Error::Refused`] with `GROUP_ID_NOT_FOUND` for a group that does not exist, or with
    /// another reason of the broker, or an error in reaching it.
    pub async fn describe_group(&self, group: &str) -> Result<GroupInfo, Error> {
        let coordinator = Coordinator::new(self.cluster.clone(), group);
        let is_other_type = |error: &Error| {
            matches!(error, Error::Unsupported { .. })
                || matches!(
                    error.code(),
                    Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion)
                )
        };
        match describe_consumer_group(&coordinator).await {
            // The group may be of another type, or the broker too old for this request.
            Err(error) if is_other_type(&error) => {}
            result => return result,
        }
        let missing = match describe_classic_group(&coordinator).await {
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => error,
            result => return result,
        };
        match self.describe_share_group(group).await {
            Err(error) if is_other_type(&error) => {}
            result => return result,
        }
        super::streams::info(self, &coordinator)
            .await
            .map_err(|error| if is_other_type(&error) { missing } else { error })
    }

    /// Returns all committed offsets of a group.
    ///
    /// # Errors
    /// [`Error::Refused`] with the broker's reason, or an error in reaching it.
    pub async fn committed(
        &self,
        group: &str,
    ) -> Result<BTreeMap<TopicPartition, Committed>, Error> {
        let coordinator = Coordinator::new(self.cluster.clone(), group);
        let fetched = offsets::fetch(&coordinator, None, None).await?;
        let known = fetched.into_iter().filter_map(|(topic_partition, committed)| {
            Some(((topic_partition.topic.to_string(), topic_partition.partition), committed.ok()??))
        });
        Ok(known.collect_tree())
    }

    /// Commits offsets for a group, which must have no members.
    ///
    /// # Errors
    /// [`Error::Refused`] with the broker's reason for the first partition that was refused, or an
    /// error in reaching it.
    pub async fn commit(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), Error> {
        self.commit_or_reset(group, offsets, false).await
    }

    /// Like [`Self::commit`], but marks the commit as a reset, so it does not count as consumer
    /// activity.
    #[doc(hidden)]
    pub async fn reset_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), Error> {
        self.commit_or_reset(group, offsets, true).await
    }

    async fn commit_or_reset(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
        is_reset: bool,
    ) -> Result<(), Error> {
        let coordinator = Coordinator::new(self.cluster.clone(), group);
        let topic_partition = |((topic, partition), offset): (&TopicPartition, &Offset)| {
            let topic = Arc::from(topic.as_str());
            let topic_partition =
                TopicIdPartition { topic, topic_id: TopicId::ZERO, partition: *partition };
            (topic_partition, *offset, LeaderEpoch::NONE)
        };
        let commits: Vec<_> = offsets.iter().map(topic_partition).collect();
        let timeout = Duration::from_millis(self.cluster.options().request_timeout_ms);
        let attempt = || async {
            let responses =
                offsets::commit_or_reset(&coordinator, None, &commits, timeout, is_reset).await?;
            responses.iter().try_for_each(|(TopicIdPartition { topic, partition, .. }, code)| {
                check(format!("committing {topic}-{partition} for group '{group}'"), *code, None)
            })
        };
        self.cluster.retry().run(attempt).await
    }

    /// Deletes a group without members, with its offsets.
    ///
    /// # Errors
    /// [`Error::Refused`] with the broker's reason, or an error in reaching it.
    pub async fn delete_group(&self, group: &str) -> Result<(), Error> {
        let coordinator = Coordinator::new(self.cluster.clone(), group);
        let request = DeleteGroupsRequest {
            groups_names: vec![coordinator.group.clone()],
            ..DeleteGroupsRequest::default()
        };
        let response = coordinator
            .call("the deletion", &request, 0..=i16::MAX, |response| {
                response.results.first().map_or(ErrorCode::None, |group| group.error_code)
            })
            .await?;
        let what = format!("deleting group '{group}'");
        let Some(result) = response.results.first() else { return Err(omitted_error(what)) };
        check(what, result.error_code, None)
    }

    /// Deletes a group's committed offsets in these partitions. No member may subscribe to their
    /// topics.
    ///
    /// # Errors
    /// [`Error::Refused`] with the broker's reason, or an error in reaching it.
    pub async fn delete_offsets(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<(), Error> {
        let coordinator = Coordinator::new(self.cluster.clone(), group);
        let mut topics: BTreeMap<&str, Vec<OffsetDeletePartition>> = BTreeMap::new();
        for (topic, partition) in partitions {
            let partition_index = PartitionIndex(*partition);
            let partition = OffsetDeletePartition { partition_index, ..Default::default() };
            topics.entry(topic).or_default().push(partition);
        }
        let topic = |(name, partitions)| OffsetDeleteTopic {
            name: Str::from(name),
            partitions,
            ..OffsetDeleteTopic::default()
        };
        let request = OffsetDeleteRequest {
            group_id: coordinator.group.clone(),
            topics: topics.into_iter().map(topic).collect(),
            ..OffsetDeleteRequest::default()
        };
        let response = coordinator
            .call("deleting offsets", &request, 0..=i16::MAX, |response| response.error_code)
            .await?;
        check(format!("deleting offsets of group '{group}'"), response.error_code, None)?;
        for topic in &response.topics {
            for row in &topic.partitions {
                let partition = row.partition_index;
                let what =
                    format!("deleting the offset of {}-{partition} of group '{group}'", topic.name);
                check(what, row.error_code, None)?;
            }
        }
        Ok(())
    }
}

async fn describe_classic_group(coordinator: &Coordinator) -> Result<GroupInfo, Error> {
    let request = DescribeGroupsRequest {
        groups: vec![coordinator.group.clone()],
        ..DescribeGroupsRequest::default()
    };
    let response = coordinator
        .call("the description", &request, 0..=i16::MAX, |response| {
            response.groups.first().map_or(ErrorCode::None, |group| group.error_code)
        })
        .await?;
    let what = format!("group '{}'", coordinator.group);
    let Some(group) = response.groups.first() else { return Err(omitted_error(what)) };
    check(what.clone(), group.error_code, group.error_message.as_deref())?;
    if *group.group_state == *"Dead" {
        // Up to version 5, a group that does not exist is reported as `Dead`.
        return Err(Error::refused(what, ErrorCode::GroupIdNotFound, None));
    }
    Ok(classic_group_info(group, coordinator.node().await?))
}

async fn describe_consumer_group(coordinator: &Coordinator) -> Result<GroupInfo, Error> {
    let request = ConsumerGroupDescribeRequest {
        group_ids: vec![coordinator.group.clone()],
        ..ConsumerGroupDescribeRequest::default()
    };
    let response = coordinator
        .call("the description", &request, 0..=i16::MAX, |response| {
            response.groups.first().map_or(ErrorCode::None, |group| group.error_code)
        })
        .await?;
    let what = format!("group '{}'", coordinator.group);
    let Some(group) = response.groups.first() else { return Err(omitted_error(what)) };
    check(what, group.error_code, group.error_message.as_deref())?;
    Ok(consumer_group_info(group, coordinator.node().await?))
}

fn consumer_group_info(group: &DescribedConsumerGroup, coordinator: NodeId) -> GroupInfo {
    let partitions = |assignment: &DescribedAssignment| -> Vec<TopicPartition> {
        let topics = assignment.topic_partitions.iter();
        let mut all: Vec<TopicPartition> = topics
            .flat_map(|topic| {
                topic.partitions.iter().map(|partition| (topic.topic_name.to_string(), partition.0))
            })
            .collect();
        all.sort_dyn();
        all
    };
    let members = group.members.iter().map(|member| {
        let current = partitions(&member.assignment);
        let target = partitions(&member.target_assignment);
        GroupMember {
            id: member.member_id.to_string(),
            instance_id: member.instance_id.as_ref().map(ToString::to_string),
            client_id: member.client_id.to_string(),
            host: host(&member.client_host),
            target: (current != target).then_some(target),
            partitions: current,
        }
    });
    GroupInfo {
        group: group.group_id.to_string(),
        kind: "consumer",
        state: group.group_state.to_string(),
        assignor: group.assignor_name.to_string(),
        coordinator,
        members: members.collect(),
    }
}

fn classic_group_info(group: &DescribedGroup, coordinator: NodeId) -> GroupInfo {
    let members = group.members.iter().map(|member| GroupMember {
        id: member.member_id.to_string(),
        instance_id: member.group_instance_id.as_ref().map(ToString::to_string),
        client_id: member.client_id.to_string(),
        host: host(&member.client_host),
        // Other protocol types have assignment formats of their own.
        partitions: match &*group.protocol_type {
            "consumer" => {
                parse_classic_assignment(member.member_assignment.clone()).unwrap_or_default()
            }
            _ => Vec::new(),
        },
        target: None,
    });
    GroupInfo {
        group: group.group_id.to_string(),
        kind: "classic",
        state: group.group_state.to_string(),
        assignor: group.protocol_data.to_string(),
        coordinator,
        members: members.collect(),
    }
}

/// Strips the slash that Kafka's brokers put before an address.
pub(super) fn host(text: &str) -> String {
    text.trim_start_matches('/').to_owned()
}

/// The partitions in an assignment of the classic consumer protocol: version, topics with partitions,
/// user data.
fn parse_classic_assignment(bytes: Bytes) -> Option<Vec<TopicPartition>> {
    if bytes.is_empty() {
        return Some(Vec::new());
    }
    let mut reader = Reader::new(bytes);
    let _version: [u8; 2] = reader.array().ok()?;
    let mut all = Vec::new();
    // A topic takes at least 6 bytes: the length of its name, and a partition count.
    let topics = reader.count(false, 6, size_of::<TopicPartition>()).ok()??;
    for _ in 0..topics {
        let topic = reader.string(false).ok()??;
        let partitions = reader.count(false, 4, size_of::<TopicPartition>()).ok()??;
        for _ in 0..partitions {
            all.push((topic.to_string(), i32::from_be_bytes(reader.array().ok()?)));
        }
    }
    all.sort_dyn();
    Some(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_classic_assignment_is_read_and_garbage_is_none() {
        let bytes = b"\0\x01\0\0\0\x01\0\x02ab\0\0\0\x02\0\0\0\x05\0\0\0\x03\xff\xff\xff\xff";
        let read = parse_classic_assignment(Bytes::from_static(bytes)).expect("valid");
        assert_eq!(read, [("ab".to_owned(), 3), ("ab".to_owned(), 5)]);
        assert_eq!(parse_classic_assignment(Bytes::new()), Some(vec![]));
        for length in 1..bytes.len() - 4 {
            assert_eq!(
                parse_classic_assignment(Bytes::copy_from_slice(&bytes[..length])),
                None,
                "{length}"
            );
        }
        assert_eq!(parse_classic_assignment(Bytes::from_static(b"\0\0\x7f\xff\xff\xff")), None);
    }
}
