//! The leader epoch at which a topic's partitions start.
//!
//! Clients remember leader epochs by topic name, and ignore metadata with a lower epoch. They would
//! therefore ignore a re-created topic that started at epoch 0 again. Invariant: a topic starts
//! above every epoch of the deleted topics of its name.

use super::codec::{self, CodecError};
use super::migration::OldRule;
use super::model::{State, Topic};
use super::record_format::{RecordChange, VERSION};
use purlin_base::types::LeaderEpoch;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The first byte of the keys under which snapshots and the state store hold these epochs.
pub(super) const KEY: u8 = b'e';

/// The map key whose epoch applies to every name without an entry of its own. No topic has this
/// name.
const ANY_NAME: &str = "";

/// Beyond this many entries, those with the lowest epoch are merged into [`ANY_NAME`].
const NAMES_MAX: usize = 512;

/// Maps the name of each deleted topic to the lowest leader epoch above all epochs that the topic
/// used.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct FirstEpochs(Arc<BTreeMap<String, LeaderEpoch>>);

impl FirstEpochs {
    /// The leader epoch at which a new topic of this name starts.
    pub(super) fn of(&self, name: &str) -> LeaderEpoch {
        self.0.get(name).or(self.0.get(ANY_NAME)).copied().unwrap_or(LeaderEpoch::ZERO)
    }

    /// Raises every first epoch by `gap` in a forced recovery, because the metadata entries that
    /// were lost with the quorum may have used the epochs in between.
    pub(super) fn skip(&mut self, gap: i32) {
        let all = Arc::make_mut(&mut self.0);
        all.entry(ANY_NAME.to_owned()).or_insert(LeaderEpoch::ZERO);
        all.values_mut().for_each(|epoch| epoch.0 = epoch.0.saturating_add(gap));
    }

    /// Makes the next topic called `name` start at the epoch `unused` or above.
    fn raise(&mut self, name: &str, unused: LeaderEpoch) {
        if unused <= self.of(name) {
            return;
        }
        let all = Arc::make_mut(&mut self.0);
        all.insert(name.to_owned(), unused);
        if all.len() > NAMES_MAX {
            let named = all.iter().filter(|(name, _)| *name != ANY_NAME);
            let lowest = named.map(|(_, epoch)| *epoch).min().unwrap_or(unused);
            all.retain(|_, epoch| *epoch > lowest);
            all.insert(ANY_NAME.to_owned(), lowest);
        }
    }

    /// The stored key-value records, one per name, that differ from those of `before`.
    pub(super) fn changes_since(&self, before: &Self) -> Vec<RecordChange> {
        if Arc::ptr_eq(&self.0, &before.0) {
            return Vec::new();
        }
        let added = self.0.keys().filter(|name| !before.0.contains_key(*name));
        let changed = before.0.keys().filter(|name| self.0.get(*name) != before.0.get(*name));
        let record = |name: &String| {
            let value = |all: &Self| all.0.get(name).map(|epoch| codec::encode(VERSION, epoch));
            let key = [&[KEY][..], name.as_bytes()].concat();
            RecordChange { key, before: value(before), after: value(self) }
        };
        changed.chain(added).map(record).collect()
    }

    /// Restores one name's epoch from the value of its stored record.
    pub(super) fn load(&mut self, name: &str, value: &[u8]) -> Result<(), CodecError> {
        Arc::make_mut(&mut self.0).insert(name.to_owned(), codec::decode(VERSION, value)?);
        Ok(())
    }
}

/// Records a deleted topic's epochs, so that the next topic of its name starts above them.
pub(super) fn note_deleted(state: &mut State, topic: &Topic) {
    // While this rule of an older release applies, every new topic starts at epoch 0.
    if !state.old_rules().has(OldRule::EpochsRestart) {
        state.first_epochs.raise(topic.name.as_str(), topic.unused_epoch());
    }
}

impl Topic {
    /// The leader epoch at which its partitions started. Lower epochs belong to deleted topics of
    /// the same name.
    pub fn first_epoch(&self) -> LeaderEpoch {
        self.first_epoch
    }

    /// The lowest epoch above those of all its partitions.
    pub(super) fn unused_epoch(&self) -> LeaderEpoch {
        let used = self.partitions().map(|(_, partition)| partition.leader_epoch).max();
        used.map_or(LeaderEpoch::ZERO, |epoch| epoch.next())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::Script;
    use super::super::{
        Command, CreatePartitions, DeleteTopics, Delta, MorePartitions, TopicSelector, forced,
        record,
    };
    use super::*;
    use crate::state::forced::FORCED_EPOCH_GAP;
    use purlin_base::types::NodeId;
    use purlin_base::types::version::FEATURE_NAME;

    fn epochs(state: &State, name: &str) -> Vec<i32> {
        let topic = state.topic_by_name(name).expect("created");
        topic.partitions().map(|(_, partition)| partition.leader_epoch.0).collect()
    }

    fn records(state: &State) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let mut all = BTreeMap::new();
        record::visit(state, |key, value| drop(all.insert(key, value)));
        all
    }

    fn assert_stored(before: &State, after: &State) {
        let mut stored = records(before);
        for change in record::changes(before, after, &Delta::between(before, after)) {
            assert_eq!(stored.remove(&change.key), change.before);
            stored.extend(change.after.map(|value| (change.key, value)));
        }
        let mut loader = record::Loader::default();
        stored.iter().for_each(|(key, value)| loader.add(key, value).expect("a record"));
        assert_eq!(loader.finish().expect("a state"), *after);
    }

    #[test]
    fn from_version_10_a_recreated_topic_and_its_later_partitions_start_above_the_deleted_one() {
        for (version, first) in [(9, 0), (10, 2)] {
            let mut script = Script::with_brokers(3);
            script.state.features.insert_mut(FEATURE_NAME.to_owned(), version);
            script.by_hand("orders", &[&[1, 2], &[3, 2]], &[]);
            script.change(3, true, false).expect("fenced");
            assert_eq!(epochs(&script.state, "orders"), [0, 1]);
            let before = script.state.clone();
            let topics = vec![TopicSelector::Name("orders".into())];
            script.apply(Command::DeleteTopics(DeleteTopics { topics }));
            script.by_hand("orders", &[&[1, 2]], &[]);
            script.by_hand("other", &[&[1, 2]], &[]);
            let topics =
                vec![MorePartitions { name: "orders".into(), count: 2, assignments: None }];
            script.apply(Command::CreatePartitions(CreatePartitions {
                topics,
                validate_only: false,
            }));
            assert_eq!(epochs(&script.state, "orders"), [first; 2]);
            assert_eq!(epochs(&script.state, "other"), [0]);
            assert_stored(&before, &script.state);

            let recovered = forced::recover(&script.state, NodeId(1), &[NodeId(1)].into());
            let next = ["orders", "unheard-of"].map(|name| recovered.first_epochs.of(name).0);
            assert_eq!(next, [first + FORCED_EPOCH_GAP, FORCED_EPOCH_GAP]);
        }
    }

    #[test]
    fn a_forgotten_name_still_starts_above_its_epochs() {
        let used = |number: usize| LeaderEpoch(1 + i32::try_from(number % 7).expect("small"));
        let mut state = State::default();
        for number in 0..3 * NAMES_MAX {
            let before = state.clone();
            state.first_epochs.raise(&number.to_string(), used(number));
            assert!(state.first_epochs.0.len() <= NAMES_MAX);
            if number == NAMES_MAX {
                assert_stored(&before, &state);
            }
        }
        assert!(
            (0..3 * NAMES_MAX)
                .all(|number| state.first_epochs.of(&number.to_string()) >= used(number))
        );
    }
}
