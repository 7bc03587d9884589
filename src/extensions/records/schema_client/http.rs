//! Sends requests to a schema registry outside the cluster, over HTTP or HTTPS.

use super::transport::AttemptError;
use super::{Error, ExternalSettings};
use crate::limits::schema_client::{ATTEMPT_MS_MAX, READS_MAX, RESPONSE_BYTES_MAX};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use purlin_admin_api::registry::{Reply, Request};
use purlin_base::env::spawn;
use purlin_security::tls::{self, Secret};
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;
use ureq::http::Uri;
use ureq::tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig};

/// Milliseconds for one HTTP connection, with its TLS handshake.
const CONNECT_MS_MAX: u64 = 5_000;

const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";

/// The HTTP client of one external registry, which may have several nodes.
pub(super) struct Http {
    agent: ureq::Agent,
    /// The nodes' URLs, without logins and trailing slashes.
    urls: Vec<String>,
    /// The value of the `Authorization` header, if a login or a token is configured.
    authorization: Option<Secret>,
}

impl Http {
    pub(super) fn new(settings: &ExternalSettings) -> Result<Self, Error> {
        let mut urls = Vec::new();
        let mut user_info = settings.user_info.clone();
        for text in settings.urls.split(',').map(str::trim).filter(|text| !text.is_empty()) {
            let (url, login) = split_url(text).map_err(Error::Settings)?;
            user_info = login.or(user_info);
            urls.push(url);
        }
        if urls.is_empty() {
            return Err(Error::Settings("the schema registry's URL is empty".to_owned()));
        }
        let authorization = match (user_info, &settings.token) {
            (Some(pair), _) if !pair.expose().contains(':') => {
                let why = "write the schema registry's login as USER:PASSWORD";
                return Err(Error::Settings(why.to_owned()));
            }
            (Some(pair), _) => Some(format!("Basic {}", STANDARD.encode(pair.expose()))),
            (None, token) => token.as_ref().map(|token| format!("Bearer {}", token.expose())),
        };
        let has_tls = urls.iter().any(|url| url.starts_with("https:"));
        let config = ureq::Agent::config_builder()
            .tls_config(tls_config(settings, has_tls).map_err(Error::Settings)?)
            .timeout_connect(Some(Duration::from_millis(CONNECT_MS_MAX)))
            .timeout_global(Some(Duration::from_millis(ATTEMPT_MS_MAX)))
            .max_idle_connections_per_host(READS_MAX)
            // Redirects and proxies are off, so that the login goes only to the given hosts.
            .max_redirects(0)
            .proxy(None)
            .http_status_as_error(false);
        Ok(Self {
            agent: config.build().into(),
            urls,
            authorization: authorization.map(Secret::new),
        })
    }

    pub(super) fn nodes(&self) -> Vec<String> {
        self.urls.clone()
    }

    pub(super) async fn send(&self, url: &str, request: &Request) -> Result<Reply, AttemptError> {
        let mut head = ureq::http::Request::builder()
            .method(request.method.as_str())
            .uri(format!("{url}{}", request.path))
            .header("Accept", format!("{MEDIA_TYPE}, application/json"));
        if let Some(authorization) = &self.authorization {
            head = head.header("Authorization", authorization.expose());
        }
        let agent = self.agent.clone();
        let body = request.body.clone();
        let exchange = move || -> Result<Reply, ureq::Error> {
            let mut response = match body.is_empty() {
                true => agent.run(head.body(())?)?,
                false => agent.run(head.header("Content-Type", MEDIA_TYPE).body(body)?)?,
            };
            let body = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec()?;
            let body = String::from_utf8_lossy(&body).into_owned();
            Ok(Reply { status: response.status().as_u16(), body })
        };
        match spawn::blocking("schema registry", exchange).await {
            Some(result) => result.map_err(|error| failure(url, error)),
            None => Err(AttemptError::Interrupted("the request was cancelled".to_owned())),
        }
    }
}

/// Classifies the error of a request to `url`, so that the caller can decide whether to retry.
fn failure(url: &str, error: ureq::Error) -> AttemptError {
    let settings = |cause: String| AttemptError::Final(Error::Settings(format!("{url}: {cause}")));
    match error {
        ureq::Error::Timeout(ureq::Timeout::Global) => {
            AttemptError::Interrupted(format!("no response within {} s", ATTEMPT_MS_MAX / 1000))
        }
        ureq::Error::Timeout(_) | ureq::Error::HostNotFound | ureq::Error::ConnectionFailed => {
            AttemptError::Unreachable(error.to_string())
        }
        ureq::Error::Io(error) => match (tls::Failure::of(&error), error.kind()) {
            (Some(failure), _) => settings(format!("{failure} (see schema.registry.ssl.*)")),
            (
                None,
                ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe,
            ) => AttemptError::Dropped(format!("{error}; is it the registry's port and scheme?")),
            _ => AttemptError::Unreachable(error.to_string()),
        },
        ureq::Error::Protocol(_) => {
            settings("the response is not HTTP; check the port, and http:// or https://".to_owned())
        }
        other => settings(other.to_string()),
    }
}

/// The URL without its login, and that login. No error quotes the text, which may hold a password.
fn split_url(text: &str) -> Result<(String, Option<Secret>), String> {
    let expected = || {
        "write the schema registry's URL as http://HOST:PORT or https://HOST:PORT, and \
         percent-encode special characters in a password"
            .to_owned()
    };
    let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
    let (login, rest) = match rest.rsplit_once('@') {
        Some((login, rest)) => (Some(percent_decode_str(login).decode_utf8_lossy()), rest),
        None => (None, rest),
    };
    let url = format!("{}://{}", scheme.to_ascii_lowercase(), rest.trim_end_matches('/'));
    let parsed: Uri = url.parse().map_err(|_| expected())?;
    let has_bad_port = parsed.port_u16().is_none()
        && parsed.authority().is_some_and(|all| Some(all.as_str()) != parsed.host());
    if !matches!(parsed.scheme_str(), Some("http" | "https"))
        || parsed.host().is_none_or(str::is_empty)
        || has_bad_port
        || url.contains(['?', '#'])
    {
        return Err(expected());
    }
    Ok((url, login.map(Secret::new)))
}

fn tls_config(settings: &ExternalSettings, has_tls: bool) -> Result<TlsConfig, String> {
    let read = |path: &Path| tls::read_file(path).map_err(|error| error.to_string());
    let certificates = |path: &Path| {
        tls::certificates(&read(path)?, &path.display().to_string()).map_err(|e| e.to_string())
    };
    let owned = |all: Vec<rustls::pki_types::CertificateDer<'static>>| -> Vec<_> {
        all.iter().map(|der| Certificate::from_der(der).to_owned()).collect()
    };
    let roots = match &settings.ca {
        Some(path) => certificates(path)?,
        None if has_tls => rustls_native_certs::load_native_certs().certs,
        None => Vec::new(),
    };
    let identity = match (&settings.certificate, &settings.key) {
        (Some(chain), key) => {
            let path = key.as_ref().unwrap_or(chain);
            let key = PrivateKey::from_pem(&read(path)?)
                .map_err(|_| format!("{} holds no unencrypted PEM key", path.display()))?;
            Some(ClientCert::new_with_certs(&owned(certificates(chain)?), key))
        }
        (None, Some(_)) => {
            return Err("a private key needs schema.registry.ssl.certificate.location".to_owned());
        }
        (None, None) => None,
    };
    Ok(TlsConfig::builder()
        .root_certs(RootCerts::new_with_certs(&owned(roots)))
        .client_cert(identity)
        .unversioned_rustls_crypto_provider(tls::provider())
        .build())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read_as_people_write_them_and_lose_their_login() {
        let read = |text| {
            let (url, login) = split_url(text).expect(text);
            (url, login.map(|login| login.expose().to_owned()))
        };
        assert_eq!(read("registry:8081"), ("http://registry:8081".into(), None));
        assert_eq!(read("HTTPS://[::1]:1/api/"), ("https://[::1]:1/api".into(), None));
        assert_eq!(read("https://u:p%2C/@x@h"), ("https://h".into(), Some("u:p,/@x".into())));
        for bad in ["ftp://h", "http://", "http://h:x", "http://u:secret@h?a", "http://a b"] {
            assert!(!split_url(bad).expect_err(bad).contains("secret"));
        }
    }
}
