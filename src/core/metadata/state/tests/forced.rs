//! Forced recovery of the state.

use super::super::forced::{SurvivingData, recover, separate, surviving_data};
use super::super::record::{Loader, visit};
use super::super::replenish::plan as replenish;
use super::*;
use purlin_base::types::ClusterId;
use purlin_base::types::version::MetadataVersion;
use purlin_settings::broker::RETAINED_DEFAULTS;
use std::collections::BTreeSet;

fn ids(ids: &[i32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

fn force(script: &mut Script, survivors: &[i32]) {
    let set: BTreeSet<NodeId> = ids(survivors).into_iter().collect();
    script.state = recover(&script.state, NodeId(survivors[0]), &set);
    invariants::check(&script.state);
    let mut loader = Loader::default();
    visit(&script.state, |key, value| loader.add(&key, &value).unwrap());
    assert_eq!(loader.finish().unwrap(), script.state);
}

#[test]
fn the_survivor_leads_everything_in_epochs_that_the_majority_never_reached() {
    let mut script = Script::with_brokers(3);
    script.by_hand("t", &[&[1, 3], &[1, 2], &[2, 3]], &[("retention.ms", "5")]);
    script.isr("t", 2, &[2]);
    let fates =
        [0, 1, 2].map(|index| surviving_data(&script.partition("t", index), |id| id == NodeId(3)));
    assert_eq!(fates, [SurvivingData::Complete, SurvivingData::Lost, SurvivingData::Stale]);
    let before = script.state.clone();
    force(&mut script, &[3]);
    script.start_broker(3, 2, false);
    for index in 0..3 {
        let partition = script.partition("t", index);
        assert_eq!((partition.leader, partition.replicas), (Some(NodeId(3)), ids(&[3])));
        assert!(partition.leader_epoch.0 > 100_000);
    }
    assert!(script.state.producer_id_next().0 > before.producer_id_next().0 + 1_000_000_000);
    assert!(script.state.all_configs().eq(before.all_configs()));
    assert!(script.register(1, 2, true).is_err(), "a former member is refused");
}

#[test]
fn a_separated_copy_knows_no_address_of_its_original() {
    let mut script = Script::with_brokers(3);
    script.by_hand("t", &[&[1, 2, 3]], &[]);
    let has_addresses = |state: &State| {
        let mut found = false;
        visit(state, |_, value| found |= String::from_utf8_lossy(&value).contains("host-"));
        found
    };
    assert!(has_addresses(&script.state));
    let kept = ids(&[1, 2]).into_iter().collect();
    let state = separate(&script.state, NodeId(1), &kept, ClusterId([7; 16]));
    invariants::check(&state);
    assert!(!has_addresses(&state));
    assert!(state.bucket().has_left());
}

#[test]
fn a_cluster_that_has_yet_to_migrate_retains_the_defaults_of_its_lost_nodes() {
    let mut script = versions::founded(MetadataVersion(8));
    let for_ever = [("log.retention.ms".to_owned(), "-1".to_owned())];
    for (id, own) in [(1, for_ever.into()), (3, ConfigMap::new())] {
        let statics = configs::StaticConfigs(own);
        script.apply(configs::defaults::publication(&script.state, NodeId(id), &statics).unwrap());
    }
    force(&mut script, &[3]);
    let cluster = script.state.configs(&configs::ConfigResource::BrokerDefault).unwrap();
    assert_eq!(cluster[RETAINED_DEFAULTS.name], "log.retention.ms=-1");
    assert!(migration::entry(&script.state).is_some());
}

#[test]
fn the_replication_factor_returns_as_nodes_join_and_is_then_the_operators_again() {
    let mut script = Script::with_brokers(3);
    script.by_hand("t", &[&[1, 2, 3]], &[]);
    let latest = MetadataVersion::LATEST.level();
    script.state.features.insert_mut(purlin_base::types::version::FEATURE_NAME.to_owned(), latest);
    force(&mut script, &[3]);
    force(&mut script, &[3]);
    script.state.features.remove_mut(purlin_base::types::version::FEATURE_NAME);
    script.start_broker(3, 2, true);
    assert_eq!(replenish(&script.state, 10), []);
    for (joiner, isr) in [(4, &[3, 4][..]), (5, &[3, 4, 5])] {
        script.start_broker(joiner, 1, true);
        let partitions = replenish(&script.state, 10);
        assert_eq!(partitions.len(), 1);
        let command = AlterReassignments { partitions, allow_replication_factor_change: true };
        script.apply(Command::AlterReassignments(command));
        assert_eq!(replenish(&script.state, 10), []);
        script.isr("t", 0, isr);
    }
    assert_eq!(script.partition("t", 0).replicas.len(), 3);
    script.reassign("t", 0, Some(&[3])).unwrap();
    assert_eq!(replenish(&script.state, 10), []);
}
