//! Saving and restoring what share groups have finished.

use super::Session;
use super::session::{check, concurrently, omitted};
use crate::client::Error;
use crate::client::admin::GroupListing;
use crate::client::group::coordinator::Coordinator;
use crate::protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, AlterSharePartition,
    AlterShareTopic,
};
use crate::protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, DescribeShareOffsetsGroup,
    FinishedRange,
};
use crate::protocol::{ErrorCode, Str};
use crate::types::{Offset, PartitionIndex};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The entry in a manifest's `requires`.
pub(super) const EXTENSION: &str = "share_groups";

/// One share group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct ShareGroup {
    pub(super) name: String,
    pub(super) partitions: Vec<SharePartition>,
}

/// One group's progress in one partition.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct SharePartition {
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) start: Offset,
    /// The first and last offset of each accepted or archived range above the start, ascending.
    pub(super) finished: Vec<[Offset; 2]>,
}

impl SharePartition {
    /// Drops what lies at or beyond `end`, which would skip the first records after a restore.
    pub(super) fn fit(&mut self, end: Offset) {
        self.start = self.start.min(end);
        self.finished.retain(|[first, _]| *first < end);
        self.finished.iter_mut().for_each(|[_, last]| *last = end.plus(-1).min(*last));
    }

    pub(super) fn fits(&self, end: Offset) -> bool {
        let finished = self.finished.iter().flatten().copied();
        [Offset::ZERO, self.start].into_iter().chain(finished).chain([end]).is_sorted()
            && self.finished.last().is_none_or(|[_, last]| *last < end)
    }
}

pub(super) fn is_share_group(listing: &GroupListing) -> bool {
    listing.kind.as_deref() == Some("share")
}

impl Session<'_> {
    /// The progress of the share groups among `listed`, by name.
    pub(super) async fn read_share_groups(
        &self,
        listed: &[GroupListing],
    ) -> Result<Vec<ShareGroup>, Error> {
        let shared = listed.iter().filter(|listing| is_share_group(listing));
        let mut groups = concurrently(shared.map(|it| self.read_share_group(&it.group))).await?;
        groups.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(groups)
    }

    /// Fails on a cluster without share groups.
    pub(super) async fn read_share_group(&self, name: &str) -> Result<ShareGroup, Error> {
        self.retrying(Some(&[]), async || self.try_read_share_group(name).await).await
    }

    async fn try_read_share_group(&self, name: &str) -> Result<ShareGroup, Error> {
        let coordinator = Coordinator::new(Arc::clone(&self.cluster), name);
        let group = DescribeShareOffsetsGroup {
            group_id: name.into(),
            topics: None,
            include_finished: true,
            ..Default::default()
        };
        let request =
            DescribeShareGroupOffsetsRequest { groups: vec![group], ..Default::default() };
        let code = |response: &DescribeShareGroupOffsetsResponse| {
            response.groups.first().map_or(ErrorCode::None, |group| group.error_code)
        };
        let response = coordinator.call("reading the offsets", &request, 0..=1, code).await?;
        let what = || format!("reading the offsets of share group '{name}'");
        let group = response.groups.first().ok_or_else(|| omitted(what()))?;
        if group.error_code != ErrorCode::GroupIdNotFound {
            check(group.error_code, group.error_message.as_deref(), what)?;
        }
        let mut partitions = Vec::new();
        for topic in &group.topics {
            for row in &topic.partitions {
                check(row.error_code, row.error_message.as_deref(), what)?;
                if row.start_offset >= Offset::ZERO {
                    let finished = row.finished.iter().map(|it| [it.first_offset, it.last_offset]);
                    partitions.push(SharePartition {
                        topic: topic.topic_name.to_string(),
                        partition: row.partition_index.0,
                        start: row.start_offset,
                        finished: finished.collect(),
                    });
                }
            }
        }
        Ok(ShareGroup { name: name.to_owned(), partitions })
    }

    /// Replaces the group's progress in one partition, whose ranges alone can fill a request.
    pub(super) async fn restore_share(
        &self,
        coordinator: &Coordinator,
        group: &str,
        saved: &SharePartition,
    ) -> Result<(), Error> {
        let finished = saved.finished.iter().map(|&[first_offset, last_offset]| FinishedRange {
            first_offset,
            last_offset,
            ..Default::default()
        });
        let partition = AlterSharePartition {
            partition_index: PartitionIndex(saved.partition),
            start_offset: saved.start,
            finished: finished.collect(),
            ..Default::default()
        };
        let topic = AlterShareTopic {
            topic_name: Str::from(&saved.topic),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = AlterShareGroupOffsetsRequest {
            group_id: group.into(),
            topics: vec![topic],
            ..Default::default()
        };
        let code = |response: &AlterShareGroupOffsetsResponse| {
            let rows = response.responses.iter().flat_map(|topic| &topic.partitions);
            let mut codes = [response.error_code].into_iter().chain(rows.map(|row| row.error_code));
            codes.find(|code| code.is_err()).unwrap_or(ErrorCode::None)
        };
        let alter = async || {
            let response = coordinator.call("setting offsets", &request, 0..=0, code).await?;
            let what = || format!("setting the offsets of share group '{group}'");
            check(code(&response), response.error_message.as_deref(), what)
        };
        self.retrying(Some(&[]), alter).await
    }
}
