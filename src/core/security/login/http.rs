//! HTTP requests to an OAuth identity provider, for its signing keys or for a token. All of them
//! block the calling thread.

use crate::limits::login::{OAUTH_REQUEST_MS_MAX, SECURITY_FILE_BYTES_MAX};
use crate::tls::{self, Secret};
use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use ureq::http::{Response, Uri};
use ureq::tls::{Certificate, RootCerts, TlsConfig};
use zeroize::Zeroizing;

/// Where keys or tokens come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    File(PathBuf),
    Url(Uri),
}

impl Location {
    /// Reads a `file:`, `https:` or `http:` URL.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        if let Some(path) = text.strip_prefix("file://").or_else(|| text.strip_prefix("file:")) {
            return Ok(Self::File(path.into()));
        }
        let url = text.parse::<Uri>().ok();
        let url = url.filter(|url| matches!(url.scheme_str(), Some("http" | "https")));
        match url {
            Some(url) if url.authority().is_some_and(|part| part.as_str().contains('@')) => {
                Err("the URL must not contain a user name or password")
            }
            Some(url) => Ok(Self::Url(url)),
            None => Err("write a URL that begins with https://, http:// or file:"),
        }
    }

    /// Whether others on the network could read or replace the response.
    pub fn is_exposed(&self) -> bool {
        let Self::Url(url) = self else { return false };
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        url.scheme_str() == Some("http") && !is_local
    }

    /// Fetches the document. `ca` replaces the system's trusted CAs.
    pub(super) fn get(&self, ca: Option<&Path>) -> Result<Zeroizing<Vec<u8>>, String> {
        match self {
            Self::File(path) => tls::read_file(path).map_err(|error| error.to_string()),
            Self::Url(url) => body(agent(url, ca)?.get(url).call()),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "file:{}", path.display()),
            Self::Url(url) => url.fmt(f),
        }
    }
}

/// Posts a form, and returns the response's body.
pub(super) fn post(
    url: &Uri,
    ca: Option<&Path>,
    authorization: &Secret,
    form: &[(&str, &str)],
) -> Result<Zeroizing<Vec<u8>>, String> {
    let request = agent(url, ca)?.post(url).header("Authorization", authorization.expose());
    body(request.header("Accept", "application/json").send_form(form.iter().copied()))
}

/// An HTTP client for `url`, which trusts the CAs in the file `ca`, or else the system's.
fn agent(url: &Uri, ca: Option<&Path>) -> Result<ureq::Agent, String> {
    let roots = match ca {
        Some(path) => tls::read_file(path)
            .and_then(|pem| tls::certificates(&pem, &path.display().to_string()))
            .map_err(|error| error.to_string())?,
        None if url.scheme_str() == Some("https") => rustls_native_certs::load_native_certs().certs,
        None => Vec::new(),
    };
    let roots: Vec<_> = roots.iter().map(|root| Certificate::from_der(root).to_owned()).collect();
    let tls = TlsConfig::builder()
        .root_certs(RootCerts::new_with_certs(&roots))
        .unversioned_rustls_crypto_provider(tls::provider());
    let config = ureq::Agent::config_builder()
        .tls_config(tls.build())
        .timeout_global(Some(Duration::from_millis(OAUTH_REQUEST_MS_MAX)))
        // Redirects are not followed, because one could lead to another host, or away from TLS.
        .max_redirects(0)
        .http_status_as_error(false);
    Ok(config.build().into())
}

/// Reads the body of a successful response, up to a size limit.
fn body(response: Result<Response<ureq::Body>, ureq::Error>) -> Result<Zeroizing<Vec<u8>>, String> {
    let mut response = response.map_err(|error| error.to_string())?;
    if !response.status().is_success() {
        return Err(format!("HTTP status {}", response.status()));
    }
    let body = response.body_mut().with_config().limit(SECURITY_FILE_BYTES_MAX).read_to_vec();
    body.map(Zeroizing::new).map_err(|error| error.to_string())
}
