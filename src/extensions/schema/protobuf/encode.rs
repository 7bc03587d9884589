//! Encodes JSON in the standard mapping as a Protobuf message.
//!
//! The JSON deserializer of `prost-reflect` is used only for times and field masks. It reads
//! numbers through a double, drops a negative zero, and writes maps in random order, which would
//! give one record key many encodings.
//!
//! A `Node` is a parsed JSON value, and a `Mismatch` is an error that says where the JSON does not
//! fit the schema.

use super::payload::{RequiredFields, WellKnownType, well_known_type};
use crate::Dialect;
use crate::cells::{self, Column, EmptyCell};
use crate::document::{self, Node, Value};
use crate::error::{Mismatch, cause};
use crate::limits::DEPTH_MAX;
use crate::value::{parse_float, parse_integer};
use crate::wire::write_zigzag;
use base64::Engine;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use prost_reflect::prost::Message;
use prost_reflect::prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, OneofDescriptor};
use std::collections::BTreeMap;

/// The start of the error message for an unknown field, by which the caller recognises it.
pub(super) const UNKNOWN_FIELD: &str = "unrecognized field name";

const BASE64: GeneralPurpose =
    GeneralPurpose::new(&base64::alphabet::STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));

/// A field or an extension.
struct Field {
    number: u32,
    kind: Kind,
    is_list: bool,
    is_map: bool,
    is_packed: bool,
    is_group: bool,
    has_presence: bool,
    oneof: Option<OneofDescriptor>,
}

/// Builds a `Field` from the descriptor of a field or an extension, which share these methods but
/// no trait.
macro_rules! field {
    ($it:ident, $oneof:expr) => {
        Field {
            number: $it.number(),
            kind: $it.kind(),
            is_list: $it.is_list(),
            is_map: $it.is_map(),
            is_packed: $it.is_packed(),
            is_group: $it.is_group(),
            has_presence: $it.supports_presence(),
            oneof: $oneof,
        }
    };
}

impl Field {
    fn of(field: &FieldDescriptor) -> Self {
        field!(field, field.containing_oneof())
    }

    fn named(message: &MessageDescriptor, name: &str) -> Option<Self> {
        let declared_field =
            message.get_field_by_name(name).or_else(|| message.get_field_by_json_name(name));
        declared_field.as_ref().map(Self::of).or_else(|| {
            message.get_extension_by_json_name(name).map(|extension| field!(extension, None))
        })
    }

    /// Whether JSON's null is a value of this field. For other fields, null means absent.
    fn accepts_null(&self) -> bool {
        !self.is_list
            && (is_null_value_enum(&self.kind)
                || matches!(
                    self.kind.as_message().and_then(well_known_type),
                    Some(WellKnownType::Value)
                ))
    }
}

fn is_null_value_enum(kind: &Kind) -> bool {
    kind.as_enum().is_some_and(|values| values.full_name() == "google.protobuf.NullValue")
}

// Tells `cells`, which converts the text cells of a table to JSON, the type of each field.
impl cells::Fields for MessageDescriptor {
    fn column(&self, name: Option<&str>) -> Option<Column> {
        let mut field = Field::named(self, name?)?;
        if let Some(WellKnownType::Wrapper(inner)) =
            field.kind.as_message().and_then(well_known_type)
        {
            field.kind = inner.kind();
        }
        let kind = match field.kind {
            _ if field.is_list => cells::Kind::Json,
            Kind::String | Kind::Bytes => cells::Kind::Text,
            Kind::Message(message) if message.full_name() == "google.protobuf.Timestamp" => {
                cells::Kind::Timestamp
            }
            Kind::Message(_) | Kind::Enum(_) => cells::Kind::Json,
            Kind::Bool => cells::Kind::Boolean,
            Kind::Float | Kind::Double => cells::Kind::Float,
            _ => cells::Kind::Integer,
        };
        Some(Column { kind, empty: EmptyCell::Absent, is_named: true })
    }

    fn names(&self) -> Vec<String> {
        self.fields().map(|field| field.name().to_owned()).collect()
    }
}

pub(super) fn encode(
    message: &MessageDescriptor,
    node: &Node,
    required: &RequiredFields,
    dialect: Dialect,
) -> Result<Vec<u8>, Mismatch> {
    Encoder { required, dialect, depth: 0 }.message(message, node)
}

fn expected(what: &str, node: &Node) -> Mismatch {
    Mismatch::new(format!("expected {what}, found {}", node.describe()))
}

fn members(node: &Node) -> Result<&[(String, Node)], Mismatch> {
    if matches!(node.value, Value::Object(_)) {
        Ok(node.members())
    } else {
        Err(expected("an object", node))
    }
}

/// Appends the length of `bytes` as a varint, and then the bytes.
fn write_length_prefixed(out: &mut Vec<u8>, bytes: &[u8]) {
    encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

/// Appends a length-delimited field, unless `bytes` is empty.
fn write_field_unless_empty(out: &mut Vec<u8>, number: u32, bytes: &[u8]) {
    if !bytes.is_empty() {
        encode_key(number, WireType::LengthDelimited, out);
        write_length_prefixed(out, bytes);
    }
}

/// Encodes messages at one depth of nesting. In the dialect `Confluent`, map entries keep the order
/// of the JSON text. Otherwise they are sorted by their encoded keys.
#[derive(Clone, Copy)]
struct Encoder<'a> {
    /// The required fields of each message type, by the type's full name.
    required: &'a RequiredFields,
    dialect: Dialect,
    depth: usize,
}

impl Encoder<'_> {
    /// The encoder for the next level of nesting. Fails beyond `DEPTH_MAX`.
    fn nested_encoder(self) -> Result<Self, Mismatch> {
        if self.depth >= DEPTH_MAX {
            return Err(Mismatch::limit(format!("messages are nested more than {DEPTH_MAX} deep")));
        }
        Ok(Self { depth: self.depth + 1, ..self })
    }

    fn message(self, message: &MessageDescriptor, node: &Node) -> Result<Vec<u8>, Mismatch> {
        let inner = self.nested_encoder()?;
        let mut out = Vec::new();
        match well_known_type(message) {
            None => return inner.fields(message, &mut members(node)?.iter()),
            Some(WellKnownType::Any) => return inner.any(message, node),
            Some(WellKnownType::Text) => return encode_from_string(message, node),
            Some(WellKnownType::Wrapper(field)) => {
                inner.field(&mut out, &Field::of(&field), node)?
            }
            Some(WellKnownType::Value) => {
                let name = match node.value {
                    Value::Null => "null_value",
                    Value::Number(_) => "number_value",
                    Value::String(_) => "string_value",
                    Value::Bool(_) => "bool_value",
                    Value::Object(_) => "struct_value",
                    Value::Array(_) => "list_value",
                };
                let field =
                    Field::named(message, name).ok_or_else(|| expected("another type", node))?;
                inner.field(&mut out, &field, node)?;
            }
        }
        Ok(out)
    }

    fn fields(
        self,
        message: &MessageDescriptor,
        members: &mut dyn Iterator<Item = &(String, Node)>,
    ) -> Result<Vec<u8>, Mismatch> {
        let mut given = BTreeMap::new();
        let mut oneofs = BTreeMap::new();
        for (name, node) in members {
            let field = Field::named(message, name)
                .ok_or_else(|| Mismatch::new(format!("{UNKNOWN_FIELD} '{}'", cause(name))))?;
            if matches!(node.value, Value::Null) && !field.accepts_null() {
                continue;
            }
            if let Some(oneof) = &field.oneof
                && let Some(other) = oneofs.insert(oneof.path().last().copied(), name)
            {
                return Err(Mismatch::new(format!(
                    "the oneof {} already has {other}",
                    oneof.name()
                ))
                .in_field(name));
            }
            if let Some((_, other, _)) = given.insert(field.number, (field, name, node)) {
                return Err(Mismatch::new(format!("it is also given as {other}")).in_field(name));
            }
        }
        let mut required = self.required.get(message.full_name()).into_iter().flatten();
        if let Some(field) = required.find(|field| !given.contains_key(&field.number())) {
            return Err(Mismatch::new("it is required, but missing").in_field(field.name()));
        }
        let mut out = Vec::new();
        for (field, name, node) in given.values() {
            self.field(&mut out, field, node).map_err(|mismatch| mismatch.in_field(name))?;
        }
        Ok(out)
    }

    /// Encodes a `google.protobuf.Any`, whose member `@type` names the type of its content.
    fn any(self, any: &MessageDescriptor, node: &Node) -> Result<Vec<u8>, Mismatch> {
        let url = node
            .get("@type")
            .and_then(Node::as_str)
            .ok_or_else(|| expected("an object with @type", node))?;
        let known =
            any.parent_pool().get_message_by_name(url.rsplit('/').next().unwrap_or_default());
        let value = || {
            node.get("value")
                .filter(|_| node.members().len() == 2)
                .ok_or_else(|| expected("@type and value", node))
        };
        let bytes = match known {
            Some(inner) if well_known_type(&inner).is_some() => self.message(&inner, value()?)?,
            Some(inner) => {
                self.fields(&inner, &mut node.members().iter().filter(|(name, _)| name != "@type"))?
            }
            None if url.is_empty() && value()?.as_str() == Some("") => Vec::new(),
            None => {
                return Err(Mismatch::new(format!(
                    "the schema does not import the type {}",
                    cause(&url)
                )));
            }
        };
        let mut out = Vec::new();
        write_field_unless_empty(&mut out, 1, url.as_bytes());
        write_field_unless_empty(&mut out, 2, &bytes);
        Ok(out)
    }

    fn field(self, out: &mut Vec<u8>, field: &Field, node: &Node) -> Result<(), Mismatch> {
        if let Some(entry) = field.kind.as_message().filter(|_| field.is_map) {
            return self.nested_encoder()?.map(out, field.number, entry, node);
        }
        if !field.is_list {
            return self.write_tagged_value(out, field, node);
        }
        let mut packed = Vec::new();
        for (index, item) in
            node.as_array().ok_or_else(|| expected("an array", node))?.iter().enumerate()
        {
            let written = if field.is_packed {
                write_scalar(&mut packed, &field.kind, item)
            } else {
                self.write_tagged_value(out, field, item)
            };
            written.map_err(|mismatch| mismatch.in_item(index))?;
        }
        write_field_unless_empty(out, field.number, &packed);
        Ok(())
    }

    fn map(
        self,
        out: &mut Vec<u8>,
        number: u32,
        entry: &MessageDescriptor,
        node: &Node,
    ) -> Result<(), Mismatch> {
        let [keys, values] = [entry.map_entry_key_field(), entry.map_entry_value_field()]
            .map(|field| Field { has_presence: true, ..Field::of(&field) });
        let mut entries = BTreeMap::new();
        for (name, value) in members(node)? {
            let key = name
                .parse()
                .ok()
                .filter(|_| keys.kind == Kind::Bool)
                .map_or_else(|| name.as_str().into(), |flag| Value::Bool(flag).into());
            let mut bytes = Vec::new();
            self.write_tagged_value(&mut bytes, &keys, &key)
                .map_err(|mismatch| mismatch.in_field(name))?;
            if let Some((other, _)) = entries.insert(bytes, (name, value)) {
                return Err(
                    Mismatch::new(format!("it is also given as {}", cause(other))).in_field(name)
                );
            }
        }
        let mut entries = Vec::from_iter(entries);
        if self.dialect == Dialect::Confluent {
            // The entries are written in the order of the JSON text, as Java writes them.
            entries.sort_unstable_by_key(|(_, (_, value))| value.at);
        }
        for (mut bytes, (name, value)) in entries {
            self.write_tagged_value(&mut bytes, &values, value)
                .map_err(|mismatch| mismatch.in_field(name))?;
            write_field_unless_empty(out, number, &bytes);
        }
        Ok(())
    }

    /// Appends one value of `field` with its tag. For a repeated field, that is one item.
    fn write_tagged_value(
        self,
        out: &mut Vec<u8>,
        field: &Field,
        node: &Node,
    ) -> Result<(), Mismatch> {
        let start = out.len();
        encode_key(
            field.number,
            if field.is_group { WireType::StartGroup } else { field.kind.wire_type() },
            out,
        );
        match &field.kind {
            Kind::Message(group) if field.is_group => {
                out.extend(self.message(group, node)?);
                encode_key(field.number, WireType::EndGroup, out);
            }
            Kind::Message(message) => write_length_prefixed(out, &self.message(message, node)?),
            kind => {
                let value = out.len();
                write_scalar(out, kind, node)?;
                // A field without presence is omitted if it has its default value, which for every
                // type is encoded as zero bytes only.
                if !field.has_presence
                    && !field.is_list
                    && out[value..].iter().all(|byte| *byte == 0)
                {
                    out.truncate(start);
                }
            }
        }
        Ok(())
    }
}

/// Encodes a message whose JSON is a string: a timestamp, a duration or a field mask.
fn encode_from_string(message: &MessageDescriptor, node: &Node) -> Result<Vec<u8>, Mismatch> {
    let text = node
        .as_str()
        .ok_or_else(|| expected(&format!("a {} as a string", message.name()), node))?;
    let fraction =
        text.split_once('.').unwrap_or_default().1.bytes().take_while(u8::is_ascii_digit);
    if fraction.skip(9).any(|digit| digit != b'0') {
        return Err(expected("a time in whole nanoseconds", node));
    }
    let parsed = DynamicMessage::deserialize(message.clone(), serde_json::Value::from(text));
    Ok(parsed.map_err(|error| Mismatch::new(document::without_position(&error)))?.encode_to_vec())
}

pub(super) fn integer_range(kind: &Kind) -> Option<(i128, i128)> {
    Some(match kind {
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 | Kind::Enum(_) => {
            (i32::MIN.into(), i32::MAX.into())
        }
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => (i64::MIN.into(), i64::MAX.into()),
        Kind::Uint32 | Kind::Fixed32 => (0, u32::MAX.into()),
        Kind::Uint64 | Kind::Fixed64 => (0, u64::MAX.into()),
        _ => return None,
    })
}

/// Appends a value that is not a message, without a tag.
fn write_scalar(out: &mut Vec<u8>, kind: &Kind, node: &Node) -> Result<(), Mismatch> {
    let mismatch_for = |what: String| expected(&what, node);
    match (kind, &node.value, integer_range(kind)) {
        (Kind::Bool, Value::Bool(value), _) => out.push(u8::from(*value)),
        (Kind::String, Value::String(text), _) => write_length_prefixed(out, text.as_bytes()),
        (Kind::Bytes, Value::String(text), _) => {
            let standard = text.trim_end_matches('=').replace('-', "+").replace('_', "/");
            write_length_prefixed(
                out,
                &BASE64.decode(standard).map_err(|_| expected("bytes in base64", node))?,
            );
        }
        (_, Value::Null, _) if is_null_value_enum(kind) => out.push(0),
        (Kind::Enum(values), Value::String(name), _) => {
            let value = values
                .get_value_by_name(name)
                .ok_or_else(|| mismatch_for(format!("a value of {}", values.full_name())))?;
            encode_varint(value.number() as u64, out);
        }
        (Kind::Float, Value::Number(text) | Value::String(text), _) => {
            out.extend(parse_float::<f32>(text).map_err(mismatch_for)?.to_le_bytes())
        }
        (Kind::Double, Value::Number(text) | Value::String(text), _) => {
            out.extend(parse_float::<f64>(text).map_err(mismatch_for)?.to_le_bytes())
        }
        (_, Value::Number(text) | Value::String(text), Some((least, most))) => {
            let number = parse_integer(text).ok_or_else(|| expected("a whole number", node))?;
            if !(least..=most).contains(&number) {
                return Err(Mismatch::new(format!("{number} is out of range: {least} to {most}")));
            }
            match kind {
                Kind::Sint32 | Kind::Sint64 => write_zigzag(out, number as i64),
                Kind::Fixed32 | Kind::Sfixed32 => out.extend((number as u32).to_le_bytes()),
                Kind::Fixed64 | Kind::Sfixed64 => out.extend((number as u64).to_le_bytes()),
                _ => encode_varint(number as u64, out),
            }
        }
        _ => return Err(mismatch_for(format!("the type {kind:?}"))),
    }
    Ok(())
}
