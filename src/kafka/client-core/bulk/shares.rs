//! Reads and restores the progress of share groups, for backups and mirrors. In each partition, the
//! progress is the start offset and the ranges above it that need no further delivery.
//!
//! `Bulk` is a client session that sends batched requests and retries them.

use super::groups::Outcomes;
use super::{Bulk, check};
use crate::admin::GroupListing;
use crate::{Error, requests};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareOffsetsGroup, DescribedShareOffsets,
    DescribedSharePartition,
};
use purlin_base::types::Offset;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// One share group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ShareGroup {
    pub name: String,
    pub partitions: Vec<SharePartition>,
}

/// One group's progress in one partition.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SharePartition {
    pub topic: String,
    pub partition: i32,
    pub start: Offset,
    /// The first and last offset of each accepted or archived range above the start, ascending.
    pub finished: Vec<[Offset; 2]>,
}

impl SharePartition {
    /// Drops the progress at or beyond `end`, the end of the restored log. If it were kept, the
    /// group would skip the first records that are written after the restore.
    pub fn fit(&mut self, end: Offset) {
        self.start = self.start.min(end);
        self.finished.retain(|[first, _]| *first < end);
        self.finished.iter_mut().for_each(|[_, last]| *last = end.plus(-1).min(*last));
    }

    /// Whether the start and the finished ranges are in order, and lie within a log that ends at
    /// `end`.
    pub fn fits(&self, end: Offset) -> bool {
        let finished = self.finished.iter().flatten().copied();
        [Offset::ZERO, self.start].into_iter().chain(finished).chain([end]).is_sorted()
            && self.finished.last().is_none_or(|[_, last]| *last < end)
    }
}

pub fn is_share_group(listing: &GroupListing) -> bool {
    listing.kind.as_deref() == Some("share")
}

/// Builds a group from response rows. A partition may appear in several rows, whose finished ranges
/// are joined.
fn assemble(
    name: &str,
    rows: impl IntoIterator<Item = (String, DescribedSharePartition)>,
) -> ShareGroup {
    let mut all = BTreeMap::new();
    for (topic, row) in rows {
        let partition = row.partition_index.0;
        let start = row.start_offset;
        let entry = all.entry((topic.clone(), partition));
        let progress =
            entry.or_insert(SharePartition { topic, partition, start, finished: Vec::new() });
        progress
            .finished
            .extend(row.finished.iter().map(|range| [range.first_offset, range.last_offset]));
    }
    let partitions =
        all.into_values().filter(|partition| partition.start >= Offset::ZERO).collect();
    ShareGroup { name: name.to_owned(), partitions }
}

fn parse(group: DescribedShareOffsets) -> Result<ShareGroup, Error> {
    let what = || format!("the start offsets of share group '{}'", group.group_id);
    check(group.error_code, group.error_message.as_deref(), what)?;
    let mut rows = Vec::new();
    for topic in group.topics {
        for row in topic.partitions {
            check(row.error_code, row.error_message.as_deref(), what)?;
            rows.push((topic.topic_name.to_string(), row));
        }
    }
    Ok(assemble(&group.group_id, rows))
}

impl Bulk {
    /// The progress of the share groups among `listed`, by name.
    pub async fn read_share_groups(
        &self,
        listed: &[GroupListing],
    ) -> Result<Vec<ShareGroup>, Error> {
        self.read_each_share_group(listed).await?.into_values().collect()
    }

    /// As [`Self::read_share_groups`], but a group that is refused does not fail the others.
    pub async fn read_each_share_group(
        &self,
        listed: &[GroupListing],
    ) -> Result<Outcomes<ShareGroup>, Error> {
        let batch = async |node, names: &[&str]| {
            let groups = names.iter().map(|name| DescribeShareOffsetsGroup {
                group_id: (*name).into(),
                topics: None,
                include_finished: true,
                ..Default::default()
            });
            let request =
                DescribeShareGroupOffsetsRequest { groups: groups.collect(), ..Default::default() };
            let groups = self.try_call(node, &request, i16::MAX).await?.groups;
            Some(
                groups
                    .into_iter()
                    .map(|group| (group.group_id.to_string(), parse(group)))
                    .collect_tree(),
            )
        };
        let share_groups = listed.iter().filter(|listing| is_share_group(listing));
        self.read_each(share_groups, true, batch, async |name| {
            self.try_read_share_group(name).await
        })
        .await
    }

    /// Reads one share group's progress. Fails on a cluster without share groups.
    pub async fn read_share_group(&self, name: &str) -> Result<ShareGroup, Error> {
        self.retrying(Some(&[]), async || self.try_read_share_group(name).await).await
    }

    async fn try_read_share_group(&self, name: &str) -> Result<ShareGroup, Error> {
        let rows =
            requests::default_if_no_group(self.admin.share_state().partitions(name, true).await)?;
        Ok(assemble(name, rows.into_iter().map(|((topic, _), row)| (topic, row))))
    }

    /// Replaces the group's progress in one partition. A call handles only one partition, because
    /// the finished ranges of a single partition can fill a request.
    pub async fn restore_share(&self, group: &str, saved: &SharePartition) -> Result<(), Error> {
        let topic_partition = (saved.topic.as_str(), saved.partition);
        let alter = async || {
            self.admin
                .share_state()
                .set_progress(group, topic_partition, saved.start, &saved.finished, false)
                .await
        };
        self.retrying(Some(&[]), alter).await
    }
}
