//! Proposes a value for a table sink's setting `columns` from a sample of JSON records, for `purlin
//! connect check` to print. The user reviews it, because the sinks never guess a type.

use super::string_profile::StringProfile;
use super::tokens::{Kind, Tokens, Value};
use crate::types::{Field, ReservedColumn, Type, quoted};
use purlin_schema::{Temporal, parse_float};

/// The most members of one JSON object that are considered.
const MEMBERS_MAX: usize = 1000;
/// Arrays and objects that are nested deeper than this get no type.
const DEPTH_MAX: usize = 8;

/// What the sample contains at one position of its JSON values.
#[derive(Default)]
enum SampledType {
    /// No value yet, or only nulls.
    #[default]
    Nothing,
    /// The types that all values fit, best first, and a summary of the values' texts. The list is
    /// empty if the values are of different kinds.
    Primitive(Vec<Type>, StringProfile),
    /// Only blank strings, such as the empty cells of a CSV file, which fit every type.
    Blank,
    List(Box<SampledType>),
    Object(Vec<(String, SampledType)>),
}

/// Returns a TOML line that sets `columns`, with types that fit every object of the sample. A JSON
/// member gets no column if it is always null, or if its values are of several kinds. The sink
/// stores such members in the catch-all column `_rest`. Returns `None` if no member gets a column.
///
/// `is_text` means that the rows have only strings, as those from CSV do, so a quoted value may
/// still be a number or a boolean.
pub(crate) fn propose_columns(sample: &[&[u8]], is_text: bool) -> Option<String> {
    let mut tokens = Tokens::default();
    let mut sampled = SampledType::Nothing;
    for json in sample {
        if let Some(value) = tokens.parse(json).ok().filter(|value| value.kind() == Kind::Object) {
            sampled.add(value, 0, is_text);
        }
    }
    let mut columns = Vec::new();
    for Field { name, kind, .. } in sampled.kind(is_text)?.children() {
        if ReservedColumn::named(&name.to_lowercase()).is_none() {
            let is_bare =
                name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
            let key = if is_bare { name.clone() } else { quoted(name) };
            columns.push(format!("{key} = {}", quoted(&kind.to_string())));
        }
    }
    (!columns.is_empty()).then(|| format!("columns = {{ {} }}", columns.join(", ")))
}

impl SampledType {
    fn add(&mut self, value: Value<'_>, depth: usize, is_text: bool) {
        if is_text && value.kind() == Kind::String && value.text().trim().is_empty() {
            if matches!(self, Self::Nothing) {
                *self = Self::Blank;
            }
            return;
        }
        if matches!(self, Self::Nothing | Self::Blank) {
            *self = match value.kind() {
                Kind::Null => return,
                Kind::Array if depth < DEPTH_MAX => Self::List(Box::default()),
                Kind::Object if depth < DEPTH_MAX => Self::Object(Vec::new()),
                _ => Self::Primitive(candidates(value), StringProfile::default()),
            };
        }
        match (&mut *self, value.kind()) {
            (_, Kind::Null) => {}
            (Self::Primitive(types, profile), _) => {
                profile.add(value.text());
                let fitting = candidates(value);
                types.retain(|kind| fitting.contains(kind));
            }
            (Self::List(items), Kind::Array) => {
                value.items().for_each(|element| items.add(element, depth + 1, is_text))
            }
            (Self::Object(members), Kind::Object) => {
                for (key, value) in value.members() {
                    let position = members.iter().position(|(name, _)| name == key.text());
                    let position = position.unwrap_or(members.len());
                    if position == members.len() && position < MEMBERS_MAX {
                        members.push((key.text().to_owned(), Self::Nothing));
                    }
                    if let Some((_, member)) = members.get_mut(position) {
                        member.add(value, depth + 1, is_text);
                    }
                }
            }
            _ => *self = Self::Primitive(Vec::new(), StringProfile::default()),
        }
    }

    /// The column type to propose, or `None` if no type fits.
    fn kind(&self, is_text: bool) -> Option<Type> {
        match self {
            Self::Nothing => None,
            Self::Blank => Some(Type::String),
            Self::Primitive(types, profile) => match types.first()? {
                Type::String => Some(profile.kind(is_text).unwrap_or(Type::String)),
                kind => Some(kind.clone()),
            },
            Self::List(items) => items.kind(is_text).map(Type::list),
            Self::Object(members) => {
                let mut fields = Vec::new();
                let mut used_names = vec![String::new()];
                for (name, sampled) in members {
                    if let Some(kind) = sampled.kind(is_text)
                        && !used_names.contains(&name.to_lowercase())
                    {
                        used_names.push(name.to_lowercase());
                        fields.push(Field::new(name, kind));
                    }
                }
                (!fields.is_empty()).then_some(Type::Struct(fields))
            }
        }
    }
}

/// The primitive types that `value` fits, best first.
fn candidates(value: Value<'_>) -> Vec<Type> {
    let text = value.text();
    // A dash is required after the year, because the parsers also accept compact forms such as
    // `20260101`, which could be an id.
    let parses_as =
        |temporal: Temporal| text.get(4..5) == Some("-") && temporal.parse_nanos(text).is_some();
    let all = match value.kind() {
        Kind::Boolean => vec![(Type::Boolean, true)],
        Kind::Number => vec![
            (Type::Long, text.parse::<i64>().is_ok()),
            (
                Type::Decimal { precision: 38, scale: 0 },
                text.len() <= 38 && !text.contains(['.', 'e', 'E']),
            ),
            (Type::Double, parse_float::<f64>(text).is_ok()),
        ],
        Kind::String => vec![
            (Type::Date, text.len() == 10 && parses_as(Temporal::Date)),
            (Type::Timestamptz, parses_as(Temporal::Timestamp(6))),
            (Type::Timestamp, parses_as(Temporal::LocalTimestamp(6))),
            (Type::String, true),
        ],
        _ => Vec::new(),
    };
    all.into_iter().filter_map(|(kind, fits)| fits.then_some(kind)).collect()
}
