//! Records when partitions were added to a topic, in a config of that topic.
//!
//! An HTTP write chooses its partitions by the topic's partition count. A retry must choose the
//! same ones as the first attempt, whichever node handles it. So every node must know how many
//! partitions the topic had at the time of that attempt.

use super::configs::ConfigResource;
use super::proposal::Extension;
use super::validated::{self, AddedPartitions, unpinned};
use super::{Delta, Refusal, State, Topic, configs};
use purlin_base::types::TimestampMs;
use purlin_base::types::idempotency::{GROWTH_CONFIG, Growth};

/// Adds the time to a metadata log entry that adds partitions. Other entries are returned
/// unchanged.
pub(crate) fn with_timestamp(entry: Extension, now: TimestampMs) -> Extension {
    match entry {
        Extension::AddPartitions(added) => Extension::AddPartitionsAt(now, unpinned(added)),
        Extension::AddPartitionsWithPins(added) => Extension::AddPartitionsAt(now, added),
        _ => entry,
    }
}

/// Adds partitions, and records each topic's former partition count with the time `at`. The `bool`
/// of an item says whether its new partitions are pinned against rebalancing.
pub(super) fn add_partitions(
    state: &mut State,
    at: TimestampMs,
    added: &[(bool, AddedPartitions)],
    delta: &mut Delta,
) -> Vec<Result<(), Refusal>> {
    let outcomes = validated::add_partitions(state, added, delta);
    for ((_, item), _) in added.iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_ok()) {
        let Some(topic) = state.topic_by_id(item.topic) else { continue };
        let earlier = of(state, topic);
        let resource = ConfigResource::Topic(topic.name.clone());
        // A mirrored topic may already have this addition in the config that it copied from its
        // source. It is not recorded again, because the config would then differ from the source's.
        if state.mirrors().is_mirrored(item.topic)
            && earlier.iter().any(|growth| growth.former_count == item.first)
        {
            continue;
        }
        let mut topic_configs = state.configs(&resource).cloned().unwrap_or_default();
        topic_configs
            .insert(GROWTH_CONFIG.into(), Growth { former_count: item.first, at }.value(&earlier));
        configs::store(state, &resource, topic_configs, delta);
    }
    outcomes
}

/// The latest additions of partitions to a topic, oldest first. A mirrored or restored topic also
/// lists those of the topic that it was copied from.
pub fn of(state: &State, topic: &Topic) -> Vec<Growth> {
    let configs = state.configs(&ConfigResource::Topic(topic.name.clone()));
    configs
        .and_then(|configs| configs.get(GROWTH_CONFIG))
        .map_or_else(Vec::new, |text| Growth::parse_all(text))
}
