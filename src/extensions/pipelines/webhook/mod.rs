//! The webhook sink: it sends each record's value in one signed POST request.
//!
//! `endpoint` makes a request and classifies its response. `window` decides which records may be
//! sent, and how far offsets may be committed. `schedule` decides when they are sent. `run::post`
//! drives them.

mod endpoint;
mod schedule;
mod signature;
mod statuses;
mod window;

pub(super) use endpoint::{Endpoint, PostOutcome};
pub(super) use schedule::Schedule;
pub(super) use window::Window;

use super::error::Error;
use super::http_client::Headers;
use super::settings::Settings;
use reqwest::Url;
use reqwest::header::HeaderMap;
use signature::Signer;
use statuses::Statuses;
use std::path::PathBuf;
use std::time::Duration;

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
const CONCURRENCY_DEFAULT: u64 = 16;

/// The largest `concurrency`. Each request takes a file descriptor, of which a process may have
/// only 1,024.
const CONCURRENCY_MAX: u64 = 512;

/// Headers that the signature and the framing depend on.
const RESERVED_HEADERS: [&str; 5] =
    ["webhook-id", "webhook-timestamp", "webhook-signature", "content-length", "transfer-encoding"];

/// `[sink]` with `type = "http"`.
#[derive(Clone)]
pub(super) struct Webhook {
    url: Url,
    /// Signs each request with the configured `secret`.
    signer: Signer,
    headers: HeaderMap,
    ca_file: Option<PathBuf>,
    timeout: Duration,
    /// The configured meanings of the endpoint's HTTP status codes.
    statuses: Statuses,
    /// The most requests in flight.
    pub(super) concurrency: usize,
    /// The number of failed requests after which a record is given up as bad. With `None`, it is
    /// retried without limit.
    pub(super) attempts: Option<u64>,
}

impl Webhook {
    pub(super) fn parse(settings: &mut Settings<'_>) -> Result<Self, Error> {
        let url = settings.secret("url")?;
        let secret = settings.secret("secret")?;
        let headers = Headers::parse(settings, &RESERVED_HEADERS)?.current();
        let ca_file = settings.path("ca_file")?;
        let timeout = settings.duration("timeout")?.unwrap_or(TIMEOUT_DEFAULT);
        let concurrency = settings.integer("concurrency", 1..=CONCURRENCY_MAX)?;
        let attempts = settings.integer("attempts", 1..=u32::MAX.into())?;
        let statuses = Statuses::parse(settings)?;
        settings.finish()?;
        let url =
            url.ok_or_else(|| settings.missing("url", "url = \"https://shop.example/hook\""))?;
        let url = parse_url(url.expose().trim()).map_err(|cause| settings.invalid("url", cause))?;
        let secret = secret
            .ok_or_else(|| settings.missing("secret", "secret = { env = \"HOOK_SECRET\" }"))?;
        let signer =
            Signer::parse(secret.expose()).map_err(|cause| settings.invalid("secret", cause))?;
        if timeout.as_millis() == 0 {
            return Err(settings.invalid("timeout", "must be at least 1ms"));
        }
        if ca_file.is_some() && url.scheme() != "https" {
            return Err(settings.invalid("ca_file", "needs a url that starts with https://"));
        }
        let concurrency = concurrency.unwrap_or(CONCURRENCY_DEFAULT) as usize;
        Ok(Self { url, signer, headers, ca_file, timeout, statuses, concurrency, attempts })
    }

    /// Scheme, host and port. The rest of a webhook's URL is often a secret.
    pub(super) fn origin(&self) -> String {
        self.url.origin().ascii_serialization()
    }
}

/// Parses the URL more strictly than a browser, which would turn a typing error into some other
/// address.
fn parse_url(text: &str) -> Result<Url, &'static str> {
    if text
        .contains(|character: char| !character.is_ascii_graphic() && !character.is_alphanumeric())
        || text.contains('\\')
    {
        return Err(
            "must not contain spaces, backslashes or invisible characters; percent-encode them",
        );
    }
    if text.contains(['{', '}']) {
        return Err(
            "has no placeholders; to take all of it from the environment, write { env = \"NAME\" }",
        );
    }
    let has_host = text.split_once("://").is_some_and(|(_, rest)| {
        rest.split('/').next().is_some_and(|host| !host.is_empty() && !host.ends_with(':'))
    });
    let url =
        Url::parse(text).ok().filter(|url| has_host && matches!(url.scheme(), "http" | "https"));
    url.ok_or("must be a URL that starts with https:// or http://")
}
