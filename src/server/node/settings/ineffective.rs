//! Finds valid settings that can never have their intended effect.

use super::definitions;
use crate::config::{ListenerConfig, NodeConfig, Resolved, split_listener_key};
use crate::limits;
use crate::limits::login::JWKS_REFRESH_MS_MIN;
use crate::metadata::state::configs::{TOPIC_CONFIGS, tier};
use crate::security::login::{Location, Protocol};
use crate::security::tls::ClientAuth;
use crate::types::audit;

fn is_unused(key: &str) -> bool {
    crate::settings::broker(key).is_some_and(|it| it.is_unused)
}

/// The first setting must not exceed the second; the third text says what happens if it does.
const ORDERED: [(&str, &str, &str); 13] = [
    (
        "broker.heartbeat.interval.ms",
        "broker.session.timeout.ms",
        "the node is fenced between heartbeats",
    ),
    (
        "group.consumer.heartbeat.interval.ms",
        "group.consumer.session.timeout.ms",
        "members expire between heartbeats",
    ),
    (
        "group.consumer.min.heartbeat.interval.ms",
        "group.consumer.max.heartbeat.interval.ms",
        "no group can set its own interval",
    ),
    (
        "group.consumer.min.session.timeout.ms",
        "group.consumer.max.session.timeout.ms",
        "no group can set its own timeout",
    ),
    (
        "group.share.heartbeat.interval.ms",
        "group.share.session.timeout.ms",
        "members expire between heartbeats",
    ),
    (
        "group.share.min.heartbeat.interval.ms",
        "group.share.max.heartbeat.interval.ms",
        "no group can set its own interval",
    ),
    (
        "group.share.min.session.timeout.ms",
        "group.share.max.session.timeout.ms",
        "no group can set its own timeout",
    ),
    ("group.min.session.timeout.ms", "group.max.session.timeout.ms", "no classic member can join"),
    (
        "log.cleaner.min.compaction.lag.ms",
        "log.cleaner.max.compaction.lag.ms",
        "compaction cannot keep the maximum",
    ),
    ("max.connections.per.ip", "max.connections", "no address can reach it"),
    ("message.max.bytes", "log.segment.bytes", "a batch of that size is refused"),
    ("message.max.bytes", "socket.request.max.bytes", "a batch of that size is refused"),
    (
        "transaction.state.log.min.isr",
        "transaction.state.log.replication.factor",
        "that many replicas are never in sync",
    ),
];

/// A switch, the value that turns it off, and the prefix of the settings that need it to be on.
const SWITCHED: [(&str, &str, &str); 3] = [
    ("log.cleaner.enable", "false", "log.cleaner."),
    ("auto.leader.rebalance.enable", "false", "leader.imbalance.check."),
    (audit::RATE_CONFIG, "0", audit::INTERVAL_CONFIG),
];

/// Values below these are accepted, as by Kafka; the text says what they do.
const MINIMA: [(&str, i64, &str); 8] = [
    ("connections.max.idle.ms", 1, "connections are closed at once"),
    ("max.connections", 1, "1 is used"),
    ("max.connections.per.ip", 1, "1 is used"),
    ("message.max.bytes", BATCH_BYTES_MIN, "every batch is refused"),
    ("log.segment.bytes", BATCH_BYTES_MIN, "every batch is refused"),
    ("offsets.topic.segment.bytes", BATCH_BYTES_MIN, "groups cannot store their state"),
    (
        "transaction.state.log.segment.bytes",
        BATCH_BYTES_MIN,
        "transactions cannot store their state",
    ),
    ("socket.request.max.bytes", BATCH_BYTES_MIN, "every batch is refused"),
];

/// A batch header and one empty record.
const BATCH_BYTES_MIN: i64 = 68;

/// One warning for each such setting. A secure node has an authoriser and SASL_SSL by default.
pub(super) fn warnings(resolved: &Resolved, is_secure: bool) -> Vec<String> {
    let mut check = Check { resolved, warnings: Vec::new() };
    let mut config = resolved.config.clone();
    if is_secure && config.broker.get("purlin.security.protocol").is_none() {
        config.broker.set("purlin.security.protocol", "SASL_SSL");
    }
    check.unused();
    check.shadowed();
    check.topic_defaults();
    check.numbers(&config);
    if is_secure {
        let cause = "the console of a secure node shows records by the user's ACLs";
        check.no_effect("purlin.console.remote.records.enable", cause);
    }
    // Listeners that do not fit together are an error, which is reported elsewhere.
    if let Ok(listeners) = config.listeners() {
        check.listeners(&listeners, is_secure);
        check.authorization(&listeners, is_secure);
    }
    check.warnings
}

struct Check<'a> {
    resolved: &'a Resolved,
    warnings: Vec<String>,
}

impl<'a> Check<'a> {
    fn given(&self, key: &str) -> Option<&'a str> {
        self.resolved.config.broker.get(key).filter(|value| !value.is_empty())
    }

    fn keys(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let given = self.resolved.config.broker.given().iter();
        given.filter(|(_, value)| !value.is_empty()).map(|(key, _)| key.as_str())
    }

    /// Whether `key` is given as `value`, or as a list with it.
    fn has(&self, key: &str, value: &str) -> bool {
        let mut items = self.given(key).unwrap_or_default().split(',');
        items.any(|item| item.trim().eq_ignore_ascii_case(value))
    }

    /// Warns if `key` is given.
    fn warn(&mut self, key: &str, problem: &str) {
        if let Some(setting) = self.given(key).and(self.resolved.settings.get(key)) {
            self.warnings.push(format!("{key} in {} {problem}", setting.source_name));
        }
    }

    fn no_effect(&mut self, key: &str, cause: &str) {
        self.warn(key, &format!("has no effect, because {cause}"));
    }

    fn unused(&mut self) {
        let keys: Vec<&str> = self.keys().filter(|key| is_unused(key)).collect();
        if !keys.is_empty() {
            let keys = keys.join(", ");
            self.warnings
                .push(format!("these Kafka settings are accepted, but have no effect: {keys}"));
        }
        if self.has(tier::SYSTEM_ENABLE, "true") && self.given(tier::URL).is_none() {
            self.no_effect(tier::SYSTEM_ENABLE, "only purlin.remote.url turns tiered storage on");
        }
        for (switch, off, prefix) in SWITCHED {
            if self.has(switch, off) {
                for key in self.keys().filter(|key| key.starts_with(prefix) && *key != switch) {
                    self.no_effect(key, &format!("{switch} is {off}"));
                }
            }
        }
    }

    /// Defaults of topic configs that another default overrules.
    fn topic_defaults(&mut self) {
        const POLICY: &str = "log.cleanup.policy";
        if self.has(POLICY, "compact") && self.has("log.cleaner.enable", "false") {
            let effect = if self.has(POLICY, "delete") { "" } else { ", and topics grow forever" };
            self.warn(POLICY, &format!("compacts nothing: log.cleaner.enable is false{effect}"));
        }
        let deletes =
            self.resolved.config.broker.get(POLICY).is_none() || self.has(POLICY, "delete");
        let stamps = self.has("log.message.timestamp.type", "LogAppendTime");
        for key in self.keys() {
            let (default, needed) = match key {
                "log.retention.check.interval.ms" => continue,
                _ if key.starts_with("log.retention.") && !deletes => {
                    (POLICY, "cleanup.policy=delete")
                }
                "log.message.timestamp.before.max.ms" | "log.message.timestamp.after.max.ms"
                    if stamps =>
                {
                    ("log.message.timestamp.type", "message.timestamp.type=CreateTime")
                }
                "compression.gzip.level" if !self.has("compression.type", "gzip") => {
                    ("compression.type", "compression.type=gzip")
                }
                "compression.zstd.level" if !self.has("compression.type", "zstd") => {
                    ("compression.type", "compression.type=zstd")
                }
                _ => continue,
            };
            // No limit, or the codec's own level, is what the other topics get too.
            if self.given(key) != Some("-1") {
                let problem = format!("applies only to topics that set {needed}; see {default}");
                self.warn(key, &problem);
            }
        }
        let ratio = "log.cleaner.min.cleanable.ratio";
        if self.given(ratio).is_some_and(|value| value.parse().is_ok_and(|it: f64| it >= 1.0))
            && self.given("log.cleaner.max.compaction.lag.ms").is_none()
        {
            self.warn(ratio, "is never exceeded, so no compaction starts; use a ratio below 1");
        }
    }

    /// As in Kafka, `log.retention.ms` overrides `log.retention.hours` from any source.
    fn shadowed(&mut self) {
        let settings = &self.resolved.settings;
        for definition in TOPIC_CONFIGS {
            let mut given =
                definition.synonyms.iter().filter_map(|one| settings.get_key_value(one.name));
            let Some((winner, used)) = given.next() else { continue };
            let cause = format!("{winner}={} in {} takes precedence", used.value, used.source_name);
            for (key, _) in given.filter(|(key, _)| !is_unused(key)) {
                self.no_effect(key, &cause);
            }
        }
        let rack = self.resolved.config.rack.as_deref();
        if self.given("broker.rack").is_some_and(|given| Some(given) != rack) {
            self.no_effect("broker.rack", "`rack` takes precedence");
        }
    }

    fn numbers(&mut self, config: &NodeConfig) {
        let given = |key| config.broker.get(key)?.parse::<i64>().ok();
        let default = |key| definitions().find(|it| it.name == key)?.default?.parse::<i64>().ok();
        for (small, large, effect) in ORDERED {
            // A default that exceeds the other setting is only a limit that is never reached.
            let is_limit =
                ["max.connections.per.ip", "message.max.bytes", "transaction.state.log.min.isr"]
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
        for (key, least, effect) in MINIMA {
            if given(key).is_some_and(|value| (0..least).contains(&value)) {
                self.warn(key, &format!("is below {least}, so {effect}"));
            }
        }
        let segment = given("log.segment.bytes").or_else(|| default("log.segment.bytes"));
        if let Some((kept, segment)) = given("log.retention.bytes").zip(segment)
            && (1..segment).contains(&kept)
        {
            let problem = format!(
                "is below log.segment.bytes, and only whole segments are deleted, so a partition \
                 can grow beyond {segment} bytes"
            );
            self.warn("log.retention.bytes", &problem);
        }
        let partitions_max = limits::PARTITIONS_PER_TOPIC_MAX;
        if given("num.partitions").is_some_and(|count| count > partitions_max as i64) {
            let problem = format!("cannot work: a topic has at most {partitions_max} partitions");
            self.warn("num.partitions", &problem);
        }
        for (key, used) in [
            ("socket.request.max.bytes", limits::REQUEST_BYTES_MAX as u64),
            ("fetch.max.bytes", limits::FETCH_BYTES_MAX as u64),
            ("group.max.size", limits::GROUP_MEMBERS_MAX as u64),
            ("group.consumer.max.size", limits::GROUP_MEMBERS_MAX as u64),
            ("purlin.metadata.heartbeat.interval.ms", config.broker.metadata_heartbeat_ms()),
        ] {
            // Kafka writes "no limit" as the largest integer.
            if given(key)
                .is_some_and(|value| value > used.cast_signed() && value != i64::from(i32::MAX))
            {
                self.warn(key, &format!("is above its limit, so {used} is used"));
            }
        }
    }

    fn listeners(&mut self, listeners: &[ListenerConfig], is_secure: bool) {
        if self.given("listeners").is_some() {
            self.no_effect("purlin.security.protocol", "`listeners` names the protocols");
        }
        let is_too_often = |ms: u64| ms < JWKS_REFRESH_MS_MIN;
        for key in self.keys() {
            let (name, plain) =
                split_listener_key(key).map_or((None, key), |(name, plain)| (Some(name), plain));
            // `admin.properties` names it as the CA of the listener's certificate.
            if is_secure && key == "ssl.truststore.location" {
                continue;
            }
            let Some((need, has)) = need_of(plain) else { continue };
            let is_named =
                |it: &&ListenerConfig| name.is_none_or(|name| name.eq_ignore_ascii_case(&it.name));
            let is_default = plain == "ssl.client.auth" && self.given(key) == Some("none");
            if !is_default && !listeners.iter().filter(is_named).any(has) {
                let which =
                    name.map_or(String::new(), |name| format!(" named {}", name.to_uppercase()));
                self.no_effect(key, &format!("no listener{which} {need}"));
            } else if plain == "sasl.oauthbearer.jwks.endpoint.refresh.ms"
                && self.given(key).and_then(|ms| ms.parse().ok()).is_some_and(is_too_often)
            {
                self.warn(key, &format!("is below its limit, so {JWKS_REFRESH_MS_MIN} is used"));
            }
        }
    }

    fn authorization(&mut self, listeners: &[ListenerConfig], is_secure: bool) {
        const SUPER_USERS: &str = "super.users";
        if !is_secure && self.given("authorizer.class.name").is_none() {
            for key in [SUPER_USERS, "allow.everyone.if.no.acl.found"] {
                self.no_effect(
                    key,
                    "everything is allowed without authorizer.class.name or --secure",
                );
            }
        }
        let identifies =
            listeners.iter().any(|it| it.protocol.has_sasl() || asks_for_certificates(it));
        if !is_secure
            && self.given(SUPER_USERS).is_none()
            && !self.has("allow.everyone.if.no.acl.found", "true")
        {
            let problem = "has no super.users, so a new cluster denies every request, and nobody \
                           can add the first ACL";
            self.warn("authorizer.class.name", problem);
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
                        && self.given("authorizer.class.name").is_some() =>
                {
                    "no listener has SASL or client certificates, so every client is User:ANONYMOUS"
                }
                Some(_) => continue,
            };
            self.warn(SUPER_USERS, &format!("has {entry:?}, which matches no client: {cause}"));
        }
    }
}

fn asks_for_certificates(listener: &ListenerConfig) -> bool {
    listener.security.tls.as_ref().is_some_and(|tls| tls.files.client_auth != ClientAuth::None)
}

type Need = (&'static str, fn(&ListenerConfig) -> bool);

/// What a listener must do for this setting to apply.
fn need_of(key: &str) -> Option<Need> {
    Some(match key {
        "ssl.keystore.location" | "ssl.key.location" => ("uses TLS", |it| it.protocol.has_tls()),
        "ssl.client.auth" => (
            "applies it: it is for SSL listeners, and SASL_SSL needs listener.name.NAME.ssl.client.auth",
            asks_for_certificates,
        ),
        "ssl.truststore.location" => {
            ("asks for certificates with ssl.client.auth", asks_for_certificates)
        }
        "ssl.principal.mapping.rules" => ("takes its principals from client certificates", |it| {
            asks_for_certificates(it) && !it.protocol.has_sasl()
        }),
        "purlin.sasl.plain.without.tls.enable" => {
            ("uses SASL_PLAINTEXT", |it| it.protocol == Protocol::SaslPlaintext)
        }
        "sasl.oauthbearer.jwks.ca.location" => ("fetches its keys over HTTPS", |it| {
            let tokens = it.security.sasl.as_ref().and_then(|sasl| sasl.tokens.as_ref());
            tokens.is_some_and(|tokens| {
                matches!(&tokens.jwks, Location::Url(url) if url.scheme_str() == Some("https"))
            })
        }),
        _ if key.starts_with("sasl.oauthbearer.") => ("offers OAUTHBEARER", |it| {
            it.security.sasl.as_ref().is_some_and(|sasl| sasl.tokens.is_some())
        }),
        _ if key.starts_with("sasl.")
            || ["connections.max.reauth.ms", "connection.failed.authentication.delay.ms"]
                .contains(&key) =>
        {
            ("uses SASL", |it| it.protocol.has_sasl())
        }
        _ => return None,
    })
}
