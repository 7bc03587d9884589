//! Encodes the `key` and `value` of a record that is posted to Confluent's v3 produce route. Each
//! is called a field, and has data, a type and possibly a schema in the registry.

use super::super::formats::{Encoder, Format};
use crate::Error;
use bytes::Bytes;
use purlin_records::schema_client::{Registry, Selector, Version};
use purlin_records::typed::Part;
use purlin_schema::{Dialect, SchemaId, Source, WorkBudget};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

/// A record's `key` or `value`, as the request gives it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Field<'a> {
    #[serde(rename = "type")]
    kind: Option<String>,
    subject: Option<String>,
    subject_name_strategy: Option<String>,
    schema_id: Option<i32>,
    schema_version: Option<i32>,
    schema: Option<String>,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
}

/// How the fields with one type and schema become bytes.
pub(super) struct Codec {
    encoder: Encoder,
    /// The type and schema of such a field, as the response reports them for each record.
    description: Value,
}

impl Codec {
    pub(super) fn has_schema(&self) -> bool {
        self.encoder.schema_id().is_some()
    }

    pub(super) fn encode(
        &self,
        json: &str,
        dialect: Dialect,
        budget: &WorkBudget<'_>,
    ) -> Result<Option<Bytes>, String> {
        self.encoder.encode(json, dialect, budget)
    }

    /// The JSON that the response has for a field whose encoding has `size` bytes.
    pub(super) fn describe(&self, size: usize) -> Value {
        let mut description = self.description.clone();
        description["size"] = size.into();
        description
    }
}

impl<'a> Field<'a> {
    /// The JSON text of the field's data, which is `null` if it has none.
    pub(super) fn data(&self) -> &'a str {
        self.data.map_or("null", RawValue::get)
    }

    /// Whether both fields name the same type and schema, so that one codec serves both.
    pub(super) fn has_same_codec(&self, other: &Self) -> bool {
        (
            &self.kind,
            &self.subject,
            &self.subject_name_strategy,
            self.schema_id,
            self.schema_version,
            &self.schema,
        ) == (
            &other.kind,
            &other.subject,
            &other.subject_name_strategy,
            other.schema_id,
            other.schema_version,
            &other.schema,
        )
    }

    /// Builds the codec for this field's type and schema. `part` says whether it is the key or the
    /// value.
    pub(super) async fn codec(
        &self,
        registry: &Registry,
        topic: &str,
        part: Part,
    ) -> Result<Codec, Error> {
        let kind = self.kind.as_deref().map(str::to_ascii_uppercase);
        let schema_selectors =
            [self.schema_id.is_some(), self.schema_version.is_some(), self.schema.is_some()];
        let names_schema = schema_selectors.contains(&true)
            || self.subject.is_some()
            || self.subject_name_strategy.is_some();
        let encoder = match kind.as_deref() {
            _ if schema_selectors.iter().filter(|is_given| **is_given).count() > 1 => {
                return Err(Error::bad_request(
                    "give only one of schema_id, schema_version and schema",
                ));
            }
            Some(kind @ ("BINARY" | "JSON" | "STRING")) if names_schema => {
                return Err(Error::bad_request(format!("the type {kind} has no schema")));
            }
            Some("BINARY") => Encoder::Binary,
            Some("JSON") => Encoder::Json,
            Some("STRING") => Encoder::Text,
            None if self.data.is_none() && !names_schema => Encoder::Text,
            None | Some("AVRO" | "PROTOBUF" | "JSONSCHEMA") => {
                return Box::pin(self.schema_codec(registry, topic, part)).await;
            }
            Some(_) => {
                return Err(Error::bad_request(
                    "type must be BINARY, JSON, STRING, AVRO, PROTOBUF or JSONSCHEMA",
                ));
            }
        };
        Ok(Codec { encoder, description: json!({ "type": kind }) })
    }

    /// Builds the codec for a field whose schema is in the registry, or is to be registered.
    async fn schema_codec(
        &self,
        registry: &Registry,
        topic: &str,
        part: Part,
    ) -> Result<Codec, Error> {
        let format =
            self.kind.as_deref().and_then(Format::from_name).and_then(Format::schema_format);
        let source = match (self.schema_id, &self.schema, format) {
            (Some(id), ..) => Some(registry.source(SchemaId::Id(id)).await?),
            (_, Some(text), Some(format)) => {
                Some(Source { format, text: text.as_str().into(), references: Vec::new() })
            }
            (_, Some(_), None) => return Err(Error::bad_request("a schema needs its type")),
            (_, None, _) => None,
        };
        let subject = match &self.subject {
            Some(subject) => subject.clone(),
            None => self.subject_by_strategy(registry, topic, part, source.as_ref()).await?,
        };
        let version = self.version(registry, &subject, source.as_ref()).await?;
        let id = self.schema_id.unwrap_or(version.id);
        let kind = match version.source.format {
            purlin_schema::Format::Avro => "AVRO",
            purlin_schema::Format::Protobuf => "PROTOBUF",
            purlin_schema::Format::Json => "JSONSCHEMA",
        };
        Ok(Codec {
            encoder: Encoder::by_id(registry, format, id).await?,
            description: json!({ "type": kind, "subject": subject, "schema_id": id, "schema_version": version.version }),
        })
    }

    async fn subject_by_strategy(
        &self,
        registry: &Registry,
        topic: &str,
        part: Part,
        source: Option<&Source>,
    ) -> Result<String, Error> {
        let prefix = match self.subject_name_strategy.as_deref() {
            None | Some("TOPIC_NAME") => return Ok(format!("{topic}-{}", part.name())),
            Some("RECORD_NAME") => String::new(),
            Some("TOPIC_RECORD_NAME") => format!("{topic}-"),
            Some(_) => {
                return Err(Error::bad_request(
                    "subject_name_strategy must be TOPIC_NAME, RECORD_NAME or TOPIC_RECORD_NAME",
                ));
            }
        };
        let unnamed =
            || Error::bad_request("this strategy needs schema or schema_id of a named record");
        let name = registry.parse("", source.ok_or_else(unnamed)?).await?.record_name(&[]);
        Ok(prefix + &name.ok_or_else(unnamed)?)
    }

    /// Finds the version of `subject` that the field names. If the field gives a schema's text that
    /// the subject does not have yet, this registers the schema.
    async fn version(
        &self,
        registry: &Registry,
        subject: &str,
        source: Option<&Source>,
    ) -> Result<Version, Error> {
        let Some(source) = source else {
            let selector = self.schema_version.map_or(Selector::Latest, Selector::Number);
            return Ok(registry.version(subject, selector, false).await?);
        };
        let mut registered = registry.look_up(subject, source, false).await?;
        if registered.is_none() && self.schema.is_some() {
            registry.register(subject, source, false).await?;
            registered = registry.look_up(subject, source, false).await?;
        }
        registered.ok_or_else(|| {
            Error::bad_request(format!("subject '{subject:.200}' does not have this schema"))
        })
    }
}
