//! The events of topics and their partitions. Partitions of one topic that changed alike share one.

use super::drafts::Drafts;
use crate::state::{Delta, LeaderRecoveryState, Partition, State, Topic, TopicChange};
use purlin_admin_api::events::{SubjectKind, kind};
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::{NodeId, PartitionIndex};
use std::collections::{BTreeMap, BTreeSet};

/// If a topic's partitions changed in more ways than this, one event describes them all.
const VARIANTS_MAX: usize = 3;

/// The nodes that had a role in a partition, such as being in sync, and those that have it now.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Transition {
    from: Vec<NodeId>,
    to: Vec<NodeId>,
}

/// The partitions of one topic that went through each transition.
type Variants = BTreeMap<Transition, Vec<PartitionIndex>>;

pub(super) fn derive(drafts: &mut Drafts, before: &State, after: &State, delta: &Delta) {
    for (id, change) in &delta.topics {
        match (before.topic_by_id(*id), after.topic_by_id(*id), change) {
            (None, Some(new), _) => {
                drafts.add(kind::TOPIC_CREATED, subject(new), |draft| draft.detail(shape(new)));
            }
            (Some(old), None, _) => {
                drafts.add(kind::TOPIC_DELETED, subject(old), |draft| draft.detail(shape(old)));
            }
            (Some(old), Some(new), TopicChange::Changed(indexes)) => {
                compare_topics(drafts, old, new, indexes);
            }
            _ => {}
        }
    }
}

fn subject(topic: &Topic) -> (SubjectKind, &str) {
    (SubjectKind::Topic, topic.name.as_str())
}

fn shape(topic: &Topic) -> String {
    let count = topic.partition_count();
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} partition{plural}, replication factor {}", topic.replication_factor())
}

fn compare_topics(
    drafts: &mut Drafts,
    old: &Topic,
    new: &Topic,
    indexes: &BTreeSet<PartitionIndex>,
) {
    if new.partition_count() > old.partition_count() {
        drafts.add(kind::PARTITIONS_ADDED, subject(new), |draft| {
            draft.was(Some(old.partition_count())).became(Some(new.partition_count()))
        });
    }
    let mut by_kind: BTreeMap<&'static str, Variants> = BTreeMap::new();
    for &index in indexes {
        let Some((earlier, later)) = old.partition(index).zip(new.partition(index)) else {
            continue;
        };
        let risk = new.risky_elections.get(&index);
        let is_risky = risk.is_some_and(|election| election.leader_epoch == later.leader_epoch);
        compare_partitions(earlier, later, is_risky, &mut |kind, transition| {
            by_kind.entry(kind).or_default().entry(transition).or_default().push(index);
        });
    }
    for (kind, variants) in by_kind {
        describe(drafts, kind, new, variants);
    }
}

fn sorted(mut nodes: Vec<NodeId>) -> Vec<NodeId> {
    nodes.sort_dyn();
    nodes
}

/// Calls `note` for each way in which a partition has changed.
fn compare_partitions(
    old: &Partition,
    new: &Partition,
    is_risky: bool,
    note: &mut dyn FnMut(&'static str, Transition),
) {
    if old.leader != new.leader {
        let is_unclean =
            new.leader.is_some() && (is_risky || new.recovery == LeaderRecoveryState::Recovering);
        let [from, to] = [old, new].map(|partition| Vec::from_iter(partition.leader));
        let kind = if is_unclean { kind::UNCLEAN_ELECTION } else { kind::LEADER_CHANGED };
        note(kind, Transition { from, to });
    }
    // A partition without a leader has no ISR, which the event about its leader implies.
    if old.leader.is_some() && new.leader.is_some() {
        let isrs = || Transition { from: sorted(old.isr.clone()), to: sorted(new.isr.clone()) };
        if old.isr.iter().any(|id| !new.isr.contains(id) && new.replicas.contains(id)) {
            note(kind::ISR_SHRUNK, isrs());
        }
        if new.isr.iter().any(|id| !old.isr.contains(id)) {
            note(kind::ISR_EXPANDED, isrs());
        }
    }
    if (&old.replicas, &old.adding, &old.removing) == (&new.replicas, &new.adding, &new.removing) {
        return;
    }
    let original = old.replicas.iter().copied().filter(|id| !old.adding.contains(id)).collect();
    if new.is_reassigning() {
        note(kind::REASSIGNMENT_STARTED, Transition { from: original, to: new.target() });
    } else if old.is_reassigning() && sorted(old.target()) != sorted(new.target()) {
        note(kind::REASSIGNMENT_CANCELLED, Transition { from: old.target(), to: new.target() });
    } else {
        note(kind::REASSIGNMENT_FINISHED, Transition { from: original, to: new.target() });
    }
}

fn describe(drafts: &mut Drafts, kind: &'static str, topic: &Topic, variants: Variants) {
    if variants.len() <= VARIANTS_MAX {
        for (Transition { from, to }, indexes) in variants {
            drafts.add_for_partitions(kind, subject(topic), indexes.len(), |draft| {
                let draft = draft.detail(partition_list(&indexes));
                draft.was(Some(node_list(&from))).became(Some(node_list(&to)))
            });
        }
        return;
    }
    let mut lost = BTreeSet::new();
    let mut gained = BTreeSet::new();
    let mut indexes = Vec::new();
    for (Transition { from, to }, alike) in variants {
        lost.extend(from.iter().copied().filter(|id| !to.contains(id)));
        gained.extend(to.iter().copied().filter(|id| !from.contains(id)));
        indexes.extend(alike);
    }
    indexes.sort_dyn();
    drafts.add_for_partitions(kind, subject(topic), indexes.len(), |draft| {
        let [lost, gained] = [lost, gained].map(Vec::from_iter);
        let [lost_text, gained_text] = [node_list(&lost), node_list(&gained)];
        let draft = draft.detail(partition_list(&indexes));
        match (lost.is_empty(), gained.is_empty()) {
            (true, true) => draft,
            (true, false) => draft.became(Some(format!("with {gained_text}"))),
            (false, true) => draft.became(Some(format!("without {lost_text}"))),
            (false, false) => draft.was(Some(lost_text)).became(Some(gained_text)),
        }
    });
}

/// Describes nodes, as in `nodes 1, 3`.
pub(crate) fn node_list(nodes: &[NodeId]) -> String {
    let ids = nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ");
    match nodes.len() {
        0 => "none".to_owned(),
        1 => format!("node {ids}"),
        _ => format!("nodes {ids}"),
    }
}

/// Describes ascending partition indexes, as in `partitions 0-3, 7`.
#[must_use]
pub fn partition_list(indexes: &[PartitionIndex]) -> String {
    let runs = indexes.chunk_by(|left, right| left.0.checked_add(1) == Some(right.0));
    let runs = runs.map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    let plural = if indexes.len() == 1 { "" } else { "s" };
    format!("partition{plural} {}", runs.collect::<Vec<_>>().join(", "))
}
