//! Interprets schemas that are written in Avro, Protobuf or JSON Schema.
//!
//! A [`Schema`] checks, encodes and decodes payloads, and can be compared with an earlier version.
//! The broker, the client and the console share this crate. Its invariants:
//! - A reference resolves only to what the caller supplies, never to the network or a file.
//! - Parsing the text that `Schema::stored` returns, and printing it again, gives the same text.
//! - Stack, memory and time are bounded for any schema and payload, by [`limits`].

mod avro;
mod budget;
mod cell_format;
mod cells;
mod compatibility;
mod decimal;
mod diff;
mod document;
mod error;
mod json;
pub mod limits;
mod protobuf;
mod reference;
mod rest;
mod shape;
mod source;
#[cfg(test)]
mod tests;
mod text;
mod value;
mod wire;

pub use avro::Temporal;
pub use budget::{Exceeded, WorkBudget};
pub use cell_format::{CellFormat, DecimalMark, Syntax, parse_time_format, parse_time_zone};
pub use cells::{is_same_name, parse_boolean};
pub use compatibility::{Level, Policy};
pub use diff::{Change, diff, pretty, unified};
pub use error::{Error, shortened};
pub use reference::Reference;
pub use rest::Dialect;
pub use shape::Shape;
pub use source::{Format, Guid, Source};
pub use text::text_of_file;
pub use value::{Encoded, Input, Json, parse_float, parse_unscaled};
pub(crate) use wire::Body;
pub use wire::{Framed, KEY_HEADER, SchemaId, VALUE_HEADER};

use crate::limits::MESSAGES_MAX;
use compatibility::Comparison;
use purlin_base::encoding::text_without_bom;
use source::StoredTexts;
use std::fmt;
use std::sync::Arc;

/// A parsed schema with all that it refers to. Clones share it.
#[derive(Clone)]
pub struct Schema(Arc<ParsedSchema>);

struct ParsedSchema {
    model: Model,
    /// The schema printed again as a registry stores it, both plain and normalized.
    printed: StoredTexts,
    references: Vec<Reference>,
}

/// The parsed form of a schema, which depends on its format.
enum Model {
    Avro(avro::Avro),
    Protobuf(protobuf::Protobuf),
    Json(Box<json::JsonSchema>),
}

/// Finds the stored source of a reference.
type Lookup<'a> = &'a dyn Fn(&Reference) -> Option<Source>;

impl Schema {
    /// Parses a schema that is to be registered. Protobuf is source text or a base64 descriptor.
    pub fn parse(source: &Source, lookup: Lookup<'_>) -> Result<Schema, Error> {
        Schema::build(source, lookup, true)
    }

    /// Parses a schema that a registry already holds. Other registries accept some invalid
    /// schemas, such as Avro with a wrong default, and their records must stay readable.
    pub fn parse_registered(source: &Source, lookup: Lookup<'_>) -> Result<Schema, Error> {
        Schema::build(source, lookup, false)
    }

    /// Parses a schema. Unless `strict`, it accepts the invalid schemas that other registries do.
    fn build(source: &Source, lookup: Lookup<'_>, strict: bool) -> Result<Schema, Error> {
        let dependencies = source.dependencies(lookup)?;
        let text = text_without_bom(&source.text);
        if text.trim().is_empty() {
            return Err(Error::Invalid("the schema is empty".to_owned()));
        }
        let (model, printed) = match source.format {
            Format::Avro => avro::Avro::parse(text, &dependencies, strict)
                .map(|(model, printed)| (Model::Avro(model), printed)),
            Format::Protobuf => protobuf::Protobuf::parse(text, &dependencies, strict)
                .map(|(model, printed)| (Model::Protobuf(model), printed)),
            Format::Json => json::JsonSchema::parse(text, &dependencies, strict)
                .map(|(model, printed)| (Model::Json(Box::new(model)), printed)),
        }?;
        Ok(Schema(Arc::new(ParsedSchema { model, printed, references: source.references.clone() })))
    }

    /// The schema's format.
    pub fn format(&self) -> Format {
        match self.0.model {
            Model::Avro(_) => Format::Avro,
            Model::Protobuf(_) => Format::Protobuf,
            Model::Json(_) => Format::Json,
        }
    }

    /// The schema as a registry stores and compares it: printed again, as Confluent prints it.
    /// `normalize` selects the normalized text, with sorted references.
    pub fn stored(&self, normalize: bool) -> Source {
        let mut references = self.0.references.clone();
        if normalize {
            references.sort();
            references.dedup();
        }
        let text = if normalize { &self.0.printed.normalized } else { &self.0.printed.plain };
        Source { format: self.format(), text: Arc::clone(text), references }
    }

    /// As [`Self::stored`], but with every Protobuf map printed as a `map<>` field. Purlin 0.1.1
    /// stored this form, in which Java clients number nested messages differently from other
    /// clients.
    pub fn stored_with_map_fields(&self, normalize: bool) -> Source {
        let mut source = self.stored(normalize);
        if let Model::Protobuf(protobuf) = &self.0.model
            && let Some(printed) = protobuf.with_map_fields()
        {
            source.text = Arc::clone(if normalize { &printed.normalized } else { &printed.plain });
        }
        source
    }

    /// Warnings about parts of a valid schema that do not have their apparent effect.
    pub fn warnings(&self) -> Vec<String> {
        match &self.0.model {
            Model::Avro(avro) => avro.warnings(),
            Model::Protobuf(protobuf) => protobuf.warnings(),
            Model::Json(_) => Vec::new(),
        }
    }

    /// A Protobuf schema as a `FileDescriptorProto` in base64.
    pub fn serialized(&self) -> Option<String> {
        match &self.0.model {
            Model::Protobuf(protobuf) => Some(protobuf.serialized()),
            _ => None,
        }
    }

    /// The name that subject strategies use: Avro's full name, JSON's `title`, or the full name of
    /// the Protobuf message at `path`.
    pub fn record_name(&self, path: &[u32]) -> Option<String> {
        match &self.0.model {
            Model::Avro(avro) => avro.record_name(),
            Model::Protobuf(protobuf) => Some(protobuf.message(path).ok()?.full_name().to_owned()),
            Model::Json(json) => json.title(),
        }
    }

    /// The path of the Protobuf message with this name, which may lack the package. A path lists
    /// the message's index at each level of nesting, as in Confluent's wire format.
    pub fn message_path(&self, name: &str) -> Result<Vec<u32>, Error> {
        match &self.0.model {
            Model::Protobuf(protobuf) => protobuf.message_path(name),
            _ => Err(Error::Payload(format!(
                "only Protobuf schemas have messages, and this one is {}",
                self.format()
            ))),
        }
    }

    /// Fails if Java and other clients would resolve `path` to different Protobuf messages.
    pub fn check_path(&self, path: &[u32]) -> Result<(), Error> {
        match &self.0.model {
            Model::Protobuf(protobuf) if path.len() > 1 => protobuf.check_path(path),
            _ => Ok(()),
        }
    }

    /// Checks that the payload is one whole value of this schema. Fails if that exceeds `budget`.
    pub fn validate_within(&self, body: &Body<'_>, budget: &WorkBudget<'_>) -> Result<(), Error> {
        let result = match &self.0.model {
            Model::Avro(avro) => avro.validate(body.payload, budget),
            Model::Protobuf(protobuf) => protobuf.validate(body, budget),
            Model::Json(json) => json.validate(body.payload, budget),
        };
        budget.check().and(result)
    }

    #[cfg(test)]
    fn validate(&self, body: &Body<'_>) -> Result<(), Error> {
        self.validate_within(body, &WorkBudget::unlimited())
    }

    /// Decodes the payload to JSON that encodes to the same value again. Fails if decoding would
    /// need more than about `bytes_max` of memory, apart from the result.
    pub fn decode_within(&self, body: &Body<'_>, bytes_max: usize) -> Result<Json, Error> {
        let budget = WorkBudget::new(bytes_max, &|| false);
        match &self.0.model {
            Model::Avro(avro) => avro.decode(body.payload),
            Model::Protobuf(protobuf) => protobuf.decode(body, Dialect::Native, &budget),
            Model::Json(_) => {
                json::reserve_tree(body.payload, &budget)?;
                Ok(document::parse_payload(body.payload)?.compact().into())
            }
        }
    }

    #[cfg(test)]
    fn decode(&self, body: &Body<'_>) -> Result<String, Error> {
        Ok(self.decode_within(body, usize::MAX)?.text)
    }

    /// Encodes a value, after Confluent's wire prefix, which holds the schema's `id`. `path`
    /// selects a Protobuf message; an empty path selects the first.
    pub fn encode_within(
        &self,
        id: i32,
        input: Input<'_>,
        path: &[u32],
        budget: &WorkBudget<'_>,
    ) -> Result<Encoded, Error> {
        let message;
        let fields: &dyn cells::Fields = match &self.0.model {
            Model::Avro(avro) => avro,
            Model::Protobuf(protobuf) => {
                message = protobuf.message(path)?;
                &message
            }
            Model::Json(json) => &**json,
        };
        let (converter, node, size) = match input {
            Input::Json(json) => {
                return self.encode_node(
                    id,
                    &document::parse_payload(json)?,
                    json.len(),
                    path,
                    budget,
                );
            }
            Input::Row { json, key_column, format } => {
                let mut converter = cells::CellConverter::new(fields, format);
                let node = converter.row(document::parse_payload(json)?, key_column)?;
                (converter, node, json.len())
            }
            Input::Cell { name, text, format } => {
                let mut converter = cells::CellConverter::new(fields, format);
                let node = converter.single(name, text)?;
                (converter, node, text.len())
            }
        };
        let encoded = self.encode_node(id, &node, size, path, budget);
        let Encoded { bytes, warning } = encoded.map_err(|error| converter.explain(error))?;
        Ok(Encoded { bytes, warning: warning.or(converter.warning()) })
    }

    /// As [`Self::encode_within`], for a valid JSON value in the form of Confluent's REST proxy
    /// API.
    pub fn encode_rest_proxy_json(
        &self,
        id: i32,
        json: &str,
        dialect: Dialect,
        budget: &WorkBudget<'_>,
    ) -> Result<Vec<u8>, Error> {
        let node = || document::parse_payload(json.as_bytes());
        let payload = match (&self.0.model, dialect) {
            (Model::Avro(avro), _) => avro.encode_rest_proxy_json(&node()?, json.len())?,
            (Model::Protobuf(protobuf), _) => protobuf.encode(&node()?, &[], dialect)?,
            (Model::Json(schema), Dialect::Confluent) => {
                let bytes = dialect.json(json, budget)?;
                let result = schema.validate(&bytes, budget);
                budget.check().and(result)?;
                bytes
            }
            (Model::Json(_), Dialect::Native) => {
                let input = Input::Json(json.as_bytes());
                return Ok(self.encode_within(id, input, &[], budget)?.bytes);
            }
        };
        Ok([wire::prefix(id, self.format(), &[]), payload].concat())
    }

    /// As [`Self::decode_within`], but prints JSON in the form of Confluent's REST proxy API.
    pub fn decode_rest_proxy_json(
        &self,
        body: &Body<'_>,
        dialect: Dialect,
        bytes_max: usize,
    ) -> Result<Json, Error> {
        match &self.0.model {
            Model::Avro(avro) => avro.decode_rest_proxy_json(body.payload, dialect),
            Model::Protobuf(protobuf) => {
                protobuf.decode(body, dialect, &WorkBudget::new(bytes_max, &|| false))
            }
            Model::Json(_) => self.decode_within(body, bytes_max),
        }
    }

    /// Describes the JSON that this schema's values decode to. `path` selects a Protobuf message;
    /// an empty path selects the first.
    pub fn shape(&self, path: &[u32]) -> Result<Shape, Error> {
        let mut builder = shape::ShapeBuilder::default();
        let shape = match &self.0.model {
            Model::Avro(avro) => avro.shape(&mut builder),
            Model::Protobuf(protobuf) => protobuf.shape(path, &mut builder)?,
            Model::Json(json) => json.shape(&mut builder),
        };
        builder.check_size()?;
        Ok(shape)
    }

    /// Encodes `node` after the wire prefix. `size` is the length of the node's JSON text.
    fn encode_node(
        &self,
        id: i32,
        node: &document::Node,
        size: usize,
        path: &[u32],
        budget: &WorkBudget<'_>,
    ) -> Result<Encoded, Error> {
        let mut encoded = match &self.0.model {
            Model::Avro(avro) => avro.encode(node, size)?,
            Model::Protobuf(protobuf) => {
                Encoded { bytes: protobuf.encode(node, path, Dialect::Native)?, warning: None }
            }
            Model::Json(schema) => {
                let bytes = node.compact().into_bytes();
                let result = schema.validate(&bytes, budget);
                budget.check().and(result)?;
                Encoded { bytes, warning: None }
            }
        };
        encoded.bytes.splice(..0, wire::prefix(id, self.format(), path));
        Ok(encoded)
    }

    #[cfg(test)]
    fn encode_framed(&self, id: i32, json: &[u8], path: &[u32]) -> Result<Vec<u8>, Error> {
        Ok(self.encode_within(id, Input::Json(json), path, &WorkBudget::unlimited())?.bytes)
    }

    #[cfg(test)]
    fn encode(&self, json: &[u8], path: &[u32]) -> Result<Vec<u8>, Error> {
        Ok(self.encode_framed(0, json, path)?.split_off(wire::prefix(0, self.format(), path).len()))
    }
}

impl fmt::Debug for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Schema({}, {})", self.format(), error::quoted(&self.0.printed.plain))
    }
}

/// The names that `text` uses from other schemas, each of which needs a reference. The list is
/// incomplete or empty if `text` does not parse.
pub fn imports(format: Format, text: &str) -> Vec<String> {
    match format {
        Format::Avro => avro::imports(text),
        Format::Protobuf => protobuf::imports(text),
        Format::Json => json::imports(text),
    }
}

/// Lists the reasons why `new` is incompatible with `old` at the compatibility `level`. For a
/// transitive level, the caller passes each earlier version in turn.
pub fn incompatibilities(new: &Schema, old: &Schema, level: Level, policy: Policy) -> Vec<String> {
    compare(new, old, level, policy, Comparison::into_messages)
}

/// Describes the compatible changes after which a reader sees other values than were written.
pub fn alterations(new: &Schema, old: &Schema, level: Level) -> Vec<String> {
    if new.format() != old.format() {
        return Vec::new();
    }
    compare(new, old, level, Policy::Lenient, |comparison, _| comparison.into_alterations())
}

/// Compares the schemas in each direction of `level`. `report` turns each comparison, and whether
/// it found them compatible, into messages.
fn compare(
    new: &Schema,
    old: &Schema,
    level: Level,
    policy: Policy,
    report: fn(Comparison, bool) -> Vec<String>,
) -> Vec<String> {
    let mut messages = Vec::new();
    for &direction in level.directions() {
        let (reader, writer) = direction.reader_and_writer(&new.0.model, &old.0.model);
        let mut comparison = Comparison::new(direction);
        let compatible = match (reader, writer) {
            (Model::Avro(reader), Model::Avro(writer)) => reader.can_read(writer, &mut comparison),
            (Model::Protobuf(reader), Model::Protobuf(writer)) => {
                reader.can_read(writer, &mut comparison)
            }
            (Model::Json(reader), Model::Json(writer)) => {
                reader.can_read(writer, policy, &mut comparison)
            }
            _ => {
                let old = old.format();
                let new = new.format();
                return vec![format!("the schema type changed from {old} to {new}")];
            }
        };
        messages.extend(report(comparison, compatible));
    }
    messages.truncate(MESSAGES_MAX);
    messages
}
