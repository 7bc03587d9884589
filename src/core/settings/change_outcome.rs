//! What happens when Kafka's config API changes a broker setting.
//!
//! The outcome follows from the setting's row, which is its definition in the table of `broker.rs`.
//! Kafka's changeable settings that have no row are in [`ABSENT`]. The test that compares Purlin
//! with Kafka through Kafka's tools fails if a changeable setting is in neither table.

use super::{Owner, Setting, UpdateMode};

/// The outcome of a change to a running node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeOutcome {
    /// The change takes effect without a restart.
    Works,
    /// The value is stored, and DescribeConfigs shows it, but it has no effect.
    Ignored,
    /// The change is refused, and the text says what to do instead.
    Refused(&'static str),
}

const KERBEROS: &str = "Kerberos is not supported; use SCRAM, OAUTHBEARER or client certificates";
const NODE_LOGIN_ADVICE: &str = "nodes identify each other by the certificates of the cluster's own CA; create the cluster with --secure";
const FIXED_TLS_ADVICE: &str = "the TLS library, its versions and its ciphers are fixed; to choose others, put a proxy in front";
const PEM_KEY_ADVICE: &str = "put the chain and the unencrypted key into PEM files, and name them in \
                       ssl.keystore.location and ssl.key.location in the node's settings";
const PEM_TRUST_ADVICE: &str =
    "put the CAs into a PEM file, and name it in ssl.truststore.location in the node's settings";

/// The broker settings that Kafka can change and Purlin lacks, with what to do instead. Sorted by
/// name.
pub static ABSENT: &[(&str, &str)] = &[
    (
        "config.providers",
        "Java plug-ins cannot be loaded; give values in the node's config file or its variables",
    ),
    ("metric.reporters", "Java plug-ins cannot be loaded; scrape /metrics on the admin port"),
    (
        "principal.builder.class",
        "Java plug-ins cannot be loaded; use ssl.principal.mapping.rules or sasl.oauthbearer.sub.claim.name",
    ),
    ("sasl.jaas.config", "users are stored in the cluster; create them with `purlin user create`"),
    ("sasl.kerberos.kinit.cmd", KERBEROS),
    ("sasl.kerberos.min.time.before.relogin", KERBEROS),
    ("sasl.kerberos.principal.to.local.rules", KERBEROS),
    ("sasl.kerberos.service.name", KERBEROS),
    ("sasl.kerberos.ticket.renew.jitter", KERBEROS),
    ("sasl.kerberos.ticket.renew.window.factor", KERBEROS),
    ("sasl.login.refresh.buffer.seconds", NODE_LOGIN_ADVICE),
    ("sasl.login.refresh.min.period.seconds", NODE_LOGIN_ADVICE),
    ("sasl.login.refresh.window.factor", NODE_LOGIN_ADVICE),
    ("sasl.login.refresh.window.jitter", NODE_LOGIN_ADVICE),
    ("sasl.mechanism.inter.broker.protocol", NODE_LOGIN_ADVICE),
    ("ssl.cipher.suites", FIXED_TLS_ADVICE),
    ("ssl.enabled.protocols", FIXED_TLS_ADVICE),
    ("ssl.endpoint.identification.algorithm", NODE_LOGIN_ADVICE),
    ("ssl.engine.factory.class", FIXED_TLS_ADVICE),
    ("ssl.key.password", PEM_KEY_ADVICE),
    ("ssl.keymanager.algorithm", FIXED_TLS_ADVICE),
    ("ssl.keystore.certificate.chain", PEM_KEY_ADVICE),
    ("ssl.keystore.key", PEM_KEY_ADVICE),
    ("ssl.keystore.password", PEM_KEY_ADVICE),
    ("ssl.keystore.type", PEM_KEY_ADVICE),
    ("ssl.protocol", FIXED_TLS_ADVICE),
    ("ssl.provider", FIXED_TLS_ADVICE),
    ("ssl.secure.random.implementation", FIXED_TLS_ADVICE),
    ("ssl.trustmanager.algorithm", FIXED_TLS_ADVICE),
    ("ssl.truststore.certificates", PEM_TRUST_ADVICE),
    ("ssl.truststore.password", PEM_TRUST_ADVICE),
    ("ssl.truststore.type", PEM_TRUST_ADVICE),
];

impl Setting {
    /// What a change of this broker setting does to a running node.
    pub fn change_outcome(&self) -> ChangeOutcome {
        match self.dynamic {
            UpdateMode::ReadOnly => {
                ChangeOutcome::Refused(self.instead.unwrap_or(match self.owner {
                    Owner::Derived => "the node sets it from its flags and its data directory",
                    _ if self.is_reloadable() => {
                        "change it in the node's config file, and reload the node"
                    }
                    _ => "change it in the node's config file or with --set, and restart the node",
                }))
            }
            _ if self.is_unused => ChangeOutcome::Ignored,
            _ => ChangeOutcome::Works,
        }
    }
}

/// The outcome of changing a broker setting, whose name may have a listener's prefix. Returns
/// `None` if the name is unknown.
pub fn change_outcome(name: &str) -> Option<ChangeOutcome> {
    let Some(prefixed) = name.strip_prefix("listener.name.") else {
        return outcome_without_prefix(name);
    };
    let (_listener, name) = prefixed.split_once('.')?;
    // An unknown name is tried again without its first part, which may be a SASL mechanism, as in
    // `listener.name.LISTENER.MECHANISM.KEY`.
    Some(
        match outcome_without_prefix(name)
            .or_else(|| outcome_without_prefix(name.split_once('.')?.1))?
        {
            refused @ ChangeOutcome::Refused(_) => refused,
            _ => ChangeOutcome::Refused("set it without the prefix, for all listeners together"),
        },
    )
}

fn outcome_without_prefix(name: &str) -> Option<ChangeOutcome> {
    let absent = || ABSENT.iter().find(|(absent, _)| *absent == name);
    super::broker(name)
        .map(Setting::change_outcome)
        .or_else(|| Some(ChangeOutcome::Refused(absent()?.1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_setting_has_two_verdicts() {
        assert!(ABSENT.is_sorted_by(|a, b| a.0 < b.0));
        assert_eq!(ABSENT.iter().find(|(name, _)| super::super::broker(name).is_some()), None);
    }

    #[test]
    fn a_listeners_prefix_leads_to_the_advice_of_the_setting() {
        for (name, advice) in [
            ("listener.name.web.ssl.keystore.location", "replace the file"),
            ("listener.name.web.plain.sasl.jaas.config", "purlin user create"),
            ("listener.name.web.max.connections", "without the prefix"),
        ] {
            let found = change_outcome(name);
            assert!(
                matches!(found, Some(ChangeOutcome::Refused(text)) if text.contains(advice)),
                "{found:?}"
            );
        }
        assert_eq!(change_outcome("listener.name.web.no.such.key"), None);
    }
}
