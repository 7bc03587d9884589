//! Saving and restoring what share groups have finished.

use super::{Bulk, concurrently};
use crate::client::admin::GroupListing;
use crate::client::{Error, requests};
use purlin_base::types::Offset;
use serde::{Deserialize, Serialize};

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
    /// Drops what lies at or beyond `end`, which would skip the first records after a restore.
    pub fn fit(&mut self, end: Offset) {
        self.start = self.start.min(end);
        self.finished.retain(|[first, _]| *first < end);
        self.finished.iter_mut().for_each(|[_, last]| *last = end.plus(-1).min(*last));
    }

    pub fn fits(&self, end: Offset) -> bool {
        let finished = self.finished.iter().flatten().copied();
        [Offset::ZERO, self.start].into_iter().chain(finished).chain([end]).is_sorted()
            && self.finished.last().is_none_or(|[_, last]| *last < end)
    }
}

pub fn is_share_group(listing: &GroupListing) -> bool {
    listing.kind.as_deref() == Some("share")
}

impl Bulk {
    /// The progress of the share groups among `listed`, by name.
    pub async fn read_share_groups(
        &self,
        listed: &[GroupListing],
    ) -> Result<Vec<ShareGroup>, Error> {
        let shared = listed.iter().filter(|listing| is_share_group(listing));
        let mut groups = concurrently(shared.map(|it| self.read_share_group(&it.group))).await?;
        groups.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(groups)
    }

    /// Fails on a cluster without share groups.
    pub async fn read_share_group(&self, name: &str) -> Result<ShareGroup, Error> {
        self.retrying(Some(&[]), async || self.try_read_share_group(name).await).await
    }

    async fn try_read_share_group(&self, name: &str) -> Result<ShareGroup, Error> {
        let rows = requests::or_no_group(self.admin.share_partitions(name, true).await)?;
        let mut partitions = Vec::new();
        for ((topic, partition), row) in
            rows.into_iter().filter(|(_, row)| row.start_offset >= Offset::ZERO)
        {
            let finished =
                row.finished.iter().map(|it| [it.first_offset, it.last_offset]).collect();
            partitions.push(SharePartition { topic, partition, start: row.start_offset, finished });
        }
        Ok(ShareGroup { name: name.to_owned(), partitions })
    }

    /// Replaces the group's progress in one partition, whose ranges alone can fill a request.
    pub async fn restore_share(&self, group: &str, saved: &SharePartition) -> Result<(), Error> {
        let place = (saved.topic.as_str(), saved.partition);
        let alter = async || {
            self.admin.set_share_progress(group, place, saved.start, &saved.finished, false).await
        };
        self.retrying(Some(&[]), alter).await
    }
}
