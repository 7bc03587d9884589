//! Requests to a REST catalog, with their login. No error holds a secret.

use super::settings::{Login, RestSettings};
use crate::store::FILE_BYTES_MAX;
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::HttpRequest;
use purlin_base::env::sync::Mutex;
use purlin_connect::connect::{Error, Reply, Secret, http_client};
use reqwest::header::{CONTENT_TYPE, HeaderMap};
use reqwest::{Client, Method, RequestBuilder, StatusCode};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use url::{Url, form_urlencoded};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Of a token whose server names none, or a longer one.
const TOKEN_SECONDS_MAX: u64 = 86_400;

/// Characters of a server's message that are shown.
const MESSAGE_CHARS_MAX: usize = 400;

pub(super) struct Session {
    settings: Arc<RestSettings>,
    client: Client,
    signer: Option<Signer>,
    /// With the time to renew it.
    token: Mutex<Option<(Secret, Instant)>>,
}

struct Signer {
    credentials: AwsCredentialProvider,
    service: String,
    region: String,
}

pub(super) struct Response {
    pub(super) status: StatusCode,
    pub(super) body: String,
}

impl Response {
    pub(super) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }

    /// Fails unless the status is a success. `action` is as in "load table shop.orders".
    pub(super) fn accepted(self, action: &str) -> Result<Self, Error> {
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
    ) -> Result<Self, Error> {
        let mut signer = None;
        if let Login::Sigv4 { service, region } = &settings.login {
            let unusable = |cause: String| Error::Fatal(format!("cannot use `sigv4`: {cause}"));
            let (credentials, default) =
                purlin_storage::bucket::aws_credentials(instance_credentials).map_err(unusable)?;
            let region =
                region.clone().or(default).ok_or_else(|| unusable("set AWS_REGION".into()))?;
            signer = Some(Signer { credentials, service: service.clone(), region });
        }
        let client = http_client::build(settings.ca_file.as_deref(), REQUEST_TIMEOUT)?;
        Ok(Self { settings: Arc::clone(settings), client, signer, token: Mutex::new(None) })
    }

    /// A POST of `body`, or else a GET. It is repeated once if a new token may help.
    pub(super) fn send<'a>(&'a self, url: &'a str, body: Option<&'a Value>) -> Reply<'a, Response> {
        Box::pin(async move {
            let response = self.send_once(url, body).await?;
            if matches!(response.status.as_u16(), 401 | 403 | 419)
                && self.token.lock().take().is_some()
            {
                return self.send_once(url, body).await;
            }
            Ok(response)
        })
    }

    /// Takes a token that the catalog has issued for the table, until it is refused.
    pub(super) fn use_token(&self, token: &str) {
        if self.signer.is_none() {
            *self.token.lock() =
                Some((Secret::new(token), Instant::now() + Duration::from_secs(TOKEN_SECONDS_MAX)));
        }
    }

    async fn send_once(&self, url: &str, body: Option<&Value>) -> Result<Response, Error> {
        let method = if body.is_some() { Method::POST } else { Method::GET };
        let body = body.map(Value::to_string).unwrap_or_default();
        let mut request = self.client.request(method.clone(), url);
        request = request
            .header(CONTENT_TYPE, "application/json")
            .header("X-Iceberg-Access-Delegation", "vended-credentials");
        let mut secret = self.token().await?;
        if let Some(token) = &secret {
            request = request.bearer_auth(token.expose());
        }
        if let Some(signer) = &self.signer {
            let signed = signer.sign(method, url, body.clone()).await;
            let headers = signed.map_err(|cause| {
                Error::Outage(format!("cannot sign a request to the catalog: {cause}"))
            })?;
            secret = headers
                .get("x-amz-security-token")
                .and_then(|it| it.to_str().ok())
                .map(Secret::new);
            request = request.headers(headers);
        }
        let response = exchange(request.body(body), secret.as_ref().map(Secret::expose)).await;
        response.map_err(|cause| {
            Error::Outage(format!("cannot reach the catalog {}: {cause}", self.settings.url))
        })
    }

    async fn token(&self) -> Result<Option<Secret>, Error> {
        if let Some((token, _)) =
            self.token.lock().as_ref().filter(|(_, due)| Instant::now() < *due)
        {
            return Ok(Some(token.clone()));
        }
        match &self.settings.login {
            Login::None | Login::Sigv4 { .. } => Ok(None),
            Login::Token(token) => Ok(Some(token.clone())),
            Login::Client { credential, token_url, scope } => {
                self.log_in(credential.expose(), token_url, scope).await.map(Some)
            }
        }
    }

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
        let request =
            self.client.post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let failed = |cause: String| {
            Error::Outage(format!("cannot get a token for the catalog: {cause}; check `token_url`"))
        };
        let response = exchange(request.body(form), Some(secret)).await.map_err(failed)?;
        if response.status == StatusCode::NOT_FOUND {
            return Err(failed(format!("HTTP {}", response.status)));
        }
        let json = response.accepted("issue a token")?.json();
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

/// Servers quote the requests that they refuse, so `secret` is removed from a refusal.
async fn exchange(request: RequestBuilder, secret: Option<&str>) -> Result<Response, String> {
    let response = request.send().await.map_err(http_client::cause)?;
    let status = response.status();
    let body =
        http_client::body(response, FILE_BYTES_MAX as usize).await.map_err(http_client::cause)?;
    let mut body = String::from_utf8(body).unwrap_or_default();
    if let Some(secret) = secret.filter(|it| !it.is_empty() && !status.is_success()) {
        let json: Value = serde_json::from_str(&body).unwrap_or_default();
        body = redacted(json, secret).to_string();
    }
    Ok(Response { status, body })
}

fn redacted(json: Value, secret: &str) -> Value {
    match json {
        Value::String(text) => text.replace(secret, "[redacted]").into(),
        Value::Object(members) => {
            members.into_iter().map(|(key, it)| (key, redacted(it, secret))).collect()
        }
        other => other,
    }
}

impl Signer {
    async fn sign(&self, method: Method, url: &str, body: String) -> Result<HeaderMap, String> {
        let credential = self.credentials.get_credential().await.map_err(|it| it.to_string())?;
        let mut request = HttpRequest::new(body.into());
        *request.method_mut() = method;
        *request.uri_mut() = Url::parse(url)
            .ok()
            .and_then(|url| url.as_str().parse().ok())
            .ok_or("its URL is invalid")?;
        let authorizer = AwsAuthorizer::new(&credential, &self.service, &self.region);
        authorizer.try_authorize(&mut request, None).map_err(|it| it.to_string())?;
        Ok(std::mem::take(request.headers_mut()))
    }
}
