//! The limit on the partitions of one node.
//!
//! Only growth is refused. A node above the limit keeps its partitions, and internal topics and
//! moves that relieve another node are exempt, so that groups and repairs keep working.

use super::model::{Partition, State};
use super::response::{Refusal, RefusalKind};
use super::{partitions, topics};
use crate::limits::storage::NODE_PARTITIONS_MAX;
use crate::types::version::Feature;
use crate::types::{NodeId, TopicId};
use purlin_base::ordered::CollectTree as _;
use std::collections::BTreeMap;

pub const INTERNAL_TOPICS: [&str; 4] =
    ["__consumer_offsets", "__purlin_schemas", "__share_group_state", "__transaction_state"];

/// The replicas on each node, during one command. They are counted only near the limit.
#[derive(Debug, Default)]
pub(super) struct Load(Option<BTreeMap<NodeId, usize>>);

impl Load {
    /// `None` if no node can pass the limit when `topic` gets `more` partitions.
    fn counts(
        &mut self,
        state: &State,
        topic: &str,
        more: usize,
    ) -> Option<&BTreeMap<NodeId, usize>> {
        // Reassignments are checked while they are applied, so all nodes must know the limit.
        let applies = state.metadata_version().supports(Feature::SelfHealing)
            && state.partition_count() + more > NODE_PARTITIONS_MAX
            && !INTERNAL_TOPICS.contains(&topic);
        let all = || state.topics().flat_map(|topic| topic.partitions()).map(|(_, one)| one);
        applies.then(|| &*self.0.get_or_insert_with(|| count(all())))
    }

    /// The nodes that new partitions of `topic` would take above the limit, with the refusal for each.
    pub(super) fn overloaded(
        &mut self,
        state: &State,
        topic: &str,
        new: &[Partition],
    ) -> BTreeMap<NodeId, Refusal> {
        let Some(counts) = self.counts(state, topic, new.len()) else { return BTreeMap::new() };
        let check = |(node, more)| Some((node, check(counts, node, more).err()?));
        count(new.iter()).into_iter().filter_map(check).collect_tree()
    }

    /// Counts new partitions of `topic`, unless they take a node above the limit.
    pub(super) fn add(
        &mut self,
        state: &State,
        topic: &str,
        new: &[Partition],
    ) -> Result<(), Refusal> {
        if let Some((_, refusal)) = self.overloaded(state, topic, new).pop_first() {
            return Err(refusal);
        }
        new.iter().for_each(|partition| self.moved(&[], &partition.replicas));
        Ok(())
    }

    /// Refuses a reassignment that adds a replica to a full node, unless it replaces one on a node
    /// that is fuller, down or draining.
    pub(super) fn check_move(
        &mut self,
        state: &State,
        topic: &str,
        before: &Partition,
        next: &Partition,
    ) -> Result<(), Refusal> {
        let Some(counts) = self.counts(state, topic, 0) else { return Ok(()) };
        let relieves = |target: &NodeId| {
            next.removing.iter().any(|source| {
                counts.get(source) > counts.get(target)
                    || !state.is_active(*source)
                    || state.is_draining(*source)
            })
        };
        let added = next.replicas.iter().filter(|node| !before.replicas.contains(node));
        added.filter(|node| !relieves(node)).try_for_each(|node| check(counts, *node, 1))
    }

    /// Counts a change of one partition's replicas.
    pub(super) fn moved(&mut self, from: &[NodeId], to: &[NodeId]) {
        let Some(counts) = &mut self.0 else { return };
        for node in to {
            *counts.entry(*node).or_default() += 1;
        }
        for node in from {
            counts.entry(*node).and_modify(|count| *count = count.saturating_sub(1));
        }
    }
}

fn count<'a>(partitions: impl Iterator<Item = &'a Partition>) -> BTreeMap<NodeId, usize> {
    let mut counts = BTreeMap::new();
    for node in partitions.flat_map(|partition| &partition.replicas) {
        *counts.entry(*node).or_default() += 1;
    }
    counts
}

fn check(counts: &BTreeMap<NodeId, usize>, node: NodeId, more: usize) -> Result<(), Refusal> {
    let held = counts.get(&node).copied().unwrap_or(0);
    if held + more <= NODE_PARTITIONS_MAX {
        return Ok(());
    }
    Err(Refusal::new(
        RefusalKind::PolicyViolation,
        format!(
            "node {node} has {held} partitions, and {more} more would exceed the limit of \
             {NODE_PARTITIONS_MAX} per node; add nodes or delete topics"
        ),
    ))
}

impl State {
    /// Why a partition limit forbids a new topic of this size, if one does. A replication factor
    /// below 1 means the default.
    pub fn partition_limit_refusal(&self, count: usize, factor: i16) -> Option<Refusal> {
        let factor = if factor > 0 { factor } else { self.replication_factor_derived() };
        let place = |()| {
            let wanted = partitions::Wanted {
                topic: "",
                id: TopicId::ZERO,
                first: 0,
                count,
                factor: factor.unsigned_abs().into(),
            };
            partitions::placed(self, &mut Load::default(), &wanted)
        };
        let refusal = topics::check_bounds(self, count).and_then(place).err();
        refusal.filter(|refusal| refusal.kind == RefusalKind::PolicyViolation)
    }
}
