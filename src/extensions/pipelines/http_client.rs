//! The HTTP client with which pipeline sinks call webhooks and Iceberg catalogs.

use super::error::Error;
use super::settings::{LiveSecret, Settings};
use purlin_security::tls::{self, Anchor, TrustStore};
pub use reqwest::Client;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use reqwest::{Response, redirect};
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// An idle connection is closed before the five seconds after which many servers close it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

/// The extra request headers from a sink's setting `headers`. Each value is a secret, which may
/// come from a file that changes.
pub struct Headers(Vec<(HeaderName, LiveSecret)>);

impl Headers {
    /// `reserved` has the names that the sink sets itself, in lower case.
    pub fn parse(settings: &mut Settings<'_>, reserved: &[&str]) -> Result<Self, Error> {
        let mut headers: Vec<(HeaderName, LiveSecret)> = Vec::new();
        for (name, value) in settings.secrets("headers")? {
            let cause = match HeaderName::try_from(name) {
                Err(_) => "has a name that no HTTP header can have".to_owned(),
                Ok(name) if header_value(&value).is_none() => {
                    format!("has a control character in {name}")
                }
                Ok(name) if reserved.contains(&name.as_str()) => {
                    format!("must leave {name} to the sink")
                }
                Ok(name) if headers.iter().any(|(other, _)| *other == name) => {
                    format!("has {name} twice")
                }
                Ok(name) => {
                    headers.push((name, value));
                    continue;
                }
            };
            return Err(settings.invalid("headers", cause));
        }
        Ok(Self(headers))
    }

    /// Returns the headers, with the values that their secret files have now.
    pub fn current(&self) -> HeaderMap {
        self.0
            .iter()
            .filter_map(|(name, value)| Some((name.clone(), header_value(value)?)))
            .collect()
    }
}

fn header_value(secret: &LiveSecret) -> Option<HeaderValue> {
    HeaderValue::from_str(secret.current().expose().trim()).ok()
}

/// A client that trusts the certificates in `ca_file`, or else the system's. `timeout` covers a
/// request with its response's body. The client follows no redirect, because that could send secret
/// headers to another server.
pub fn build(ca_file: Option<&Path>, timeout: Duration) -> Result<Client, Error> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::Fatal(format!("cannot set up TLS: {error}")))?
        .dangerous()
        .with_custom_certificate_verifier(tls::verifier(Anchor::Trusted(roots(ca_file)?), true))
        .with_no_client_auth();
    Client::builder()
        .tls_backend_preconfigured(config)
        .redirect(redirect::Policy::none())
        .user_agent(concat!("purlin/", env!("CARGO_PKG_VERSION")))
        .connect_timeout(CONNECT_TIMEOUT)
        .pool_idle_timeout(IDLE_TIMEOUT)
        .timeout(timeout)
        .build()
        .map_err(|error| Error::Fatal(format!("cannot set up HTTP: {}", cause(error))))
}

/// Loads the trusted certificates. The system's store may be empty, since plain HTTP needs none.
fn roots(ca_file: Option<&Path>) -> Result<TrustStore, Error> {
    let Some(path) = ca_file else {
        return Ok(TrustStore::new(rustls_native_certs::load_native_certs().certs));
    };
    let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
    let cause = match read.map(TrustStore::new) {
        Ok(roots) if !roots.is_empty() => return Ok(roots),
        Ok(_) => "it has no certificate in PEM format".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(Error::Fatal(format!("cannot read ca_file {}: {cause}", path.display())))
}

/// Why a request failed, without its URL, which may hold a secret.
pub fn cause(error: reqwest::Error) -> String {
    if error.is_timeout() {
        return "the request timed out".to_owned();
    }
    let error = error.without_url();
    let mut root: &dyn std::error::Error = &error;
    while let Some(source) = root.source() {
        root = source;
    }
    match root.to_string() {
        text if text.contains("UnknownIssuer") => {
            format!("{text}; set ca_file to the PEM file of the server's CA")
        }
        text => text,
    }
}

/// The first `bytes_max` bytes of a response's body.
pub async fn body(mut response: Response, bytes_max: usize) -> Result<Vec<u8>, reqwest::Error> {
    let mut body = Vec::new();
    while body.len() < bytes_max
        && let Some(chunk) = response.chunk().await?
    {
        body.extend_from_slice(&chunk[..chunk.len().min(bytes_max - body.len())]);
    }
    Ok(body)
}
