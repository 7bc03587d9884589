//! An HTTP client that acts like a round-robin load balancer: it sends each request to the next
//! node. If the run has a real proxy, every second request goes through that.

use purlin_base::env::rng::Seeded;
use purlin_base::env::sync::Mutex;
use purlin_client_core::Security;
use reqwest::{Certificate, Method, RequestBuilder, Response, StatusCode};
use serde_json::Value;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The timeout for connecting to a node or the proxy.
const CONNECT_MAX: Duration = Duration::from_secs(2);

/// The timeout for a whole response. It also applies to streamed responses, which it cuts off at an
/// arbitrary byte.
const RESPONSE_MAX: Duration = Duration::from_secs(5);

/// A client that abandons a request does so within this many milliseconds.
const ABANDON_MS_MAX: u64 = 60;

#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum Failure {
    /// A temporary failure, such as status 429 or 503. The request may have taken effect.
    #[error("{0}")]
    Retriable(String),
    /// No whole response arrived. The request may have taken effect, or may do so later.
    #[error("{0}")]
    NoResponse(String),
    /// The client hung up on purpose. The request may still take effect.
    #[error("the client abandoned the request")]
    Abandoned,
    /// An unexpected status or a malformed response, with its body.
    #[error("status {0}: {1}")]
    Refused(u16, String),
}

impl From<reqwest::Error> for Failure {
    fn from(error: reqwest::Error) -> Self {
        Self::NoResponse(error.to_string())
    }
}

impl From<purlin_client_core::Error> for Failure {
    fn from(error: purlin_client_core::Error) -> Self {
        Self::Retriable(error.to_string())
    }
}

#[derive(Debug)]
pub(crate) struct Client {
    /// The base URLs that take requests in turn. With a proxy, every second one is the proxy's.
    urls: Vec<String>,
    proxy: Option<String>,
    /// Counts requests, to pick the index into `urls` that each one tries first.
    turn: AtomicUsize,
    /// The user name and password for HTTP basic authentication.
    login: Option<(String, String)>,
    connections: Mutex<reqwest::Client>,
}

impl Client {
    pub(crate) fn new(mut urls: Vec<String>, proxy: Option<String>, security: &Security) -> Self {
        let login = property(security, "sasl.username").zip(property(security, "sasl.password"));
        if let Some(proxy) = &proxy {
            urls = urls.into_iter().flat_map(|node| [proxy.clone(), node]).collect();
        }
        let connections = Mutex::new(pool(security));
        Self { urls, proxy, turn: AtomicUsize::new(0), login, connections }
    }

    /// Replaces the connection pool with one that trusts the CAs in `security`, after a CA
    /// rotation.
    pub(crate) fn trust(&self, security: &Security) {
        *self.connections.lock() = pool(security);
    }

    /// Sends a request to `/v1/PATH` at the next node that accepts a connection.
    pub(crate) async fn open(
        &self,
        method: Method,
        path: &str,
        customize: &(dyn Fn(RequestBuilder) -> RequestBuilder + Sync),
    ) -> Result<Response, Failure> {
        self.send(method, &format!("v1/{path}"), customize).await
    }

    /// As [`Self::open`], for `/PATH`.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        customize: &(dyn Fn(RequestBuilder) -> RequestBuilder + Sync),
    ) -> Result<Response, Failure> {
        let first = self.turn.fetch_add(1, Ordering::Relaxed);
        for turn in first..first + self.urls.len() {
            let base = &self.urls[turn % self.urls.len()];
            let url = format!("{base}/{path}");
            let mut request = self.connections.lock().request(method.clone(), url);
            if let Some((user, password)) = &self.login {
                request = request.basic_auth(user, Some(password));
            }
            let response = match customize(request).send().await {
                Err(error) if error.is_connect() => continue,
                result => result?,
            };
            return match response.status() {
                StatusCode::OK | StatusCode::NO_CONTENT => Ok(response),
                status @ (StatusCode::BAD_GATEWAY | StatusCode::GATEWAY_TIMEOUT)
                    if self.proxy.as_ref() == Some(base) =>
                {
                    Err(Failure::NoResponse(format!("the proxy responded with {status}")))
                }
                StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
                    Err(Failure::Retriable(response.text().await?))
                }
                status => Err(Failure::Refused(status.as_u16(), response.text().await?)),
            };
        }
        Err(Failure::Retriable("no node accepts a connection".to_owned()))
    }

    /// As [`Self::open`], for a response in JSON.
    pub(crate) async fn call(
        &self,
        method: Method,
        path: &str,
        customize: &(dyn Fn(RequestBuilder) -> RequestBuilder + Sync),
    ) -> Result<Value, Failure> {
        self.parse_body(&self.open(method, path, customize).await?.text().await?)
    }

    /// Parses a JSON body. If the run has a proxy, a truncated body counts as no response. nginx
    /// speaks HTTP/1.0 to the nodes, in which closing the connection ends a body without a length.
    /// If a node dies while it responds, nginx therefore passes the partial body on as complete.
    pub(super) fn parse_body(&self, text: &str) -> Result<Value, Failure> {
        serde_json::from_str(text).map_err(|error| match error.is_eof() && self.proxy.is_some() {
            true => Failure::NoResponse("the response was truncated".to_owned()),
            false => Failure::Refused(200, text.to_owned()),
        })
    }
}

/// Hangs up on a few requests, after a random delay.
pub(super) async fn abandon_some<T>(
    rng: &mut Seeded,
    request: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    if !rng.chance(8) {
        return request.await;
    }
    let timeout = Duration::from_millis(rng.below(ABANDON_MS_MAX) >> rng.below(5));
    tokio::time::timeout(timeout, request).await.unwrap_or(Err(Failure::Abandoned))
}

pub(super) fn parse(text: &str) -> Result<Value, Failure> {
    serde_json::from_str(text).map_err(|_| Failure::Refused(200, text.to_owned()))
}

fn property(security: &Security, key: &str) -> Option<String> {
    security.properties().find(|(name, _)| *name == key).map(|(_, value)| value.to_owned())
}

/// Builds an HTTP client, with its own connections, that trusts only the CAs in `security`.
fn pool(security: &Security) -> reqwest::Client {
    let pem = property(security, "ssl.ca.location").and_then(|path| std::fs::read(path).ok());
    let roots = pem.and_then(|pem| Certificate::from_pem_bundle(&pem).ok()).unwrap_or_default();
    let builder = reqwest::Client::builder().no_proxy().tls_certs_only(roots);
    let built = builder.connect_timeout(CONNECT_MAX).timeout(RESPONSE_MAX).build();
    built.expect("invariant: the Kafka client has accepted these certificates")
}
