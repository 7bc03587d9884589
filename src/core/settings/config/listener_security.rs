//! The TLS and SASL settings of one listener. `listener.name.<name>.<key>` overrides `<key>`.

use super::listeners::InvalidSetting;
use super::{BrokerConfig, NodeConfig};
use crate::broker::{
    self, SASL_ENABLED_MECHANISMS as MECHANISMS, SASL_OAUTHBEARER_JWKS_ENDPOINT_URL as JWKS_URL,
    SASL_PLAIN_WITHOUT_TLS_ENABLE as PLAIN_WITHOUT_TLS, SSL_CLIENT_AUTH as CLIENT_AUTH,
};
use crate::{BROKER, ReadOnly, Setting, Source};
use purlin_security::login::{Location, Mechanism, Protocol, TokenSettings};
use purlin_security::tls::{ClientAuth, MappingRules, ServerFiles};
use purlin_security::trust::store::{CA_FILE, NODE_FILE};
use std::borrow::Cow;

const PREFIX: &str = "listener.name.";

/// The keys that can differ between listeners.
pub(super) fn per_listener() -> impl Iterator<Item = &'static str> + Clone {
    BROKER.iter().filter(|setting| setting.is_per_listener).map(Setting::name)
}

/// Splits `listener.name.<name>.<key>` into the listener's name and the key. Returns `None` for any
/// other form, or for a key that cannot differ between listeners.
pub fn split_listener_key(key: &str) -> Option<(&str, &'static str)> {
    let (name, rest) = key.strip_prefix(PREFIX)?.split_once('.')?;
    // Kafka allows a SASL mechanism's name after the listener's. It is dropped, because the
    // OAUTHBEARER keys already have the mechanism in their names.
    let rest = rest.strip_prefix("oauthbearer.").unwrap_or(rest);
    Some((name, per_listener().find(|known| *known == rest)?))
}

/// The `listener.name.<name>.<key>` setting that an environment variable such as
/// `LISTENER_NAME_HOST_SSL_CLIENT_AUTH` stands for.
pub(super) fn listener_key_of_variable(variable: &str) -> Option<String> {
    let lower = variable.strip_prefix("LISTENER_NAME_")?.to_ascii_lowercase();
    per_listener().find_map(|key| {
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
    /// Whether the listener uses the node's certificate from the cluster's built-in CA, which
    /// exists only once the node has joined the cluster.
    pub is_built_in: bool,
    /// The rules that turn a client certificate's subject into a user name.
    pub mapping: MappingRules,
}

#[derive(Debug, Clone)]
pub struct SaslSettings {
    pub mechanisms: Vec<Mechanism>,
    /// Set if OAUTHBEARER is enabled.
    pub tokens: Option<TokenSettings>,
    /// The time after which a client must authenticate again, if there is a limit.
    pub session_ms_max: Option<u64>,
    /// The size of the largest request before authentication.
    pub frame_bytes_max: usize,
    /// How long the response to a failed authentication is delayed.
    pub failure_delay_ms: u64,
}

/// The settings as one listener sees them.
pub struct Scope<'a> {
    settings: &'a BrokerConfig,
    /// The listener's name.
    name: &'a str,
}

impl<'a> Scope<'a> {
    pub fn new(settings: &'a BrokerConfig, name: &'a str) -> Self {
        Self { settings, name }
    }

    /// The `listener.name.<name>.<key>` form of a key, if that is set for this listener.
    fn prefixed_key(&self, key: &str) -> Option<&str> {
        self.settings.given().keys().map(String::as_str).find(|full| {
            split_listener_key(full).is_some_and(|(name, base_key)| {
                base_key == key && name.eq_ignore_ascii_case(self.name)
            })
        })
    }

    fn invalid(&self, key: &str, reason: impl Into<String>) -> InvalidSetting {
        InvalidSetting::new(self.prefixed_key(key).unwrap_or(key), reason)
    }
}

impl Source<ReadOnly> for Scope<'_> {
    fn lookup(&self, row: &Setting) -> Option<Cow<'_, str>> {
        let key = self.prefixed_key(row.name()).unwrap_or(row.name());
        self.settings.get(key).filter(|value| !value.is_empty()).map(Cow::from)
    }
}

impl ListenerSecurity {
    pub(super) fn of(
        config: &NodeConfig,
        name: &str,
        protocol: Protocol,
    ) -> Result<Self, InvalidSetting> {
        let scope = Scope::new(&config.broker, name);
        Ok(Self {
            tls: protocol
                .has_tls()
                .then(|| read_tls_settings(config, &scope, protocol))
                .transpose()?,
            sasl: protocol.has_sasl().then(|| read_sasl_settings(&scope, protocol)).transpose()?,
        })
    }
}

fn read_tls_settings(
    config: &NodeConfig,
    scope: &Scope<'_>,
    protocol: Protocol,
) -> Result<TlsSettings, InvalidSetting> {
    // As in Kafka (KIP-684), a SASL listener asks for client certificates only if `ssl.client.auth`
    // is set with that listener's prefix.
    let applies = !protocol.has_sasl() || scope.prefixed_key(CLIENT_AUTH.name).is_some();
    let client_auth = match CLIENT_AUTH.given(scope).as_deref().filter(|_| applies) {
        None | Some("none") => ClientAuth::None,
        Some("requested") => ClientAuth::Requested,
        Some("required") => ClientAuth::Required,
        Some(_) => {
            return Err(scope.invalid(CLIENT_AUTH.name, "use none, requested or required"));
        }
    };
    let given = broker::SSL_KEYSTORE_LOCATION.get(scope);
    let is_built_in = given.is_none();
    // A listener with a certificate of its own does not inherit the node-wide private key.
    let has_own_chain = scope.prefixed_key(broker::SSL_KEYSTORE_LOCATION.name).is_some();
    let key = broker::SSL_KEY_LOCATION.get(scope);
    let key = key
        .filter(|_| !has_own_chain || scope.prefixed_key(broker::SSL_KEY_LOCATION.name).is_some());
    if is_built_in && key.is_some() {
        return Err(scope.invalid(broker::SSL_KEY_LOCATION.name, "also set ssl.keystore.location"));
    }
    let ca = broker::SSL_TRUSTSTORE_LOCATION.get(scope);
    let ca = ca.or_else(|| is_built_in.then(|| config.data_dir.join(CA_FILE)));
    if ca.is_none() && client_auth != ClientAuth::None {
        let reason = "set ssl.truststore.location to the CA of the clients' certificates";
        return Err(scope.invalid(CLIENT_AUTH.name, reason));
    }
    let certificate = given.unwrap_or_else(|| config.data_dir.join(NODE_FILE));
    let key = key.unwrap_or_else(|| certificate.clone());
    let mapping = MappingRules::parse(&broker::SSL_PRINCIPAL_MAPPING_RULES.get(scope))
        .map_err(|reason| scope.invalid(broker::SSL_PRINCIPAL_MAPPING_RULES.name, reason))?;
    Ok(TlsSettings {
        files: ServerFiles { certificate, key, ca, client_auth },
        is_built_in,
        mapping,
    })
}

fn read_sasl_settings(
    scope: &Scope<'_>,
    protocol: Protocol,
) -> Result<SaslSettings, InvalidSetting> {
    let allows_plain = protocol.has_tls() || PLAIN_WITHOUT_TLS.get(scope);
    let jwks = JWKS_URL.get(scope).as_deref().map(Location::parse).transpose();
    let jwks = jwks.map_err(|reason| scope.invalid(JWKS_URL.name, reason))?;
    let unusable_reason = |mechanism: &Mechanism| match mechanism {
        Mechanism::Plain if !allows_plain => Some(format!(
            "PLAIN would send passwords to listener {} unencrypted; use SASL_SSL, or set \
             {PLAIN_WITHOUT_TLS}=true",
            scope.name
        )),
        Mechanism::OAuthBearer if jwks.is_none() => Some(format!("OAUTHBEARER needs {JWKS_URL}")),
        _ => None,
    };
    let mechanisms: Vec<Mechanism> = match MECHANISMS.get(scope) {
        Some(list) => list
            .iter()
            .map(|name| Mechanism::from_name(name))
            .collect::<Option<Vec<_>>>()
            .filter(|all| !all.is_empty())
            .ok_or_else(|| scope.invalid(MECHANISMS.name, Mechanism::EXPECTED))?,
        None => Mechanism::ALL
            .into_iter()
            .filter(|mechanism| unusable_reason(mechanism).is_none())
            .collect(),
    };
    if let Some(reason) = mechanisms.iter().find_map(unusable_reason) {
        return Err(scope.invalid(MECHANISMS.name, reason));
    }
    let tokens =
        jwks.filter(|_| mechanisms.contains(&Mechanism::OAuthBearer)).map(|jwks| TokenSettings {
            jwks,
            ca: broker::SASL_OAUTHBEARER_JWKS_CA_LOCATION.get(scope),
            refresh_ms: broker::SASL_OAUTHBEARER_JWKS_ENDPOINT_REFRESH_MS.get(scope),
            issuer: broker::SASL_OAUTHBEARER_EXPECTED_ISSUER.get(scope),
            audiences: broker::SASL_OAUTHBEARER_EXPECTED_AUDIENCE.get(scope).unwrap_or_default(),
            user_claim: broker::SASL_OAUTHBEARER_SUB_CLAIM_NAME.get(scope),
            groups_claim: broker::OAUTHBEARER_GROUPS_CLAIM_NAME.get(scope),
            clock_skew_s: broker::SASL_OAUTHBEARER_CLOCK_SKEW_SECONDS.get(scope),
        });
    Ok(SaslSettings {
        mechanisms,
        tokens,
        session_ms_max: Some(broker::CONNECTIONS_MAX_REAUTH_MS.get(scope)).filter(|ms| *ms > 0),
        frame_bytes_max: broker::SASL_SERVER_MAX_RECEIVE_SIZE.get(scope),
        failure_delay_ms: broker::CONNECTION_FAILED_AUTHENTICATION_DELAY_MS.get(scope),
    })
}
