//! Reads the positions of all groups of the cluster: the committed offsets of consumer groups, and
//! the progress of share groups. Such an *export* goes into the *catalog*, the description of the
//! cluster that tiered storage keeps in the object store. A shard is one partition of a
//! coordinator's internal topic.
//!
//! An export creates no topic and needs no login. A node or shard that does not respond costs one
//! timeout.

use super::group::Groups;
use super::runtime::Runtime;
use super::{Coordinators, OFFSETS_TOPIC};
use crate::limits::backup::CATALOG_CALL_MS;
use crate::limits::share::LISTING_WAIT_MS_MAX;
use futures::future::join_all;
use purlin_admin_api::positions::{OffsetsCursor, OffsetsPage, Positions, SharePosition};
use purlin_base::types::{NodeId, PartitionIndex};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout};

/// How long an export waits for a shard that is loading.
const SHARD_LOAD_WAIT_MS: u64 = 20;

/// The positions that could be read, and the shards and share groups that could not.
#[derive(Debug, Default)]
pub struct Export {
    pub positions: Positions,
    /// The time that the export took, excluding waits that timed out.
    pub busy: Duration,
    unread_shards: BTreeSet<PartitionIndex>,
    unread_share_groups: BTreeSet<String>,
}

impl Export {
    pub fn is_complete(&self) -> bool {
        self.unread_shards.is_empty() && self.unread_share_groups.is_empty()
    }

    /// Whether the group may have positions that this export lacks.
    pub fn lacks(&self, coordinators: &Coordinators, group: &str) -> bool {
        self.unread_share_groups.contains(group)
            || coordinators
                .partition_of(group)
                .is_some_and(|shard| self.unread_shards.contains(&shard))
    }

    /// Adds parts that were read concurrently.
    fn merge(&mut self, parts: Vec<Self>) {
        self.busy += parts.iter().map(|part| part.busy).max().unwrap_or_default();
        for part in parts {
            self.positions.offsets.extend(part.positions.offsets);
            self.positions.shares.extend(part.positions.shares);
            self.unread_shards.extend(part.unread_shards);
            self.unread_share_groups.extend(part.unread_share_groups);
        }
    }
}

impl Runtime<Groups> {
    /// Reads one page of a shard's offsets. Returns `None` unless this node has the shard loaded.
    pub(super) async fn export_page(
        &self,
        shard: PartitionIndex,
        from: &OffsetsCursor,
    ) -> Option<OffsetsPage> {
        let loaded = timeout(Duration::from_millis(SHARD_LOAD_WAIT_MS), self.loaded_shard(shard));
        loaded.await.ok()?.ok()?.inspect(|groups| groups.export(from))
    }
}

impl Coordinators {
    /// Reads the positions of all consumer groups and share groups that can be reached.
    pub async fn export(&self) -> Export {
        let mut all = self.export_offset_shards().await;

        let mut by_shard = BTreeMap::<_, Vec<_>>::new();
        for group in std::mem::take(&mut all.unread_share_groups) {
            by_shard.entry(self.shares.runtime.partition_of(&group)).or_default().push(group);
        }
        all.merge(join_all(by_shard.values().map(|groups| self.export_share_groups(groups))).await);
        all
    }

    /// The offsets of all consumer groups, unless a coordinator is unavailable.
    pub async fn export_offsets(&self) -> Option<Positions> {
        Some(self.export_offset_shards().await)
            .filter(|export| export.unread_shards.is_empty())
            .map(|export| export.positions)
    }

    /// Reads all shards of `__consumer_offsets`, from their leaders in parallel.
    async fn export_offset_shards(&self) -> Export {
        let mut all = Export::default();
        let mut by_leader = BTreeMap::<_, Vec<_>>::new();
        let image = self.groups.local.metadata.image();
        let shards =
            image.topic_by_name(OFFSETS_TOPIC).into_iter().flat_map(|topic| topic.partitions());
        for (shard, state) in shards {
            match state.leader {
                Some(leader) => by_leader.entry(leader).or_default().push(shard),
                None => all.unread_shards.extend([shard]),
            }
        }
        all.merge(
            join_all(
                by_leader
                    .iter()
                    .map(|(node, led_shards)| self.export_shards_led_by(*node, led_shards)),
            )
            .await,
        );
        all
    }

    /// Reads the committed offsets in the shards that `node` leads. Share groups are only noted as
    /// unread, for `export_share_groups` to read.
    async fn export_shards_led_by(&self, node: NodeId, shards: &[PartitionIndex]) -> Export {
        let mut part = Export::default();
        part.unread_shards.extend(shards);
        for shard in shards {
            let started_at = Instant::now();
            let Ok(pages) = self.read_shard_pages(node, *shard).await else { break };
            let Some(pages) = pages else { continue };
            for page in pages {
                part.unread_share_groups.extend(page.share_groups);
                for (group, rows) in page.offsets {
                    part.positions.offsets.entry(group).or_default().extend(rows);
                }
            }
            part.unread_shards.remove(shard);
            part.busy += started_at.elapsed();
        }
        part
    }

    /// Reads all pages of a shard. Returns `None` if any page is unavailable.
    async fn read_shard_pages(
        &self,
        node: NodeId,
        shard: PartitionIndex,
    ) -> Result<Option<Vec<OffsetsPage>>, Elapsed> {
        let mut pages = Vec::new();
        let mut next = Some(OffsetsCursor::default());
        while let Some(from) = next {
            let page = if node == self.groups.local.node_id {
                self.groups.export_page(shard, &from).await
            } else {
                let call = self.transactions.offsets_from(node, shard, from);
                timeout(Duration::from_millis(CATALOG_CALL_MS), call).await?
            };
            let Some(mut page) = page else { return Ok(None) };
            next = page.next.take();
            pages.push(page);
        }
        Ok(Some(pages))
    }

    /// Reads the progress of share groups whose state is in the same shard.
    async fn export_share_groups(&self, groups: &[String]) -> Export {
        let mut part = Export::default();
        part.unread_share_groups.extend(groups.iter().cloned());
        let limit = Duration::from_millis(CATALOG_CALL_MS + LISTING_WAIT_MS_MAX);
        for group in groups {
            let started_at = Instant::now();
            let Ok(rows) = timeout(limit, self.shares.progress(group, true)).await else { break };
            let Ok(rows) = rows else { continue };
            // The time counts as busy only if the lag is known for every partition that has a start
            // offset. An unknown lag may mean that the call waited in vain for that partition's
            // leader.
            if rows.iter().all(|(row, lag)| row.start.is_none() || lag.is_some()) {
                part.busy += started_at.elapsed();
            }
            let rows = rows.into_iter().filter_map(|(row, _)| {
                let topic_id = row.topic;
                let partition = row.partition;
                let finished = row.finished;
                Some(SharePosition { topic_id, partition, start: row.start?, finished })
            });
            part.positions.shares.insert(group.clone(), rows.collect());
            part.unread_share_groups.remove(group);
        }
        part
    }
}
