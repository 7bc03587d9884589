//! The commands that change what the metadata records about the cluster's bucket in the object
//! store, and the comparison that finds heads to adopt.
//!
//! A *head* is the object that points to a partition's newest manifest, which describes its
//! uploaded records. The metadata *adopts* a head by taking over its pointer. A *claim* is a number
//! that a cluster writes to the bucket to mark itself as the writer.
//!
//! Commands are stored, so the order of their fields and variants is a format.

use super::DeletedTier;
use crate::state::configs::{ConfigResource, tier};
use crate::state::delta::Delta;
use crate::state::migration::OldRule;
use crate::state::model::{State, Topic};
use crate::state::receipts::Receipts;
use crate::state::{receipts, sweep};
use purlin_base::types::bounds::LogBounds;
use purlin_base::types::tier::{Effects, Head, Pointer, Tier};
use purlin_base::types::{
    ClusterId, NodeId, Offset, PartitionId, PartitionIndex, TimestampMs, TopicId,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How many of its latest claims the cluster recognises as its own. One is not enough, because a
/// delayed write can bring an earlier claim back into the bucket.
const BUCKET_CLAIMS_KEPT: usize = 512;

/// How many deleted topics can wait for the removal of their objects. The objects of any further
/// topic stay in the bucket.
const DELETED_TIERS_MAX: usize = 10_000;

/// A partition's head in the bucket that is newer than the metadata, and is to be taken over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Adoption {
    topic: TopicId,
    index: PartitionIndex,
    /// The head's pointer to the newest manifest.
    pointer: Pointer,
    /// The log start offset that the head records.
    start: Offset,
}

/// A command that concerns the bucket. Repeating one changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Announces that the claim `new` will replace `found` in the bucket. Until that write
    /// succeeds, both count as this cluster's.
    Claim { found: Option<u64>, new: u64 },
    /// Starts the grace period of these deleted topics at this time. Their objects stay in the
    /// bucket until it is over.
    BeginGrace(Vec<TopicId>, TimestampMs),
    /// The objects of these deleted topics are gone.
    Collected(Vec<TopicId>),
    /// Takes these heads of the bucket into the metadata.
    Adopt(Vec<Adoption>),
    /// Separates this copy of a cluster from the original, by giving it this new prefix for its
    /// objects' keys.
    Leave(ClusterId),
    /// Announces the write of the restore point with this id. A restore point is a consistent state
    /// of the cluster's topics that is saved in the bucket.
    Point(u64),
    /// Records whether the node has lost its access to the bucket.
    CutOff(NodeId, bool),
    /// Stores a receipt for each of these topics before its records are deleted. A receipt says how
    /// much of the topic has reached the bucket.
    Receipts(Receipts),
    /// Drops the receipts of the deletions up to this time, because their grace period is over.
    ForgetReceipts(TimestampMs),
}

/// How the heads in a bucket differ from the metadata.
#[derive(Debug, Default)]
pub struct Comparison {
    /// The heads that are newer than the metadata and can be adopted.
    pub adoptions: Vec<Adoption>,
    /// What the adoptions would change, for the operator to read.
    pub effects: Effects,
    /// The names of the bucket's topics that this cluster's metadata lacks, by id.
    pub unknown: BTreeMap<TopicId, String>,
    /// The topics whose heads cannot be adopted, because the topic is not tiered in this cluster or
    /// has too few partitions.
    pub unadoptable: BTreeMap<TopicId, String>,
}

impl Comparison {
    /// The advice on how to restore a topic that is not adopted.
    pub fn advice(url: &str, prefix: ClusterId, topic: &str) -> String {
        format!(
            "topic '{topic}' stays in the bucket; to load it: purlin cluster restore {url}/{prefix} --at now --topic {topic} --as NAME"
        )
    }

    /// Compares the bucket's `heads` with the metadata.
    pub fn of(state: &State, heads: BTreeMap<PartitionId, Head>) -> Self {
        let mut comparison = Self::default();
        for (partition_id, Head { pointer, start, topic: head_topic, .. }) in heads {
            let PartitionId { topic_id: id, partition: index } = partition_id;
            match state.topic_by_id(id) {
                None if state.bucket.deleted.contains_key(&id) => {}
                None => drop(comparison.unknown.insert(id, head_topic.name)),
                Some(topic) if pointer.manifest.generation <= topic.bounds(index).generation() => {}
                Some(topic)
                    if topic.partition(index).is_none() || !tier::is_tiered(state, &topic.name) =>
                {
                    comparison.unadoptable.insert(id, head_topic.name);
                }
                Some(topic) => {
                    let name = &topic.name;
                    let end = pointer.end;
                    let bounds = topic.bounds(index);
                    let from = bounds
                        .pointer()
                        .map_or(bounds.start(), |pointer| pointer.end.max(bounds.start()));
                    comparison
                        .effects
                        .replaced
                        .entry(name.to_string())
                        .or_default()
                        .insert(index.0, from..end);
                    comparison.effects.sentences.push(format!(
                        "{name}-{index} takes the offsets below {end} from the bucket"
                    ));
                    comparison.adoptions.push(Adoption { topic: id, index, pointer, start });
                }
            }
        }
        comparison
    }
}

pub fn apply(state: &mut State, change: Change, delta: &mut Delta) {
    let bucket = Arc::make_mut(&mut state.bucket);
    match change {
        Change::Claim { found, new } => {
            bucket.claims.retain(|claim| Some(*claim) != found && *claim != new);
            bucket.claims.extend(found.into_iter().chain([new]));
            bucket.claims.drain(..bucket.claims.len().saturating_sub(BUCKET_CLAIMS_KEPT));
        }
        Change::Point(id) => bucket.point = id,
        Change::Receipts(deletions) => receipts::note(state, deletions),
        Change::ForgetReceipts(time) => receipts::forget_until(state, time),
        Change::CutOff(node, is_cut_off) => {
            bucket.cut_off.retain(|other| *other != node && state.nodes.get(*other).is_some());
            bucket.cut_off.extend(is_cut_off.then_some(node));
            // The delta wakes the controller. If the node has lost the bucket, the controller moves
            // the leadership of its partitions that upload to replicas that still have access.
            delta.brokers.extend(state.broker(node).map(|broker| broker.id));
        }
        Change::BeginGrace(topics, now) => {
            for id in topics {
                bucket
                    .deleted
                    .entry(id)
                    .and_modify(|deleted| deleted.since = deleted.since.or(Some(now)));
            }
        }
        Change::Collected(topics) => topics.iter().for_each(|id| drop(bucket.deleted.remove(id))),
        Change::Leave(prefix) if bucket.prefix == Some(prefix) => {}
        Change::Leave(prefix) => *bucket = bucket.with_prefix(Some(prefix)),
        Change::Adopt(adoptions) => {
            for adoption in adoptions {
                // The local log is made to start at the head's end, which discards the local
                // records below it. They may differ from the bucket's records, even where their
                // leader epochs are the same.
                adopt(state, adoption, adoption.pointer.end, delta);
            }
        }
    }
}

/// Adopts heads during a forced recovery. This cluster wrote them itself, but the surviving node
/// had not learned of them. Local records are kept.
pub fn catch_up(state: &mut State, adoptions: &[Adoption]) {
    for adoption in adoptions {
        adopt(state, *adoption, adoption.start, &mut Delta::default());
    }
}

/// Takes over one head, unless the metadata is at least as new. The partition's local log then
/// starts no earlier than `local_start`.
fn adopt(
    state: &mut State,
    adoption: Adoption,
    local_start: Offset,
    delta: &mut Delta,
) -> Option<()> {
    let (topic, mut partition) = sweep::by_id(state, adoption.topic, adoption.index).ok()?;
    let before = topic.bounds(adoption.index);
    let pointer = adoption.pointer;
    (pointer.manifest.generation > before.generation()).then_some(())?;
    let tier = Tier {
        generation: pointer.manifest.generation,
        start: adoption.start.max(before.start()),
        evicted_max_timestamp: pointer.max_timestamp,
        pointer: Some(pointer),
    };
    let after = before.merged(LogBounds {
        log_start: local_start.max(adoption.start),
        tier: Some(tier),
        ..before
    });
    state.topics.get_mut(&topic.name)?.bounds.insert_mut(adoption.index, after);
    // The leader epoch is raised, because a leader reconciles its log with the remote tier only
    // when it enters a new epoch.
    partition.leader_epoch = partition.leader_epoch.max(pointer.manifest.leader_epoch).next();
    partition.partition_epoch = partition.partition_epoch.next();
    sweep::put(state, delta, &topic, vec![(adoption.index, partition)]);
    Some(())
}

/// Records a deleted topic that may have objects. Call it before the topic's configs are removed.
pub(in crate::state) fn note_deleted(state: &mut State, topic: &Topic) {
    let may_have_objects = topic.has_tier() || tier::is_tiered(state, &topic.name);
    let is_listed = may_have_objects && !state.old_rules().has(OldRule::DeletedTiersUnlisted);
    if is_listed && state.bucket.deleted.len() < DELETED_TIERS_MAX {
        let configs = state.configs(&ConfigResource::Topic(topic.name.clone()));
        let deleted = DeletedTier {
            name: topic.name.clone(),
            deletes_attached: tier::deletes_attached(configs),
            since: None,
        };
        Arc::make_mut(&mut state.bucket).deleted.insert(topic.id, deleted);
    }
}
