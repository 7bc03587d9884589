//! Broker defaults that decide which records are deleted, such as the retention time. Each node
//! publishes its own in the metadata. Where they differ, the setting's `SafeValueRule` picks the
//! one value that applies on every node.
//!
//! A node's published defaults are stored as `KEY=VALUE;…` in a hidden config of its broker
//! resource. They therefore count while the node is down, and are deleted when it is removed.
//! Values that applied only because of that node move to [`RETAINED_DEFAULTS`], in the same form.

use super::super::command::{
    AlterConfigs, Command, ConfigAlteration, ConfigChange, ConfigOp, ConfigOpKind,
};
use super::condition::Condition;
use super::effective::{ConfigLayers, StaticConfigs};
use super::resource::ConfigMap;
use super::{ConfigResource, remote_url};
use crate::state::model::State;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use purlin_base::types::mutant::Mutant;
use purlin_settings::broker::{PUBLISHED_CONDITION, PUBLISHED_DEFAULTS, RETAINED_DEFAULTS};
use purlin_settings::{Key, ReadOnly, SafeValueRule, Setting, SingleLayer, Visibility};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// Whether a broker config is hidden from clients.
pub(crate) fn is_hidden_config(name: &str) -> bool {
    purlin_settings::broker(name).is_some_and(|setting| setting.listed == Visibility::Never)
}

/// A broker config that decides what is deleted, and is therefore compared between nodes.
struct ComparedSetting {
    name: &'static str,
    /// The rule that picks the value if the nodes disagree.
    safe_value_rule: SafeValueRule,
    /// The topic config that it is the default of.
    topic: Option<&'static Setting>,
}

static COMPARED_SETTINGS: LazyLock<Vec<ComparedSetting>> = LazyLock::new(|| {
    let compared = |setting: &'static Setting| {
        let topic = setting.topic_config();
        Some(ComparedSetting { name: setting.name(), safe_value_rule: setting.safer?, topic })
    };
    purlin_settings::BROKER.iter().filter_map(compared).collect()
});

impl ComparedSetting {
    /// Whether the majority of the nodes decides this setting. The value of a removed node is not
    /// retained for such a setting. While any node runs a release that does not publish the
    /// setting, no majority is computed, and each node uses its own value.
    fn is_decided_by_majority(&self) -> bool {
        matches!(self.safe_value_rule, SafeValueRule::Majority { .. })
    }

    /// The normalised value that these config layers give the setting.
    fn value_in(&self, layers: &ConfigLayers<'_>) -> String {
        let of_topic = self.topic.map(|setting| layers.topic_text(setting));
        self.normalised(&of_topic.or_else(|| layers.broker_value(self.name)).unwrap_or_default())
    }

    /// Gives equal values the same spelling, so that they can be compared as text.
    fn normalised(&self, value: &str) -> String {
        match self.safe_value_rule {
            SafeValueRule::Largest { unlimited } => {
                let count = value.trim().parse::<i64>().ok().filter(|count| *count >= 0);
                count.unwrap_or(unlimited).to_string()
            }
            SafeValueRule::Shared => cleanup_policy_list(|policy| has_policy(value, policy)),
            SafeValueRule::Majority { .. } => value.trim().to_owned(),
        }
    }

    /// The value that applies, given the normalised values and how many nodes have each.
    fn safest_value<'a>(
        &self,
        values: impl Iterator<Item = (&'a String, usize)> + Clone,
    ) -> Option<String> {
        let safest = match self.safe_value_rule {
            SafeValueRule::Largest { .. } => {
                values.max_by_key(|(value, _)| value.parse::<u64>().unwrap_or(u64::MAX))
            }
            SafeValueRule::Shared => {
                return Some(cleanup_policy_list(|policy| {
                    values.clone().all(|vote| has_policy(vote.0, policy))
                }));
            }
            SafeValueRule::Majority { tie } => {
                values.max_by_key(|(value, count)| (*count, *value == tie))
            }
        };
        safest.map(|(value, _)| value.clone())
    }
}

/// A setting on which the nodes disagree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// The broker config.
    pub name: &'static str,
    /// The nodes that have each value. The list is empty for a value that only a removed node had.
    pub nodes: BTreeMap<String, Vec<NodeId>>,
    /// The value that applies.
    pub kept: String,
}

/// The names of all broker configs that can set one of the [`COMPARED_SETTINGS`]. One setting may
/// have a name for each unit, such as hours and milliseconds.
fn compared_keys() -> impl Iterator<Item = &'static str> {
    COMPARED_SETTINGS.iter().flat_map(|compared| {
        let synonyms =
            compared.topic.into_iter().flat_map(|topic| topic.synonyms).map(|synonym| synonym.name);
        synonyms.chain(compared.topic.is_none().then_some(compared.name))
    })
}

/// Encodes those of a node's static settings that are compared, as `KEY=VALUE;…`.
fn encode(statics: &StaticConfigs) -> String {
    let given =
        compared_keys().filter_map(|key| Some(format!("{key}={}", statics.0.get(key)?.trim())));
    given.collect::<Vec<_>>().join(";")
}

/// The text that a node publishes. A setting that the majority decides is stated even at its
/// default, so that other nodes can tell it from a setting that the node's software version does
/// not publish.
fn publication_text(statics: &StaticConfigs) -> String {
    let unset = COMPARED_SETTINGS.iter().filter(|compared| {
        compared.is_decided_by_majority() && !statics.0.contains_key(compared.name)
    });
    let votes = unset
        .filter_map(|compared| Some(format!("{}={}", compared.name, compared.topic?.default?)));
    let given = Some(encode(statics)).filter(|text| !text.is_empty());
    given.into_iter().chain(votes).collect::<Vec<_>>().join(";")
}

fn decode(text: &str) -> StaticConfigs {
    let pairs = text.split(';').filter_map(|pair| pair.split_once('='));
    StaticConfigs(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect_tree())
}

/// The configs that are set on the node's broker resource.
fn dynamic_configs(state: &State, node: NodeId) -> Option<&ConfigMap> {
    state.configs(&ConfigResource::Broker(node))
}

/// The text of the defaults that the node has published, if any.
fn published_text(state: &State, node: NodeId) -> Option<&String> {
    dynamic_configs(state, node)?.get(PUBLISHED_DEFAULTS.name)
}

/// A node's config layers, from its dynamic configs down to `statics`, its static settings.
pub(crate) fn layers<'a>(
    state: &'a State,
    node: NodeId,
    statics: &'a StaticConfigs,
) -> ConfigLayers<'a> {
    ConfigLayers {
        topic: None,
        broker: dynamic_configs(state, node),
        broker_default: state.configs(&ConfigResource::BrokerDefault),
        statics,
        replicas: 1,
        brokers: state.broker_count(),
    }
}

/// The command that publishes a node's settings, unless the metadata has them.
pub fn publication(state: &State, node: NodeId, statics: &StaticConfigs) -> Option<Command> {
    let text = publication_text(statics);
    let mut desired = vec![(PUBLISHED_DEFAULTS.name, Some(text.as_str()))];
    desired.extend(remote_url::publication(state, statics));
    publish(state, node, desired)
}

/// The command that sets or deletes those of a node's published configs that differ.
pub(super) fn publish(
    state: &State,
    node: NodeId,
    mut desired: Vec<(&str, Option<&str>)>,
) -> Option<Command> {
    let stored = |name: &str| Some(dynamic_configs(state, node)?.get(name)?.as_str());
    desired.retain(|(name, value)| stored(name) != *value);
    let is_due = state.broker(node).is_some() && !desired.is_empty();
    is_due.then(|| alter(ConfigResource::Broker(node), desired))
}

/// The command that sets these configs, and deletes those without a value.
pub(super) fn alter(resource: ConfigResource, values: Vec<(&str, Option<&str>)>) -> Command {
    let op = |(name, value): (&str, Option<&str>)| ConfigOp {
        name: name.into(),
        kind: if value.is_some() { ConfigOpKind::Set } else { ConfigOpKind::Delete },
        value: value.map(str::to_owned),
    };
    let change = ConfigChange::Incremental(values.into_iter().map(op).collect());
    let resources = vec![ConfigAlteration { resource, change }];
    Command::AlterConfigs(AlterConfigs { resources, validate_only: false })
}

/// The values of removed nodes, except those that have been set for the cluster since.
fn retained_values(state: &State) -> ConfigMap {
    let Some(cluster) = state.configs(&ConfigResource::BrokerDefault) else {
        return ConfigMap::new();
    };
    let mut values =
        cluster.get(RETAINED_DEFAULTS.name).map(|text| decode(text).0).unwrap_or_default();
    values.retain(|name, _| !cluster.contains_key(name));
    values
}

/// The settings whose values outlast the removal of a node.
fn retainable_settings() -> impl Iterator<Item = &'static ComparedSetting> {
    COMPARED_SETTINGS.iter().filter(|compared| !compared.is_decided_by_majority())
}

/// Checks a value of `RETAINED_DEFAULTS`, because a typo in it would let retention delete the
/// records that it is meant to keep.
pub(super) fn check_retained(text: &str) -> Result<(), String> {
    let is_valid = |(name, value): (&str, &str)| {
        retainable_settings()
            .any(|compared| compared.name == name && compared.normalised(value) == value)
    };
    match text.split(';').find(|pair| !pair.split_once('=').is_some_and(is_valid)) {
        Some(pair) => Err(format!(
            "{RETAINED_DEFAULTS} takes KEY=VALUE;… such as log.retention.ms=-1, not {pair:?}"
        )),
        None => Ok(()),
    }
}

/// Returns the command that keeps the current defaults in force after nodes are removed, or `None`
/// if the removal does not change them. `before` and `after` are the states around the removal.
pub(crate) fn retention(before: &State, after: &State) -> Option<Command> {
    let kept = configs_to_set_after_removal(before, after);
    let values = kept.iter().map(|(name, value)| (*name, Some(value.as_str())));
    (!kept.is_empty()).then(|| alter(ConfigResource::BrokerDefault, values.collect()))
}

/// The cluster-wide configs to set so that the defaults in force stay the same, when a removal of
/// nodes turns `before` into `after`.
pub(in crate::state) fn configs_to_set_after_removal(
    before: &State,
    after: &State,
) -> Vec<(&'static str, String)> {
    let values = |state| {
        with_cluster_wide_layers(state, &ConfigMap::new(), |layers| {
            Vec::from_iter(retainable_settings().map(|compared| compared.value_in(layers)))
        })
    };
    let mut changed = retainable_settings()
        .zip(values(before).into_iter().zip(values(after)))
        .filter(|(_, (old, new))| old != new)
        .map(|(compared, (old, _))| (compared.name, old))
        .peekable();
    if changed.peek().is_none() {
        return Vec::new();
    }
    let mut kept = retained_values(before);
    let mut set = Vec::new();
    let cluster = before.configs(&ConfigResource::BrokerDefault);
    for (name, value) in changed {
        // If the cluster has its own value, which the removed node overrode, that value is
        // replaced. It would take precedence over an entry in `RETAINED_DEFAULTS`.
        if cluster.is_some_and(|cluster| cluster.contains_key(name)) {
            set.push((name, value));
        } else {
            kept.insert(name.to_owned(), value);
        }
    }
    set.extend((!kept.is_empty()).then(|| (RETAINED_DEFAULTS.name, encode(&StaticConfigs(kept)))));
    set
}

/// The differences among `node`, which runs with `statics`, and all others that have published.
pub fn differences(state: &State, node: NodeId, statics: &StaticConfigs) -> Vec<Difference> {
    let others = || {
        let ids = state.brokers().map(|broker| broker.id).filter(|id| *id != node);
        ids.filter_map(|id| Some((id, published_text(state, id)?)))
    };
    // The common case that all nodes agree is detected first and cheaply, because this runs for
    // every partition that is configured.
    let local_text = publication_text(statics);
    let matches_local = |(id, text): (NodeId, &String)| {
        let [theirs, ours] = [id, node].map(|id| dynamic_configs(state, id));
        let is_same =
            |key: &str| theirs.and_then(|map| map.get(key)) == ours.and_then(|map| map.get(key));
        *text == local_text && compared_keys().all(is_same)
    };
    let retained = retained_values(state);
    if retained.is_empty() && others().all(matches_local) {
        return Vec::new();
    }
    let mut all: BTreeMap<_, _> = others().map(|(id, text)| (id, decode(text))).collect_tree();
    all.insert(node, decode(&local_text));
    let compare = |compared: &ComparedSetting| {
        if compared.is_decided_by_majority()
            && all.values().any(|statics| !statics.0.contains_key(compared.name))
        {
            return None;
        }
        let mut nodes: BTreeMap<String, Vec<NodeId>> = BTreeMap::new();
        for (id, statics) in &all {
            nodes.entry(compared.value_in(&layers(state, *id, statics))).or_default().push(*id);
        }
        let retains_more = |old: &String| {
            nodes.keys().any(|new| {
                compared.safest_value([(old, 0), (new, 0)].into_iter()).as_ref() != Some(new)
            })
        };
        if let Some(old) =
            retained.get(compared.name).map(|old| compared.normalised(old)).filter(retains_more)
        {
            nodes.entry(old).or_default();
        }
        let kept = compared.safest_value(nodes.iter().map(|(value, ids)| (value, ids.len())))?;
        (nodes.len() > 1).then_some(Difference { name: compared.name, nodes, kept })
    };
    COMPARED_SETTINGS.iter().filter_map(compare).collect()
}

/// The dynamic configs of `node`, overlaid with the safest value of each setting on which the nodes
/// differ. Returns `None` if all agree.
pub(crate) fn safest_broker_layer(
    state: &State,
    node: NodeId,
    statics: &StaticConfigs,
) -> Option<ConfigMap> {
    let differing = differences(state, node, statics);
    if differing.is_empty() || Mutant::LocalDefaultsDelete.is_active() {
        return None;
    }
    let mut layer = dynamic_configs(state, node).cloned().unwrap_or_default();
    layer.extend(
        differing.into_iter().map(|difference| (difference.name.to_owned(), difference.kept)),
    );
    Some(layer)
}

/// Calls `read` with the topic's configs layered over the defaults that apply in the whole cluster.
/// The result is the same on every node.
pub(super) fn with_cluster_wide_layers<T>(
    state: &State,
    topic: &ConfigMap,
    read: impl FnOnce(&ConfigLayers<'_>) -> T,
) -> T {
    let publisher = state
        .brokers()
        .find_map(|broker| Some((broker.id, decode(published_text(state, broker.id)?))));
    let (node, statics) = publisher.unwrap_or((NodeId(-1), StaticConfigs::default()));
    let node_layers = layers(state, node, &statics);
    let safest_layer = safest_broker_layer(state, node, &statics);
    read(&ConfigLayers {
        topic: Some(topic),
        broker: safest_layer.as_ref().or(node_layers.broker),
        ..node_layers
    })
}

/// The largest value that any node has published for a numeric broker config; 0 if none has.
pub fn largest_published(state: &State, key: Key<i64, ReadOnly>) -> i64 {
    if Mutant::LocalDefaultsDelete.is_active() {
        return 0;
    }
    let value = |id| Some(key.get(&layers(state, id, &decode(published_text(state, id)?))));
    let retained = key.given(&SingleLayer(Some(&retained_values(state))));
    state.brokers().filter_map(|broker| value(broker.id)).chain(retained).max().unwrap_or(0)
}

fn has_policy(list: &str, policy: &str) -> bool {
    list.split(',').any(|entry| entry.trim().eq_ignore_ascii_case(policy))
}

/// The cleanup policies that pass the filter, as the value of a config.
fn cleanup_policy_list(is_included: impl Fn(&str) -> bool) -> String {
    let included = ["compact", "delete"].into_iter().filter(|policy| is_included(policy));
    included.collect::<Vec<_>>().join(",")
}

impl Condition {
    /// The command that publishes a node's condition (a problem with its storage), unless the
    /// metadata has it.
    pub fn publication(state: &State, node: NodeId, condition: Option<Self>) -> Option<Command> {
        publish(state, node, vec![(PUBLISHED_CONDITION.name, condition.map(Self::name))])
    }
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
        let statics = decode(published_text(state, node).expect("published"));
        let own = layers(state, node, &statics);
        let kept = safest_broker_layer(state, node, &statics);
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
        assert_eq!(
            largest_published(&script.state, purlin_settings::broker::OFFSETS_RETENTION_MINUTES),
            10_080
        );
        let own = Mutant::LocalDefaultsDelete.with(|| defaults_on(&script.state, NODES[1]));
        assert_eq!(own.retention_ms, 604_800_000);
    }

    #[test]
    fn a_node_that_lacks_any_deleting_setting_applies_the_same_value() {
        for ComparedSetting { name, safe_value_rule, .. } in &*COMPARED_SETTINGS {
            let value = match safe_value_rule {
                SafeValueRule::Largest { .. } => "2000000000",
                SafeValueRule::Shared => "compact",
                SafeValueRule::Majority { tie } => tie,
            };
            let given = [&*format!("{name}={value}"), ""];
            let state = cluster(given).state;
            let applied =
                |at: usize| safest_broker_layer(&state, NODES[at], &decode(given[at])).expect(name);
            assert_eq!(applied(0)[*name], applied(1)[*name], "{name}");
            assert_eq!(defaults_on(&state, NODES[0]), defaults_on(&state, NODES[1]), "{name}");
        }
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
            encode(&StaticConfigs(retained_values(&script.state))),
            "log.retention.ms=-1;offsets.retention.minutes=99999"
        );
        assert_eq!(defaults_on(&script.state, NODES[1]).retention_ms, -1);
        assert_eq!(
            largest_published(&script.state, purlin_settings::broker::OFFSETS_RETENTION_MINUTES),
            99_999
        );
        assert_eq!(retention(&before, &script.state), None);
        for typo in ["nonsense", "log.retention=-1", "log.retention.ms=7d"] {
            assert!(check_retained(typo).is_err(), "{typo}");
        }
    }

    #[test]
    fn most_nodes_choose_the_timestamp_type_once_all_have_published_theirs() {
        const STAMPS: &str = "log.message.timestamp.type=LogAppendTime";
        for (settings, third, expected) in [
            ([STAMPS, ""], STAMPS, [true; 2]),
            ([STAMPS, ""], "log.message.timestamp.type=CreateTime", [false; 2]),
            ([STAMPS, ""], "", [true, false]),
            (["", ""], "", [false; 2]),
        ] {
            let mut script = cluster(settings);
            let as_published =
                publish(&script.state, NodeId(3), vec![(PUBLISHED_DEFAULTS.name, Some(third))]);
            script.apply(as_published.expect("a third node"));
            let found = NODES.map(|node| defaults_on(&script.state, node).log_append_time);
            assert_eq!(found, expected, "{settings:?} {third}");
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
}
