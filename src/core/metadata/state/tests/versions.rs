//! The metadata version: finalising it, and what it gates.

use super::super::proposal::{Extension, Proposal};
use super::*;
use crate::state::configs::ConfigResource;
use purlin_base::types::TopicName;
use purlin_base::types::version::MetadataVersion;
use purlin_settings::broker::{ELECTION_WAIT_MS, HTTP_ALLOWED_HOSTS};

const LATEST: MetadataVersion = MetadataVersion::LATEST;

fn upgrade_binary(script: &mut Script, id: i32) {
    let command = RegisterBroker { features: features::advertised(), ..registration(id, 2, true) };
    script.apply(Command::RegisterBroker(command));
    script.change(id, false, false).unwrap();
}

fn finalize(script: &mut Script, version: MetadataVersion) -> Result<(), String> {
    let update = features::finalize(version);
    features::check_upgrade(&script.state, &update).map_err(|refusal| refusal.message)?;
    script.apply(Command::UpdateFeatures(update));
    assert_eq!(script.state.metadata_version(), version);
    Ok(())
}

/// The active brokers 1 to 3 of a cluster that was created at this version.
pub(crate) fn founded(version: MetadataVersion) -> Script {
    let mut script = Script::default();
    if version > MetadataVersion::INITIAL {
        script.apply(Command::UpdateFeatures(features::finalize(version)));
    }
    for id in 1..=3 {
        script.admit(id);
        upgrade_binary(&mut script, id);
    }
    script
}

/// The same brokers, in a cluster that was created at version 1 and is now at the latest.
pub(crate) fn upgraded() -> Script {
    let mut script = Script::with_brokers(3);
    (1..=3).for_each(|id| upgrade_binary(&mut script, id));
    finalize(&mut script, LATEST).unwrap();
    script
}

fn set_config(resource: ConfigResource, name: &str, value: &str) -> Command {
    let change = ConfigChange::Replace(vec![(name.to_owned(), Some(value.to_owned()))]);
    let resources = vec![ConfigAlteration { resource, change }];
    Command::AlterConfigs(AlterConfigs { resources, validate_only: false })
}

/// Applies an extension as a follower does, from its stored bytes.
pub(super) fn replicate(state: &mut State, entry: &Extension) -> (Response, Delta) {
    let stored = codec::encode(1, &Proposal::from(entry.clone()));
    let mut delta = Delta::default();
    (codec::decode::<Proposal>(1, &stored).unwrap().apply(state, 0, &mut delta), delta)
}

#[test]
fn finalising_needs_every_node_and_is_permanent() {
    let mut script = Script::with_brokers(2);
    upgrade_binary(&mut script, 1);
    assert!(finalize(&mut script, LATEST).unwrap_err().contains("node 2 supports"));
    upgrade_binary(&mut script, 2);
    assert!(finalize(&mut script, MetadataVersion(10)).is_err());
    assert!(finalize(&mut script, MetadataVersion(LATEST.0 + 1)).is_err());
    script.admit(3);
    assert!(finalize(&mut script, LATEST).unwrap_err().contains("node 3 has not finished"));
    upgrade_binary(&mut script, 3);
    finalize(&mut script, LATEST).unwrap();
    for lower in 0..LATEST.0 {
        assert!(finalize(&mut script, MetadataVersion(lower)).unwrap_err().contains("lowered"));
    }
    assert_eq!(script.register(1, 9, true).unwrap_err().kind, RefusalKind::UnsupportedVersion);
}

#[test]
fn a_newer_config_names_the_finalize_command_until_it_is_enabled() {
    let command = set_config(ConfigResource::BrokerDefault, HTTP_ALLOWED_HOSTS.name, "api.example");
    let mut script = founded(MetadataVersion::PREVIOUS);
    let refused = format!("{:?}", script.apply(command.clone()));
    assert!(
        refused.contains("purlin cluster upgrade finalize") && script.delta.is_empty(),
        "{refused}"
    );
    finalize(&mut script, LATEST).unwrap();
    assert_eq!(script.apply(command), Response::AlterConfigs(vec![Ok(())]));
}

#[test]
fn an_unvalidated_entry_stores_a_key_only_from_the_version_that_brought_it() {
    let command = set_config(ConfigResource::BrokerDefault, ELECTION_WAIT_MS.name, "9000");
    for (level, is_stored) in [(8, false), (9, true)] {
        let mut script = founded(MetadataVersion(level));
        script.apply(command.clone());
        assert_eq!(script.state.configs(&ConfigResource::BrokerDefault).is_some(), is_stored);
    }
}

#[test]
fn this_binary_advertises_the_two_versions_that_run() {
    let range = features::supported_by(&upgraded().state, NodeId(1));
    assert_eq!(range, Some(MetadataVersion::PREVIOUS..=LATEST));
}

#[test]
fn validated_commands_match_direct_ones_and_detect_conflicts() {
    let mut script = upgraded();
    script.fence(3);
    let mut good = script.new_topic("t", 4, 3);
    good.configs = vec![("retention.ms".to_owned(), Some("5".to_owned()))];
    let topics = vec![script.new_topic("bad name", 1, 1), good];
    let more = vec![MorePartitions { name: "t".to_owned(), count: 6, assignments: None }];
    for command in [
        Command::CreateTopics(create_topics(topics.clone(), true)),
        Command::CreateTopics(create_topics(topics, false)),
        Command::CreatePartitions(CreatePartitions { topics: more, validate_only: false }),
        set_config(ConfigResource::Topic(TopicName::new("t").unwrap()), "min.insync.replicas", "3"),
    ] {
        let mut follower = script.state.clone();
        let (entry, due) = validated::validate(&follower, &command);
        let (applied, delta) = replicate(&mut follower, &entry);
        assert_eq!(validated::with_conflicts(due.clone(), applied), script.apply(command));
        assert_eq!((&follower, &delta), (&script.state, &script.delta));

        let (again, _) = replicate(&mut follower, &entry);
        assert_eq!(follower, script.state);
        assert_eq!(validated::with_conflicts(due.clone(), again) == due, delta.is_empty());
    }
}

#[test]
fn a_topic_with_a_config_unknown_to_this_binary_is_applied_whole() {
    let name = TopicName::new("t").unwrap();
    let configs = ConfigMap::from([("new".to_owned(), "x".to_owned())]);
    let entry = Extension::AddTopics(vec![validated::AddedTopic {
        name: name.clone(),
        id: TopicId([b'i'; 16]),
        created_at: TimestampMs(1),
        replicas: vec![vec![NodeId(2)]],
        configs: configs.clone(),
    }]);
    let mut state = upgraded().state;
    replicate(&mut state, &entry);
    assert_eq!(state.configs(&ConfigResource::Topic(name)), Some(&configs));
    assert_eq!(
        codec::encode(1, &Proposal::from(entry)).escape_ascii().to_string(),
        r"\x01\x80\x00\x01\x01tiiiiiiiiiiiiiiii\x02\x01\x01\x04\x01\x03new\x01x"
    );
}
