//! Prints Protobuf options and their values.

use super::indent;
use prost_reflect::prost_types::UninterpretedOption;
use prost_reflect::{DynamicMessage, Kind, MapKey, Value};
use std::collections::BTreeMap;
use std::fmt::Write;

/// Prints each option of `resolved`, the parsed options message, as `name = value`. They are sorted
/// if `normalize`, and otherwise follow the order and spelling of `written`, the options as the
/// source has them.
pub(super) fn options(
    resolved: &DynamicMessage,
    written: &[UninterpretedOption],
    normalize: bool,
) -> Vec<String> {
    // An option's position and spelling, by the last part of its name.
    let mut spellings = BTreeMap::new();
    for (position, first) in written.iter().filter_map(|option| option.name.first()).enumerate() {
        let short = first.name_part.rsplit('.').next().unwrap_or_default();
        let entry = spellings.entry((first.is_extension, short));
        entry.or_insert((position, first.name_part.as_str()));
    }
    let mut all = Vec::new();
    let mut add = |position: Option<usize>, name: String, kind: Kind, value: &Value| {
        let values = value.as_list().unwrap_or(std::slice::from_ref(value));
        let position = position.filter(|_| !normalize);
        all.extend(values.iter().map(|value| (position, name.clone(), text(value, &kind))));
    };
    for (field, value) in resolved.fields() {
        let position = spellings.get(&(false, field.name())).map(|spelling| spelling.0);
        add(position, field.name().to_owned(), field.kind(), value);
    }
    for (extension, value) in resolved.extensions() {
        let spelling = spellings.get(&(true, extension.name()));
        let full = extension.full_name();
        let spelled =
            spelling.map(|spelling| spelling.1).filter(|name| !normalize && full.ends_with(name));
        let name = format!("({})", spelled.unwrap_or(full));
        add(spelling.map(|spelling| spelling.0), name, extension.kind(), value);
    }
    if normalize {
        all.sort_by(|a, b| a.1.trim_start_matches('(').cmp(b.1.trim_start_matches('(')));
    } else {
        all.sort_by_key(|option| option.0);
    }
    all.into_iter().map(|(_, name, value)| format!("{name} = {value}")).collect()
}

/// `items` between brackets, one on each line.
pub(super) fn bracketed(open: char, items: &[String], close: char) -> String {
    let lines =
        if items.is_empty() { String::new() } else { format!("\n{}", indent(&items.join(",\n"))) };
    format!("{open}{lines}{close}")
}

/// A value in the text format.
pub(super) fn text(value: &Value, kind: &Kind) -> String {
    match value {
        Value::Bool(value) => value.to_string(),
        Value::I32(value) => value.to_string(),
        Value::I64(value) => value.to_string(),
        Value::U32(value) => value.to_string(),
        Value::U64(value) => value.to_string(),
        Value::F32(value) => format!("{value:?}").to_lowercase(),
        Value::F64(value) => format!("{value:?}").to_lowercase(),
        Value::String(value) => literal(value.as_bytes()),
        Value::Bytes(value) => literal(value),
        Value::EnumNumber(number) => kind
            .as_enum()
            .and_then(|values| values.get_value(*number))
            .map_or_else(|| number.to_string(), |value| value.name().to_owned()),
        Value::Message(message) => {
            let fields =
                message.fields().map(|(f, v)| format!("{}: {}", f.name(), text(v, &f.kind())));
            let extensions = message
                .extensions()
                .map(|(e, value)| format!("[{}]: {}", e.full_name(), text(value, &e.kind())));
            bracketed('{', &fields.chain(extensions).collect::<Vec<_>>(), '}')
        }
        Value::List(items) => {
            bracketed('[', &items.iter().map(|item| text(item, kind)).collect::<Vec<_>>(), ']')
        }
        Value::Map(entries) => {
            let kind = kind.as_message().map_or(Kind::String, |m| m.map_entry_value_field().kind());
            let entry = |(key, value): (&MapKey, &Value)| {
                let key = format!("key: {}", text(&key.clone().into(), &Kind::String));
                bracketed('{', &[key, format!("value: {}", text(value, &kind))], '}')
            };
            let sorted: BTreeMap<_, _> = entries.iter().collect();
            bracketed('[', &sorted.into_iter().map(entry).collect::<Vec<_>>(), ']')
        }
    }
}

/// A string literal for these bytes.
pub(super) fn literal(bytes: &[u8]) -> String {
    let mut out = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match letter {
                '"' | '\\' | '\n' | '\r' | '\t' => out.extend(letter.escape_default()),
                _ if letter.is_ascii_control() => _ = write!(out, "\\{:03o}", letter as u8),
                _ => out.push(letter),
            }
        }
        for byte in chunk.invalid() {
            _ = write!(out, "\\{byte:03o}");
        }
    }
    out + "\""
}
