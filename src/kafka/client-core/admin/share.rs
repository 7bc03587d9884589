//! Administration of share groups (KIP-932): members, start offsets and lag.
//!
//! A record is *finished* once it is accepted or archived, and is then never delivered again. A
//! *finished range* is a run of such offsets above a partition's start offset.

use super::errors::{check, omitted_error};
use super::groups::host;
use super::{Admin, GroupInfo, GroupListing, GroupMember, TopicPartition};
use crate::coordinator::Coordinator;
use crate::redrive::{self, Counter, Waiting};
use crate::{Cluster, Error, rights};
use purlin_admin_api::tags::KEEPS_FINISHED_TAG;
use purlin_base::ordered::{CollectTree as _, SortDyn as _, Tree as _};
use purlin_base::protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, AlterSharePartition,
    AlterShareTopic,
};
use purlin_base::protocol::messages::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareTopic,
};
use purlin_base::protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareOffsetsGroup, DescribedSharePartition,
    FinishedRange,
};
use purlin_base::protocol::messages::share_group_describe::{
    DescribedShareMember, ShareGroupDescribeRequest,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{Offset, PartitionIndex};
use purlin_security::access::Operation;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The type of a share group, in listings and descriptions.
pub const SHARE: &str = "share";

/// The most finished ranges in one request. Further requests carry [`KEEPS_FINISHED_TAG`], so that
/// they add to the earlier ranges. A cluster that does not know the tag would let the second
/// request replace the ranges of the first. It never gets a second request, because it refuses a
/// first one that has this many ranges.
const RANGES_PER_REQUEST_MAX: usize = 100_000;

/// How long a command may spend on counting one group's dead letters.
const COUNT_WAIT: Duration = Duration::from_secs(5);

/// A share group's start offset and lag in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareOffset {
    /// Every record before it is finished. None until the first fetch or seek.
    pub start: Option<Offset>,
    /// Unfinished offsets below the high watermark. None if the broker cannot tell now.
    pub lag: Option<i64>,
}

impl Admin {
    /// The share groups among [`Self::list_groups`]. [`Self::delete_group`] deletes one.
    ///
    /// # Errors
    /// Those of [`Self::list_groups`].
    pub async fn list_share_groups(&self) -> Result<Vec<GroupListing>, Error> {
        let mut groups = self.list_groups().await?;
        groups.retain(|group| group.kind.as_deref() == Some(SHARE));
        Ok(groups)
    }

    /// A share group with its members.
    ///
    /// # Errors
    /// [`Error::Refused`], with `GROUP_ID_NOT_FOUND` if there is no share group of that name, or an
    /// error in reaching the coordinator.
    pub async fn describe_share_group(&self, group: &str) -> Result<GroupInfo, Error> {
        let coordinator = Coordinator::new(self.cluster.clone(), group);
        let request = ShareGroupDescribeRequest {
            group_ids: vec![coordinator.group.clone()],
            ..Default::default()
        };
        let response = coordinator
            .call("the description", &request, 1..=i16::MAX, |response| {
                response.groups.first().map_or(ErrorCode::None, |group| group.error_code)
            })
            .await?;
        let what = format!("share group '{group}'");
        let Some(described) = response.groups.first() else { return Err(omitted_error(what)) };
        check(what, described.error_code, described.error_message.as_deref())?;
        Ok(GroupInfo {
            group: group.to_owned(),
            kind: SHARE,
            state: described.group_state.to_string(),
            assignor: described.assignor_name.to_string(),
            coordinator: coordinator.node().await?,
            members: described.members.iter().map(group_member).collect(),
        })
    }

    /// The start offset and lag of each partition that a share group has state for.
    ///
    /// # Errors
    /// [`Error::Refused`] with the broker's reason, or an error in reaching the coordinator.
    pub async fn share_offsets(
        &self,
        group: &str,
    ) -> Result<BTreeMap<TopicPartition, ShareOffset>, Error> {
        let offset = |row: DescribedSharePartition| ShareOffset {
            start: (row.start_offset.0 >= 0).then_some(row.start_offset),
            lag: (row.lag >= 0 && row.error_code.is_ok()).then_some(row.lag),
        };
        let rows = self.share_state().partitions(group, false).await?;
        Ok(rows
            .into_iter()
            .map(|(topic_partition, row)| (topic_partition, offset(row)))
            .collect_tree())
    }

    /// Sets the start offsets of a share group without members, which forgets what it has finished
    /// beyond them. Creates the group if needed.
    ///
    /// # Errors
    /// [`Error::Refused`], with `NON_EMPTY_GROUP` if it has members, or an error in reaching the
    /// coordinator.
    pub async fn seek_share_group(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), Error> {
        let mut topics: BTreeMap<&str, Vec<AlterSharePartition>> = BTreeMap::new();
        for ((topic, partition), &start_offset) in offsets {
            let partition_index = PartitionIndex(*partition);
            let row = AlterSharePartition { partition_index, start_offset, ..Default::default() };
            topics.entry(topic).or_default().push(row);
        }
        self.share_state().alter_share_offsets(group, topics).await
    }

    /// Deletes the state of a share group without members in some topics.
    ///
    /// # Errors
    /// [`Error::Refused`] with the broker's reason, or an error in reaching the coordinator.
    pub async fn delete_share_offsets(&self, group: &str, topics: &[String]) -> Result<(), Error> {
        let coordinator = Coordinator::new(self.cluster.clone(), group);
        let topic = |name| DeleteShareTopic { topic_name: Str::from(name), ..Default::default() };
        let request = DeleteShareGroupOffsetsRequest {
            group_id: coordinator.group.clone(),
            topics: topics.iter().map(topic).collect(),
            ..Default::default()
        };
        let response = coordinator
            .call("deleting offsets", &request, 0..=i16::MAX, |response| response.error_code)
            .await?;
        let what = format!("deleting offsets of share group '{group}'");
        check(what.clone(), response.error_code, response.error_message.as_deref())?;
        response.responses.iter().try_for_each(|row| {
            let what = format!("{what} in topic '{}'", row.topic_name);
            check(what, row.error_code, row.error_message.as_deref())
        })
    }
}

/// Reads and sets a share group's start offsets and finished ranges.
#[derive(Debug, Clone, Copy)]
pub struct ShareState<'a> {
    cluster: &'a Arc<Cluster>,
}

impl<'a> ShareState<'a> {
    pub(super) fn new(cluster: &'a Arc<Cluster>) -> Self {
        Self { cluster }
    }

    /// A share group's state in each partition, as the broker describes it. With
    /// `include_finished`, each partition's `finished` field has all its finished ranges.
    pub async fn partitions(
        self,
        group: &str,
        include_finished: bool,
    ) -> Result<BTreeMap<TopicPartition, DescribedSharePartition>, Error> {
        let coordinator = Coordinator::new(self.cluster.clone(), group);
        let group_id = coordinator.group.clone();
        let request = DescribeShareGroupOffsetsRequest {
            groups: vec![DescribeShareOffsetsGroup {
                group_id,
                topics: None,
                include_finished,
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = coordinator
            .call("the start offsets", &request, 0..=i16::MAX, |response| {
                response.groups.first().map_or(ErrorCode::None, |group| group.error_code)
            })
            .await?;
        let what = format!("the start offsets of share group '{group}'");
        let Some(described) = response.groups.into_iter().next() else {
            return Err(omitted_error(what));
        };
        check(what.clone(), described.error_code, described.error_message.as_deref())?;
        let mut offsets = BTreeMap::new();
        for topic in described.topics {
            for mut row in topic.partitions {
                // A retriable error is ignored unless finished ranges are wanted, so that a
                // partition whose leader is down does not hide the others.
                if include_finished || !row.error_code.is_retriable() {
                    check(what.clone(), row.error_code, row.error_message.as_deref())?;
                }
                // A partition with many ranges appears several times in the response, so its
                // entries are merged.
                let topic_partition = (topic.topic_name.to_string(), row.partition_index.0);
                let finished = std::mem::take(&mut row.finished);
                offsets.entry(topic_partition).or_insert(row).finished.extend(finished);
            }
        }
        Ok(offsets)
    }

    /// How many of a share group's dead letters wait for a redrive, or why that is unknown.
    pub async fn dead_letters(self, group: &str) -> Waiting {
        if self.lacks_right(group, Operation::DescribeConfigs).await {
            return Waiting::unknown(None, "that needs DescribeConfigs on this group");
        }
        let admin = Admin::new(self.cluster.clone());
        let topic = match redrive::configured_topic(&admin, group).await {
            Ok(Some(topic)) => topic,
            Ok(None) => return Waiting::default(),
            Err(error) => return Waiting::unknown(None, error),
        };
        let request = rights::topics_request(&[topic.as_str()]);
        let response = self.cluster.ask_any(&request).await;
        if response.is_ok_and(|response| rights::lacks_read(&response, &topic)) {
            let reason = format!("that needs Read on the topic {topic}");
            return Waiting::unknown(Some(topic), reason);
        }
        Counter::default().count(self.cluster, group, topic, COUNT_WAIT).await
    }

    /// Whether the coordinator says that the user may not do `operation` on a share group.
    async fn lacks_right(self, group: &str, operation: Operation) -> bool {
        let coordinator = Coordinator::new(self.cluster.clone(), group);
        let request = ShareGroupDescribeRequest {
            group_ids: vec![coordinator.group.clone()],
            include_authorized_operations: true,
            ..Default::default()
        };
        let response = coordinator
            .call("the description", &request, 1..=i16::MAX, |response| {
                response.groups.first().map_or(ErrorCode::None, |group| group.error_code)
            })
            .await;
        response.is_ok_and(|response| {
            response.groups.iter().any(|row| rights::lacks(row.authorized_operations, operation))
        })
    }

    /// Sets the start offset and the finished ranges in one partition. Each range is its first and
    /// last offset. With `keeps_finished`, what the group has already finished stays finished.
    pub async fn set_progress(
        self,
        group: &str,
        (topic, partition): (&str, i32),
        start_offset: Offset,
        finished: &[[Offset; 2]],
        keeps_finished: bool,
    ) -> Result<(), Error> {
        let range = |&[first_offset, last_offset]: &[Offset; 2]| FinishedRange {
            first_offset,
            last_offset,
            ..Default::default()
        };
        for from in (0..finished.len().max(1)).step_by(RANGES_PER_REQUEST_MAX) {
            let mut row = AlterSharePartition {
                partition_index: PartitionIndex(partition),
                start_offset,
                finished: finished[from..].iter().take(RANGES_PER_REQUEST_MAX).map(range).collect(),
                ..Default::default()
            };
            if keeps_finished || from > 0 {
                row.unknown_tagged_fields.push(KEEPS_FINISHED_TAG, bytes::Bytes::new());
            }
            self.alter_share_offsets(group, BTreeMap::of([(topic, vec![row])])).await?;
        }
        Ok(())
    }

    async fn alter_share_offsets(
        self,
        group: &str,
        topics: BTreeMap<&str, Vec<AlterSharePartition>>,
    ) -> Result<(), Error> {
        let coordinator = Coordinator::new(self.cluster.clone(), group);
        let topic = |(name, partitions): (&str, _)| AlterShareTopic {
            topic_name: Str::from(name),
            partitions,
            ..Default::default()
        };
        let request = AlterShareGroupOffsetsRequest {
            group_id: coordinator.group.clone(),
            topics: topics.into_iter().map(topic).collect(),
            ..Default::default()
        };
        let response = coordinator.call("seeking", &request, 0..=i16::MAX, seek_error_code).await?;
        let message = response.error_message.as_deref();
        check(format!("seeking share group '{group}'"), response.error_code, message)?;
        for topic in &response.responses {
            for row in &topic.partitions {
                let name = &topic.topic_name;
                let index = row.partition_index;
                let what = format!("seeking share group '{group}' in {name}-{index}");
                check(what, row.error_code, row.error_message.as_deref())?;
            }
        }
        Ok(())
    }
}

/// The group's error, or else the error of a partition whose stored state is not available yet.
fn seek_error_code(response: &AlterShareGroupOffsetsResponse) -> ErrorCode {
    use ErrorCode::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let transient = partitions.map(|row| row.error_code).find(|code| {
        matches!(code, CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator)
    });
    transient.filter(|_| response.error_code.is_ok()).unwrap_or(response.error_code)
}

fn group_member(member: &DescribedShareMember) -> GroupMember {
    let mut partitions: Vec<TopicPartition> = Vec::new();
    for topic in &member.assignment.topic_partitions {
        partitions.extend(
            topic.partitions.iter().map(|partition| (topic.topic_name.to_string(), partition.0)),
        );
    }
    partitions.sort_dyn();
    GroupMember {
        id: member.member_id.to_string(),
        instance_id: None,
        client_id: member.client_id.to_string(),
        host: host(&member.client_host),
        partitions,
        target: None,
    }
}
