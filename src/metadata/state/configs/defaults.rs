//! Defaults that decide what is deleted. Each node publishes its own, and where they differ, the
//! value that keeps more applies on every node.
//!
//! A publication is a hidden config of the node's broker resource. It therefore counts while the
//! node is down, and goes when the node is removed. Values that only it kept move to [`RETAINED`].

use super::super::command::{
    AlterConfigs, Command, ConfigAlteration, ConfigChange, ConfigOp, ConfigOpKind,
};
use super::super::model::{ConfigMap, State};
use super::definition::{ConfigDef, ConfigKind, Dynamic, Valid};
use super::effective::{ConfigLayers, StaticConfigs};
use super::{ConfigResource, remote_url};
use crate::types::NodeId;
use crate::types::mutant::Planted;
use crate::types::version::Feature;
use std::collections::BTreeMap;

/// The broker config that holds a publication, as `KEY=VALUE;…`.
pub(super) const PUBLISHED: &str = "purlin.published.defaults";

/// The cluster config that holds the values of removed nodes, in the same form.
pub const RETAINED: &str = "purlin.retained.defaults";

/// The broker configs that only their node sets.
pub(crate) const HIDDEN: [&str; 4] =
    [PUBLISHED, super::condition::CONFIG, remote_url::OWN, remote_url::INHERITED];

pub(super) static DEFINITION: ConfigDef = ConfigDef {
    name: PUBLISHED,
    kind: ConfigKind::String,
    default: None,
    valid: Valid::Any,
    synonyms: &[],
    dynamic: Dynamic::PerBroker,
    doc: "The settings for retention, cleanup and expiry that this broker runs with.",
};

/// How long the offsets of an empty group are kept.
pub const OFFSETS_RETENTION: &str = "offsets.retention.minutes";
/// How long an unused transactional id is kept.
pub const TRANSACTIONAL_ID_EXPIRATION: &str = "transactional.id.expiration.ms";
const POLICY: &str = "log.cleanup.policy";

/// The compared broker configs, each with the topic config that it is the default of.
const SETTINGS: [(&str, Option<&str>); 11] = [
    ("log.cleaner.delete.retention.ms", Some("delete.retention.ms")),
    ("log.cleaner.max.compaction.lag.ms", Some("max.compaction.lag.ms")),
    ("log.cleaner.min.compaction.lag.ms", Some("min.compaction.lag.ms")),
    (POLICY, Some("cleanup.policy")),
    ("log.local.retention.bytes", Some("local.retention.bytes")),
    ("log.local.retention.ms", Some("local.retention.ms")),
    ("log.retention.bytes", Some("retention.bytes")),
    ("log.retention.ms", Some("retention.ms")),
    (OFFSETS_RETENTION, None),
    ("producer.id.expiration.ms", None),
    (TRANSACTIONAL_ID_EXPIRATION, None),
];

/// A setting on which the nodes disagree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// The broker config.
    pub name: &'static str,
    /// The nodes that have each value. None for one that only a removed node had.
    pub nodes: BTreeMap<String, Vec<NodeId>>,
    /// The value that applies.
    pub kept: String,
}

/// The broker configs that [`SETTINGS`] can come from.
fn keys() -> impl Iterator<Item = &'static str> {
    let other_units = ["log.retention.hours", "log.retention.minutes"];
    SETTINGS.iter().map(|(name, _)| *name).chain(other_units)
}

fn encode(statics: &StaticConfigs) -> String {
    let given = keys().filter_map(|key| Some(format!("{key}={}", statics.0.get(key)?.trim())));
    given.collect::<Vec<_>>().join(";")
}

fn decode(text: &str) -> StaticConfigs {
    let pairs = text.split(';').filter_map(|pair| pair.split_once('='));
    StaticConfigs(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
}

fn dynamic(state: &State, node: NodeId) -> Option<&ConfigMap> {
    state.configs(&ConfigResource::Broker(node))
}

fn published(state: &State, node: NodeId) -> Option<&String> {
    dynamic(state, node)?.get(PUBLISHED)
}

fn layers<'a>(state: &'a State, node: NodeId, statics: &'a StaticConfigs) -> ConfigLayers<'a> {
    ConfigLayers {
        topic: None,
        broker: dynamic(state, node),
        broker_default: state.configs(&ConfigResource::BrokerDefault),
        statics,
        replicas: 1,
        brokers: state.broker_count(),
    }
}

/// The command that publishes a node's settings, unless the metadata has them or is too old.
pub fn publication(state: &State, node: NodeId, statics: &StaticConfigs) -> Option<Command> {
    let text = encode(statics);
    let version = state.metadata_version();
    let mut wanted = vec![(PUBLISHED, Some(text.as_str()))];
    if version.supports(Feature::Tiering) {
        wanted.extend(remote_url::publication(state, statics));
    }
    version.supports(Feature::ReplicaAudit).then(|| publish(state, node, wanted))?
}

/// The command that sets or deletes those of a node's [`HIDDEN`] configs that differ.
pub(super) fn publish(
    state: &State,
    node: NodeId,
    mut wanted: Vec<(&str, Option<&str>)>,
) -> Option<Command> {
    let stored = |name: &str| Some(dynamic(state, node)?.get(name)?.as_str());
    wanted.retain(|(name, value)| stored(name) != *value);
    let is_due = state.broker(node).is_some() && !wanted.is_empty();
    is_due.then(|| {
        let op = |(name, value): (&str, Option<&str>)| ConfigOp {
            name: name.into(),
            kind: if value.is_some() { ConfigOpKind::Set } else { ConfigOpKind::Delete },
            value: value.map(str::to_owned),
        };
        let change = ConfigChange::Incremental(wanted.into_iter().map(op).collect());
        let resources = vec![ConfigAlteration { resource: ConfigResource::Broker(node), change }];
        Command::AlterConfigs(AlterConfigs { resources, validate_only: false })
    })
}

/// The values of removed nodes, except those that have been set for the cluster since.
fn retained(state: &State) -> ConfigMap {
    let Some(cluster) = state.configs(&ConfigResource::BrokerDefault) else {
        return ConfigMap::new();
    };
    let mut values = cluster.get(RETAINED).map(|text| decode(text).0).unwrap_or_default();
    values.retain(|name, _| !cluster.contains_key(name));
    values
}

/// Checks a value of [`RETAINED`]: a typo would drop what it keeps.
pub(super) fn check_retained(text: &str) -> Result<(), String> {
    let is_valid = |(name, value): (&str, &str)| {
        SETTINGS.iter().any(|(known, _)| *known == name) && normalised(name, value) == value
    };
    match text.split(';').find(|pair| !pair.split_once('=').is_some_and(is_valid)) {
        Some(pair) => {
            Err(format!("{RETAINED} takes KEY=VALUE;… such as log.retention.ms=-1, not {pair:?}"))
        }
        None => Ok(()),
    }
}

fn value_in(layers: &ConfigLayers<'_>, name: &str, of_topic: Option<&str>) -> String {
    let value = of_topic.map(|it| layers.topic_value(it)).or_else(|| layers.broker_value(name));
    normalised(name, &value.unwrap_or_default())
}

/// The command that keeps the defaults as they are, if a removal of nodes would change them.
pub(crate) fn retention(before: &State, after: &State) -> Option<Command> {
    let values = |state| {
        in_cluster(state, &ConfigMap::new(), |layers| {
            SETTINGS.map(|(name, of_topic)| (name, value_in(layers, name, of_topic)))
        })
    };
    let changed = values(before).into_iter().zip(values(after)).filter(|(old, new)| old != new);
    let can_retain = before.metadata_version().supports(Feature::RetainedDefaults);
    let can_set = |name| ![OFFSETS_RETENTION, TRANSACTIONAL_ID_EXPIRATION].contains(&name);
    let mut changed =
        changed.map(|(old, _)| old).filter(|old| can_retain || can_set(old.0)).peekable();
    changed.peek()?;
    let (mut kept, mut set) = (retained(before), Vec::new());
    let cluster = before.configs(&ConfigResource::BrokerDefault);
    for (name, value) in changed {
        // A value of the cluster, which the node overrode, would in turn override a retained one.
        if !can_retain || cluster.is_some_and(|cluster| cluster.contains_key(name)) {
            set.push((name, value));
        } else {
            kept.insert(name.to_owned(), value);
        }
    }
    set.extend((!kept.is_empty()).then(|| (RETAINED, encode(&StaticConfigs(kept)))));
    let op = |(name, value): (&str, String)| ConfigOp {
        name: name.into(),
        kind: ConfigOpKind::Set,
        value: Some(value),
    };
    let change = ConfigChange::Incremental(set.into_iter().map(op).collect());
    let resources = vec![ConfigAlteration { resource: ConfigResource::BrokerDefault, change }];
    Some(Command::AlterConfigs(AlterConfigs { resources, validate_only: false }))
}

/// The differences among `node`, which runs with `statics`, and all others that have published.
pub fn differences(state: &State, node: NodeId, statics: &StaticConfigs) -> Vec<Difference> {
    let others = || {
        let ids = state.brokers().map(|broker| broker.id).filter(|id| *id != node);
        ids.filter_map(|id| Some((id, published(state, id)?)))
    };
    // This runs for every partition that is configured, and nodes nearly always agree.
    let own = encode(statics);
    let is_like_own = |(id, text): (NodeId, &String)| {
        let [theirs, ours] = [id, node].map(|id| dynamic(state, id));
        let is_same =
            |key: &str| theirs.and_then(|map| map.get(key)) == ours.and_then(|map| map.get(key));
        *text == own && keys().all(is_same)
    };
    let retained = retained(state);
    if retained.is_empty() && others().all(is_like_own) {
        return Vec::new();
    }
    let mut all: BTreeMap<_, _> = others().map(|(id, text)| (id, decode(text))).collect();
    all.insert(node, decode(&own));
    let compare = |(name, of_topic): &(&'static str, Option<&str>)| {
        let mut nodes: BTreeMap<String, Vec<NodeId>> = BTreeMap::new();
        for (id, statics) in &all {
            nodes
                .entry(value_in(&layers(state, *id, statics), name, *of_topic))
                .or_default()
                .push(*id);
        }
        let keeps_more = |old: &String| {
            nodes.keys().any(|new| keeping_more(name, old.clone(), new.clone()) != *new)
        };
        if let Some(old) = retained.get(*name).map(|it| normalised(name, it)).filter(keeps_more) {
            nodes.entry(old).or_default();
        }
        let kept = nodes.keys().cloned().reduce(|a, b| keeping_more(name, a, b))?;
        (nodes.len() > 1).then_some(Difference { name, nodes, kept })
    };
    SETTINGS.iter().filter_map(compare).collect()
}

/// The broker layer of `node` with the values that keep more, if any setting differs.
pub(crate) fn broker_layer(
    state: &State,
    node: NodeId,
    statics: &StaticConfigs,
) -> Option<ConfigMap> {
    let found = differences(state, node, statics);
    if found.is_empty() || Planted::LocalDefaultsDelete.is_active() {
        return None;
    }
    let mut layer = dynamic(state, node).cloned().unwrap_or_default();
    layer.extend(found.into_iter().map(|one| (one.name.to_owned(), one.kept)));
    Some(layer)
}

/// Reads a topic's configs over the published defaults that apply, which no one node decides.
pub(super) fn in_cluster<T>(
    state: &State,
    topic: &ConfigMap,
    read: impl FnOnce(&ConfigLayers<'_>) -> T,
) -> T {
    let any = state.brokers().find_map(|it| Some((it.id, decode(published(state, it.id)?))));
    let (node, statics) = any.unwrap_or((NodeId(-1), StaticConfigs::default()));
    let (own, kept) = (layers(state, node, &statics), broker_layer(state, node, &statics));
    read(&ConfigLayers { topic: Some(topic), broker: kept.as_ref().or(own.broker), ..own })
}

/// The largest value that any node has published for a numeric broker config; 0 if none has.
pub fn largest(state: &State, name: &str) -> i64 {
    if Planted::LocalDefaultsDelete.is_active() {
        return 0;
    }
    let value = |id| layers(state, id, &decode(published(state, id)?)).broker_number(name);
    let retained = retained(state).get(name).and_then(|value| value.parse().ok());
    state.brokers().filter_map(|broker| value(broker.id)).chain(retained).max().unwrap_or(0)
}

pub(super) fn has_policy(list: &str, policy: &str) -> bool {
    list.split(',').any(|entry| entry.trim().eq_ignore_ascii_case(policy))
}

fn policies(is_included: impl Fn(&str) -> bool) -> String {
    let included = ["compact", "delete"].into_iter().filter(|policy| is_included(policy));
    included.collect::<Vec<_>>().join(",")
}

/// One spelling for each meaning. Anything but a count means "no limit".
fn normalised(name: &str, value: &str) -> String {
    if name == POLICY {
        return policies(|policy| has_policy(value, policy));
    }
    let unlimited = if name.starts_with("log.local.") { -2 } else { -1 };
    value.trim().parse::<i64>().ok().filter(|count| *count >= 0).unwrap_or(unlimited).to_string()
}

/// Combines two normalised values. A cleanup policy applies only if both have it.
fn keeping_more(name: &str, a: String, b: String) -> String {
    if name == POLICY {
        return policies(|policy| has_policy(&a, policy) && has_policy(&b, policy));
    }
    std::cmp::max_by_key(a, b, |value| value.parse::<u64>().unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::super::super::tests::{Script, versions::upgraded};
    use super::super::TopicConfig;
    use super::*;

    const NODES: [NodeId; 2] = [NodeId(1), NodeId(2)];

    /// A cluster whose first two nodes have published these settings.
    fn cluster(settings: [&str; 2]) -> Script {
        let mut script = upgraded();
        for (node, text) in NODES.into_iter().zip(settings) {
            script.apply(publication(&script.state, node, &decode(text)).expect("unpublished"));
            assert_eq!(publication(&script.state, node, &decode(text)), None);
        }
        script
    }

    fn defaults_on(state: &State, node: NodeId) -> TopicConfig {
        let statics = decode(published(state, node).expect("published"));
        let (own, kept) = (layers(state, node, &statics), broker_layer(state, node, &statics));
        TopicConfig::effective(&ConfigLayers { broker: kept.as_ref().or(own.broker), ..own })
    }

    #[test]
    fn every_node_applies_the_value_that_keeps_more() {
        let script = cluster([
            "log.retention.hours=-1;log.retention.bytes=9;log.cleanup.policy=compact, delete",
            "log.retention.bytes=10;log.cleaner.min.compaction.lag.ms=5;offsets.retention.minutes=1",
        ]);
        for node in NODES {
            let found = defaults_on(&script.state, node);
            assert_eq!((found.retention_ms, found.retention_bytes), (-1, 10));
            assert_eq!((found.delete, found.compact), (true, false));
            assert_eq!(found.compaction_lag_ms_min, 5);
        }
        assert_eq!(largest(&script.state, OFFSETS_RETENTION), 10_080);
        let own = Planted::LocalDefaultsDelete.with(|| defaults_on(&script.state, NODES[1]));
        assert_eq!(own.retention_ms, 604_800_000);
    }

    #[test]
    fn a_removed_node_leaves_only_the_values_that_kept_more() {
        let mut script = cluster([
            "log.retention.hours=-1;log.retention.bytes=9;offsets.retention.minutes=99999",
            "",
        ]);
        let before = script.state.clone();
        script.apply(Command::UnregisterBroker(super::super::super::UnregisterBroker {
            node_id: NODES[0],
        }));
        script.apply(retention(&before, &script.state).expect("the defaults would change"));
        assert_eq!(
            encode(&StaticConfigs(retained(&script.state))),
            "log.retention.ms=-1;offsets.retention.minutes=99999"
        );
        assert_eq!(defaults_on(&script.state, NODES[1]).retention_ms, -1);
        assert_eq!(largest(&script.state, OFFSETS_RETENTION), 99_999);
        assert_eq!(retention(&before, &script.state), None);
        for typo in ["nonsense", "log.retention=-1", "log.retention.ms=7d"] {
            assert!(check_retained(typo).is_err(), "{typo}");
        }
    }

    #[test]
    fn opposite_cleanup_policies_delete_nothing() {
        let found = defaults_on(&cluster(["log.cleanup.policy=compact", ""]).state, NODES[1]);
        assert_eq!((found.delete, found.compact), (false, false));
    }

    #[test]
    fn equal_values_in_other_units_are_no_difference() {
        let script = cluster(["log.retention.minutes=120", "log.retention.hours=2"]);
        assert_eq!(differences(&script.state, NODES[1], &decode("log.retention.hours=2")), []);
    }

    #[test]
    fn replacing_a_brokers_configs_keeps_its_publication_and_cannot_shorten_retention() {
        let mut script = cluster(["", ""]);
        let change = ConfigChange::Replace(vec![("log.retention.ms".into(), Some("5".into()))]);
        let resources =
            vec![ConfigAlteration { resource: ConfigResource::Broker(NODES[0]), change }];
        script.apply(Command::AlterConfigs(AlterConfigs { resources, validate_only: false }));
        let found = differences(&script.state, NODES[1], &StaticConfigs::default());
        assert_eq!(found[0].nodes["5"], [NODES[0]]);
        assert_eq!(defaults_on(&script.state, NODES[0]).retention_ms, 604_800_000);
    }

    #[test]
    fn nothing_is_published_before_the_upgrade() {
        let old = Script::with_brokers(1).state;
        assert_eq!(publication(&old, NODES[0], &StaticConfigs::default()), None);
    }
}
