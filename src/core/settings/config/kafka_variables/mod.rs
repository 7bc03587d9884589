//! Translates the `KAFKA_*` variables of Apache's, Confluent's and Bitnami's container images into
//! the settings of a node. A `Layer` is the settings from one source, by key. `ClusterProvisioning`
//! receives what is not a setting, such as the preferred node id and the topics to create.

mod addresses;
mod file;
mod security;
#[cfg(test)]
mod tests;

pub(super) use addresses::voters_setting_if_several;
pub use file::KafkaFiles;
pub(super) use file::VARIABLE as PROPERTIES_VARIABLE;

use super::environment::variable_of;
use super::layer::{Layer, Origin, Problems, Setting, excerpt, is_known, misspelled, unknown};
use super::listener_security::listener_key_of_variable;
use super::sources::{add_missing, warn_of_overridden};
use super::{ClusterProvisioning, TopicToCreate, kafka_names};
use crate::entries as items;
use purlin_base::types::{NodeId, TopicName};

/// The prefixes of Kafka's variables. Bitnami's comes first, and wins if a setting is given under
/// both.
const PREFIXES: [&str; 2] = ["KAFKA_CFG_", "KAFKA_"];

/// The variable that holds the cluster id in Apache's and Confluent's images.
const CLUSTER_ID: &str = "CLUSTER_ID";

/// The variables of Kafka's images that one process has, by name.
#[derive(Debug, Default)]
pub(super) struct KafkaVariables(Vec<(String, String)>);

fn without_prefix(name: &str) -> Option<&str> {
    PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix))
}

/// The broker setting that a variable names, if there is one.
fn known_key(unprefixed: &str, broker_keys: &[&str]) -> Option<String> {
    let key = broker_keys.iter().find(|key| variable_of(key) == unprefixed);
    key.map(|key| (*key).to_owned()).or_else(|| listener_key_of_variable(unprefixed))
}

/// Whether Kubernetes sets this variable for a Service whose name begins with `kafka`.
fn is_kubernetes_service_variable(name: &str, value: &str) -> bool {
    let is_port = |(_, rest): (&str, &str)| rest.starts_with(|first: char| first.is_ascii_digit());
    name.contains("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || (name.ends_with("_PORT") && value.contains("://"))
        || name.split_once("_PORT_").is_some_and(is_port)
}

impl KafkaVariables {
    /// Keeps the variable if it is one of Kafka's. An empty variable is skipped, because deployment
    /// templates use that to mean "not set".
    pub(super) fn add_if_kafka_variable(&mut self, name: &str, value: &str) {
        if (without_prefix(name).is_some() || name == CLUSTER_ID)
            && !value.trim().is_empty()
            && !is_kubernetes_service_variable(name, value)
        {
            self.0.push((name.to_owned(), value.trim().to_owned()));
        }
    }

    /// Whether there is no variable other than `CLUSTER_ID`.
    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(|(name, _)| name == CLUSTER_ID)
    }

    /// Warns of variables that name settings, on a node that does not read them. That is no error,
    /// because they may be meant for a Kafka broker in the same environment.
    pub(super) fn warn_of_ignored_settings(
        &self,
        overrides: &Layer,
        broker_keys: &[&str],
        problems: &mut Problems,
    ) {
        for (name, _) in &self.0 {
            let Some(unprefixed) = without_prefix(name) else { continue };
            let renamed =
                || kafka_names::purlin_key_of(&unprefixed.to_lowercase().replace('_', "."));
            let key = known_key(unprefixed, broker_keys).or_else(|| renamed().map(str::to_owned));
            if let Some(key) = key.filter(|key| !overrides.contains_key(key)) {
                let variable = excerpt(&variable_of(&key));
                let name = excerpt(name);
                problems.warnings.push(format!(
                    "ignoring variable {name}; to apply it, name it PURLIN_{variable}"
                ));
            }
        }
    }

    /// Translates the variables and the `properties` file into settings. `broker_keys` are the
    /// names of all broker settings.
    pub(super) fn translate(
        &self,
        properties: Option<&Setting>,
        broker_keys: &[&str],
        provisions: &mut ClusterProvisioning,
        problems: &mut Problems,
    ) -> Layer {
        let mut layer = Layer::new();
        for (name, value) in &self.0 {
            let unprefixed = without_prefix(name).unwrap_or(name);
            let dotted = || {
                unprefixed.to_lowercase().replace("___", "-").replace('_', ".").replace("..", "_")
            };
            let key = known_key(unprefixed, broker_keys).unwrap_or_else(dotted);
            if name.starts_with(PREFIXES[0]) || !layer.contains_key(&key) {
                layer.insert(
                    key,
                    Setting::new(value, &format!("variable {}", excerpt(name)), Origin::Kafka),
                );
            }
        }
        if let Some(file_setting) = properties {
            let mut lower = file::load(file_setting, problems);
            if file::outranks_variables(file_setting) {
                std::mem::swap(&mut layer, &mut lower);
            }
            warn_of_overridden(&layer, &lower, problems);
            add_missing(&mut layer, lower);
        }
        // Kafka's log directories are dropped, because Purlin's image sets the data directory.
        layer.retain(|key, _| kafka_names::purlin_key_of(key) != Some("data-dir"));
        provisions.preferred_id = take_node_id(&mut layer, problems);
        provisions.topics = take_topics(&mut layer, problems);
        provisions.secured_by = security::inter_node_security_source(&layer);
        let rpc_settings = addresses::translate(&mut layer, provisions, problems);
        drop_unknown(&mut layer, broker_keys, problems);
        layer.extend(rpc_settings);
        layer
    }
}

/// Removes `node.id` and `broker.id` from `layer`, and returns the node id that they give.
fn take_node_id(layer: &mut Layer, problems: &mut Problems) -> Option<NodeId> {
    let [node, broker] = ["node.id", "broker.id"].map(|key| layer.remove(key));
    let setting = node.or(broker)?;
    let id: Option<i32> = setting.value.parse().ok();
    problems
        .errors
        .extend(id.is_none().then(|| setting.invalid("node.id", "a node id is a number")));
    // A negative id counts as not given, because -1 asks Kafka to generate an id.
    id.filter(|id| *id >= 0).map(NodeId)
}

/// Removes `KAFKA_CREATE_TOPICS` from `layer`, and returns the topics that it lists.
fn take_topics(layer: &mut Layer, problems: &mut Problems) -> Vec<TopicToCreate> {
    let separator =
        layer.remove("create.topics.separator").map_or(",".to_owned(), |given| given.value);
    let Some(setting) = layer.remove("create.topics") else { return Vec::new() };
    let entries = setting.value.split(&separator).flat_map(str::lines).map(str::trim);
    let mut topics = Vec::new();
    for entry in entries.filter(|entry| !entry.is_empty()) {
        match parse_topic(entry) {
            Some(topic) => topics.push(topic),
            None => {
                let reason = format!(
                    "write '{}' as NAME:PARTITIONS:REPLICAS, with :compact after it if you like",
                    excerpt(entry)
                );
                problems.errors.push(setting.invalid("create.topics", reason));
            }
        }
    }
    topics
}

/// Parses `NAME:PARTITIONS:REPLICAS`, which a colon and a cleanup policy may follow.
fn parse_topic(entry: &str) -> Option<TopicToCreate> {
    let mut parts = entry.splitn(4, ':').map(str::trim);
    let name = TopicName::new(parts.next()?).ok()?.to_string();
    let partitions = parts.next()?.parse().ok().filter(|count| *count > 0)?;
    let replicas = parts.next()?.parse().ok().filter(|count| *count > 0)?;
    let cleanup_policy = parts.next().map(str::to_owned);
    let is_valid = cleanup_policy
        .iter()
        .flat_map(|list| items(list))
        .all(|policy| ["compact", "delete"].contains(&policy));
    is_valid.then_some(TopicToCreate { name, partitions, replicas, cleanup_policy })
}

/// Removes unknown keys. Kafka ignores them, but here a security key, a retention key or a
/// misspelled key is an error, because ignoring it could lose or expose data.
fn drop_unknown(layer: &mut Layer, broker_keys: &[&str], problems: &mut Problems) {
    let mut ignored = Vec::new();
    layer.retain(|key, setting| {
        if is_known(key, broker_keys) {
            return true;
        }
        let broker_keys = || broker_keys.iter().copied();
        if let Some(error) = security::refusal(key, setting) {
            problems.errors.push(error);
        } else if key.starts_with("log.retention") || misspelled(key, broker_keys()).is_some() {
            problems.errors.push(unknown(key, &setting.source_name, broker_keys()));
        } else {
            let variable = setting.source_name.strip_prefix("variable ");
            ignored.push(variable.map_or_else(|| excerpt(key), str::to_owned));
        }
        false
    });
    if !ignored.is_empty() {
        problems
            .warnings
            .push(format!("ignoring Kafka's variables that do not apply: {}", ignored.join(", ")));
    }
}
