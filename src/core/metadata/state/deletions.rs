//! The ids of recently deleted topics, for nodes that missed the deletion.
//!
//! A node cannot conclude that a topic was deleted just because the metadata lacks it: the metadata
//! may have been rolled back to before the topic's creation.

use super::codec::{self, CodecError};
use super::migration::OldRule;
use super::model::State;
use super::record_format::{RecordChange, VERSION};
use purlin_base::types::TopicId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The first byte of the keys under which snapshots and the state store hold these ids.
pub(super) const KEY: u8 = b'd';

/// How many ids are remembered while all brokers are active. Ids are needed even then, because a
/// broker that counts as active may have failed and be missing deletions.
const KEPT_MIN: usize = 1_024;

/// How many ids are kept while a broker is not active.
const KEPT_MAX: usize = 16_384;

/// Each id with its number in the order of deletion.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Deletions(Arc<BTreeMap<TopicId, u64>>);

impl Deletions {
    /// The stored key-value records, one per id, that differ from those of `before`.
    pub(super) fn changes_since(&self, before: &Self) -> Vec<RecordChange> {
        if Arc::ptr_eq(&self.0, &before.0) {
            return Vec::new();
        }
        let added = self.0.keys().filter(|id| !before.0.contains_key(id));
        let changed = before.0.iter().filter(|(id, number)| self.0.get(id) != Some(number));
        let record = |id: &TopicId| {
            let value = |all: &Self| all.0.get(id).map(|number| codec::encode(VERSION, number));
            RecordChange {
                key: [&[KEY][..], &id.0].concat(),
                before: value(before),
                after: value(self),
            }
        };
        changed.map(|(id, _)| id).chain(added).map(record).collect()
    }

    /// Restores one id from the value of its stored record.
    pub(super) fn load(&mut self, id: TopicId, value: &[u8]) -> Result<(), CodecError> {
        Arc::make_mut(&mut self.0).insert(id, codec::decode(VERSION, value)?);
        Ok(())
    }
}

/// Records the deletions of one command, and forgets the oldest ids beyond the limit. It records
/// nothing while `OldRule::DeletionsUnlisted` applies, which reproduces the behaviour of versions
/// that did not keep these ids.
pub(super) fn note(state: &mut State, ids: &[TopicId]) {
    if ids.is_empty() || state.old_rules().has(OldRule::DeletionsUnlisted) {
        return;
    }
    let kept = match state.brokers().all(|broker| broker.is_active()) {
        true => ids.len().clamp(KEPT_MIN, KEPT_MAX),
        false => KEPT_MAX,
    };
    let all = Arc::make_mut(&mut state.deletions.0);
    let first = all.values().max().map_or(0, |last| last + 1);
    all.extend(ids.iter().copied().zip(first..));
    let oldest = (first + ids.len() as u64).saturating_sub(kept as u64);
    all.retain(|_, number| *number >= oldest);
}

impl State {
    /// Whether the topic is on record as deleted. A `false` proves nothing, because old deletions
    /// are forgotten.
    pub fn was_deleted(&self, id: TopicId) -> bool {
        self.deletions.0.contains_key(&id) && self.topic_by_id(id).is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Script;
    use super::super::{Command, DeleteTopics, Delta, TopicSelector, record};
    use super::*;
    use purlin_base::types::version::{FEATURE_NAME, MetadataVersion};

    fn at_version(version: MetadataVersion) -> Script {
        let mut script = Script::with_brokers(3);
        script.state.features.insert_mut(FEATURE_NAME.to_owned(), version.0);
        script
    }

    fn records(state: &State) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let mut all = BTreeMap::new();
        record::visit(state, |key, value| drop(all.insert(key, value)));
        all
    }

    #[test]
    fn from_version_10_a_deletion_outlives_a_recreation_and_a_snapshot() {
        for (version, is_proven) in [(9, false), (10, true)] {
            let mut script = at_version(MetadataVersion(version));
            script.by_hand("orders", &[&[1, 2]], &[]);
            let id = script.state.topic_by_name("orders").expect("created").id;
            script
                .apply(Command::DeleteTopics(DeleteTopics { topics: vec![TopicSelector::Id(id)] }));
            script.by_hand("orders", &[&[1, 2]], &[]);
            let mut loader = record::Loader::default();
            record::visit(&script.state, |key, value| loader.add(&key, &value).expect("a record"));
            let loaded = loader.finish().expect("a state");
            assert_eq!(loaded, script.state);
            assert_eq!(loaded.was_deleted(id), is_proven);
            assert!(!loaded.was_deleted(TopicId([99; 16])));
        }
    }

    #[test]
    fn more_deletions_are_kept_while_a_broker_is_away() {
        for (is_away, kept) in [(false, KEPT_MIN), (true, KEPT_MAX)] {
            let mut script = at_version(MetadataVersion::LATEST);
            script.change(3, is_away, false).expect("changed");
            let ids: Vec<_> =
                (0..=kept as u128).map(|number| TopicId(number.to_le_bytes())).collect();
            note(&mut script.state, &ids[..kept]);
            let before = script.state.clone();
            note(&mut script.state, &ids[kept..]);
            assert_eq!(
                [0, 1, kept].map(|at| script.state.was_deleted(ids[at])),
                [false, true, true]
            );

            let mut stored = records(&before);
            for change in record::changes(&before, &script.state, &Delta::default()) {
                assert_eq!(stored.remove(&change.key), change.before);
                stored.extend(change.after.map(|value| (change.key, value)));
            }
            assert_eq!(stored, records(&script.state));
        }
    }
}
