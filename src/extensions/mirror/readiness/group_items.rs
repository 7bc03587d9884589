//! Compares the positions that groups have here with those that a mirror has sent from its source
//! cluster. This module does no I/O.
//!
//! Each difference becomes an item in the mirror's report. An item that is `LeftOut` is a gap, and
//! blocks a planned cut-over, while one that is `Noted` does not.
//!
//! A *position* is a group's committed offset in a partition, or a share group's start offset. A
//! *cut-over* ends the copying and makes the topics writable here.

use crate::api::items::{Item, ItemState};
use purlin_base::ordered::Tree as _;
use purlin_base::types::text::shell_word;
use purlin_base::types::{Offset, PartitionIndex};
use purlin_metadata::state::mirror::Notes;
use std::collections::{BTreeMap, BTreeSet};

/// One group's committed offsets or start offsets, by topic and partition.
pub(crate) type Offsets<'a> = BTreeMap<(&'a str, PartitionIndex), Offset>;

/// The name of the item for `group`.
pub(crate) fn name(group: &str) -> String {
    format!("group:{group}")
}

/// One item for each topic in which the group's `stored` positions differ from those that were
/// `sent`. If the group is ahead here, either its application has already moved to this cluster, or
/// it was used here in a test. `ran_at_source` says that the group was also in use at the source,
/// which rules out a move. Only then is being ahead a gap.
pub(crate) fn diverged(
    group: &str,
    sent: &Offsets<'_>,
    stored: &Offsets<'_>,
    ran_at_source: bool,
) -> Vec<Item> {
    use ItemState::{LeftOut, Noted};
    let mut worst = BTreeMap::new();
    for topic_partition @ (topic, _) in sent.keys().chain(stored.keys()) {
        let outcome = match (stored.get(topic_partition), sent.get(topic_partition)) {
            (local, at_source) if local == at_source => continue,
            (_, None) => (Noted, "the source has no such position"),
            (None, _) => (LeftOut, "it was used here, and lacks a position"),
            (local, at_source) if local < at_source => {
                (LeftOut, "it was used here, and would repeat records")
            }
            _ if ran_at_source => (LeftOut, "it was used here, and would skip records"),
            _ => (Noted, "it is ahead here, and would skip records unless it has moved"),
        };
        let worst_so_far = worst.entry(*topic).or_insert(outcome);
        *worst_so_far = outcome.min(*worst_so_far);
    }
    let item = |(topic, (state, cause))| {
        let command = format!("purlin group delete {} --topic {topic}", shell_word(group));
        let cause = format!(
            "in '{topic}', {cause}; to follow the source, stop its members here and run {command}"
        );
        Item::new(state, name(group), cause).within([topic])
    };
    worst.into_iter().map(item).collect()
}

/// Returns those of the `stored` gaps whose groups this round could not compare with the source.
/// That is the case if the group's item in `items`, or the item `groups` for all of them, is
/// `Behind` or cannot be waived. These gaps are kept, because nothing else records that such a
/// group was used here in a test.
pub(crate) fn uncompared_gaps(stored: &Notes, items: &[Item]) -> Notes {
    let pending =
        items.iter().filter(|finding| finding.state == ItemState::Behind || !finding.is_waivable);
    let pending = BTreeSet::of(pending.map(|finding| finding.name.as_str()));
    let mut kept = stored.clone();
    kept.retain(|name, _| {
        name.starts_with("group:")
            && (pending.contains("groups") || pending.contains(name.as_str()))
    });
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_outlasts_a_round_that_cannot_compare_its_group() {
        let stored = Notes::from([(name("g"), String::new())]);
        let keeps = |item: Item| uncompared_gaps(&stored, &[item]) == stored;
        assert!(keeps(Item::new(ItemState::Behind, "group:g", "")));
        assert!(keeps(Item::new(ItemState::Behind, "groups", "")));
        assert!(keeps(Item::left_out("groups", "").unwaivable()));
        assert!(!keeps(Item::left_out("groups", "")));
        assert!(!keeps(Item::new(ItemState::Behind, "group:other", "")));
        assert!(!keeps(Item::equal("group:g")));
    }

    #[test]
    fn a_group_that_has_moved_is_no_gap_but_a_rehearsed_one_is() {
        let at = |offset: Option<i64>| {
            Offsets::from_iter(offset.map(|offset| (("t", PartitionIndex(0)), Offset(offset))))
        };
        for (own, theirs, ran_at_source, state) in [
            (Some(5), Some(5), true, None),
            (Some(7), Some(5), false, Some(ItemState::Noted)),
            (Some(7), Some(5), true, Some(ItemState::LeftOut)),
            (Some(3), Some(5), false, Some(ItemState::LeftOut)),
            (None, Some(5), false, Some(ItemState::LeftOut)),
            (Some(5), None, false, Some(ItemState::Noted)),
        ] {
            let item = diverged("g", &at(theirs), &at(own), ran_at_source).pop();
            assert_eq!(item.map(|finding| finding.state), state, "{own:?} {theirs:?}");
        }
    }
}
