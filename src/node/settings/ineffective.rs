//! Finds valid settings that can never have their intended effect.

use super::definitions;
use purlin_security::limits::login::JWKS_REFRESH_MS_MIN;
use purlin_security::login::{Location, Protocol};
use purlin_security::tls::ClientAuth;
use purlin_settings::broker::names;
use purlin_settings::config::{ListenerConfig, NodeConfig, ResolvedSettings, split_listener_key};
use purlin_settings::{BROKER, TOPIC, listed};

/// Whether `key` is a setting that is accepted only for the sake of Kafka's tools and templates.
fn is_unused(key: &str) -> bool {
    purlin_settings::broker(key).is_some_and(|setting| setting.is_unused)
}

/// Settings that depend on a switch. Each entry has the switch's key, the value that turns it off,
/// and the prefix of the keys that then have no effect.
const DEPENDENT_SETTINGS: [(&str, &str, &str); 3] = [
    (names::LOG_CLEANER_ENABLE, "false", "log.cleaner."),
    (names::AUTO_LEADER_REBALANCE_ENABLE, "false", "leader.imbalance.check."),
    (names::AUDIT_BYTES_PER_SECOND, "0", names::AUDIT_INTERVAL_MS),
];

/// Returns one warning for each ineffective setting. `is_secure` says that the node runs as with
/// `--secure`, so that it has an authoriser and SASL_SSL by default.
pub(super) fn warnings(resolved: &ResolvedSettings, is_secure: bool) -> Vec<String> {
    let mut check = Check { resolved, warnings: Vec::new() };
    let mut config = resolved.config.clone();
    if is_secure && config.broker.get(names::SECURITY_PROTOCOL).is_none() {
        config.broker.set(names::SECURITY_PROTOCOL, "SASL_SSL");
    }
    check.warn_of_unused();
    check.warn_of_shadowed();
    check.warn_of_topic_defaults();
    check.warn_of_numbers(&config);
    if is_secure {
        let cause = "the console of a secure node shows records by the user's ACLs";
        check.warn_no_effect(names::CONSOLE_REMOTE_RECORDS_ENABLE, cause);
    }
    // Listeners that do not fit together are an error, which is reported elsewhere.
    if let Ok(listeners) = config.listeners() {
        check.warn_of_listeners(&listeners, is_secure);
        check.warn_of_authorization(&listeners, is_secure);
    }
    check.warnings
}

/// Collects the warnings about one node's settings.
struct Check<'a> {
    resolved: &'a ResolvedSettings,
    warnings: Vec<String>,
}

impl<'a> Check<'a> {
    /// The value that the node's settings give `key`, unless it is empty.
    fn given(&self, key: &str) -> Option<&'a str> {
        self.resolved.config.broker.get(key).filter(|value| !value.is_empty())
    }

    /// The keys to which the node's settings give a value that is not empty.
    fn keys(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let given = self.resolved.config.broker.given().iter();
        given.filter(|(_, value)| !value.is_empty()).map(|(key, _)| key.as_str())
    }

    /// Whether `key` is given as `value`, or as a list with it.
    fn has(&self, key: &str, value: &str) -> bool {
        let mut items = self.given(key).unwrap_or_default().split(',');
        items.any(|item| item.trim().eq_ignore_ascii_case(value))
    }

    /// Adds a warning that `key` has `problem`, but only if the node's settings give that key.
    fn warn(&mut self, key: &str, problem: &str) {
        if let Some(setting) = self.given(key).and(self.resolved.settings.get(key)) {
            self.warnings.push(format!("{key} in {} {problem}", setting.source_name));
        }
    }

    fn warn_no_effect(&mut self, key: &str, cause: &str) {
        self.warn(key, &format!("has no effect, because {cause}"));
    }

    /// Warns of settings that Purlin ignores, or that belong to a feature that is turned off.
    fn warn_of_unused(&mut self) {
        let keys: Vec<&str> = self.keys().filter(|key| is_unused(key)).collect();
        if !keys.is_empty() {
            let keys = keys.join(", ");
            self.warnings
                .push(format!("these Kafka settings are accepted, but have no effect: {keys}"));
        }
        let enable = names::REMOTE_LOG_STORAGE_SYSTEM_ENABLE;
        if self.has(enable, "true") && self.given(names::REMOTE_URL).is_none() {
            self.warn_no_effect(enable, "only purlin.remote.url turns tiered storage on");
        }
        for (switch, off, prefix) in DEPENDENT_SETTINGS {
            if self.has(switch, off) {
                for key in self.keys().filter(|key| key.starts_with(prefix) && *key != switch) {
                    self.warn_no_effect(key, &format!("{switch} is {off}"));
                }
            }
        }
    }

    /// Warns of broker-wide defaults of topic configs that another such default makes ineffective.
    fn warn_of_topic_defaults(&mut self) {
        const POLICY: &str = names::LOG_CLEANUP_POLICY;
        if self.has(POLICY, "compact") && self.has(names::LOG_CLEANER_ENABLE, "false") {
            let effect = if self.has(POLICY, "delete") { "" } else { ", and topics grow forever" };
            self.warn(POLICY, &format!("compacts nothing: log.cleaner.enable is false{effect}"));
        }
        let deletes =
            self.resolved.config.broker.get(POLICY).is_none() || self.has(POLICY, "delete");
        let uses_append_time = self.has(names::LOG_MESSAGE_TIMESTAMP_TYPE, "LogAppendTime");
        for key in self.keys() {
            let (default, needed) = match key {
                names::LOG_RETENTION_CHECK_INTERVAL_MS => continue,
                _ if key.starts_with("log.retention.") && !deletes => {
                    (POLICY, "cleanup.policy=delete")
                }
                names::LOG_MESSAGE_TIMESTAMP_BEFORE_MAX_MS
                | names::LOG_MESSAGE_TIMESTAMP_AFTER_MAX_MS
                    if uses_append_time =>
                {
                    (names::LOG_MESSAGE_TIMESTAMP_TYPE, "message.timestamp.type=CreateTime")
                }
                names::COMPRESSION_GZIP_LEVEL if !self.has(names::COMPRESSION_TYPE, "gzip") => {
                    (names::COMPRESSION_TYPE, "compression.type=gzip")
                }
                names::COMPRESSION_ZSTD_LEVEL if !self.has(names::COMPRESSION_TYPE, "zstd") => {
                    (names::COMPRESSION_TYPE, "compression.type=zstd")
                }
                _ => continue,
            };
            // The value -1 (no limit, or the codec's own level) gets no warning, because topics
            // that the setting does not apply to behave that way too.
            if self.given(key) != Some("-1") {
                let problem = format!("applies only to topics that set {needed}; see {default}");
                self.warn(key, &problem);
            }
        }
        let ratio = names::LOG_CLEANER_MIN_CLEANABLE_RATIO;
        if self.given(ratio).is_some_and(|value| value.parse().is_ok_and(|ratio: f64| ratio >= 1.0))
            && self.given(names::LOG_CLEANER_MAX_COMPACTION_LAG_MS).is_none()
        {
            self.warn(ratio, "is never exceeded, so no compaction starts; use a ratio below 1");
        }
    }

    /// Warns of settings that a synonym overrides. As in Kafka, `log.retention.ms` overrides
    /// `log.retention.hours` from any source.
    fn warn_of_shadowed(&mut self) {
        let settings = &self.resolved.settings;
        for definition in listed(TOPIC) {
            let mut given = definition
                .synonyms
                .iter()
                .filter_map(|synonym| settings.get_key_value(synonym.name));
            let Some((winner, used)) = given.next() else { continue };
            let cause = format!("{winner}={} in {} takes precedence", used.value, used.source_name);
            for (key, _) in given.filter(|(key, _)| !is_unused(key)) {
                self.warn_no_effect(key, &cause);
            }
        }
        let rack = self.resolved.config.rack.as_deref();
        if self.given(names::BROKER_RACK).is_some_and(|given| Some(given) != rack) {
            self.warn_no_effect(names::BROKER_RACK, "`rack` takes precedence");
        }
    }

    /// Warns of numeric settings that are outside their effective range, or that conflict with
    /// another setting.
    fn warn_of_numbers(&mut self, config: &NodeConfig) {
        let given = |key| config.broker.get(key)?.parse::<i64>().ok();
        let default =
            |key| definitions().find(|row| row.name() == key)?.default?.parse::<i64>().ok();
        // A row's `ceilings` are the settings that it should not exceed, and the effect if it does.
        let pairs =
            BROKER.iter().flat_map(|row| row.ceilings.0.iter().map(move |ceiling| (row, ceiling)));
        for (row, ceiling) in pairs {
            let small = row.name();
            let large = ceiling.name();
            let effect = row.ceilings.1;
            // `small` should not exceed `large`. The three settings in `is_limit` are compared only
            // if the user gave them. If their default exceeds `large`, it is just a limit that is
            // never reached.
            let is_limit = [
                names::MAX_CONNECTIONS_PER_IP,
                names::MESSAGE_MAX_BYTES,
                names::TRANSACTION_STATE_LOG_MIN_ISR,
            ]
            .contains(&small);
            let low = given(small).or_else(|| default(small).filter(|_| !is_limit));
            let Some((low, high)) = low.zip(given(large).or_else(|| default(large))) else {
                continue;
            };
            if low > high
                || (low == high
                    && large.ends_with("session.timeout.ms")
                    && small.contains("heartbeat"))
            {
                let key = if given(small).is_some() { small } else { large };
                self.warn(
                    key,
                    &format!("cannot work: {small} is {low} and {large} is {high}, so {effect}"),
                );
            }
        }
        for (key, (least, effect)) in
            BROKER.iter().filter_map(|setting| Some((setting.name(), setting.effective_min?)))
        {
            if given(key).is_some_and(|value| (0..least).contains(&value)) {
                self.warn(key, &format!("is below {least}, so {effect}"));
            }
        }
        let overrides = names::MAX_CONNECTIONS_PER_IP_OVERRIDES;
        if let Some(problem) =
            self.given(overrides).and_then(purlin_settings::address_limits::problem)
        {
            self.warn(overrides, &format!("has no effect for {problem}"));
        }
        let segment = given(names::LOG_SEGMENT_BYTES).or_else(|| default(names::LOG_SEGMENT_BYTES));
        if let Some((kept, segment)) = given(names::LOG_RETENTION_BYTES).zip(segment)
            && (1..segment).contains(&kept)
        {
            let problem = format!(
                "is below log.segment.bytes, and only whole segments are deleted, so a partition \
                 can grow beyond {segment} bytes"
            );
            self.warn(names::LOG_RETENTION_BYTES, &problem);
        }
        let partitions_max = purlin_metadata::limits::PARTITIONS_PER_TOPIC_MAX;
        if given(names::NUM_PARTITIONS).is_some_and(|count| count > partitions_max as i64) {
            let problem = format!("cannot work: a topic has at most {partitions_max} partitions");
            self.warn(names::NUM_PARTITIONS, &problem);
        }
        for (key, used) in [
            (names::SOCKET_REQUEST_MAX_BYTES, purlin_base::limits::REQUEST_BYTES_MAX as u64),
            (names::FETCH_MAX_BYTES, purlin_settings::limits::FETCH_BYTES_MAX as u64),
            (names::GROUP_MAX_SIZE, purlin_coordinator::limits::GROUP_MEMBERS_MAX as u64),
            (names::GROUP_CONSUMER_MAX_SIZE, purlin_coordinator::limits::GROUP_MEMBERS_MAX as u64),
            (names::METADATA_HEARTBEAT_INTERVAL_MS, config.broker.metadata_heartbeat_ms()),
        ] {
            // `i32::MAX` gets no warning, because it is how Kafka writes "no limit".
            if given(key)
                .is_some_and(|value| value > used.cast_signed() && value != i64::from(i32::MAX))
            {
                self.warn(key, &format!("is above its limit, so {used} is used"));
            }
        }
    }

    /// Warns of security settings that no listener uses.
    fn warn_of_listeners(&mut self, listeners: &[ListenerConfig], is_secure: bool) {
        if self.given(names::LISTENERS).is_some() {
            self.warn_no_effect(names::SECURITY_PROTOCOL, "`listeners` names the protocols");
        }
        let is_too_often = |ms: u64| ms < JWKS_REFRESH_MS_MIN;
        for key in self.keys() {
            let (name, plain) =
                split_listener_key(key).map_or((None, key), |(name, plain)| (Some(name), plain));
            // The truststore has a use on a secure node: `admin.properties` names it as the
            // listener's CA.
            if is_secure && key == names::SSL_TRUSTSTORE_LOCATION {
                continue;
            }
            let Some((need, has)) = requirement_of(plain) else { continue };
            let is_named = |listener: &&ListenerConfig| {
                name.is_none_or(|name| name.eq_ignore_ascii_case(&listener.name))
            };
            let is_default = plain == names::SSL_CLIENT_AUTH && self.given(key) == Some("none");
            if !is_default && !listeners.iter().filter(is_named).any(has) {
                let which =
                    name.map_or(String::new(), |name| format!(" named {}", name.to_uppercase()));
                self.warn_no_effect(key, &format!("no listener{which} {need}"));
            } else if plain == names::SASL_OAUTHBEARER_JWKS_ENDPOINT_REFRESH_MS
                && self.given(key).and_then(|ms| ms.parse().ok()).is_some_and(is_too_often)
            {
                self.warn(key, &format!("is below its limit, so {JWKS_REFRESH_MS_MIN} is used"));
            }
        }
    }

    /// Warns of ACL settings that have no effect, lock everyone out, or match no client.
    fn warn_of_authorization(&mut self, listeners: &[ListenerConfig], is_secure: bool) {
        const SUPER_USERS: &str = names::SUPER_USERS;
        if !is_secure && self.given(names::AUTHORIZER_CLASS_NAME).is_none() {
            for key in [SUPER_USERS, names::ALLOW_EVERYONE_IF_NO_ACL_FOUND] {
                self.warn_no_effect(
                    key,
                    "everything is allowed without authorizer.class.name or --secure",
                );
            }
        }
        let identifies = listeners
            .iter()
            .any(|listener| listener.protocol.has_sasl() || requests_certificates(listener));
        if !is_secure
            && self.given(SUPER_USERS).is_none()
            && !self.has(names::ALLOW_EVERYONE_IF_NO_ACL_FOUND, "true")
        {
            let problem = "has no super.users, so a new cluster denies every request, and nobody \
                           can add the first ACL";
            self.warn(names::AUTHORIZER_CLASS_NAME, problem);
        }
        let entries = self.given(SUPER_USERS).unwrap_or_default().split(';').map(str::trim);
        for entry in entries.filter(|entry| !entry.is_empty()) {
            let cause = match entry.strip_prefix("User:") {
                None => "write each entry as User:NAME",
                Some(name) if name.contains("User:") => "separate the entries with semicolons",
                Some("*") => "super users have no wildcard",
                Some(name) if name.is_empty() || name.starts_with(' ') => {
                    "the name must follow the colon"
                }
                Some(name) if name.contains('=') && name.replace("\\,", "").contains(", ") => {
                    "a certificate's subject has no space after its commas"
                }
                Some(name)
                    if name != "ANONYMOUS"
                        && !identifies
                        && self.given(names::AUTHORIZER_CLASS_NAME).is_some() =>
                {
                    "no listener has SASL or client certificates, so every client is User:ANONYMOUS"
                }
                Some(_) => continue,
            };
            self.warn(SUPER_USERS, &format!("has {entry:?}, which matches no client: {cause}"));
        }
    }
}

fn requests_certificates(listener: &ListenerConfig) -> bool {
    listener.security.tls.as_ref().is_some_and(|tls| tls.files.client_auth != ClientAuth::None)
}

/// What a setting needs from a listener. The text completes "no listener …" in a warning, and the
/// function tests whether a listener meets the need.
type ListenerRequirement = (&'static str, fn(&ListenerConfig) -> bool);

/// What a listener must do for this setting to apply.
fn requirement_of(key: &str) -> Option<ListenerRequirement> {
    Some(match key {
        names::SSL_KEYSTORE_LOCATION | names::SSL_KEY_LOCATION => {
            ("uses TLS", |listener| listener.protocol.has_tls())
        }
        names::SSL_CLIENT_AUTH => (
            "applies it: it is for SSL listeners, and SASL_SSL needs listener.name.NAME.ssl.client.auth",
            requests_certificates,
        ),
        names::SSL_TRUSTSTORE_LOCATION => {
            ("asks for certificates with ssl.client.auth", requests_certificates)
        }
        names::SSL_PRINCIPAL_MAPPING_RULES => {
            ("takes its principals from client certificates", |listener| {
                requests_certificates(listener) && !listener.protocol.has_sasl()
            })
        }
        names::SASL_PLAIN_WITHOUT_TLS_ENABLE => {
            ("uses SASL_PLAINTEXT", |listener| listener.protocol == Protocol::SaslPlaintext)
        }
        names::SASL_OAUTHBEARER_JWKS_CA_LOCATION => ("fetches its keys over HTTPS", |listener| {
            let tokens = listener.security.sasl.as_ref().and_then(|sasl| sasl.tokens.as_ref());
            tokens.is_some_and(|tokens| {
                matches!(&tokens.jwks, Location::Url(url) if url.scheme_str() == Some("https"))
            })
        }),
        _ if key.starts_with("sasl.oauthbearer.") => ("offers OAUTHBEARER", |listener| {
            listener.security.sasl.as_ref().is_some_and(|sasl| sasl.tokens.is_some())
        }),
        _ if key.starts_with("sasl.")
            || [
                names::CONNECTIONS_MAX_REAUTH_MS,
                names::CONNECTION_FAILED_AUTHENTICATION_DELAY_MS,
            ]
            .contains(&key) =>
        {
            ("uses SASL", |listener| listener.protocol.has_sasl())
        }
        _ => return None,
    })
}
