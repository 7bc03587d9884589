//! One request to a webhook, and what its response means.

use super::Webhook;
use super::statuses::Meaning;
use crate::error::Error;
use crate::http_client;
use bytes::Bytes;
use purlin_base::env::clock::{Clock as _, SystemClock};
use reqwest::header::{CONTENT_LENGTH, CONTENT_TYPE, RETRY_AFTER};
use reqwest::{Client, Method};
use serde_json::value::RawValue;
use std::time::Duration;

/// A response's body is read so that its connection can be used again, but only within these
/// limits.
const BODY_BYTES_MAX: usize = 64 * 1024;
const BODY_WAIT: Duration = Duration::from_secs(1);

/// The most characters of the body that a bad record's cause quotes.
const QUOTED_CHARS_MAX: usize = 300;

/// The longest wait that a `Retry-After` header can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);

/// The outcome of one request.
pub(crate) enum PostOutcome {
    /// The receiver has accepted the record.
    Done,
    /// The receiver has refused the record as bad. `quote` is the start of the response's body, to
    /// be appended to `cause`. Only `quote` may contain the record's data.
    Bad { cause: String, quote: String },
    /// The pipeline must stop, for this cause. The cause contains none of the record's data.
    Stop(String),
    /// The request is retried, after at least this duration. The cause contains none of the
    /// record's data.
    Outage(String, Duration),
    /// As `Outage`, but the receiver has reported a rate limit.
    Throttled(String, Duration),
}

/// A webhook, with its connections.
pub(crate) struct Endpoint {
    webhook: Webhook,
    client: Client,
}

impl Endpoint {
    pub(crate) fn new(webhook: &Webhook) -> Result<Self, Error> {
        let client = http_client::build(webhook.ca_file.as_deref(), webhook.timeout)?;
        Ok(Self { webhook: webhook.clone(), client })
    }

    /// Tests the connection with a request that has no effect. Any status will do.
    pub(crate) async fn check(webhook: &Webhook) -> Result<Vec<String>, Error> {
        let endpoint = Self::new(webhook)?;
        let request = endpoint.client.request(Method::OPTIONS, webhook.url.clone());
        match request.headers(webhook.headers.clone()).send().await {
            Ok(_) => Ok(vec![format!("{} responds; no record was sent", webhook.origin())]),
            Err(error) => Err(Error::Outage(endpoint.no_response(error))),
        }
    }

    /// Sends one record's value in a signed request. `id` becomes the `webhook-id` header.
    pub(crate) async fn post(&self, id: &str, value: Bytes) -> PostOutcome {
        let Webhook { url, signer, headers, .. } = &self.webhook;
        let timestamp = SystemClock.now().0 / 1000;
        let is_json = serde_json::from_slice::<&RawValue>(&value).is_ok();
        let request = self
            .client
            .post(url.clone())
            .header(
                CONTENT_TYPE,
                if is_json { "application/json" } else { "application/octet-stream" },
            )
            // An empty body would otherwise get no `Content-Length`, which some servers refuse.
            .header(CONTENT_LENGTH, value.len())
            .header("webhook-id", id)
            .header("webhook-timestamp", timestamp)
            .header("webhook-signature", signer.sign(id, timestamp, &value))
            .headers(headers.clone());
        let response = match request.body(value).send().await {
            Ok(response) => response,
            Err(error) => return PostOutcome::Outage(self.no_response(error), Duration::ZERO),
        };
        let status = response.status();
        let wait = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        let wait = wait.and_then(|text| retry_after(text, SystemClock.now().0)).unwrap_or_default();
        let body =
            tokio::time::timeout(BODY_WAIT, http_client::body(response, BODY_BYTES_MAX)).await;
        let cause = |more: &str| format!("{} responded with {status}{more}", self.webhook.origin());
        match (self.webhook.statuses.meaning(status.as_u16()), status.as_u16()) {
            (Meaning::Done, _) => PostOutcome::Done,
            (Meaning::Bad, _) => {
                let body = body.ok().and_then(Result::ok).unwrap_or_default();
                let text = String::from_utf8_lossy(body.trim_ascii());
                let colon = if text.is_empty() { "" } else { ": " };
                let quote = colon.chars().chain(text.chars().take(QUOTED_CHARS_MAX)).collect();
                PostOutcome::Bad { cause: cause(""), quote }
            }
            (Meaning::Stop, _) => PostOutcome::Stop(cause(
                ", which `statuses` makes a stop; correct `url` or the receiver, and run the pipeline again",
            )),
            (Meaning::Retry, 300..=399) => {
                PostOutcome::Outage(cause("; redirects are not followed, so correct `url`"), wait)
            }
            (Meaning::Retry, 401 | 403) => {
                PostOutcome::Outage(cause("; check `secret` and `headers`"), wait)
            }
            (Meaning::Retry, 409 | 410) => PostOutcome::Outage(
                cause("; if a retry cannot help, give it a meaning in `statuses`"),
                wait,
            ),
            (Meaning::Retry, 429) => PostOutcome::Throttled(cause(""), wait),
            (Meaning::Retry, _) => PostOutcome::Outage(cause(""), wait),
        }
    }

    /// Describes a request that got no response, for an error message.
    fn no_response(&self, error: reqwest::Error) -> String {
        format!("no response from {}: {}", self.webhook.origin(), http_client::cause(error))
    }
}

/// Reads `Retry-After`, which has seconds or a date.
fn retry_after(text: &str, now_ms: i64) -> Option<Duration> {
    let until_date = || {
        let date = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text).ok()?;
        u64::try_from(date.as_millisecond() - now_ms).ok().map(Duration::from_millis)
    };
    let seconds = text.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    seconds.or_else(until_date).map(|wait| wait.min(RETRY_AFTER_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date_and_bounded() {
        let seconds = |text| retry_after(text, 60_000).map(|wait| wait.as_secs());
        assert_eq!(seconds("120"), Some(120));
        assert_eq!(seconds("Thu, 01 Jan 1970 00:01:30 GMT"), Some(30));
        assert_eq!(seconds("99999999999"), Some(3600));
        for text in ["Thu, 01 Jan 1970 00:00:30 GMT", "-1", "NaN", "soon", ""] {
            assert_eq!(seconds(text), None, "{text}");
        }
    }
}
