//! Reads a *cut*: the offsets of all groups and partitions as of one moment between transaction
//! commits (decision 082). A cut is the basis of a *restore point*, the state to which a restore
//! from the bucket returns the cluster.
//!
//! Group offsets are read before log end offsets. An application that consumes one topic and
//! produces to another commits its offset after it has written the output. In this order, the cut
//! has the output of all input that the cut counts as consumed. In the other order, a restored
//! application could skip input whose output was not saved.

use super::failure::Failure;
use super::peers::{Call, Reply, call};
use super::service::{CatalogService, current_image};
use super::ties::TIES_MAX;
use futures::future::{join_all, try_join_all};
use purlin_admin_api::positions::Positions;
use purlin_backup::tier::lag::{Lag, Tie};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{NodeId, Offset, TopicId};
use purlin_coordinator::OFFSETS_TOPIC;
use purlin_coordinator::txn::TRANSACTIONS_TOPIC;
use purlin_metadata::Image;
use purlin_metadata::state::Topic;
use purlin_tiering::{LedPartition, PolledOffsets};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// The most calls that read the `Tie`s from one partition of `__transaction_state`. A `Tie` lists
/// what one transaction committed to: its topics, and its partitions of `__consumer_offsets`.
const TIE_CALLS_MAX: usize = 1_024;

/// The partitions that each node leads.
type PartitionsByLeader = BTreeMap<NodeId, Vec<LedPartition>>;

/// The leader of each partition, and the offsets that it reported.
pub(super) type OffsetPoll = BTreeMap<LedPartition, (NodeId, PolledOffsets)>;

/// The end offset of each shard (partition) of `__transaction_state`.
type ShardEndOffsets = BTreeMap<i32, Offset>;

/// The group offsets and partition offsets of one consistent cut.
#[derive(Default)]
pub(super) struct CutOffsets {
    /// The offsets that the groups have committed.
    pub(super) groups: Positions,
    /// The offsets of the topics' partitions.
    pub(super) poll: OffsetPoll,
    pub(super) transaction_ends: ShardEndOffsets,
}

/// The leaders that a consistent cut queries. The cut is valid only if they are the same
/// afterwards.
#[derive(PartialEq)]
pub(super) struct Leaders {
    /// The leaders of the partitions whose records the cut includes.
    partitions: PartitionsByLeader,
    /// The leaders of the partitions of `__transaction_state`.
    transactions: PartitionsByLeader,
    /// The leaders of the partitions of `__consumer_offsets`.
    groups: PartitionsByLeader,
    /// The topics that cannot be saved for now. The cut leaves them out, and they keep their
    /// offsets from an earlier restore point.
    lag: Lag,
    /// Topics that no restore point has included yet, and whose uploads would take too long. The
    /// cut leaves them out, like topics that do not use the bucket.
    unsaved: BTreeSet<TopicId>,
}

/// The topics whose records belong in a restore point.
pub(super) fn saved_topics(image: &Image) -> impl Iterator<Item = &Topic> {
    image
        .topics()
        .filter(|topic| image.uses_bucket(topic) && image.running_restore(&topic.name).is_none())
}

fn partitions_by_leader<'a>(
    topics: impl IntoIterator<Item = &'a Topic>,
) -> Result<PartitionsByLeader, String> {
    let mut partitions = PartitionsByLeader::new();
    for topic in topics {
        for (index, partition_state) in topic.partitions() {
            let leader = partition_state
                .leader
                .ok_or_else(|| format!("{}-{index} has no leader", topic.name))?;
            partitions.entry(leader).or_default().push(LedPartition {
                topic: topic.id,
                index,
                epoch: partition_state.leader_epoch,
            });
        }
    }
    Ok(partitions)
}

impl Leaders {
    pub(super) fn of(image: &Image, lag: Lag, unsaved: BTreeSet<TopicId>) -> Result<Self, String> {
        let is_included = |topic: &&Topic| !lag.has_topic(topic.id) && !unsaved.contains(&topic.id);
        let partitions = partitions_by_leader(saved_topics(image).filter(is_included))?;
        let shards = |name| {
            partitions_by_leader(image.topic_by_name(name).filter(|_| !partitions.is_empty()))
        };
        Ok(Self {
            transactions: shards(TRANSACTIONS_TOPIC)?,
            groups: shards(OFFSETS_TOPIC)?,
            partitions,
            lag,
            unsaved,
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Asks each leader for the offsets of its partitions. `point` is the id of the restore point
    /// that they are read for, if any.
    pub(super) async fn poll(
        &self,
        service: &Arc<CatalogService>,
        point: Option<u64>,
    ) -> Result<OffsetPoll, String> {
        let requests = self.partitions.iter().map(async |(node, partitions)| {
            let rows =
                call(service, *node, |reply| Call::PollOffsets(point, partitions.clone(), reply))
                    .await?;
            Ok::<_, String>(Vec::from_iter(
                partitions.iter().zip(rows).map(|(partitions, row)| (*partitions, (*node, row))),
            ))
        });
        Ok(try_join_all(requests).await?.into_iter().flatten().collect_tree())
    }

    /// Pauses transaction commits, and returns the end offset of each shard. It waits for all
    /// responses even after an error, so that the call to resume cannot overtake a call to pause.
    async fn pause_commits(
        &self,
        service: &Arc<CatalogService>,
        point: u64,
    ) -> Result<ShardEndOffsets, Failure> {
        let calls = self.transactions.iter().map(|(node, partitions)| {
            call(service, *node, move |reply| {
                // The pause does not wait for commits to the `lag` topics, which the cut leaves
                // out.
                Call::PauseBeside(point, partitions.clone(), self.lag.topic_names(), reply)
            })
        });
        let ends: Option<Vec<_>> =
            join_all(calls).await.into_iter().collect::<Result<_, String>>()?;
        let ends = ends.ok_or(Failure::StuckCommit)?;
        let shards = self.transactions.values().flatten().map(|shard| shard.index.0);
        Ok(shards.zip(ends.into_iter().flatten()).collect_tree())
    }

    /// Returns the topics and groups that transactions committed to together between two cuts.
    pub(super) async fn ties(
        &self,
        service: &Arc<CatalogService>,
        from: &ShardEndOffsets,
        upto: &ShardEndOffsets,
    ) -> Result<BTreeSet<Tie>, String> {
        let reads = self.transactions.iter().map(async |(node, shards)| {
            let mut shard_ties = BTreeSet::new();
            for shard in shards {
                let [start, end] = [from, upto]
                    .map(|offsets| offsets.get(&shard.index.0).copied().unwrap_or_default());
                read_ties(service, *node, *shard, start..end, &mut shard_ties).await?;
            }
            Ok::<_, String>(shard_ties)
        });
        let shard_ties = try_join_all(reads).await.map_err(|cause| {
            format!("{}, and their transactions cannot be read: {cause}", self.lag.describe())
        })?;
        Ok(shard_ties.into_iter().flatten().collect_tree())
    }

    /// Reads the group offsets and then the partition offsets, while transaction commits are
    /// paused.
    pub(super) async fn cut(
        &self,
        service: &Arc<CatalogService>,
        point: u64,
    ) -> Result<CutOffsets, Failure> {
        if self.is_empty() {
            return Ok(Default::default());
        }
        let read = async {
            let transaction_ends = self.pause_commits(service, point).await?;
            let groups = service
                .coordinators
                .export_offsets()
                .await
                .ok_or_else(|| "a group coordinator is unavailable".to_owned())?;
            Ok(CutOffsets {
                groups,
                poll: self.poll(service, Some(point)).await?,
                transaction_ends,
            })
        };
        let read: Result<_, Failure> = read.await;
        let resumed =
            call_all_nodes(service, &self.transactions, |reply| Call::ResumeCommits(point, reply))
                .await;
        read.and_then(|read| resumed.map(|()| read).map_err(Failure::Other))
    }

    /// Fails unless the nodes that responded are still the leaders, in the same epochs.
    pub(super) async fn confirm(&self, service: &CatalogService) -> Result<(), String> {
        let image = current_image(service).await?;
        (Self::of(&image, self.lag.clone(), self.unsaved.clone())? == *self)
            .then_some(())
            .ok_or_else(|| "leaders or topics keep changing".to_owned())
    }

    /// Tells the leaders that the restore point is given up, so that they resume the compaction
    /// that they suspended for it. A leader that misses the call resumes after a timeout.
    pub(super) async fn abandon(&self, service: &Arc<CatalogService>, point: u64) {
        let _ =
            call_all_nodes(service, &self.partitions, |reply| Call::Abandon(point, reply)).await;
    }
}

/// Sends a call to each node, and waits for all responses, so that no later call overtakes it.
async fn call_all_nodes(
    service: &Arc<CatalogService>,
    nodes: &PartitionsByLeader,
    message: impl Fn(Reply) -> Call,
) -> Result<(), String> {
    join_all(nodes.keys().map(|node| call(service, *node, &message))).await.into_iter().collect()
}

/// Reads the commits at `offsets` of a shard that `node` leads, and adds their ties to `ties`.
async fn read_ties(
    service: &Arc<CatalogService>,
    node: NodeId,
    shard: LedPartition,
    mut offsets: Range<Offset>,
    ties: &mut BTreeSet<Tie>,
) -> Result<(), String> {
    let mut pages = 0..TIE_CALLS_MAX;
    while offsets.start != offsets.end {
        if pages.next().is_none() || ties.len() > TIES_MAX {
            return Err("they are too many".to_owned());
        }
        let (shard_ties, next) =
            call(service, node, |reply| Call::Ties(shard, offsets.clone(), reply)).await?;
        ties.extend(shard_ties);
        offsets.start = next;
    }
    Ok(())
}
