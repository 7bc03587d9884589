//! The state at the end of each frozen log migrates, whole.

use super::{Records, logs, records_of, unrecordable};
use crate::state::configs::ConfigResource;
use crate::state::record::{self, Loader};
use crate::state::{Broker, Command, Delta, State, apply, features, migration};
use purlin_base::types::version::MetadataVersion;
use std::sync::Arc;

/// Calls `check` with the name and the last state of every log that needs migration.
fn each_old_state(check: impl Fn(&str, State)) {
    for level in 1..MetadataVersion::PREVIOUS.level() {
        for log in logs(&format!("version-{level}"), unrecordable) {
            let mut state = State::default();
            for (index, item) in (0..).zip(&log.items) {
                item.apply(&mut state, index);
            }
            assert_eq!(state.metadata_version().level(), level, "{}", log.name);
            check(&format!("version {level}, {}", log.name), state);
        }
    }
}

fn migrated(before: &State) -> (State, Delta) {
    let mut after = before.clone();
    let mut delta = Delta::default();
    migration::entry(before).expect("an old state").apply(&mut after, 0, &mut delta);
    (after, delta)
}

/// Lets every broker, running or not, advertise these features.
fn advertise(state: &mut State, features: &[(String, i16)]) {
    for broker in state.clone().brokers() {
        let features = features.to_vec();
        state.brokers.insert_mut(broker.id, Arc::new(Broker { features, ..Broker::clone(broker) }));
    }
}

/// The records other than the version, the cluster's configs, and the four that hold a default.
fn other_records(state: &State) -> Records {
    let changed: [&[u8]; 6] = [b"fpurlin.metadata.version", b"c\x02", b"h", b"m", b"m\0", b"u"];
    let mut records = records_of(state);
    records.retain(|key, _| !changed.contains(&key.as_slice()));
    records
}

#[test]
fn a_migration_ignores_what_brokers_advertised_and_loses_nothing() {
    each_old_state(|name, mut before| {
        advertise(&mut before, &[]);
        let (after, _) = migrated(&before);
        assert_eq!(after.metadata_version(), MetadataVersion::LATEST, "{name}");
        assert_eq!(other_records(&after), other_records(&before), "{name}");
        assert_eq!(after.bucket().deleted(), before.bucket().deleted(), "{name}");
        assert_eq!(after.rebalance_status(Some(true)), before.rebalance_status(Some(true)));

        let cluster = after.configs(&ConfigResource::BrokerDefault).expect("kept values");
        for (key, value) in before.configs(&ConfigResource::BrokerDefault).into_iter().flatten() {
            assert_eq!(cluster.get(key), Some(value), "{name}");
        }
        for kept in migration::defaults_to_preserve(&before) {
            assert_eq!(cluster[kept.name], kept.value, "{name}");
        }
    });
}

#[test]
fn a_migration_equals_finalising_each_version_in_turn() {
    each_old_state(|name, mut state| {
        advertise(&mut state, &features::advertised());
        let (expected, _) = migrated(&state);
        for level in state.metadata_version().level() + 1..=MetadataVersion::LATEST.level() {
            let command = Command::UpdateFeatures(features::finalize(MetadataVersion(level)));
            apply(&mut state, 0, command, &mut Delta::default());
        }
        assert_eq!(state, expected, "{name}");
    });
}

#[test]
fn the_state_store_and_a_snapshot_hold_a_migrated_state() {
    each_old_state(|name, before| {
        let (after, delta) = migrated(&before);
        let mut stored = records_of(&before);
        for change in record::changes(&before, &after, &delta) {
            assert_eq!(stored.remove(&change.key), change.before, "{name}");
            stored.extend(change.after.map(|value| (change.key, value)));
        }
        assert_eq!(stored, records_of(&after), "{name}");

        let mut loader = Loader::default();
        for (key, value) in &stored {
            loader.add(key, value).unwrap();
        }
        let loaded = loader.finish().unwrap();
        assert_eq!(records_of(&loaded), stored, "{name}");
        assert_eq!(migration::entry(&loaded), None, "{name}");
        assert_eq!(migration::defaults_to_preserve(&loaded), [], "{name}");
    });
}
