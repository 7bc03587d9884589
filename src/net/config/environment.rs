//! Settings from `PURLIN_*` variables, and warnings about those of Kafka's container images.

use super::layer::{Layer, Origin, Problems, Setting, excerpt, misspelled, nearest};
use super::listener_security::listener_key_of_variable;
use super::{Error, kafka_names, suggestion_text};
use purlin_base::development::{
    ALTERNATE_FLUSHES_VARIABLE, BUG_VARIABLE, CONFIRMATION, HAS_BUGS, IS_ON, PORTABLE_VARIABLE,
};
use std::collections::BTreeMap;

const PREFIX: &str = "PURLIN_";

/// Of Bitnami's image, and of Apache's and Confluent's.
const KAFKA_PREFIXES: [&str; 2] = ["KAFKA_CFG_", "KAFKA_"];

/// Variables of other commands under our prefix.
const OTHER_VARIABLES: &[&str] = &[
    "PURLIN_BOOTSTRAP",
    "PURLIN_COMMAND_CONFIG",
    "PURLIN_CONTEXT",
    "PURLIN_DEV_RUN",
    "PURLIN_HTTP_URL",
    "PURLIN_LOG",
    "PURLIN_LOG_FORMAT",
    "PURLIN_SASL_PASSWORD",
    "PURLIN_SASL_USERNAME",
    "PURLIN_SCHEMA_REGISTRY_URL",
];

/// Read by the node commands, and never saved.
const SECURITY_VARIABLES: &[&str] = &[
    "PURLIN_ADMIN_PASSWORD",
    "PURLIN_ADMIN_PASSWORD_FILE",
    "PURLIN_ALLOW_PLAINTEXT",
    "PURLIN_CERT_LIFETIME",
    "PURLIN_CERT_NAMES",
    "PURLIN_CLUSTER_SECRET",
    "PURLIN_CLUSTER_SECRET_FILE",
    "PURLIN_PEER_CA",
    "PURLIN_PEER_CERT",
    "PURLIN_PEER_KEY",
    "PURLIN_SECURE",
    "PURLIN_TOKEN",
    "PURLIN_TOKEN_FILE",
];

/// The variable of a key, without the prefix: `num.partitions` is `NUM_PARTITIONS`.
fn variable_of(key: &str) -> String {
    key.replace(['.', '-'], "_").to_ascii_uppercase()
}

/// A misspelled setting is an error. Any other unknown variable may belong to a deployment tool,
/// so it only gets a warning.
pub(super) fn read(
    environment: impl IntoIterator<Item = (String, String)>,
    names: &[&str],
    problems: &mut Problems,
) -> Layer {
    let keys: BTreeMap<String, &str> =
        names.iter().chain(&["config"]).map(|key| (variable_of(key), *key)).collect();
    // A misspelled PURLIN_SECURE must not start an open node.
    let security = || SECURITY_VARIABLES.iter().filter_map(|name| name.strip_prefix(PREFIX));
    let variables = || keys.keys().map(String::as_str).chain(security().map(|name| name as &str));
    let mut layer = Layer::new();
    let mut of_kafka = Vec::new();
    for (name, value) in environment {
        if let Some(short) = KAFKA_PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix)) {
            let key = keys.get(short).filter(|key| key.contains('.')).map(|key| (*key).to_owned());
            let renamed = || kafka_names::own_key(&short.to_lowercase().replace('_', "."));
            let key = key.or_else(|| renamed().map(str::to_owned));
            of_kafka.extend(key.or_else(|| listener_key_of_variable(short)).map(|key| (key, name)));
            continue;
        }
        let Some(short) = name.strip_prefix(PREFIX).filter(|_| !is_foreign(&name)) else {
            continue;
        };
        let key = keys.get(short).map(|key| (*key).to_owned());
        if let Some(key) = key.or_else(|| listener_key_of_variable(short)) {
            // Templates leave a variable empty to say that there is no file.
            if !(value.is_empty() && key == "config") {
                let setting = Setting::new(value, &format!("variable {name}"), Origin::Variable);
                layer.insert(key, setting);
            }
            continue;
        }
        let renamed =
            kafka_names::own_key(&short.to_lowercase().replace('_', ".")).map(variable_of);
        if let Some(meant) = renamed.as_deref().or_else(|| misspelled(short, variables())) {
            problems.errors.push(Error::UnknownKey {
                key: excerpt(&name),
                source_name: "the environment".to_owned(),
                suggestion: Some(format!("{PREFIX}{meant}")),
            });
        } else {
            let near = nearest(short, variables()).map(|near| format!("{PREFIX}{near}"));
            let (name, hint) = (excerpt(&name), suggestion_text(near.as_deref()));
            problems
                .warnings
                .push(format!("ignoring variable {name}, which is not a setting{hint}"));
        }
    }
    // They may be meant for a Kafka broker that shares the environment, so they are not applied.
    for (key, name) in of_kafka.into_iter().filter(|(key, _)| !layer.contains_key(key)) {
        let (name, own) = (excerpt(&name), excerpt(&variable_of(&key)));
        problems
            .warnings
            .push(format!("ignoring variable {name}; to apply it, name it {PREFIX}{own}"));
    }
    layer
}

/// Variables under our prefix that are not settings: those of other commands, and those that
/// Kubernetes sets in every pod for a service that is called `purlin` or `purlin-…`.
fn is_foreign(name: &str) -> bool {
    (HAS_BUGS && [BUG_VARIABLE, CONFIRMATION.0].contains(&name))
        || name == ALTERNATE_FLUSHES_VARIABLE
        || (IS_ON && name == PORTABLE_VARIABLE)
        || OTHER_VARIABLES.contains(&name)
        || SECURITY_VARIABLES.contains(&name)
        || name.contains("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || name.ends_with("_PORT")
        || name.split_once("_PORT_").is_some_and(|(_, rest)| {
            rest.chars().next().is_some_and(|first| first.is_ascii_digit())
        })
}
