//! Validates Protobuf messages, and prints them in the standard JSON mapping. Confluent's dialect
//! uses the fields' JSON names. Purlin's native dialect uses their names in the `.proto` file.
//!
//! A `Body` is a record's payload without its framing, with the path of indexes that selects its
//! message type. A `WorkBudget` limits the time and memory for it. A "tree" is a decoded message in
//! memory. A `Mismatch` says where and why a payload does not fit its schema.

use super::walk::{TREE_BYTES_PER_BYTE_MAX, WalkSummary, walk};
use super::{Protobuf, catch_panic};
use crate::document::write_string;
use crate::error::{Error, Mismatch, cause};
use crate::limits::{DEPTH_MAX, OUTPUT_BYTES_MAX};
use crate::value::Json;
use crate::wire::Body;
use crate::{Dialect, WorkBudget};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor,
    ReflectMessage, Value,
};
use std::collections::BTreeMap;
use std::fmt::Write;

impl Protobuf {
    /// Finds the message type that the body's path of indexes selects. A `map` field implies a
    /// nested message, which Java clients do not count when they number nested messages, while
    /// other clients do. Java's reading is used only if the payload fits it and does not fit the
    /// usual one.
    fn resolve_message_type(
        &self,
        body: &Body<'_>,
        budget: &WorkBudget<'_>,
    ) -> Result<MessageDescriptor, Error> {
        let usual = self.message(&body.path)?;
        let fits = |message: &MessageDescriptor| {
            self.walk(message, body, budget).is_ok_and(|summary| !summary.has_unknown_fields)
        };
        let java = self.layout.message_for_java(&self.file, &body.path);
        Ok(java.filter(|java| *java != usual && !fits(&usual) && fits(java)).unwrap_or(usual))
    }

    /// Checks that the payload is a message with all its required fields.
    pub(crate) fn validate(&self, body: &Body<'_>, budget: &WorkBudget<'_>) -> Result<(), Error> {
        let descriptor = self.resolve_message_type(body, budget)?;
        let summary = self.walk(&descriptor, body, budget)?;
        if !summary.may_be_incomplete {
            return Ok(());
        }
        budget.reserve(summary.tree_bytes)?;
        catch_panic(Error::Payload, || {
            Ok(check_required(&decode_tree(&descriptor, body)?, &self.required)?)
        })
    }

    /// Checks the payload's wire format without decoding it, and estimates the size of its tree.
    fn walk(
        &self,
        descriptor: &MessageDescriptor,
        body: &Body<'_>,
        budget: &WorkBudget<'_>,
    ) -> Result<WalkSummary, Error> {
        catch_panic(Error::Payload, || {
            walk(descriptor, body.payload, &self.required, budget).map_err(|mismatch| {
                Error::Payload(format!(
                    "it is not a {}: {}",
                    descriptor.full_name(),
                    Error::from(mismatch)
                ))
            })
        })
    }

    /// The message as JSON. A field that does not track whether it was set (it has no "presence")
    /// appears even if it has its default value.
    pub(crate) fn decode(
        &self,
        body: &Body<'_>,
        dialect: Dialect,
        budget: &WorkBudget<'_>,
    ) -> Result<Json, Error> {
        let descriptor = self.resolve_message_type(body, budget)?;
        if !budget.covers(body.payload.len() * TREE_BYTES_PER_BYTE_MAX) {
            budget.reserve(self.walk(&descriptor, body, budget)?.tree_bytes)?;
        }
        catch_panic(Error::Payload, || {
            let mut json = Json::default();
            write_message(&mut json, &decode_tree(&descriptor, body)?, 0, dialect)?;
            Ok(json)
        })
    }
}

/// Decodes the payload into a tree.
fn decode_tree(descriptor: &MessageDescriptor, body: &Body<'_>) -> Result<DynamicMessage, Error> {
    DynamicMessage::decode(descriptor.clone(), body.payload).map_err(|error| {
        Error::Payload(format!("it is not a {}: {}", descriptor.full_name(), cause(&error)))
    })
}

/// The required fields of each message that has any, by its full name.
pub(super) type RequiredFields = BTreeMap<String, Vec<FieldDescriptor>>;

/// Collects the required fields in advance, so that checking a payload need not go through every
/// field that the schema declares.
pub(super) fn required_fields(pool: &DescriptorPool) -> RequiredFields {
    let mut required = RequiredFields::new();
    for message in pool.all_messages() {
        for field in message.fields().filter(FieldDescriptor::is_required) {
            required.entry(message.full_name().to_owned()).or_default().push(field);
        }
    }
    required
}

fn check_required(message: &DynamicMessage, required: &RequiredFields) -> Result<(), Mismatch> {
    if required.is_empty() {
        return Ok(());
    }
    let mut required_here = required.get(message.descriptor().full_name()).into_iter().flatten();
    if let Some(field) = required_here.find(|field| !message.has_field(field)) {
        return Err(Mismatch::new("it is required, but missing").in_field(field.name()));
    }
    let check = |value: &Value| value.as_message().map_or(Ok(()), |m| check_required(m, required));
    for (field, value) in message.fields() {
        match value {
            Value::List(items) => items.iter().try_for_each(check),
            Value::Map(entries) => entries.values().try_for_each(check),
            value => check(value),
        }
        .map_err(|mismatch| mismatch.in_field(field.name()))?;
    }
    Ok(())
}

/// The messages of `google.protobuf` that are not objects of their fields in JSON.
pub(super) enum WellKnownType {
    Any,
    /// A message that is written as its only field.
    Wrapper(FieldDescriptor),
    /// Any JSON value.
    Value,
    /// A message that is written as a string in a format of its own.
    Text,
}

pub(super) fn well_known_type(message: &MessageDescriptor) -> Option<WellKnownType> {
    Some(match message.full_name().strip_prefix("google.protobuf.")? {
        "Any" => WellKnownType::Any,
        "Value" => WellKnownType::Value,
        "Timestamp" | "Duration" | "FieldMask" => WellKnownType::Text,
        "Struct" | "ListValue" | "DoubleValue" | "FloatValue" | "Int64Value" | "UInt64Value"
        | "Int32Value" | "UInt32Value" | "BoolValue" | "StringValue" | "BytesValue" => {
            WellKnownType::Wrapper(message.get_field(1)?)
        }
        _ => return None,
    })
}

// The serializer of `prost-reflect` is used only for well-known types. It recurses without bound
// through `Any`, fails on an `Any` of an unknown type, and prints maps in random order.
fn write_message(
    json: &mut Json,
    message: &DynamicMessage,
    depth: usize,
    dialect: Dialect,
) -> Result<(), Mismatch> {
    if depth >= DEPTH_MAX {
        return Err(Mismatch::limit(format!("messages are nested more than {DEPTH_MAX} deep")));
    }
    match well_known_type(&message.descriptor()) {
        Some(WellKnownType::Wrapper(field)) if field.kind().as_message().is_none() => {
            write_value(json, &message.get_field(&field), &field.kind(), depth, dialect)
        }
        Some(WellKnownType::Any) => write_any(json, message, depth, dialect),
        Some(_) => {
            let value = serde_json::to_value(message).map_err(|e| Mismatch::new(cause(&e)))?;
            _ = write!(json, "{value}");
            Ok(())
        }
        None => {
            json.push('{');
            write_fields(json, message, depth, dialect)
        }
    }
}

/// Writes the members of an object that has been opened, and closes it.
fn write_fields(
    json: &mut Json,
    message: &DynamicMessage,
    depth: usize,
    dialect: Dialect,
) -> Result<(), Mismatch> {
    let mut member = |name: &str, value: &Value, kind: Kind| {
        write_key(json, name);
        write_value(json, value, &kind, depth + 1, dialect)
            .map_err(|mismatch| mismatch.in_field(name))
    };
    for field in message.descriptor().fields() {
        let (name, shows_default) = match dialect {
            Dialect::Native => (field.name(), false),
            // Java also prints the defaults of proto2's optional scalars.
            Dialect::Confluent => {
                let is_scalar = field.kind().as_message().is_none();
                (field.json_name(), is_scalar && field.containing_oneof().is_none())
            }
        };
        if shows_default || !field.supports_presence() || message.has_field(&field) {
            member(name, &message.get_field(&field), field.kind())?;
        }
    }
    for (extension, value) in message.extensions() {
        member(extension.json_name(), value, extension.kind())?;
    }
    json.push('}');
    Ok(())
}

fn write_any(
    json: &mut Json,
    any: &DynamicMessage,
    depth: usize,
    dialect: Dialect,
) -> Result<(), Mismatch> {
    let url = any.get_field_by_number(1);
    let bytes = any.get_field_by_number(2);
    let url = url.as_deref().and_then(Value::as_str).unwrap_or_default();
    let bytes = bytes.as_deref().and_then(Value::as_bytes).cloned().unwrap_or_default();
    json.push('{');
    write_key(json, "@type");
    write_string(json, url);
    let name = url.rsplit('/').next().unwrap_or_default();
    let known = any.descriptor().parent_pool().get_message_by_name(name);
    match known.and_then(|descriptor| DynamicMessage::decode(descriptor, bytes.clone()).ok()) {
        Some(inner) if well_known_type(&inner.descriptor()).is_none() => {
            return write_fields(json, &inner, depth, dialect);
        }
        Some(inner) => {
            write_key(json, "value");
            write_message(json, &inner, depth + 1, dialect)?;
        }
        None => {
            write_key(json, "value");
            write_string(json, &STANDARD.encode(bytes));
        }
    }
    json.push('}');
    Ok(())
}

fn write_key(json: &mut Json, key: &str) {
    if !json.ends_with('{') {
        json.push(',');
    }
    write_string(json, key);
    json.push(':');
}

fn write_value(
    json: &mut Json,
    value: &Value,
    kind: &Kind,
    depth: usize,
    dialect: Dialect,
) -> Result<(), Mismatch> {
    if json.len() > OUTPUT_BYTES_MAX {
        return Err(Mismatch::limit(format!("the JSON exceeds {OUTPUT_BYTES_MAX} bytes")));
    }
    match value {
        Value::Message(message) => write_message(json, message, depth, dialect)?,
        Value::List(items) => {
            json.push('[');
            for (index, item) in items.iter().enumerate() {
                json.push_str(if index > 0 { "," } else { "" });
                write_value(json, item, kind, depth + 1, dialect).map_err(|m| m.in_item(index))?;
            }
            json.push(']');
        }
        Value::Map(entries) => {
            let kind = kind.as_message().map_or(Kind::String, |m| m.map_entry_value_field().kind());
            json.push('{');
            for (key, value) in entries.iter().collect::<BTreeMap<_, _>>() {
                let key = key_text(key);
                write_key(json, &key);
                write_value(json, value, &kind, depth + 1, dialect)
                    .map_err(|m| m.in_field(&key))?;
            }
            json.push('}');
        }
        scalar => write_scalar(json, scalar, kind),
    }
    Ok(())
}

fn write_scalar(json: &mut Json, value: &Value, kind: &Kind) {
    match (value, kind) {
        (Value::Bool(value), _) => _ = write!(json, "{value}"),
        (Value::I32(value), _) => _ = write!(json, "{value}"),
        (Value::U32(value), _) => _ = write!(json, "{value}"),
        (Value::I64(value), _) => json.push_quoted_number(value),
        (Value::U64(value), _) => json.push_quoted_number(value),
        (Value::F32(value), _) => json.push_float(*value),
        (Value::F64(value), _) => json.push_float(*value),
        (Value::String(text), _) => write_string(json, text),
        (Value::Bytes(bytes), _) => write_string(json, &STANDARD.encode(bytes)),
        (Value::EnumNumber(number), Kind::Enum(values))
            if values.full_name() != "google.protobuf.NullValue" =>
        {
            match values.get_value(*number) {
                Some(value) => write_string(json, value.name()),
                None => _ = write!(json, "{number}"),
            }
        }
        _ => json.push_str("null"),
    }
}

fn key_text(key: &MapKey) -> String {
    match key {
        MapKey::Bool(key) => key.to_string(),
        MapKey::I32(key) => key.to_string(),
        MapKey::I64(key) => key.to_string(),
        MapKey::U32(key) => key.to_string(),
        MapKey::U64(key) => key.to_string(),
        MapKey::String(key) => key.clone(),
    }
}
