//! Confluent's embedded formats: how a key or value is represented in a JSON body.
//!
//! Versions 2 and 3 of Confluent's REST Proxy API both use this code.
//! tests/interop/http/test_confluent_bytes.py lists the bytes that it must produce.

use super::error::{INVALID_SCHEMA, WRONG_FORMAT, confluent_error, schema_error};
use crate::{Error, Host};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use bytes::Bytes;
use purlin_client_core::consumer::ConsumerRecord;
use purlin_records::schema_client::{self, Registry};
use purlin_records::typed::{Decoder, Part};
use purlin_schema::{Dialect, Schema, SchemaId, Source, WorkBudget};
use serde_json::value::RawValue;

/// Whether the cluster converts JSON to the same bytes as Confluent's proxy, or in its own way
/// (`purlin.http.confluent.bytes.enable`).
pub(super) fn dialect(host: &dyn Host) -> Dialect {
    if host.is_confluent_bytes_enabled() { Dialect::Confluent } else { Dialect::Native }
}

/// An embedded format of version 2.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Binary,
    Json,
    Avro,
    Protobuf,
    JsonSchema,
}

impl Format {
    const ALL: [Self; 5] = [Self::Binary, Self::Json, Self::Avro, Self::Protobuf, Self::JsonSchema];

    pub(crate) fn media_type(self) -> &'static str {
        match self {
            Self::Binary => "application/vnd.kafka.binary.v2+json",
            Self::Json => "application/vnd.kafka.json.v2+json",
            Self::Avro => "application/vnd.kafka.avro.v2+json",
            Self::Protobuf => "application/vnd.kafka.protobuf.v2+json",
            Self::JsonSchema => "application/vnd.kafka.jsonschema.v2+json",
        }
    }

    pub(crate) fn name(self) -> &'static str {
        self.media_type().trim_start_matches("application/vnd.kafka.").trim_end_matches(".v2+json")
    }

    /// Finds a format by name. It ignores case, so that it also reads the `type` of v3.
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|format| format.name().eq_ignore_ascii_case(name))
    }

    /// Returns `None` for a media type that names no embedded format.
    pub(crate) fn from_media_type(text: &str) -> Option<Self> {
        let essence = text.split(';').next()?.trim();
        Self::ALL.into_iter().find(|format| format.media_type().eq_ignore_ascii_case(essence))
    }

    pub(crate) fn schema_format(self) -> Option<purlin_schema::Format> {
        match self {
            Self::Binary | Self::Json => None,
            Self::Avro => Some(purlin_schema::Format::Avro),
            Self::Protobuf => Some(purlin_schema::Format::Protobuf),
            Self::JsonSchema => Some(purlin_schema::Format::Json),
        }
    }

    /// Appends the record's key or value. `decoder` must come from [`Decoder::standard`], so that
    /// it prints values as Confluent's API does.
    pub(super) async fn write(
        self,
        decoder: &Decoder,
        record: &ConsumerRecord,
        part: Part,
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let format_error = |cause: &str| {
            let ConsumerRecord { topic, partition, offset, .. } = record;
            let part = part.name();
            let format = self.name();
            let message = format!(
                "the {part} at offset {offset} of {topic}-{partition} is not {format}: {cause}; \
                 move past it with POST positions, or use a consumer with the format binary"
            );
            confluent_error(WRONG_FORMAT, message)
        };
        let dialect = decoder.dialect();
        match (self, part.pick(&record.key, &record.value)) {
            (_, None) => out.extend_from_slice(b"null"),
            (Self::Binary, Some(bytes)) => {
                out.push(b'"');
                out.extend_from_slice(STANDARD.encode(bytes).as_bytes());
                out.push(b'"');
            }
            (Self::Json, Some(bytes)) => match serde_json::from_slice::<&RawValue>(bytes) {
                Ok(json) => write_json(json.get().as_bytes(), dialect, out),
                Err(error) => {
                    plain_key(part, bytes, out).ok_or_else(|| format_error(&error.to_string()))?
                }
            },
            (_, Some(bytes)) => match decoder.decode(record, part).await {
                Ok(Some(decoded)) => write_json(&decoded.json, dialect, out),
                Ok(None) => {
                    plain_key(part, bytes, out).ok_or_else(|| format_error("it names no schema"))?
                }
                Err(schema_client::Error::Invalid(cause)) => return Err(format_error(&cause)),
                Err(error) => return Err(error.into()),
            },
        }
        Ok(())
    }
}

/// Appends a JSON value. In Confluent's dialect it is parsed and printed again, as their proxy
/// does. JSON with a number that does not fit a double is appended unchanged.
fn write_json(json: &[u8], dialect: Dialect, out: &mut Vec<u8>) {
    let printed = match dialect {
        Dialect::Confluent => str::from_utf8(json)
            .ok()
            .and_then(|text| dialect.json(text, &WorkBudget::unlimited()).ok()),
        Dialect::Native => None,
    };
    out.extend_from_slice(printed.as_deref().unwrap_or(json));
}

/// Appends a UTF-8 key as a JSON string. Most Kafka producers write keys as plain text, whatever
/// the format of their values.
fn plain_key(part: Part, bytes: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let text = str::from_utf8(bytes).ok().filter(|_| part == Part::Key)?;
    serde_json::to_writer(out, text).ok()
}

/// Turns the keys or the values of one request into bytes.
#[derive(Debug, Clone)]
pub(crate) enum Encoder {
    Binary,
    /// The type `STRING` of v3.
    Text,
    Json,
    Schema {
        id: i32,
        schema: Schema,
    },
}

impl Encoder {
    /// Creates an encoder for the schema with this id, which must have the `format`, if one is
    /// given.
    pub(crate) async fn by_id(
        registry: &Registry,
        format: Option<purlin_schema::Format>,
        id: i32,
    ) -> Result<Self, Error> {
        let schema = registry.schema(SchemaId::Id(id)).await.map_err(schema_error)?;
        if let Some(format) = format.filter(|format| *format != schema.format()) {
            let message = format!("schema {id} is {}, not {format}", schema.format());
            return Err(confluent_error(INVALID_SCHEMA, message));
        }
        Ok(Self::Schema { id, schema })
    }

    /// Creates an encoder for the schema `text`, and registers it if the subject lacks it. The
    /// schema is looked up first, because that needs fewer rights than registering.
    pub(crate) async fn by_text(
        registry: &Registry,
        format: purlin_schema::Format,
        subject: &str,
        text: &str,
    ) -> Result<Self, Error> {
        let source = Source { format, text: text.into(), references: Vec::new() };
        let id = match registry.look_up(subject, &source, false).await.map_err(schema_error)? {
            Some(version) => version.id,
            None => registry.register(subject, &source, false).await.map_err(schema_error)?,
        };
        Self::by_id(registry, Some(format), id).await
    }

    pub(crate) fn schema_id(&self) -> Option<i32> {
        if let Self::Schema { id, .. } = self { Some(*id) } else { None }
    }

    /// Encodes `json`, which is one valid JSON value. `null` gives no key or value. An error
    /// describes why the value does not fit.
    pub(crate) fn encode(
        &self,
        json: &str,
        dialect: Dialect,
        budget: &WorkBudget<'_>,
    ) -> Result<Option<Bytes>, String> {
        let bytes = match self {
            _ if json == "null" => return Ok(None),
            Self::Binary => binary(json)?,
            Self::Text => serde_json::from_str::<String>(json).or(Err("expected a string"))?.into(),
            Self::Json => dialect.json(json, budget).map_err(|error| error.to_string())?,
            Self::Schema { id, schema } => schema
                .encode_rest_proxy_json(*id, json, dialect, budget)
                .map_err(|error| error.to_string())?,
        };
        Ok(Some(bytes.into()))
    }
}

/// Reads a JSON string in base64.
pub(super) fn binary(json: &str) -> Result<Vec<u8>, &'static str> {
    let text = serde_json::from_str::<String>(json).ok();
    text.and_then(|text| STANDARD_NO_PAD.decode(text.trim_end_matches('=')).ok())
        .ok_or("expected a string in base64")
}
