//! Builds the response to a consumer's `GET records` in Confluent's REST Proxy API v2.

use crate::confluent::formats::Format;
use crate::read::{Reader, Wait};
use crate::{Error, Response, respond};
use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use purlin_client_core::consumer::ConsumerRecord;
use purlin_records::typed::{Decoder, Part};
use serde_json::{Value, json};
use std::io::Write as _;

/// A response ends with the record that takes its size beyond this many bytes.
pub(super) const RESPONSE_BYTES: usize = 1024 * 1024;

/// A response without records.
pub(super) fn none(format: Format) -> Response {
    respond(StatusCode::OK, format.media_type(), "[]")
}

/// The response to `HEAD`. It states no length, because that would depend on records, and a `HEAD`
/// request must not consume any.
pub(super) fn head(format: Format) -> Response {
    respond(StatusCode::OK, format.media_type(), "")
}

/// Builds a JSON array of records. The first is `next`, which is included whatever its size.
/// Further records follow while the reader has them without waiting, up to `bytes_max` of keys and
/// values. If a further record causes an error, the array ends before that record, and the next
/// request gets the error.
pub(super) async fn list(
    reader: &mut Reader,
    mut next: Option<ConsumerRecord>,
    format: Format,
    decoder: &Decoder,
    bytes_max: usize,
) -> Result<Response, Error> {
    let mut out = b"[".to_vec();
    let mut bytes = 0;
    while let Some(record) = next {
        let start = out.len();
        let is_first = out == b"[";
        bytes += record.key.iter().chain(&record.value).map(Bytes::len).sum::<usize>();
        if !is_first && (bytes > bytes_max || !reader.has_capacity(start)) {
            break;
        }
        out.extend((!is_first).then_some(b','));
        match write(&record, format, decoder, &mut out).await {
            Ok(()) => reader.advance(),
            Err(error) if is_first => return Err(error),
            Err(_) => {
                out.truncate(start);
                break;
            }
        }
        next = reader.peek(Wait::No).await.unwrap_or_default();
    }
    out.push(b']');
    Ok(respond(StatusCode::OK, format.media_type(), reader.reserve_output(out)))
}

/// Appends one record to `out` as a JSON object.
async fn write(
    record: &ConsumerRecord,
    format: Format,
    decoder: &Decoder,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let ConsumerRecord { topic, partition, offset, timestamp, headers, .. } = record;
    // No character of a topic's name needs an escape.
    _ = write!(out, r#"{{"topic":"{topic}""#);
    for part in [Part::Key, Part::Value] {
        _ = write!(out, r#","{}":"#, part.name());
        format.write(decoder, record, part, out).await?;
    }
    _ = write!(
        out,
        r#","partition":{partition},"offset":{},"timestamp":{}"#,
        offset.0, timestamp.0
    );
    for (index, header) in headers.iter().enumerate() {
        let value: Value = header.value.as_ref().map(|bytes| STANDARD.encode(bytes)).into();
        let header = json!({ "key": String::from_utf8_lossy(&header.key), "value": value });
        _ = write!(out, "{}{header}", if index == 0 { r#","headers":["# } else { "," });
    }
    out.extend_from_slice(if headers.is_empty() { b"}" } else { b"]}" });
    Ok(())
}
