//! The web console's request that produces one record.

use super::audit::audited;
use super::encode::{self, PartEncoder};
use crate::api::call::Call;
use crate::api::topics;
use crate::error::Error;
use crate::fields::Fields;
use crate::limits::console::{DELIVERY_MS_MAX, NODE_WAIT_MS};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use purlin_base::protocol::records::Header;
use purlin_client_core::{Producer, ProducerOptions, ProducerRecord};
use purlin_records::typed::{Part, plain_json};
use purlin_security::access::{Operation, Resource};
use serde_json::{Value, json};
use std::sync::Arc;

/// A key or a value, in the form that `purlin produce -i jsonl` reads.
fn bytes(fields: Fields<'_>, name: &str) -> Result<Option<Bytes>, Error> {
    let Some(text) = fields.data(name)? else { return Ok(None) };
    let decoded = match fields.text(&format!("{name}_encoding"))? {
        None | Some("utf8") => Ok(text.as_bytes().to_vec()),
        Some("base64") => {
            STANDARD.decode(text).map_err(|_| format!("the {name} is not valid base64"))
        }
        Some(_) => Err(format!("{name}_encoding must be utf8 or base64")),
    };
    Ok(Some(decoded.map_err(Error::BadRequest)?.into()))
}

/// Reads one record header from its JSON object.
fn header(value: &Value) -> Result<Header, Error> {
    let fields = Fields::of(value, &["key", "value", "value_encoding"])?;
    Ok(Header { key: fields.required("key")?.to_owned().into(), value: bytes(fields, "value")? })
}

/// Writes the record that `body` describes, and returns its partition and offset.
pub(super) async fn produce(call: &Call<'_>, body: &Value) -> Result<Value, Error> {
    let known = ["topic", "partition", "key", "key_encoding", "value", "value_encoding", "headers"];
    let fields = Fields::of(body, &[&known[..], &encode::FIELDS].concat())?;
    let topic = fields.required("topic")?;
    // A tombstone needs an explicit null, so that a forgotten `value` does not delete a key.
    if !fields.has("value") {
        return Err(Error::BadRequest("value must be given; null is a tombstone".to_owned()));
    }
    let mut record = ProducerRecord {
        topic: topic.into(),
        partition: fields.int("partition", 0)?,
        timestamp_ms: None,
        key: bytes(fields, "key")?,
        value: bytes(fields, "value")?,
        headers: fields.list("headers")?.iter().map(header).collect::<Result<_, _>>()?,
    };
    call.permissions.require(Operation::Write, Resource::topic(topic), "write to this topic")?;
    let (session, ..) = topics::find(call, topic).await?;
    let mut encoder = PartEncoder::new(call, &session.registry, fields);
    let mut is_value_encoded = false;
    for (part, bytes) in [(Part::Key, &mut record.key), (Part::Value, &mut record.value)] {
        if let Some(bytes) = bytes
            && let Some(encoded) = encoder.encode(part, bytes.clone()).await?
        {
            *bytes = encoded;
            is_value_encoded |= part == Part::Value;
            record.headers.retain(|header| !part.is_named_by(header));
        }
    }
    let mut warnings = encoder.into_warnings();
    let subject = format!("{topic}-value");
    if !is_value_encoded
        && plain_json::is_in(&record)
        && call.local.has_schemas
        && call.permissions.allows(Operation::Describe, Resource::subject(&subject))
    {
        warnings.extend(plain_json::warning(&session.registry, topic).await);
    }
    let options = ProducerOptions {
        linger_ms: 0,
        request_timeout_ms: 2 * NODE_WAIT_MS,
        delivery_timeout_ms: DELIVERY_MS_MAX,
        ..ProducerOptions::default()
    };
    let producer = Producer::start(Arc::clone(&session.cluster), options).await?;
    let kind = if record.value.is_some() { "record" } else { "tombstone" };
    let send = async { producer.send(record).await?.wait().await };
    let stored = audited(call, "produce", &[format!("topic {topic}: 1 {kind}")], send).await?;
    let mut result = json!({ "partition": stored.partition, "offset": stored.offset.0 });
    if !warnings.is_empty() {
        result["warnings"] = warnings.into();
    }
    Ok(result)
}
