//! Encodes text as keys and values, by a schema or a number format.

use super::{NumberFormat, Part};
use crate::schema_client::{Error, Registry, Selector, Version};
use purlin_schema::{Encoded, Input, Schema, WorkBudget};

/// Encodes keys or values, as numbers or with one version of a subject.
#[derive(Debug, Clone)]
pub struct Encoder(Target);

/// What the text is encoded as.
#[derive(Debug, Clone)]
enum Target {
    /// A number in a fixed format, without a schema.
    Number(NumberFormat),
    /// A registered schema. `path` selects the Protobuf message.
    Schema { schema: Schema, id: i32, path: Vec<u32> },
}

impl From<NumberFormat> for Encoder {
    fn from(format: NumberFormat) -> Self {
        Self(Target::Number(format))
    }
}

impl Encoder {
    /// Fetches a version of a subject to encode with. `message` names a Protobuf message; by
    /// default it is the first one.
    pub async fn new(
        registry: &Registry,
        subject: &str,
        version: Selector,
        message: Option<&str>,
    ) -> Result<Self, Error> {
        let version = registry.version(subject, version, false).await?;
        Self::of_version(registry, subject, &version, message).await
    }

    /// As [`Self::new`], for a version that was read already.
    pub async fn of_version(
        registry: &Registry,
        subject: &str,
        version: &Version,
        message: Option<&str>,
    ) -> Result<Self, Error> {
        let schema = registry.parse(subject, &version.source).await?;
        let path = message.map(|name| schema.message_path(name)).transpose();
        let invalid = |error: purlin_schema::Error| Error::Invalid(error.to_string());
        let path = path.map_err(invalid)?.unwrap_or_default();
        schema.check_path(&path).map_err(invalid)?;
        Ok(Self(Target::Schema { schema, id: version.id, path }))
    }

    pub fn has_schema(&self) -> bool {
        matches!(self.0, Target::Schema { .. })
    }

    /// Returns the warnings about the schema. The list is empty for Protobuf and for number
    /// formats.
    pub fn warnings(&self) -> Vec<String> {
        match &self.0 {
            Target::Schema { schema, .. } if schema.format() != purlin_schema::Format::Protobuf => {
                schema.warnings()
            }
            _ => Vec::new(),
        }
    }

    /// Encodes a key or a value. If JSON input does not fit the schema, two other readings are
    /// tried. If the input is a JSON string, its content is parsed as JSON. If it is a key without
    /// quotes, it is taken as a string. The error names the field and the cause.
    pub fn encode(
        &self,
        part: Part,
        input: Input<'_>,
        budget: &WorkBudget<'_>,
    ) -> Result<Encoded, String> {
        let (cause, json) = match (self.encode_as_is(input, budget), input) {
            (Err(cause), Input::Json(json)) if self.has_schema() => (cause, json),
            (result, _) => return result,
        };
        let encode_json = |json: &str| self.encode_as_is(Input::Json(json.as_bytes()), budget);
        match (serde_json::from_slice::<String>(json), str::from_utf8(json)) {
            // The string's content is encoded, because `consume -o jsonl` prints a JSON value of a
            // topic without a schema as a string.
            (Ok(inner), _) if inner.starts_with(['{', '[']) => encode_json(&inner),
            (Ok(inner), _) => encode_json(&inner).or(Err(cause)),
            // The key's text is tried as a JSON string, because users usually write keys without
            // quotes.
            (_, Ok(text)) if part == Part::Key && !text.trim_start().starts_with('{') => {
                let is_json = serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok();
                encode_json(&serde_json::Value::from(text).to_string())
                    .map_err(|as_text| if is_json { cause } else { as_text })
            }
            _ => Err(cause),
        }
    }

    /// Encodes the input as it is, without trying other readings.
    fn encode_as_is(&self, input: Input<'_>, budget: &WorkBudget<'_>) -> Result<Encoded, String> {
        let bytes = match (&self.0, input) {
            (Target::Schema { schema, id, path }, _) => {
                return schema
                    .encode_within(*id, input, path, budget)
                    .map_err(|error| error.to_string());
            }
            (Target::Number(format), Input::Json(json) | Input::Row { json, .. }) => {
                format.encode(json)?
            }
            (Target::Number(format), Input::Cell { text, .. }) => format.encode(text.as_bytes())?,
        };
        Ok(Encoded { bytes, warning: None })
    }
}
