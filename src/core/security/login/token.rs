//! Where a client gets its OAUTHBEARER token.

use super::{Location, http};
use crate::tls::Secret;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use serde_json::Value;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A token's lifetime in seconds, if the identity provider states none.
const LIFETIME_S_DEFAULT: u64 = 60;
/// The cap on the lifetime that a provider states. A token is replaced after half its lifetime.
const LIFETIME_S_MAX: u64 = 86_400;

/// The characters that are percent-encoded in the client id and secret.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A source of tokens.
#[derive(Debug, Clone)]
pub enum TokenSource {
    /// A token that is given once and never changes.
    Fixed(Secret),
    /// A file that is read at each login, because another process renews it.
    File(PathBuf),
    /// An identity provider that issues tokens on request.
    Provider(Arc<ClientCredentials>),
}

/// OAuth 2's client credentials grant (RFC 6749, section 4.4).
#[derive(Debug)]
pub struct ClientCredentials {
    /// The provider's token endpoint.
    url: ureq::http::Uri,
    /// A file with the CA certificates by which the provider is verified.
    ca: Option<PathBuf>,
    /// The value of the `Authorization` header, which holds the client id and secret.
    authorization: Secret,
    scope: Option<String>,
    /// The last token, and when to replace it.
    cached: Mutex<Option<(Secret, Instant)>>,
}

impl ClientCredentials {
    pub fn new(
        url: ureq::http::Uri,
        ca: Option<PathBuf>,
        (id, secret): (&str, &str),
        scope: Option<String>,
    ) -> Self {
        let [id, secret] = [id, secret].map(|text| utf8_percent_encode(text, RESERVED));
        let pair = Secret::new(format!("{id}:{secret}"));
        let authorization = Secret::new(format!("Basic {}", STANDARD.encode(pair.expose())));
        Self { url, ca, authorization, scope, cached: Mutex::default() }
    }

    fn token(&self) -> Result<Secret, String> {
        // The lock is held during the request, so that connections share one token.
        let mut cached = self.cached.lock();
        if let Some((token, _)) = cached.as_ref().filter(|(_, until)| Instant::now() < *until) {
            return Ok(token.clone());
        }
        let mut form = vec![("grant_type", "client_credentials")];
        form.extend(self.scope.as_deref().map(|scope| ("scope", scope)));
        let body = http::post(&self.url, self.ca.as_deref(), &self.authorization, &form)?;
        let response: Value = serde_json::from_slice(&body).unwrap_or_default();
        let token = response["access_token"].as_str().ok_or("the response has no access_token")?;
        let lifetime_s = response["expires_in"].as_u64().unwrap_or(LIFETIME_S_DEFAULT);
        let until = Instant::now() + Duration::from_secs(lifetime_s.min(LIFETIME_S_MAX)) / 2;
        Ok(cached.insert((Secret::new(token), until)).0.clone())
    }
}

impl TokenSource {
    pub(super) async fn token(&self) -> Result<Secret, String> {
        let source = self.clone();
        let fetch = move || match source {
            Self::Fixed(token) => Ok(token),
            Self::File(path) => Secret::read(&path).map_err(|error| error.to_string()),
            Self::Provider(provider) => provider.token().map_err(|error| {
                format!("no token from {}: {error}", Location::Url(provider.url.clone()))
            }),
        };
        spawn::blocking("token", fetch).await.ok_or("the token request failed")?
    }
}
