//! Reading and committing the offsets of groups.

use super::shares::is_share_group;
use super::{Bulk, PARTITIONS_PER_REQUEST, check, concurrently};
use crate::client::admin::GroupListing;
use crate::client::group::coordinator::Coordinator;
use crate::client::group::offsets::{commit_request, first_error};
use crate::client::{Error, requests};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::offset_fetch::OffsetFetchResponse;
use purlin_base::types::{LeaderEpoch, Offset, TopicId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The committed offsets of one group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Group {
    pub name: String,
    pub offsets: Vec<GroupOffset>,
}

/// One committed offset.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GroupOffset {
    pub topic: String,
    pub partition: i32,
    pub offset: Offset,
    pub metadata: String,
}

impl Bulk {
    /// Every group.
    pub async fn list_groups(&self) -> Result<Vec<GroupListing>, Error> {
        let list = async |_| self.admin.list_groups().await;
        self.retrying(Some(&[]), async || self.ask_coordinators(OFFSETS_TOPIC, &list).await).await
    }

    /// The committed offsets of the consumer groups among `listed`, by name.
    pub async fn read_groups(&self, listed: &[GroupListing]) -> Result<Vec<Group>, Error> {
        let jobs = listed.iter().filter(|listing| !is_share_group(listing)).map(|listing| {
            self.retrying(Some(&[]), async move || self.read_group(&listing.group).await)
        });
        let mut groups = concurrently(jobs).await?;
        groups.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(groups)
    }

    async fn read_group(&self, name: &str) -> Result<Group, Error> {
        let coordinator = Coordinator::new(Arc::clone(&self.cluster), name);
        // Without `require_stable`, an open transaction leaves the previous offset in place.
        let request = requests::offset_fetch(&[name]);
        let code = |response: &OffsetFetchResponse| {
            response.groups.first().map_or(response.error_code, |group| group.error_code)
        };
        let response = coordinator.call("reading the offsets", &request, 2..=9, code).await?;
        let what = || format!("reading the offsets of group '{name}'");
        if code(&response) != ErrorCode::GroupIdNotFound {
            check(code(&response), None, what)?;
        }
        // Before Kafka 3.0, a response has the topics of one group.
        let topics =
            response.groups.iter().flat_map(|it| &it.topics).map(|it| (&it.name, &it.partitions));
        let mut offsets = Vec::new();
        for (topic, rows) in
            topics.chain(response.topics.iter().map(|it| (&it.name, &it.partitions)))
        {
            for row in rows {
                check(row.error_code, None, what)?;
                if row.committed_offset >= Offset::ZERO {
                    offsets.push(GroupOffset {
                        topic: topic.to_string(),
                        partition: row.partition_index.0,
                        offset: row.committed_offset,
                        metadata: row.metadata.as_deref().unwrap_or_default().to_owned(),
                    });
                }
            }
        }
        Ok(Group { name: name.to_owned(), offsets })
    }

    /// Commits offsets without leader epochs: those of the source mean nothing here, and would
    /// make a consumer suspect a truncated log.
    pub async fn commit(&self, group: &str, offsets: &[&GroupOffset]) -> Result<(), Error> {
        let coordinator = Coordinator::new(Arc::clone(&self.cluster), group);
        for offsets in offsets.chunks(PARTITIONS_PER_REQUEST) {
            let (id, epoch) = (TopicId::ZERO, LeaderEpoch::NONE);
            let rows = offsets
                .iter()
                .map(|it| (&*it.topic, id, it.partition, it.offset, epoch, &*it.metadata));
            let request = commit_request(&coordinator, rows);
            let commit = async || {
                let call = coordinator.call("committing offsets", &request, 2..=9, first_error);
                let what = || format!("committing offsets of group '{group}'");
                check(first_error(&call.await?), None, what)
            };
            self.retrying(Some(&[]), commit).await?;
        }
        Ok(())
    }
}
