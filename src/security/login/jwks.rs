//! Verifies JSON Web Tokens with an identity provider's published keys (KIP-768).

use super::{Location, Login, Rejection};
use crate::env::spawn;
use crate::limits::login::{CREDENTIAL_BYTES_MAX, JWKS_REFRESH_MS_MIN};
use crate::security::tls::Secret;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{AlgorithmFamily, DecodingKey, Validation};
use serde_json::Value;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;
use tokio::time::Instant;

/// The `sasl.oauthbearer.*` settings of a listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TokenSettings {
    pub(crate) jwks: Location,
    /// Replaces the system's CAs for fetching `jwks`.
    pub(crate) ca: Option<PathBuf>,
    pub(crate) refresh_ms: u64,
    pub(crate) issuer: Option<String>,
    /// A token must name one of these; without any, it must name no audience.
    pub(crate) audiences: Vec<String>,
    /// The claim that holds the user name.
    pub(crate) user_claim: String,
    pub(crate) clock_skew_s: u64,
}

/// A public key and its id.
pub(super) type Key = (Option<String>, DecodingKey);

/// Checks tokens, and keeps the keys current. While the provider is down, the last keys stay in use.
pub(crate) struct TokenValidator {
    settings: TokenSettings,
    keys: RwLock<Arc<[Key]>>,
    /// When the last fetch began. It is locked during a fetch, so that logins share one.
    fetched: Arc<tokio::sync::Mutex<Option<Instant>>>,
}

impl std::fmt::Debug for TokenValidator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.settings.fmt(f)
    }
}

impl TokenValidator {
    pub(crate) fn new(settings: TokenSettings) -> Arc<Self> {
        Arc::new(Self { settings, keys: RwLock::new(Arc::new([])), fetched: Arc::default() })
    }

    /// Fetches the keys if they are due, or missing.
    pub(crate) async fn maintain(self: &Arc<Self>) {
        let age_ms = if self.keys().is_empty() { 0 } else { self.settings.refresh_ms };
        self.fetch_if_older(age_ms).await;
    }

    /// Fetches the keys if the token names an unknown one, which the provider may just have added.
    pub(crate) async fn learn_key_of(self: &Arc<Self>, token: &Secret) {
        let Ok(header) = jsonwebtoken::decode_header(token.expose()) else { return };
        if !self.keys().iter().any(|(id, _)| header.kid.is_none() || *id == header.kid) {
            self.fetch_if_older(0).await;
        }
    }

    /// Checks signature and claims.
    pub(crate) fn validate(&self, token: &Secret, now_ms: i64) -> Result<Login, Rejection> {
        validate(&self.settings, &self.keys(), token.expose(), now_ms)
    }

    fn keys(&self) -> Arc<[Key]> {
        Arc::clone(&self.keys.read().unwrap_or_else(PoisonError::into_inner))
    }

    async fn fetch_if_older(self: &Arc<Self>, age_ms: u64) {
        let age = Duration::from_millis(age_ms.max(JWKS_REFRESH_MS_MIN));
        let mut fetched = Arc::clone(&self.fetched).lock_owned().await;
        if fetched.is_some_and(|at| at.elapsed() < age) {
            return;
        }
        let this = Arc::clone(self);
        // The thread finishes the fetch even if the login that asked for it is gone.
        let fetch = move || {
            let TokenSettings { jwks, ca, .. } = &this.settings;
            match jwks.get(ca.as_deref()).and_then(|document| parse_keys(&document)) {
                Ok(keys) => {
                    *this.keys.write().unwrap_or_else(PoisonError::into_inner) = keys.into()
                }
                Err(error) => tracing::warn!(
                    "cannot load the OAUTHBEARER keys from {jwks}: {error}; check \
                     sasl.oauthbearer.jwks.endpoint.url"
                ),
            }
            *fetched = Some(Instant::now());
        };
        spawn::blocking("jwks", fetch).await;
    }
}

/// The signing keys of a JWKS document. A symmetric key is skipped: anyone could sign with it.
pub(super) fn parse_keys(document: &[u8]) -> Result<Vec<Key>, String> {
    let document: Value = serde_json::from_slice(document).map_err(|_| "it is not JSON")?;
    let key = |entry: &Value| {
        if entry.get("use").is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        let jwk: Jwk = serde_json::from_value(entry.clone()).ok()?;
        let key = DecodingKey::from_jwk(&jwk).ok()?;
        (key.family() != AlgorithmFamily::Hmac).then_some((jwk.common.key_id, key))
    };
    let entries = document.get("keys").and_then(Value::as_array).into_iter().flatten();
    let keys: Vec<Key> = entries.filter_map(key).collect();
    if keys.is_empty() {
        return Err("it has no RSA, EC or Ed25519 signing key".to_owned());
    }
    Ok(keys)
}

pub(super) fn validate(
    settings: &TokenSettings,
    keys: &[Key],
    token: &str,
    now_ms: i64,
) -> Result<Login, Rejection> {
    let claims = verified_claims(settings, keys, token)?;
    let name = &settings.user_claim;
    let user = claims.get(name).and_then(Value::as_str);
    let Some(user) = user.filter(|user| (1..=CREDENTIAL_BYTES_MAX).contains(&user.trim().len()))
    else {
        return Err(invalid(format!("the token has no claim '{name}' with a user name")));
    };
    let time_ms = |claim: &str| Some((claims.get(claim)?.as_f64()? * 1000.0) as i64);
    let skew_ms = settings.clock_skew_s.cast_signed().saturating_mul(1000);
    if time_ms("nbf").is_some_and(|start| start > now_ms.saturating_add(skew_ms)) {
        return Err(invalid("the token is not valid yet; check the clocks").of(user));
    }
    let end = time_ms("exp").ok_or_else(|| invalid("the token has no expiry").of(user))?;
    let left_ms = end.saturating_sub(now_ms);
    let left_ms = if left_ms > 0 { left_ms } else { left_ms.saturating_add(skew_ms) };
    if left_ms <= 0 {
        return Err(Rejection::new("expired", "the token has expired; get a new one").of(user));
    }
    Ok(Login { user: user.to_owned(), valid_ms: Some(left_ms.unsigned_abs()) })
}

fn invalid(message: impl Into<String>) -> Rejection {
    Rejection::new("invalid_token", message)
}

/// Checks signature, issuer and audience.
fn verified_claims(
    settings: &TokenSettings,
    keys: &[Key],
    token: &str,
) -> Result<Value, Rejection> {
    let header =
        jsonwebtoken::decode_header(token).map_err(|_| invalid("the token is not a signed JWT"))?;
    if keys.is_empty() {
        let message = "the broker could not load the identity provider's keys; see its log";
        return Err(Rejection::new("no_keys", message));
    }
    let mut validation = Validation::new(header.alg);
    validation.validate_exp = false;
    if let Some(issuer) = &settings.issuer {
        validation.set_issuer(&[issuer]);
        validation.required_spec_claims.insert("iss".to_owned());
    }
    if !settings.audiences.is_empty() {
        validation.set_audience(&settings.audiences);
        validation.required_spec_claims.insert("aud".to_owned());
    }
    let candidates = keys.iter().filter(|(id, key)| {
        (header.kid.is_none() || *id == header.kid)
            && key.family().algorithms().contains(&header.alg)
    });
    for (_, key) in candidates {
        let error = match jsonwebtoken::decode::<Value>(token, key, &validation) {
            Ok(data) => return Ok(data.claims),
            Err(error) => error,
        };
        return Err(invalid(match error.kind() {
            ErrorKind::InvalidIssuer => {
                "the token's issuer is not sasl.oauthbearer.expected.issuer".to_owned()
            }
            ErrorKind::InvalidAudience => {
                "the token's audience is not in sasl.oauthbearer.expected.audience".to_owned()
            }
            ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => {
                format!("the token's claim '{claim}' is missing or malformed")
            }
            _ => continue,
        }));
    }
    Err(invalid("the token is not signed by a key of the identity provider"))
}
