//! Turns HTTP headers of a write into record headers: a CloudEvent's attributes, and the headers
//! that the request names in `copy_header`.

use super::Key;
use crate::{Error, Params};
use axum::http::{HeaderMap, HeaderName, header};
use bytes::Bytes;
use percent_encoding::percent_decode;
use purlin_base::protocol::records::Header;

/// The query parameter that names the HTTP headers to copy into each record.
pub(super) const COPY: &str = "copy_header";

/// A header whose name contains one of these words may carry a credential, so copying it is
/// refused.
const CREDENTIAL_WORDS: [&str; 17] = [
    "accesskey",
    "apikey",
    "assertion",
    "authentication",
    "authkey",
    "authorization",
    "cookie",
    "credential",
    "functionskey",
    "jwt",
    "oidc",
    "passw",
    "privatekey",
    "secret",
    "session",
    "subscriptionkey",
    "token",
];

/// The record headers that every record of a request gets from its HTTP headers.
pub(super) struct RequestHeaders {
    /// The CloudEvent attributes.
    event: Vec<Header>,
    /// The headers that `copy_header` names.
    copied: Vec<Header>,
}

impl RequestHeaders {
    pub(super) fn of(headers: &HeaderMap, params: &Params) -> Result<Self, Error> {
        let mut event = cloud_event(headers)?;
        let mut copied = Vec::new();
        let mut seen: Vec<HeaderName> = Vec::new();
        for name in params.texts(COPY)?.into_iter().flat_map(|list| list.split(',')).map(str::trim)
        {
            let parsed = parse_copyable_name(name)?;
            // A header that is named twice is copied only once.
            if headers.contains_key(&parsed) && !seen.contains(&parsed) {
                let values = headers.get_all(&parsed).iter();
                copied.extend(values.map(|value| record_header(name, value.as_bytes())));
                seen.push(parsed);
            }
        }
        // An attribute is dropped if the query parameter `header` or `copy_header` already sets a
        // record header of that name, so that records do not get it twice.
        event.retain(|attribute| {
            let sets_attribute = |text: &[u8]| {
                text.strip_prefix(&*attribute.key).is_some_and(|rest| rest.starts_with(b":"))
            };
            !params.all("header").any(sets_attribute)
                && copied.iter().all(|copy| copy.key != attribute.key)
        });
        Ok(Self { event, copied })
    }

    /// Adds the headers to the digest by which a retry with the same idempotency key is compared
    /// with the first request. A copied header adds only its size, because its value, such as a
    /// trace id, may change in a retry. The size must stay the same, because it decides which
    /// records share a batch.
    pub(super) fn add_to_digest(&self, key: &mut Key) {
        for Header { key: name, value } in &self.event {
            key.add_to_digest(
                "event",
                &[name, &b":"[..], value.as_deref().unwrap_or_default()].concat(),
            );
        }
        for Header { value, .. } in &self.copied {
            key.add_to_digest(
                "copied",
                &(value.as_ref().map_or(0, Bytes::len) as u64).to_be_bytes(),
            );
        }
    }

    pub(super) fn headers(&self) -> impl Iterator<Item = Header> {
        self.event.iter().chain(&self.copied).cloned()
    }
}

fn record_header(name: &str, value: &[u8]) -> Header {
    Header { key: name.to_owned().into(), value: Some(Bytes::copy_from_slice(value)) }
}

fn parse_copyable_name(name: &str) -> Result<HeaderName, Error> {
    let parsed: HeaderName = name
        .parse()
        .map_err(|_| Error::bad_request(format!("{COPY}: '{name:.40}' is not a header's name")))?;
    let letters = parsed.as_str().replace(['-', '_'], "");
    if CREDENTIAL_WORDS.iter().any(|word| letters.contains(word)) || letters.ends_with("auth") {
        let message = format!("{COPY}: {name:.40} may hold a credential, which readers would see");
        return Err(Error::bad_request(message)
            .with_advice("Leave it out. If it is no secret, pass it as header=NAME:VALUE."));
    }
    Ok(parsed)
}

/// Translates from the HTTP binding of CloudEvents to its Kafka binding.
fn cloud_event(headers: &HeaderMap) -> Result<Vec<Header>, Error> {
    let mut all = Vec::new();
    for (name, value) in headers {
        let Some(attribute) = name.as_str().strip_prefix("ce-") else { continue };
        let unquoted = unquote(value.as_bytes());
        let text = percent_decode(&unquoted).decode_utf8().map_err(|_| {
            Error::bad_request(format!("the header ce-{attribute:.40} is not UTF-8"))
                .with_advice("Percent-encode the attribute's UTF-8, and write % as %25.")
        })?;
        all.push(record_header(&format!("ce_{attribute}"), text.as_bytes()));
    }
    // `Content-Type` is copied for both modes of CloudEvents. In binary mode it is an attribute,
    // and in structured mode it tells readers that the value is an event.
    if let Some(media_type) = headers.get(header::CONTENT_TYPE).map(|value| value.as_bytes()) {
        let structured = b"application/cloudevents";
        let start = media_type.get(..structured.len());
        if !all.is_empty() || start.is_some_and(|start| start.eq_ignore_ascii_case(structured)) {
            all.push(record_header("content-type", media_type));
        }
    }
    Ok(all)
}

/// Removes the quotes and escapes from a value. Older senders write an attribute as HTTP's quoted
/// string.
fn unquote(value: &[u8]) -> Vec<u8> {
    let [b'"', inner @ .., b'"'] = value else { return value.to_vec() };
    let mut is_escaped = false;
    let mut bytes = inner.to_vec();
    bytes.retain(|&byte| {
        is_escaped = byte == b'\\' && !is_escaped;
        !is_escaped
    });
    bytes
}
