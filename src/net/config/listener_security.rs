//! The TLS and SASL settings of one listener. `listener.name.<name>.<key>` overrides `<key>`.

use super::listeners::{Invalid, items};
use super::{BrokerConfig, NodeConfig};
use crate::limits::login::{LOGIN_FAILURE_DELAY_MS_DEFAULT, LOGIN_FRAME_BYTES_MAX_DEFAULT};
use crate::security::login::{Location, Mechanism, Protocol, TokenSettings};
use crate::security::tls::{ClientAuth, MappingRules, ServerFiles};
use crate::security::trust::store::{CA_FILE, NODE_FILE};
use std::path::PathBuf;

const PREFIX: &str = "listener.name.";

const MECHANISMS: &str = "sasl.enabled.mechanisms";
const JWKS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const PLAIN_WITHOUT_TLS: &str = "purlin.sasl.plain.without.tls.enable";

/// The keys that can differ between listeners.
pub(super) const PER_LISTENER: [&str; 17] = [
    "connection.failed.authentication.delay.ms",
    "connections.max.reauth.ms",
    PLAIN_WITHOUT_TLS,
    MECHANISMS,
    "sasl.oauthbearer.clock.skew.seconds",
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.expected.issuer",
    "sasl.oauthbearer.jwks.ca.location",
    "sasl.oauthbearer.jwks.endpoint.refresh.ms",
    JWKS_URL,
    "sasl.oauthbearer.sub.claim.name",
    "sasl.server.max.receive.size",
    "ssl.client.auth",
    "ssl.key.location",
    "ssl.keystore.location",
    "ssl.principal.mapping.rules",
    "ssl.truststore.location",
];

/// The listener and the plain key of `listener.name.<name>.<key>`.
pub fn split_listener_key(key: &str) -> Option<(&str, &'static str)> {
    let (name, rest) = key.strip_prefix(PREFIX)?.split_once('.')?;
    // Kafka also has a prefix for the mechanism; these keys name theirs anyway.
    let rest = rest.strip_prefix("oauthbearer.").unwrap_or(rest);
    Some((name, PER_LISTENER.into_iter().find(|known| *known == rest)?))
}

/// The key of a variable such as `LISTENER_NAME_HOST_SSL_CLIENT_AUTH`.
pub(super) fn listener_key_of_variable(variable: &str) -> Option<String> {
    let lower = variable.strip_prefix("LISTENER_NAME_")?.to_ascii_lowercase();
    PER_LISTENER.into_iter().find_map(|key| {
        let name = lower.strip_suffix(&key.replace('.', "_"))?.strip_suffix('_')?;
        Some(format!("{PREFIX}{name}.{key}"))
    })
}

/// What a listener demands of its clients.
#[derive(Debug, Clone)]
pub struct ListenerSecurity {
    pub tls: Option<TlsSettings>,
    pub sasl: Option<SaslSettings>,
}

#[derive(Debug, Clone)]
pub struct TlsSettings {
    pub files: ServerFiles,
    /// Whether the certificate is the node's own, which exists only once it is a member.
    pub is_built_in: bool,
    pub mapping: MappingRules,
}

#[derive(Debug, Clone)]
pub struct SaslSettings {
    pub mechanisms: Vec<Mechanism>,
    /// Set if OAUTHBEARER is enabled.
    pub tokens: Option<TokenSettings>,
    pub session_ms_max: Option<u64>,
    pub frame_bytes_max: usize,
    pub failure_delay_ms: u64,
}

/// The settings as one listener sees them.
pub struct Scope<'a> {
    settings: &'a BrokerConfig,
    name: &'a str,
}

impl<'a> Scope<'a> {
    pub fn new(settings: &'a BrokerConfig, name: &'a str) -> Self {
        Self { settings, name }
    }

    /// The listener's own key for a setting, if it has one.
    fn own(&self, key: &str) -> Option<&str> {
        self.settings.given().keys().map(String::as_str).find(|full| {
            split_listener_key(full)
                .is_some_and(|(name, plain)| plain == key && name.eq_ignore_ascii_case(self.name))
        })
    }

    pub fn get(&self, key: &str) -> Option<&str> {
        self.settings.get(self.own(key).unwrap_or(key)).filter(|value| !value.is_empty())
    }

    fn number<T: std::str::FromStr>(&self, key: &str, default: T) -> T {
        self.get(key).and_then(|value| value.parse().ok()).unwrap_or(default)
    }

    fn path(&self, key: &str) -> Option<PathBuf> {
        self.get(key).map(PathBuf::from)
    }

    fn invalid(&self, key: &str, reason: impl Into<String>) -> Invalid {
        Invalid::new(self.own(key).unwrap_or(key), reason)
    }
}

impl ListenerSecurity {
    pub(super) fn of(config: &NodeConfig, name: &str, protocol: Protocol) -> Result<Self, Invalid> {
        let scope = Scope::new(&config.broker, name);
        Ok(Self {
            tls: protocol.has_tls().then(|| tls(config, &scope, protocol)).transpose()?,
            sasl: protocol.has_sasl().then(|| sasl(&scope, protocol)).transpose()?,
        })
    }
}

fn tls(config: &NodeConfig, scope: &Scope<'_>, protocol: Protocol) -> Result<TlsSettings, Invalid> {
    const CLIENT_AUTH: &str = "ssl.client.auth";
    const RULES: &str = "ssl.principal.mapping.rules";
    // As in Kafka (KIP-684), a SASL listener asks for certificates only by its own key.
    let applies = !protocol.has_sasl() || scope.own(CLIENT_AUTH).is_some();
    let client_auth = match scope.get(CLIENT_AUTH).filter(|_| applies) {
        None | Some("none") => ClientAuth::None,
        Some("requested") => ClientAuth::Requested,
        Some("required") => ClientAuth::Required,
        Some(_) => return Err(scope.invalid(CLIENT_AUTH, "use none, requested or required")),
    };
    let given = scope.path("ssl.keystore.location");
    let is_built_in = given.is_none();
    // A listener with a certificate of its own does not inherit the key of another.
    let has_own_chain = scope.own("ssl.keystore.location").is_some();
    let key = scope.path("ssl.key.location");
    let key = key.filter(|_| !has_own_chain || scope.own("ssl.key.location").is_some());
    if is_built_in && key.is_some() {
        return Err(scope.invalid("ssl.key.location", "also set ssl.keystore.location"));
    }
    let ca = scope.path("ssl.truststore.location");
    let ca = ca.or_else(|| is_built_in.then(|| config.data_dir.join(CA_FILE)));
    if ca.is_none() && client_auth != ClientAuth::None {
        let reason = "set ssl.truststore.location to the CA of the clients' certificates";
        return Err(scope.invalid(CLIENT_AUTH, reason));
    }
    let certificate = given.unwrap_or_else(|| config.data_dir.join(NODE_FILE));
    let key = key.unwrap_or_else(|| certificate.clone());
    let mapping = MappingRules::parse(scope.get(RULES).unwrap_or_default())
        .map_err(|reason| scope.invalid(RULES, reason))?;
    Ok(TlsSettings {
        files: ServerFiles { certificate, key, ca, client_auth },
        is_built_in,
        mapping,
    })
}

fn sasl(scope: &Scope<'_>, protocol: Protocol) -> Result<SaslSettings, Invalid> {
    let allows_plain = protocol.has_tls()
        || scope.get(PLAIN_WITHOUT_TLS).is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let jwks = scope.get(JWKS_URL).map(Location::parse).transpose();
    let jwks = jwks.map_err(|reason| scope.invalid(JWKS_URL, reason))?;
    let obstacle = |mechanism: &Mechanism| match mechanism {
        Mechanism::Plain if !allows_plain => Some(format!(
            "PLAIN would send passwords to listener {} unencrypted; use SASL_SSL, or set \
             {PLAIN_WITHOUT_TLS}=true",
            scope.name
        )),
        Mechanism::OAuthBearer if jwks.is_none() => Some(format!("OAUTHBEARER needs {JWKS_URL}")),
        _ => None,
    };
    let mechanisms: Vec<Mechanism> = match scope.get(MECHANISMS) {
        Some(list) => items(list)
            .map(Mechanism::from_name)
            .collect::<Option<Vec<_>>>()
            .filter(|all| !all.is_empty())
            .ok_or_else(|| scope.invalid(MECHANISMS, Mechanism::EXPECTED))?,
        None => Mechanism::ALL.into_iter().filter(|one| obstacle(one).is_none()).collect(),
    };
    if let Some(reason) = mechanisms.iter().find_map(obstacle) {
        return Err(scope.invalid(MECHANISMS, reason));
    }
    let tokens = jwks.filter(|_| mechanisms.contains(&Mechanism::OAuthBearer)).map(|jwks| {
        let audiences = items(scope.get("sasl.oauthbearer.expected.audience").unwrap_or_default());
        TokenSettings {
            jwks,
            ca: scope.path("sasl.oauthbearer.jwks.ca.location"),
            refresh_ms: scope.number("sasl.oauthbearer.jwks.endpoint.refresh.ms", 3_600_000),
            issuer: scope.get("sasl.oauthbearer.expected.issuer").map(str::to_owned),
            audiences: audiences.map(str::to_owned).collect(),
            user_claim: scope.get("sasl.oauthbearer.sub.claim.name").unwrap_or("sub").to_owned(),
            clock_skew_s: scope.number("sasl.oauthbearer.clock.skew.seconds", 30),
        }
    });
    Ok(SaslSettings {
        mechanisms,
        tokens,
        session_ms_max: Some(scope.number("connections.max.reauth.ms", 0)).filter(|ms| *ms > 0),
        frame_bytes_max: scope
            .number("sasl.server.max.receive.size", LOGIN_FRAME_BYTES_MAX_DEFAULT),
        failure_delay_ms: scope
            .number("connection.failed.authentication.delay.ms", LOGIN_FAILURE_DELAY_MS_DEFAULT),
    })
}
