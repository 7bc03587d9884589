//! Verifies JSON Web Tokens with an identity provider's published keys (KIP-768).

use super::signing_key::{SigningKey, decode_base64, is_supported};
use super::{Location, Login, Rejection, groups_claim};
use crate::limits::login::{CREDENTIAL_BYTES_MAX, JWKS_REFRESH_MS_MIN};
use crate::tls::Secret;
use purlin_base::encoding::without_bom;
use purlin_base::env::spawn;
use purlin_base::env::sync::RwLock;
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The `sasl.oauthbearer.*` settings of a listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenSettings {
    /// Where the provider publishes its keys, as a JSON Web Key Set (JWKS).
    pub jwks: Location,
    /// The CA file that replaces the system's CAs for fetching `jwks`.
    pub ca: Option<PathBuf>,
    /// The age at which the keys are fetched again.
    pub refresh_ms: u64,
    /// The issuer that a token must name, if any is required.
    pub issuer: Option<String>,
    /// A token must name one of these audiences. If the list is empty, the token must name none.
    pub audiences: Vec<String>,
    /// The claim that holds the user name.
    pub user_claim: String,
    /// The claim that lists the user's groups.
    pub groups_claim: String,
    /// The tolerance, in seconds, with which a token's start and expiry are checked.
    pub clock_skew_s: u64,
}

/// Checks tokens, and keeps the keys current. While the provider is down, the last keys stay in
/// use.
pub struct TokenValidator {
    settings: TokenSettings,
    keys: RwLock<Arc<[SigningKey]>>,
    /// When the last fetch ended. It is locked during a fetch, so that concurrent logins wait for
    /// that fetch instead of starting their own.
    fetched_at: Arc<tokio::sync::Mutex<Option<Instant>>>,
}

impl std::fmt::Debug for TokenValidator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.settings.fmt(f)
    }
}

impl TokenValidator {
    pub fn new(settings: TokenSettings) -> Arc<Self> {
        Arc::new(Self { settings, keys: RwLock::new(Arc::new([])), fetched_at: Arc::default() })
    }

    /// Fetches the keys if none are loaded, or if the last fetch is older than `refresh_ms`.
    pub async fn maintain(self: &Arc<Self>) {
        let age_ms = if self.keys().is_empty() { 0 } else { self.settings.refresh_ms };
        self.fetch_if_older(age_ms).await;
    }

    /// Fetches the keys if the token names an unknown one, which the provider may just have added.
    pub async fn fetch_key_if_unknown(self: &Arc<Self>, token: &Secret) {
        let Some(token) = UnverifiedToken::parse(token.expose()) else { return };
        if !self.keys().iter().any(|key| token.matches_key_id(key)) {
            self.fetch_if_older(0).await;
        }
    }

    /// Checks signature and claims.
    pub fn validate(&self, token: &Secret, now_ms: i64) -> Result<Login, Rejection> {
        validate(&self.settings, &self.keys(), token.expose(), now_ms)
    }

    fn keys(&self) -> Arc<[SigningKey]> {
        Arc::clone(&self.keys.read())
    }

    async fn fetch_if_older(self: &Arc<Self>, age_ms: u64) {
        let age = Duration::from_millis(age_ms.max(JWKS_REFRESH_MS_MIN));
        let mut fetched_at = Arc::clone(&self.fetched_at).lock_owned().await;
        if fetched_at.is_some_and(|at| at.elapsed() < age) {
            return;
        }
        let this = Arc::clone(self);
        // The thread finishes the fetch even if the login that asked for it is gone.
        let fetch = move || {
            let TokenSettings { jwks, ca, .. } = &this.settings;
            match jwks.get(ca.as_deref()).and_then(|document| parse_keys(&document)) {
                Ok(keys) => {
                    if keys.is_empty() {
                        purlin_base::warn!(
                            "{jwks} has no RSA, EC or Ed25519 signing key, so every OAUTHBEARER \
                             login fails"
                        );
                    }
                    *this.keys.write() = keys.into()
                }
                Err(error) => purlin_base::warn!(
                    "cannot load the OAUTHBEARER keys from {jwks}: {error}; check \
                     sasl.oauthbearer.jwks.endpoint.url"
                ),
            }
            *fetched_at = Some(Instant::now());
        };
        spawn::blocking("jwks", fetch).await;
    }
}

/// The signing keys of a JWKS document. A provider revokes its keys by publishing none.
pub(super) fn parse_keys(document: &[u8]) -> Result<Vec<SigningKey>, String> {
    let document = without_bom(document);
    let document: Value = serde_json::from_slice(document).map_err(|_| "it is not JSON")?;
    let entries = document["keys"].as_array().ok_or("it has no list `keys`")?;
    Ok(entries.iter().filter_map(SigningKey::parse).collect())
}

/// A JWS in compact form, not yet verified.
struct UnverifiedToken<'a> {
    header: Value,
    /// The encoded header and claims, which the signature covers.
    signed: &'a str,
    claims: &'a str,
    signature: Vec<u8>,
}

/// Decodes a token's header or claims. Java's JSON parser accepts some values that ours does not,
/// such as a display name that was cut inside a surrogate pair. Such a value is replaced with
/// `false`, so it fails the login only if a check needs it.
fn decode_object(text: &str) -> Option<Value> {
    let json = decode_base64(text)?;
    let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(&json).ok()?;
    let read = |raw: &RawValue| serde_json::from_str(raw.get()).unwrap_or(Value::Bool(false));
    Some(Value::Object(fields.into_iter().map(|(name, raw)| (name, read(raw))).collect()))
}

impl<'a> UnverifiedToken<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (signed, signature) = text.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let signature = decode_base64(signature).filter(|bytes| !bytes.is_empty())?;
        Some(Self { header: decode_object(header)?, signed, claims, signature })
    }

    /// Whether the token names this key, or names no key at all.
    fn matches_key_id(&self, key: &SigningKey) -> bool {
        let id = &self.header["kid"];
        id.is_null() || key.id.as_deref().is_some_and(|key_id| id == key_id)
    }
}

pub(super) fn validate(
    settings: &TokenSettings,
    keys: &[SigningKey],
    token: &str,
    now_ms: i64,
) -> Result<Login, Rejection> {
    let claims = verified_claims(keys, token)?;
    let name = &settings.user_claim;
    // The name is trimmed as by Java's `String.trim`, so that ACLs see the same principal as in
    // Kafka.
    let user = claims[name].as_str().map(|user| user.trim_matches(|character| character <= ' '));
    let Some(user) = user.filter(|user| (1..=CREDENTIAL_BYTES_MAX).contains(&user.len())) else {
        return Err(invalid(format!("the token has no claim '{name}' with a user name")));
    };
    let left_ms = check_issuer_and_audience(settings, &claims)
        .and_then(|()| time_left_ms(settings, &claims, now_ms))
        .map_err(|rejection| rejection.with_user(user))?;
    let groups = groups_claim::read(&claims, &settings.groups_claim);
    Ok(Login { user: user.to_owned(), valid_ms: Some(left_ms), groups })
}

fn invalid(message: impl Into<String>) -> Rejection {
    Rejection::new("invalid_token", message)
}

fn malformed(claim: &str) -> Rejection {
    invalid(format!("the token's claim '{claim}' is missing or malformed"))
}

fn verified_claims(keys: &[SigningKey], token: &str) -> Result<Value, Rejection> {
    let not_a_token = || invalid("the token is not a signed JWT");
    let token = UnverifiedToken::parse(token).ok_or_else(not_a_token)?;
    if keys.is_empty() {
        let message = "the broker has no keys of the identity provider; see its log";
        return Err(Rejection::new("no_keys", message));
    }
    if !token.header["crit"].is_null() {
        return Err(invalid("the token has a critical header, and none is supported"));
    }
    let algorithm = token.header["alg"].as_str().ok_or_else(not_a_token)?;
    let mut matching_keys = keys.iter().filter(|key| token.matches_key_id(key));
    if !matching_keys.any(|key| key.verifies(algorithm, token.signed.as_bytes(), &token.signature))
    {
        let hint = if !is_supported(algorithm) {
            "; its algorithm must be one of RS*, PS*, ES256, ES384, ES512 and EdDSA with Ed25519"
        } else if !keys.iter().any(|key| token.matches_key_id(key)) {
            "; its key id names no RSA, EC or Ed25519 signing key in the JWKS"
        } else {
            ""
        };
        let message = format!("the token is not signed by a key of the identity provider{hint}");
        return Err(invalid(message));
    }
    decode_object(token.claims).ok_or_else(not_a_token)
}

/// Checks issuer and audience.
fn check_issuer_and_audience(settings: &TokenSettings, claims: &Value) -> Result<(), Rejection> {
    if let Some(expected) = &settings.issuer
        && claims["iss"].as_str().ok_or_else(|| malformed("iss"))? != expected
    {
        return Err(invalid("the token's issuer is not sasl.oauthbearer.expected.issuer"));
    }
    let audiences: Vec<&str> = match &claims["aud"] {
        Value::Null if settings.audiences.is_empty() => return Ok(()),
        Value::Array(list) => list.iter().map(Value::as_str).collect(),
        other => other.as_str().map(|audience| vec![audience]),
    }
    .ok_or_else(|| malformed("aud"))?;
    if !settings.audiences.iter().any(|expected| audiences.contains(&expected.as_str())) {
        return Err(invalid("the token's audience is not in sasl.oauthbearer.expected.audience"));
    }
    Ok(())
}

/// Checks the token's time claims, and returns how long it stays valid. That is the time until
/// `exp`. A token that is already past `exp` is still accepted until `exp + clock_skew_s`, and
/// stays valid until then.
fn time_left_ms(settings: &TokenSettings, claims: &Value, now_ms: i64) -> Result<u64, Rejection> {
    let time_ms = |claim: &str| match &claims[claim] {
        Value::Null => Ok(None),
        value => value.as_f64().map(|s| Some((s * 1000.0) as i64)).ok_or_else(|| malformed(claim)),
    };
    time_ms("iat")?;
    let skew_ms = settings.clock_skew_s.cast_signed().saturating_mul(1000);
    if time_ms("nbf")?.is_some_and(|start| start > now_ms.saturating_add(skew_ms)) {
        return Err(invalid("the token is not valid yet; check the clocks"));
    }
    let left_ms = time_ms("exp")?.ok_or_else(|| malformed("exp"))?.saturating_sub(now_ms);
    let left_ms = if left_ms > 0 { left_ms } else { left_ms.saturating_add(skew_ms) };
    if left_ms <= 0 {
        return Err(Rejection::new("expired", "the token has expired; get a new one"));
    }
    Ok(left_ms.unsigned_abs())
}
