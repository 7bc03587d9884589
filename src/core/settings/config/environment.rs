//! Settings from `PURLIN_*` variables.

use super::layer::{Layer, Origin, Problems, Setting, excerpt, misspelled, nearest};
use super::listener_security::listener_key_of_variable;
use super::{Error, kafka_names, suggestion_text};
use purlin_base::development::{
    ALTERNATE_FLUSHES_VARIABLE, BUG_VARIABLE, CONFIRMATION, HAS_PLANTED_BUGS, IS_DEVELOPMENT_BUILD,
    PORTABLE_VARIABLE,
};
use purlin_base::ordered::CollectTree as _;
use std::collections::BTreeMap;

const PREFIX: &str = "PURLIN_";

/// The variable that the container image sets, so that a node knows that it runs there.
pub const IMAGE_VARIABLE: &str = "PURLIN_IN_IMAGE";

/// The variable that the Helm chart sets to the id of the pod.
pub const POD_VARIABLE: &str = "PURLIN_POD_UID";

/// The variable that the Helm chart sets to the RPC addresses of those seed pods that the chart has
/// not created yet.
pub const LATER_SEEDS_VARIABLE: &str = "PURLIN_LATER_SEEDS";

/// `PURLIN_*` variables that are not node settings, such as those of the client commands.
const OTHER_VARIABLES: &[&str] = &[
    IMAGE_VARIABLE,
    LATER_SEEDS_VARIABLE,
    POD_VARIABLE,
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

/// The variables for security, which the node commands read and never save.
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
pub(super) fn variable_of(key: &str) -> String {
    key.replace(['.', '-'], "_").to_ascii_uppercase()
}

/// Reads the settings among the variables. A misspelled setting is an error. Any other unknown
/// variable may belong to a deployment tool, so it only gets a warning.
/// `names` are the keys of all known settings.
pub(super) fn read(
    environment: impl IntoIterator<Item = (String, String)>,
    names: &[&str],
    problems: &mut Problems,
) -> Layer {
    let keys: BTreeMap<String, &str> =
        names.iter().chain(&["config"]).map(|key| (variable_of(key), *key)).collect_tree();
    // The security variables are checked for misspellings too, because a misspelled PURLIN_SECURE
    // would otherwise start a node without security.
    let security = || SECURITY_VARIABLES.iter().filter_map(|name| name.strip_prefix(PREFIX));
    let variables = || keys.keys().map(String::as_str).chain(security().map(|name| name as &str));
    let mut layer = Layer::new();
    for (name, value) in environment {
        let Some(unprefixed) = name.strip_prefix(PREFIX).filter(|_| !is_foreign(&name)) else {
            continue;
        };
        let key = keys.get(unprefixed).map(|key| (*key).to_owned());
        if let Some(key) = key.or_else(|| listener_key_of_variable(unprefixed)) {
            // An empty PURLIN_CONFIG is skipped, because deployment templates leave it empty to say
            // that there is no config file.
            if !(value.is_empty() && key == "config") {
                let setting = Setting::new(value, &format!("variable {name}"), Origin::Variable);
                layer.insert(key, setting);
            }
            continue;
        }
        let renamed = kafka_names::purlin_key_of(&unprefixed.to_lowercase().replace('_', "."))
            .map(variable_of);
        if let Some(intended) = renamed.as_deref().or_else(|| misspelled(unprefixed, variables())) {
            problems.errors.push(Error::UnknownKey {
                key: excerpt(&name),
                source_name: "the environment".to_owned(),
                suggestion: Some(format!("{PREFIX}{intended}")),
            });
        } else {
            let similar =
                nearest(unprefixed, variables()).map(|similar| format!("{PREFIX}{similar}"));
            let name = excerpt(&name);
            let hint = suggestion_text(similar.as_deref());
            problems
                .warnings
                .push(format!("ignoring variable {name}, which is not a setting{hint}"));
        }
    }
    layer
}

/// Whether a `PURLIN_*` variable is known not to be a setting. Some belong to other commands.
/// Others are set by Kubernetes in every pod if a service is called `purlin` or `purlin-…`.
fn is_foreign(name: &str) -> bool {
    // The first three conditions cover switches for testing: a deliberate bug and its confirmation,
    // alternating flush methods, and the fallbacks for systems other than Linux.
    (HAS_PLANTED_BUGS && [BUG_VARIABLE, CONFIRMATION.0].contains(&name))
        || name == ALTERNATE_FLUSHES_VARIABLE
        || (IS_DEVELOPMENT_BUILD && name == PORTABLE_VARIABLE)
        || OTHER_VARIABLES.contains(&name)
        || SECURITY_VARIABLES.contains(&name)
        || name.contains("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || name.ends_with("_PORT")
        || name.split_once("_PORT_").is_some_and(|(_, rest)| {
            rest.chars().next().is_some_and(|first| first.is_ascii_digit())
        })
}
