//! The entry, and each default before and after it.

use super::super::command::{AlterConfigs, ConfigAlteration, ConfigChange};
use super::super::proposal::{Extension, Proposal};
use super::super::rebalance::Disk;
use super::super::tests::{Script, versions::founded};
use super::super::{Command, Delta, State, access, codec, features};
use super::{defaults_to_preserve, entry};
use crate::state::configs::defaults::layers;
use crate::state::configs::{ConfigResource, StaticConfigs, tier};
use purlin_base::types::version::MetadataVersion;
use purlin_base::types::{NodeId, PartitionIndex};
use purlin_security::access::{Acl, Change};
use purlin_settings::broker::{
    HTTP_CONFLUENT_BYTES_ENABLE, KEPT_SETTINGS, REBALANCE_AUTO_ENABLE,
    REBALANCE_DISK_THRESHOLD_PERCENT, REBALANCE_NODE_TIMEOUT_MS,
};
use purlin_settings::{BROKER, SingleLayer};

const NODE: NodeId = NodeId(1);
const CLUSTER: ConfigResource = ConfigResource::BrokerDefault;

/// Settings that turn on what the oldest clusters keep off.
const OPTED_IN: [(&str, &str); 3] = [
    (REBALANCE_AUTO_ENABLE.name, "true"),
    (REBALANCE_DISK_THRESHOLD_PERCENT.name, "70"),
    (REBALANCE_NODE_TIMEOUT_MS.name, "60000"),
];

fn finalize(script: &mut Script, version: MetadataVersion) {
    script.apply(Command::UpdateFeatures(features::finalize(version)));
    assert_eq!(script.state.metadata_version(), version);
}

fn migrate(state: &mut State) -> Delta {
    let mut delta = Delta::default();
    Proposal::from(Extension::Migrate).apply(state, 0, &mut delta);
    delta
}

/// A cluster that was created at `level`, and that the previous release has finalised.
fn at_previous(level: i16) -> Script {
    let mut script = founded(MetadataVersion(level));
    finalize(&mut script, MetadataVersion::PREVIOUS);
    script
}

/// Which of the six settings are on for a node with these settings of its own.
fn turned_on(state: &State, own: &[(&str, &str)]) -> Vec<&'static str> {
    let own = own.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let statics = StaticConfigs(own.collect());
    let layers = layers(state, NODE, &statics);
    let timeout = REBALANCE_NODE_TIMEOUT_MS.given(&SingleLayer(Some(&statics.0)));
    let disk = |threshold| Disk::measured(state, NODE, 1, 1, threshold);
    let mut script = Script::default();
    script.state = state.clone();
    script.by_hand("assigned", &[&[1]], &[]);
    let topic = script.state.topic_by_name("assigned").expect("created");
    let all = [
        ("rebalancing", state.rebalancing().starts_on_join(REBALANCE_AUTO_ENABLE.given(&layers))),
        ("replacing", state.may_replace(NODE, timeout)),
        ("shedding", disk(REBALANCE_DISK_THRESHOLD_PERCENT.given(&layers)) != disk(Some(-1))),
        ("grace", tier::settings(state, &layers).grace_ms > 0),
        ("soft pins", !topic.is_hard_pinned(PartitionIndex(0))),
        ("bytes", state.is_confluent_bytes_enabled()),
    ];
    all.into_iter().filter(|(_, is_on)| *is_on).map(|(name, _)| name).collect()
}

const ALL: [&str; 6] = ["rebalancing", "replacing", "shedding", "grace", "soft pins", "bytes"];

#[test]
fn version_11_keeps_the_defaults_of_a_clusters_age_and_stores_nothing() {
    for (level, count) in [(1, 0), (3, 0), (4, 1), (7, 1), (8, 3), (9, 4), (10, 4), (11, 6)] {
        let state = at_previous(level).state;
        assert_eq!(turned_on(&state, &[]), ALL[..count], "created at {level}");
        assert_eq!(state.configs(&CLUSTER), None);
    }
}

#[test]
fn a_default_differs_from_the_tables_only_until_finalising() {
    let old = |state: &State| BROKER.iter().filter_map(|row| state.old_default(row.name())).count();
    for level in 1..=11 {
        let mut script = at_previous(level);
        assert_eq!(old(&script.state) + turned_on(&script.state, &[]).len(), ALL.len());
        finalize(&mut script, MetadataVersion::LATEST);
        assert_eq!(old(&script.state), 0, "created at {level}");
    }
}

#[test]
fn finalising_turns_on_every_default_on_which_no_data_depends() {
    for (level, on) in [(1, 3..5), (3, 3..5), (4, 0..5), (8, 0..5), (10, 0..5), (11, 0..6)] {
        let mut script = at_previous(level);
        let kept = defaults_to_preserve(&script.state);
        assert_eq!(kept.len(), ALL.len() - on.len(), "created at {level}");
        finalize(&mut script, MetadataVersion::LATEST);
        assert_eq!(turned_on(&script.state, &[]), ALL[on], "created at {level}");
        assert_eq!(script.delta.configs.contains(&CLUSTER), level < 11);

        // Without the stored values, nothing tells the cluster from a new one.
        for one in kept {
            assert_eq!(script.state.configs(&CLUSTER).expect("stored")[one.name], one.value);
            script.set(CLUSTER, one.name, "");
        }
        assert_eq!(script.state.configs(&CLUSTER), None);
        assert_eq!(turned_on(&script.state, &[]), ALL);
    }
}

#[test]
fn a_new_cluster_has_every_default_and_stores_nothing() {
    let state = founded(MetadataVersion::LATEST).state;
    assert_eq!(turned_on(&state, &[]), ALL);
    assert_eq!(state.configs(&CLUSTER), None);
    assert_eq!(entry(&state), None);

    let mut empty = State::default();
    assert_eq!(defaults_to_preserve(&empty), []);
    migrate(&mut empty);
    let mut bootstrapped = Script::default();
    finalize(&mut bootstrapped, MetadataVersion::LATEST);
    assert_eq!(empty, bootstrapped.state);
}

#[test]
fn the_configs_of_the_cluster_and_of_a_broker_stay_in_force() {
    for resource in [CLUSTER, ConfigResource::Broker(NODE)] {
        let mut script = at_previous(1);
        script.set(CLUSTER, HTTP_CONFLUENT_BYTES_ENABLE.name, "true");
        for (name, value) in OPTED_IN {
            script.set(resource.clone(), name, value);
        }
        assert_eq!(defaults_to_preserve(&script.state).is_empty(), resource == CLUSTER);
        finalize(&mut script, MetadataVersion::LATEST);
        assert_eq!(turned_on(&script.state, &[]), ALL, "{resource}");
    }
}

#[test]
fn a_nodes_own_setting_overrides_a_kept_value_until_a_user_sets_that() {
    let mut script = founded(MetadataVersion::INITIAL);
    let kept = defaults_to_preserve(&script.state);
    migrate(&mut script.state);
    script.set(CLUSTER, "log.retention.ms", "-1");
    assert_eq!(turned_on(&script.state, &OPTED_IN), ALL[..5]);

    script.set(CLUSTER, REBALANCE_AUTO_ENABLE.name, "false");
    assert_eq!(turned_on(&script.state, &OPTED_IN), ALL[1..5]);
    for one in kept {
        script.set(CLUSTER, one.name, one.value);
    }
    assert_eq!(turned_on(&script.state, &OPTED_IN), ALL[3..5]);
    assert!(!script.state.configs(&CLUSTER).expect("stored").contains_key(KEPT_SETTINGS.name));
}

#[test]
fn replacing_the_clusters_configs_keeps_the_kept_values_that_it_does_not_name() {
    let mut script = founded(MetadataVersion::INITIAL);
    migrate(&mut script.state);
    let mut replace = |configs: &[(&str, &str)]| {
        let all = configs.iter().map(|(name, value)| ((*name).into(), Some((*value).into())));
        let change = ConfigChange::Replace(all.collect());
        let resources = vec![ConfigAlteration { resource: CLUSTER, change }];
        script.apply(Command::AlterConfigs(AlterConfigs { resources, validate_only: false }));
        turned_on(&script.state, &[])
    };
    assert_eq!(replace(&[("log.retention.ms", "-1")]), ["grace", "soft pins"]);
    let chosen = [(REBALANCE_AUTO_ENABLE.name, "false")];
    assert_eq!(replace(&chosen), ["grace", "soft pins"]);
    assert_eq!(replace(&[]), ["rebalancing", "grace", "soft pins"], "the user had set it");
}

#[test]
fn repeating_the_entry_or_the_finalising_does_not_restore_a_deleted_value() {
    let mut script = founded(MetadataVersion(7));
    assert!(migrate(&mut script.state).features);
    script.set(CLUSTER, HTTP_CONFLUENT_BYTES_ENABLE.name, "");
    let before = script.state.clone();
    assert!(migrate(&mut script.state).is_empty());
    finalize(&mut script, MetadataVersion::LATEST);
    assert_eq!(script.state, before);
}

#[test]
fn the_entry_leaves_a_cluster_that_can_still_roll_back_alone() {
    let before = at_previous(1).state;
    assert_eq!(entry(&before), None);
    let mut after = before.clone();
    assert!(migrate(&mut after).is_empty());
    assert_eq!(after, before);
}

#[test]
fn the_entry_has_its_stored_form_and_needs_no_feature() {
    let entry = entry(&founded(MetadataVersion(10)).state).expect("an old state");
    assert_eq!(codec::encode(1, &entry), b"\x01\x80\x11");
    assert_eq!(entry.feature(), None);
}

#[test]
fn a_migration_keeps_acls() {
    let mut state = founded(MetadataVersion(6)).state;
    let acl = Acl::from_wire((2, 4, "t"), ("User:a", "*", 3, 3)).expect("valid");
    access::apply(&mut state, vec![Change::AddAcl(acl)]);
    let before = state.clone();
    migrate(&mut state);
    assert_ne!(before.access, State::default().access);
    assert_eq!(state.access, before.access);
}
