//! The routes of Confluent's REST Proxy API that produce records. They translate request bodies and
//! outcomes, and `crate::produce` writes the records.

pub(crate) mod clusters;
mod documents;
mod fields;
mod group;
pub(crate) mod v2;
pub(crate) mod v3;

use super::formats::binary;
use crate::produce::Records;
use purlin_base::protocol::records::Header;
use serde::Deserialize;
use serde_json::value::RawValue;

/// One record header in a request's body.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PostedHeader<'a> {
    /// The header's name, which Strimzi's Kafka bridge calls `key`.
    #[serde(alias = "key")]
    name: String,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
}

/// Reads a record's headers, which are a JSON list of names with values in base64.
fn headers(list: Option<&RawValue>) -> Result<Vec<Header>, String> {
    let Some(text) = list.map(RawValue::get) else { return Ok(Vec::new()) };
    if text.len() > Records::HEADERS_BYTES_MAX {
        return Err(format!("headers: more than {} bytes", Records::HEADERS_BYTES_MAX));
    }
    let list: Vec<PostedHeader<'_>> =
        serde_json::from_str(text).map_err(|error| format!("headers: {error}"))?;
    let header = |PostedHeader { name, value }| {
        let value = value.map(|json| binary(json.get()).map(Into::into)).transpose();
        let value = value.map_err(|cause| format!("header '{name:.40}': {cause}"))?;
        Ok(Header { key: name.into(), value })
    };
    list.into_iter().map(header).collect()
}

/// Reads a JSON object. It checks the opening brace, because serde would also read a struct from a
/// JSON array of its field values.
fn object<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, String> {
    if !json.trim_ascii_start().starts_with(b"{") {
        return Err("expected a JSON object".to_owned());
    }
    serde_json::from_slice(json).map_err(|error| format!("{:.300}", error.to_string()))
}

/// Reads milliseconds since 1970, or a date.
fn timestamp(json: Option<&RawValue>) -> Result<Option<i64>, String> {
    let time = json.map(|json| purlin_records::time::absolute_time(json.get().trim_matches('"')));
    Ok(time.transpose().map_err(|cause| format!("timestamp: {cause}"))?.map(|time| time.0))
}
