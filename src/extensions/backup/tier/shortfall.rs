//! The topics that the restore of a lost cluster cannot bring back whole.
//!
//! Unless the operator has accepted the loss, these topics keep the config that marks a running
//! restore and blocks producers. So no application writes on top of missing records, and the same
//! command with `--allow-missing` resumes the restore.
//!
//! A topic's records reach the bucket through tiered storage or, if it has no tier, as "snapshots".
//! A "head" is the object that says what one tiered partition has uploaded. The type `Snapshot` is
//! something else: the description of the whole cluster that is to be restored.

use super::contents::Contents;
use crate::format::{Snapshot, Topic};
use crate::missing::Missing;
use purlin_base::types::restore::RESTORE_CONFIG;
use purlin_base::types::{PartitionId, PartitionIndex, TopicId};

/// The cause that is reported for a topic of which the bucket has no records.
const UNSAVED: &str = "it has no tier and no snapshots";
/// The cause that is reported if the bucket lacks a partition's head, although the catalog (the
/// lost cluster's saved metadata) lists that partition as uploaded.
const HEADLESS: &str = "partitions with uploads have no head in the bucket; if the source had just \
    been restored or recovered, restore its predecessor instead";
/// The cause that is reported if the lost cluster was itself still restoring the topic.
const UNFINISHED: &str = "the source was still restoring it";

/// What the bucket lacks of the snapshot's topics.
pub(super) fn missing_records(
    contents: &Contents<'_>,
    snapshot: &Snapshot,
) -> Vec<(TopicId, Missing)> {
    let all = snapshot.topics.iter().flat_map(|topic| {
        let causes = causes(contents, topic).into_iter();
        causes.map(|cause| (topic.id, Missing::of_topic(&topic.name, cause)))
    });
    all.collect()
}

/// Whether the source cluster had not finished its own restore of this topic.
pub(super) fn was_being_restored(contents: &Contents<'_>, topic: &Topic) -> bool {
    let marker = contents.topics.get(&topic.id).and_then(|facts| facts.configs.get(RESTORE_CONFIG));
    marker.is_some_and(|marker| !marker.is_empty())
}

/// The reasons why `topic` cannot be restored whole. It is empty if nothing is missing.
fn causes(contents: &Contents<'_>, topic: &Topic) -> Vec<String> {
    let saved =
        contents.catalog.as_ref().and_then(|catalog| catalog.topics.get(&topic.id.to_string()));
    let lacks_head = |index: &i32| {
        !contents.partitions.contains_key(&PartitionId::new(topic.id, PartitionIndex(*index)))
    };
    let fixed_causes = [
        (!contents.extents.contains_key(&PartitionId::new(topic.id, PartitionIndex(0))))
            .then_some(UNSAVED),
        saved.is_some_and(|saved| saved.uploaded.iter().any(lacks_head)).then_some(HEADLESS),
        was_being_restored(contents, topic).then_some(UNFINISHED),
    ];
    let lost = contents.lost_objects.iter().filter(|(id, _)| *id == topic.id);
    let lost = lost.map(|(_, cause)| cause.as_str());
    fixed_causes.into_iter().flatten().chain(lost).map(str::to_owned).collect()
}
