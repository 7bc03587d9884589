//! Translates the keys of Kafka's `server.properties` that Purlin names differently or lacks.

use super::layer::{Layer, Problems, Setting, excerpt, is_known, misspelled, nearest, unknown};
use super::listener_security::per_listener;
use crate::broker::names::{
    ADVERTISED_LISTENERS as ADVERTISED, LISTENERS, UNCLEAN_LEADER_ELECTION_ENABLE as UNCLEAN,
};
use crate::entries as items;
use purlin_base::ordered::SortDyn as _;

/// Kafka's keys, each with Purlin's equivalent. Of two keys for the same setting, the first wins.
const RENAMED_KEYS: [(&str, &str); 4] = [
    ("node.id", "node-id"),
    ("broker.id", "node-id"),
    ("log.dirs", "data-dir"),
    ("log.dir", "data-dir"),
];

/// Prefixes of Kafka's keys for parts that Purlin does not have, or configures otherwise.
const INAPPLICABLE_KEY_PREFIXES: &[&str] = &[
    "cluster.id",
    "confluent.",
    "control.plane.",
    "controller.",
    "delegation.",
    "group.share.",
    "group.streams.",
    "inter.broker.",
    "kafka.metrics.",
    "listener.",
    "log.message.format.",
    "metadata.",
    "metric",
    "process.roles",
    "remote.",
    "rlmm.config.",
    "rsm.config.",
    "sasl.",
    "security.",
    "share.",
    "ssl.",
    "zookeeper.",
];

/// Purlin's name for a key of Kafka's, if it differs.
pub(super) fn purlin_key_of(key: &str) -> Option<&'static str> {
    RENAMED_KEYS.iter().find(|(kafka, _)| *kafka == key).map(|(_, purlin_key)| *purlin_key)
}

/// Renames Kafka's keys in `layer`, and removes the keys that are not among the known `names`.
/// `layer` has the file's settings, and `overrides` has those of flags and environment variables. A
/// value that cannot be translated is an error, unless an override replaces it anyway.
pub(super) fn translate(
    layer: &mut Layer,
    overrides: &Layer,
    names: &[&str],
    problems: &mut Problems,
) {
    keep_client_listeners(layer);
    for (key, purlin_key) in RENAMED_KEYS {
        let Some(setting) = layer.remove(key) else { continue };
        let value = match purlin_key {
            // In Kafka, -1 asks for a generated id.
            "node-id" if setting.value == "-1" => Ok(None),
            "data-dir" if items(&setting.value).count() > 1 => {
                Err("a node has one data directory; name one, or pass --data-dir".to_owned())
            }
            "data-dir" => Ok(items(&setting.value).next().map(str::to_owned)),
            _ => Ok(Some(setting.value.clone())),
        };
        match value {
            Ok(Some(value)) => {
                layer.entry(purlin_key.to_owned()).or_insert(Setting { value, ..setting });
            }
            Err(reason) if !overrides.contains_key(purlin_key) => {
                problems.errors.push(setting.invalid(key, reason));
            }
            _ => {}
        }
    }
    drop_unknown(layer, names, problems);
}

/// Drops `unclean.leader.election.enable=false`, which many of Kafka's files have. A node may not
/// set that config, but the value is the default, so a warning is enough.
pub(super) fn drop_unclean_election_false(layer: &mut Layer, problems: &mut Problems) {
    if layer.get(UNCLEAN).is_some_and(|setting| setting.value.trim().eq_ignore_ascii_case("false"))
        && let Some(setting) = layer.remove(UNCLEAN)
    {
        problems.warnings.push(format!(
            "ignoring {UNCLEAN} in {}: topics and the cluster set it, and false is its default",
            setting.source_name
        ));
    }
}

/// Removes unknown keys. Kafka ignores them, but here a misspelled key or a retention key is an
/// error, because ignoring it could lose or expose data.
fn drop_unknown(layer: &mut Layer, names: &[&str], problems: &mut Problems) {
    let is_setting = |key: &str| is_known(key, names);
    let names = || names.iter().copied();
    let mut not_applicable = Vec::new();
    let mut file = String::new();
    layer.retain(|key, setting| {
        if is_setting(key) {
            return true;
        }
        // A misspelled key is an error even under a prefix of `INAPPLICABLE_KEY_PREFIXES`, because
        // ignoring `ssl.client.auht`, for example, would let anyone in.
        let listener_key = key.strip_prefix("listener.name.").and_then(|rest| rest.split_once('.'));
        let is_misspelled = misspelled(key, names()).is_some()
            || listener_key
                .is_some_and(|(_, base_key)| misspelled(base_key, per_listener()).is_some());
        if INAPPLICABLE_KEY_PREFIXES.iter().any(|prefix| key.starts_with(prefix)) && !is_misspelled
        {
            not_applicable.push(excerpt(key));
            file.clone_from(&setting.source_name);
        } else if key.contains("retention")
            || is_misspelled
            || misspelled(key, names().chain(RENAMED_KEYS.map(|(kafka, _)| kafka))).is_some()
        {
            let names = names().chain(RENAMED_KEYS.map(|(kafka, _)| kafka));
            problems.errors.push(unknown(key, &setting.source_name, names));
        } else {
            let shown = excerpt(key);
            let file = &setting.source_name;
            let hint = super::suggestion_text(nearest(key, names()));
            problems.warnings.push(format!("ignoring unknown setting '{shown}' in {file}{hint}"));
        }
        false
    });
    if !not_applicable.is_empty() {
        let keys = not_applicable.join(", ");
        problems
            .warnings
            .push(format!("ignoring Kafka settings in {file} that do not apply: {keys}"));
    }
}

/// Removes the controller listeners, which the rpc port replaces, and moves the inter-broker
/// listener to the end.
fn keep_client_listeners(layer: &mut Layer) {
    let value = |key: &str| layer.get(key).map_or(String::new(), |setting| setting.value.clone());
    let controllers = value("controller.listener.names");
    let brokers = value("inter.broker.listener.name");
    let is_named_in = |item: &str, names: &str| {
        let name = item.split("://").next().unwrap_or_default();
        items(names).any(|other| other.eq_ignore_ascii_case(name))
    };
    for key in [LISTENERS, ADVERTISED] {
        let Some(setting) = layer.get_mut(key) else { continue };
        let mut client_listeners: Vec<&str> =
            items(&setting.value).filter(|item| !is_named_in(item, &controllers)).collect();
        client_listeners.sort_dyn_by_key(|item| is_named_in(item, &brokers));
        setting.value = client_listeners.join(",");
    }
}
