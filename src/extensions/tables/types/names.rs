//! Parses and prints the types of table columns as users write them: `long`, `decimal(20,2)`,
//! `list<struct<sku: string>>`.

use super::{Field, PRECISION_MAX, Type};
use std::fmt;
use std::str::FromStr;

/// The deepest nesting of lists, maps and structs.
const DEPTH_MAX: usize = 32;
/// The largest length of the type `fixed`.
const FIXED_BYTES_MAX: u32 = 1 << 20;

static SIMPLE_TYPES: [(&str, Type); 12] = [
    ("boolean", Type::Boolean),
    ("int", Type::Int),
    ("long", Type::Long),
    ("float", Type::Float),
    ("double", Type::Double),
    ("date", Type::Date),
    ("time", Type::Time),
    ("timestamp", Type::Timestamp),
    ("timestamptz", Type::Timestamptz),
    ("string", Type::String),
    ("uuid", Type::Uuid),
    ("binary", Type::Binary),
];

impl FromStr for Type {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parser = Parser { rest: text };
        let kind = parser.kind(0)?;
        match parser.rest.trim() {
            "" => Ok(kind),
            rest => Err(format!("{rest:?} follows the type {kind}")),
        }
    }
}

struct Parser<'a> {
    /// The text that is not parsed yet.
    rest: &'a str,
}

impl<'a> Parser<'a> {
    /// Parses one type, which is nested `depth` levels deep.
    fn kind(&mut self, depth: usize) -> Result<Type, String> {
        if depth > DEPTH_MAX {
            return Err(format!("the type is nested more than {DEPTH_MAX} deep"));
        }
        let word = self.word().to_lowercase();
        match word.as_str() {
            "" => Err(self.unexpected("a type")),
            "decimal" => self.decimal().ok_or_else(|| {
                format!(
                    "a decimal needs a precision from 1 to {PRECISION_MAX}, and a scale from 0 to \
                     that, as in decimal(20,2)"
                )
            }),
            "fixed" => {
                self.fixed().ok_or_else(|| "fixed needs a length, as in fixed[16]".to_owned())
            }
            "list" | "map" | "struct" => {
                self.require('<')?;
                let kind = match word.as_str() {
                    "list" => Type::list(self.kind(depth + 1)?),
                    "map" => self.entry(depth + 1)?,
                    _ => self.fields(depth + 1)?,
                };
                self.require('>').map(|()| kind)
            }
            _ => match SIMPLE_TYPES.iter().find(|(name, _)| *name == word) {
                Some((_, kind)) => Ok(kind.clone()),
                None => Err(format!("there is no type {word:?}; use {}", suggested_types(&word))),
            },
        }
    }

    fn decimal(&mut self) -> Option<Type> {
        self.require('(').ok()?;
        let precision = self.word().parse().ok()?;
        let scale = if self.skip(',') { self.word().parse().ok()? } else { 0 };
        (self.skip(')') && (1..=PRECISION_MAX).contains(&precision) && scale <= precision)
            .then_some(Type::Decimal { precision, scale })
    }

    fn fixed(&mut self) -> Option<Type> {
        let (_, close) = [('[', ']'), ('(', ')')].into_iter().find(|(open, _)| self.skip(*open))?;
        let length = self.word().parse().ok()?;
        (self.skip(close) && (1..=FIXED_BYTES_MAX).contains(&length)).then_some(Type::Fixed(length))
    }

    /// Parses the key type and the value type of a map.
    fn entry(&mut self, depth: usize) -> Result<Type, String> {
        let key = self.kind(depth)?;
        if !key.is_primitive() {
            return Err(format!("the key of a map cannot be a {key}"));
        }
        self.require(',')?;
        Ok(Type::map(key, self.kind(depth)?))
    }

    fn fields(&mut self, depth: usize) -> Result<Type, String> {
        let mut fields = Vec::new();
        while fields.is_empty() || self.skip(',') {
            let name = self.name().ok_or_else(|| self.unexpected("the name of a field"))?;
            self.skip(':');
            fields.push(Field::new(&name, self.kind(depth)?));
        }
        Ok(Type::Struct(fields))
    }

    /// A word, any text between backticks, or a JSON string.
    fn name(&mut self) -> Option<String> {
        if self.skip('`') {
            let (name, rest) = self.rest.split_once('`')?;
            self.rest = rest;
            return Some(name.to_owned());
        }
        if self.rest.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
            let name = strings.next()?.ok()?;
            self.rest = &self.rest[strings.byte_offset()..];
            return Some(name);
        }
        Some(self.word().to_owned()).filter(|word| !word.is_empty())
    }

    fn word(&mut self) -> &'a str {
        let text = self.rest.trim_start();
        self.rest = text.trim_start_matches(is_in_word);
        &text[..text.len() - self.rest.len()]
    }

    /// Consumes `symbol` if it comes next, and returns whether it did.
    fn skip(&mut self, symbol: char) -> bool {
        self.rest = self.rest.trim_start();
        self.rest.strip_prefix(symbol).map(|rest| self.rest = rest).is_some()
    }

    fn require(&mut self, symbol: char) -> Result<(), String> {
        if self.skip(symbol) { Ok(()) } else { Err(self.unexpected(&format!("`{symbol}`"))) }
    }

    fn unexpected(&self, expected: &str) -> String {
        match self.rest {
            "" => format!("expected {expected} at the end"),
            rest => format!("expected {expected} before {rest:?}"),
        }
    }
}

fn is_in_word(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// The types to suggest for an unknown name. Names from other systems are not accepted, because
/// those systems disagree on their sizes.
fn suggested_types(word: &str) -> &'static str {
    match word {
        "bool" => "boolean",
        "integer" | "smallint" | "int32" | "int4" => "int or long",
        "bigint" | "int64" | "int8" => "long",
        "real" | "float32" | "float4" | "float64" | "float8" => "float or double",
        "number" | "numeric" | "money" => "double or decimal(P,S)",
        "text" | "varchar" | "char" | "str" => "string",
        "bytes" | "bytea" | "blob" => "binary",
        "datetime" | "timestamp_tz" | "timestamp_ntz" => "timestamptz or timestamp",
        "array" => "list<TYPE>",
        "json" | "jsonb" | "object" | "record" | "variant" => {
            "struct<NAME: TYPE>, or leave the column out to get its JSON in _rest"
        }
        _ => {
            "boolean, int, long, float, double, decimal(P,S), date, time, timestamp, timestamptz, \
             string, uuid, fixed[N], binary, list<TYPE>, map<KEY, TYPE> or struct<NAME: TYPE>"
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Decimal { precision, scale } => write!(f, "decimal({precision},{scale})"),
            Self::Fixed(length) => write!(f, "fixed[{length}]"),
            Self::List(element) => write!(f, "list<{}>", element.kind),
            Self::Map(entry) => write!(f, "map<{}, {}>", entry[0].kind, entry[1].kind),
            Self::Struct(fields) => {
                let fields: Vec<String> = fields.iter().map(Field::to_string).collect();
                write!(f, "struct<{}>", fields.join(", "))
            }
            plain => {
                let entry_of_type = SIMPLE_TYPES.iter().find(|(_, kind)| kind == plain);
                f.write_str(entry_of_type.expect("invariant: the other types are listed").0)
            }
        }
    }
}

/// `name: type`, with an unusual name quoted.
impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.name.is_empty() && self.name.chars().all(is_in_word) {
            write!(f, "{}: {}", self.name, self.kind)
        } else {
            write!(f, "{}: {}", quoted(&self.name), self.kind)
        }
    }
}

/// A string that JSON and TOML both read, and that is safe on a terminal.
pub(crate) fn quoted(text: &str) -> String {
    let escaped = text.chars().map(|letter| match letter {
        '"' | '\\' => format!("\\{letter}"),
        _ if letter.is_control() => format!("\\u{:04x}", u32::from(letter)),
        _ => letter.to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}
