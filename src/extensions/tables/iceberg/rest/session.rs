//! Sends requests to an Iceberg REST catalog, and logs in for them. Secrets are removed from every
//! error that is returned.

use super::settings::{DELEGATION_HEADER, Login, RestSettings};
use crate::commit::WriterInstance;
use crate::store::FILE_BYTES_MAX;
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::HttpRequest;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::env::sync::Mutex;
use purlin_pipelines::{Error, Reply, Secret, http_client};
use reqwest::header::{CONTENT_TYPE, DATE, HeaderMap};
use reqwest::{Client, Method, RequestBuilder, StatusCode};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use url::{Url, form_urlencoded};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The longest time for which a token is used, also if its server gives no lifetime.
const TOKEN_SECONDS_MAX: u64 = 86_400;

/// The most characters of a server's error message that are shown.
const MESSAGE_CHARS_MAX: usize = 400;

/// Shorter header values are not redacted, because hiding them would garble the server's message.
const SECRET_BYTES_MIN: usize = 8;

/// Phrases that mark a 400 from AWS as a temporary failure.
const TRANSIENT_ERROR_PHRASES: [&str; 4] =
    ["throttl", "rate exceeded", "expiredtoken", "requestexpired"];

/// A client of one catalog, with the state of its login.
pub(super) struct Session {
    /// The running writer, which is told how far its clock is from the catalog's.
    instance: WriterInstance,
    /// Whether to ask the catalog for storage credentials. If the setting `vended_credentials` is
    /// absent, this is `None` until a response shows whether the catalog issues them.
    requests_credentials: Mutex<Option<bool>>,
    settings: Arc<RestSettings>,
    client: Client,
    /// Is set if the login is AWS SigV4.
    signer: Option<Signer>,
    /// The current token, and the time at which to renew it.
    token: Mutex<Option<(Secret, Instant)>>,
}

/// Signs requests with AWS SigV4.
struct Signer {
    credentials: AwsCredentialProvider,
    service: String,
    region: String,
}

pub(super) struct Response {
    pub(super) status: StatusCode,
    pub(super) body: String,
    /// The server's time.
    date_ms: Option<i64>,
}

impl Response {
    pub(super) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }

    /// Whether the catalog calls the request itself invalid, so that repeating it is of no use.
    /// Unlike `had_no_effect`, this excludes failed logins and throttling.
    pub(super) fn is_invalid_request(&self) -> bool {
        matches!(self.status.as_u16(), 400 | 406 | 413 | 422) && {
            let body = self.body.to_lowercase();
            !TRANSIENT_ERROR_PHRASES.iter().any(|cause| body.contains(cause))
        }
    }

    /// Whether the request certainly had no effect, because it was malformed, unauthorised or
    /// throttled.
    pub(super) fn had_no_effect(&self) -> bool {
        matches!(self.status.as_u16(), 400 | 401 | 403 | 419 | 429)
    }

    /// Fails unless the status is a success. `action` is as in "load table shop.orders".
    pub(super) fn require_success(self, action: &str) -> Result<Self, Error> {
        if self.status.is_success() {
            return Ok(self);
        }
        let json = self.json();
        let texts = [
            &json["error"]["message"],
            &json["error_description"],
            &json["error"],
            &json["message"],
        ];
        let message = texts
            .into_iter()
            .find_map(Value::as_str)
            .map(|text| format!(": {text}"))
            .unwrap_or_default();
        let message: String =
            message.replace(char::is_control, " ").chars().take(MESSAGE_CHARS_MAX).collect();
        let advice = match self.status.as_u16() {
            401 | 419 => "; check `token`, `credential` or `sigv4`",
            403 => "; grant that to the pipeline's login",
            300..=399 | 404 => "; check `catalog`, `warehouse` and `prefix`",
            _ => "",
        };
        Err(Error::Outage(format!(
            "the catalog refused to {action}: HTTP {}{message}{advice}",
            self.status
        )))
    }
}

impl Session {
    pub(super) fn new(
        settings: &Arc<RestSettings>,
        instance_credentials: bool,
        instance: &WriterInstance,
    ) -> Result<Self, Error> {
        let mut signer = None;
        if let Login::Sigv4 { service, region } = &settings.login {
            let unusable = |cause: String| Error::Fatal(format!("cannot use `sigv4`: {cause}"));
            let (credentials, default) =
                purlin_bucket::aws_credentials(instance_credentials).map_err(unusable)?;
            let region =
                region.clone().or(default).ok_or_else(|| unusable("set AWS_REGION".into()))?;
            signer = Some(Signer { credentials, service: service.clone(), region });
        }
        let client = http_client::build(settings.ca_file.as_deref(), REQUEST_TIMEOUT)?;
        Ok(Self {
            instance: instance.clone(),
            requests_credentials: Mutex::new(settings.requests_credentials),
            settings: Arc::clone(settings),
            client,
            signer,
            token: Mutex::new(None),
        })
    }

    /// Sends a POST with `body`, or a GET if there is none.
    pub(super) fn send<'a>(&'a self, url: &'a str, body: Option<&'a Value>) -> Reply<'a, Response> {
        self.send_logged_in(url, body, false)
    }

    /// Sends a request that returns a table, and may ask for credentials to its files.
    ///
    /// A catalog that cannot issue credentials refuses the request, in words that differ between
    /// versions. So while it is unknown whether the catalog issues them, any refused request is
    /// repeated without asking for them.
    pub(super) async fn send_for_table(
        &self,
        url: &str,
        body: Option<&Value>,
    ) -> Result<Response, Error> {
        let requests_credentials = *self.requests_credentials.lock();
        let response = self.send_logged_in(url, body, requests_credentials != Some(false)).await?;
        if requests_credentials.is_none() && response.status.is_success() {
            *self.requests_credentials.lock() = Some(true);
        }
        if requests_credentials.is_some() || !response.is_invalid_request() {
            return Ok(response);
        }
        let plain = self.send(url, body).await?;
        if plain.status.is_success()
            && let Err(error) = response.require_success("hand out credentials")
        {
            *self.requests_credentials.lock() = Some(false);
            purlin_base::warn!(
                "{error}; using those of the environment; to skip that request, set `vended_credentials = false`"
            );
        }
        Ok(plain)
    }

    /// Sends a request with the login, and repeats it once if a new token may help.
    /// `wants_credentials` asks for storage credentials.
    fn send_logged_in<'a>(
        &'a self,
        url: &'a str,
        body: Option<&'a Value>,
        wants_credentials: bool,
    ) -> Reply<'a, Response> {
        Box::pin(async move {
            let token = self.get_or_fetch_token().await?;
            let response = self.send_once(url, body, token.as_ref(), wants_credentials).await?;
            if !matches!(response.status.as_u16(), 401 | 403 | 419) {
                return Ok(response);
            }
            let was_issued = self.token.lock().take().is_some();
            let next = self.get_or_fetch_token().await?;
            if was_issued || next.as_ref().map(Secret::expose) != token.as_ref().map(Secret::expose)
            {
                return self.send_once(url, body, next.as_ref(), wants_credentials).await;
            }
            Ok(response)
        })
    }

    /// Uses a token that the catalog has issued for the table in later requests, until it is
    /// refused or too old. A session that signs with SigV4 ignores it.
    pub(super) fn use_token(&self, token: &str) {
        if self.signer.is_none() {
            *self.token.lock() =
                Some((Secret::new(token), Instant::now() + Duration::from_secs(TOKEN_SECONDS_MAX)));
        }
    }

    async fn send_once(
        &self,
        url: &str,
        body: Option<&Value>,
        token: Option<&Secret>,
        wants_credentials: bool,
    ) -> Result<Response, Error> {
        let method = if body.is_some() { Method::POST } else { Method::GET };
        let body = body.map(Value::to_string).unwrap_or_default();
        let mut headers = self.settings.headers.current();
        let mut secrets = secrets_in(&headers);
        if let Some(signer) = &self.signer {
            let signed = signer.sign(method.clone(), url, headers, body.clone()).await;
            headers = signed.map_err(|cause| {
                Error::Outage(format!("cannot sign a request to the catalog: {cause}"))
            })?;
            let session =
                headers.get("x-amz-security-token").and_then(|header| header.to_str().ok());
            secrets.extend(session.map(Secret::new));
        }
        let mut request = self.client.request(method, url).headers(headers);
        request = request.header(CONTENT_TYPE, "application/json");
        if wants_credentials {
            request = request.header(DELEGATION_HEADER, "vended-credentials");
        }
        if let Some(token) = token {
            request = request.bearer_auth(token.expose());
            secrets.push(token.clone());
        }
        // The local time is read before the request is sent. If it were read afterwards, a slow
        // response would make the local clock seem ahead of the catalog's.
        let sent_ms = SystemClock.now().0;
        let response = send_and_redact(request.body(body), &secrets).await.map_err(|cause| {
            Error::Outage(format!("cannot reach the catalog {}: {cause}", self.settings.url))
        })?;
        if let Some(date_ms) = response.date_ms.filter(|_| response.status.is_success()) {
            self.instance.record_clock_skew(sent_ms - date_ms, "catalog");
        }
        Ok(response)
    }

    /// The bearer token for the next request, if the login uses one. Fetches a new token if
    /// necessary.
    async fn get_or_fetch_token(&self) -> Result<Option<Secret>, Error> {
        if let Some((token, _)) =
            self.token.lock().as_ref().filter(|(_, due)| Instant::now() < *due)
        {
            return Ok(Some(token.clone()));
        }
        match &self.settings.login {
            Login::None | Login::Sigv4 { .. } => Ok(None),
            Login::Token(token) => Ok(Some(Secret::new(token.current().expose().trim()))),
            Login::Client { credential, token_url, scope } => {
                self.log_in(credential.current().expose(), token_url, scope).await.map(Some)
            }
        }
    }

    /// Gets a token with OAuth's client credentials grant, and keeps it for half its lifetime.
    async fn log_in(&self, credential: &str, url: &str, scope: &str) -> Result<Secret, Error> {
        let (id, secret) = credential.split_once(':').unwrap_or(("", credential));
        let fields = [
            ("grant_type", "client_credentials"),
            ("client_id", id),
            ("client_secret", secret),
            ("scope", scope),
        ];
        let fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        // The configured headers are sent only if the token's URL has the catalog's origin. Apache
        // Polaris needs its realm header here too, but another server must not see them.
        let origin = |url: &str| Url::parse(url).ok().map(|url| url.origin());
        let is_catalog = origin(url) == origin(&self.settings.url);
        let headers = if is_catalog { self.settings.headers.current() } else { HeaderMap::new() };
        let mut secrets = secrets_in(&headers);
        secrets.push(Secret::new(secret));
        let request = self
            .client
            .post(url)
            .headers(headers)
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let failed = |cause: String| {
            Error::Outage(format!("cannot get a token for the catalog: {cause}; check `token_url`"))
        };
        let response = send_and_redact(request.body(form), &secrets).await.map_err(failed)?;
        if response.status == StatusCode::NOT_FOUND {
            return Err(failed(format!("HTTP {}", response.status)));
        }
        let json = response.require_success("issue a token")?.json();
        let token = Secret::new(
            json["access_token"].as_str().ok_or_else(|| failed("the response has none".into()))?,
        );
        let lifetime = Duration::from_secs(
            json["expires_in"].as_u64().unwrap_or(u64::MAX).min(TOKEN_SECONDS_MAX),
        );
        *self.token.lock() = Some((token.clone(), Instant::now() + lifetime / 2));
        Ok(token)
    }
}

fn secrets_in(headers: &HeaderMap) -> Vec<Secret> {
    let values = headers.values().filter_map(|value| value.to_str().ok());
    values.filter(|value| value.len() >= SECRET_BYTES_MIN).map(Secret::new).collect()
}

/// Sends a request. `secrets` are redacted from an error response, because servers quote the
/// requests that they reject.
async fn send_and_redact(request: RequestBuilder, secrets: &[Secret]) -> Result<Response, String> {
    let response = request.send().await.map_err(http_client::cause)?;
    let status = response.status();
    let date = response.headers().get(DATE).and_then(|date| date.to_str().ok());
    let date =
        date.and_then(|date| jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(date).ok());
    let body =
        http_client::body(response, FILE_BYTES_MAX as usize).await.map_err(http_client::cause)?;
    let mut body = String::from_utf8(body).unwrap_or_default();
    if !status.is_success() {
        for secret in secrets.iter().map(Secret::expose).filter(|secret| !secret.is_empty()) {
            body = redacted_body(&body, secret);
        }
    }
    Ok(Response { status, body, date_ms: date.map(jiff::Timestamp::as_millisecond) })
}

/// Returns `body` as JSON without `secret`. A body that is not JSON could quote the secret in any
/// encoding, so only a phrase that marks the error as transient is kept of it.
fn redacted_body(body: &str, secret: &str) -> String {
    let json = serde_json::from_str(body).unwrap_or_else(|_| {
        let text = body.to_lowercase();
        Value::from(TRANSIENT_ERROR_PHRASES.into_iter().find(|phrase| text.contains(phrase)))
    });
    redacted(json, secret).to_string()
}

fn redacted(json: Value, secret: &str) -> Value {
    match json {
        Value::String(text) => text.replace(secret, "[redacted]").into(),
        Value::Object(members) => {
            members.into_iter().map(|(key, member)| (key, redacted(member, secret))).collect()
        }
        Value::Array(items) => items.into_iter().map(|item| redacted(item, secret)).collect(),
        other => other,
    }
}

impl Signer {
    /// Returns `headers` with those of the signature.
    async fn sign(
        &self,
        method: Method,
        url: &str,
        headers: HeaderMap,
        body: String,
    ) -> Result<HeaderMap, String> {
        let credential =
            self.credentials.get_credential().await.map_err(|error| error.to_string())?;
        let mut request = HttpRequest::new(body.into());
        *request.method_mut() = method;
        *request.headers_mut() = headers;
        *request.uri_mut() = Url::parse(url)
            .ok()
            .and_then(|url| url.as_str().parse().ok())
            .ok_or("its URL is invalid")?;
        let authorizer = AwsAuthorizer::new(&credential, &self.service, &self.region);
        authorizer.try_authorize(&mut request, None).map_err(|error| error.to_string())?;
        Ok(std::mem::take(request.headers_mut()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redaction_drops_the_secret_and_keeps_whether_an_error_is_transient() {
        for (body, is_invalid) in [
            ("<Error><Code>ExpiredToken</Code><Token>s3cret</Token></Error>", false),
            ("Request throttled: s3cret", false),
            ("Bad request: s3cret", true),
            (r#"{"error":{"message":"Rate exceeded","stack":["at s3cret"]}}"#, false),
            (r#"{"error":{"message":"no such field","stack":["at s3cret"]}}"#, true),
        ] {
            let body = redacted_body(body, "s3cret");
            assert!(!body.contains("s3cret"), "{body}");
            let response = Response { status: StatusCode::BAD_REQUEST, body, date_ms: None };
            assert_eq!(response.is_invalid_request(), is_invalid, "{}", response.body);
        }
    }
}
