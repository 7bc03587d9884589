//! Refuses security settings that Purlin lacks, when they are given as the `KAFKA_*` environment
//! variables of Kafka's container images. Ignoring one would leave a node unprotected while its
//! user believes that it is secured.

use crate::broker::names::LISTENER_SECURITY_PROTOCOL_MAP as PROTOCOL_MAP;
use crate::config::Error;
use crate::config::layer::{Layer, Setting};
use crate::entries as items;

/// The prefixes of Kafka's keys for security. The last four exist only in Bitnami's image.
const SECURITY_PREFIXES: &[&str] = &[
    "alter.config.policy.",
    "authorizer.",
    "create.topic.policy.",
    "delegation.",
    "listener.name.",
    "principal.",
    "sasl.",
    "security.",
    "ssl.",
    "certificate.password",
    "client.passwords",
    "client.users",
    "tls.",
];

/// Keys that are safe to ignore because they matter only between nodes. Whether the user wants
/// security between nodes is found by [`inter_node_security_source`].
const INTER_NODE_KEYS: &[&str] = &[
    "sasl.mechanism.controller.protocol",
    "sasl.mechanism.inter.broker.protocol",
    "security.inter.broker.protocol",
    "ssl.endpoint.identification.algorithm",
];

/// Prefixes of keys that are safe to ignore. They only set the timing of a broker's own logins and
/// key downloads, or let a reloaded certificate have other names.
const TUNING_PREFIXES: &[&str] = &[
    "sasl.login.connect.timeout.ms",
    "sasl.login.read.timeout.ms",
    "sasl.login.refresh.",
    "sasl.login.retry.",
    "sasl.oauthbearer.jwks.endpoint.retry.",
    "ssl.allow.dn.changes",
    "ssl.allow.san.changes",
];

/// Keys that are not about security, although they can have the prefix `listener.name.`.
const CAPACITY_KEYS: &[&str] =
    &["max.connection.creation.rate", "max.connections", "num.network.threads"];

/// The error for a key that is no setting of Purlin's, if it is about security.
pub(super) fn refusal(key: &str, setting: &Setting) -> Option<Error> {
    let listener_key = key.strip_prefix("listener.name.").and_then(|rest| rest.split_once('.'));
    let base_key = listener_key.map_or(key, |(_, base_key)| base_key);
    let is_harmless = INTER_NODE_KEYS.contains(&base_key)
        || CAPACITY_KEYS.contains(&base_key)
        || TUNING_PREFIXES.iter().any(|start| base_key.starts_with(start))
        || setting.value.eq_ignore_ascii_case("PLAINTEXT")
        || (key.ends_with(".type") && setting.value.eq_ignore_ascii_case("PEM"));
    let is_about_security = SECURITY_PREFIXES.iter().any(|start| key.starts_with(start))
        || (key == "opts" && setting.value.contains("java.security.auth.login.config"));
    // The value is hidden in the error, because it may be a password.
    let hidden = Setting { value: "(hidden)".to_owned(), ..setting.clone() };
    let reason = "Purlin does not support this security setting, and does not start without what it asks for; \
                  remove it, and see \"Replacing Kafka's image\" in docs/operating/CONTAINERS.md";
    (is_about_security && !is_harmless).then(|| hidden.invalid(key, reason))
}

/// The variable that asks for TLS or logins between brokers or controllers, if one does.
pub(super) fn inter_node_security_source(layer: &Layer) -> Option<String> {
    let is_plaintext = |protocol: &str| protocol.trim().eq_ignore_ascii_case("PLAINTEXT");
    if let Some(protocol) =
        layer.get("security.inter.broker.protocol").filter(|given| !is_plaintext(&given.value))
    {
        return Some(protocol.source_name.clone());
    }
    let map = layer.get(PROTOCOL_MAP).map_or("", |map| &map.value);
    let is_secured = |name: &str| {
        let mut pairs = items(map).filter_map(|pair| pair.split_once(':'));
        let mapped = pairs.find(|(mapped, _)| mapped.trim().eq_ignore_ascii_case(name));
        let protocol = mapped.map_or(name, |(_, protocol)| protocol.trim()).to_ascii_uppercase();
        protocol.contains("SSL") || protocol.contains("SASL")
    };
    let mut lists = ["inter.broker.listener.name", "controller.listener.names"]
        .into_iter()
        .filter_map(|key| layer.get(key));
    lists.find(|list| items(&list.value).any(is_secured)).map(|list| list.source_name.clone())
}
