//! Keys and values from Kafka's serializers for numbers, which are big-endian and name no schema.

use super::Part;
use purlin_schema::{Json, parse_float};
use std::str::FromStr;

/// The Java number type whose serializer wrote the bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NumberFormat {
    Short,
    Int,
    Long,
    Float,
    Double,
}

/// The formats that a user gave for a topic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NumberFormats {
    pub key: Option<NumberFormat>,
    pub value: Option<NumberFormat>,
}

impl NumberFormats {
    pub fn of(self, part: Part) -> Option<NumberFormat> {
        part.pick(self.key, self.value)
    }

    pub fn is_empty(self) -> bool {
        self == Self::default()
    }
}

impl FromStr for NumberFormat {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let name = if name.eq_ignore_ascii_case("integer") { "int" } else { name };
        let all = [Self::Short, Self::Int, Self::Long, Self::Float, Self::Double];
        all.into_iter()
            .find(|format| format.name().eq_ignore_ascii_case(name))
            .ok_or("must be short, int, long, float or double")
    }
}

impl NumberFormat {
    pub fn name(self) -> &'static str {
        ["short", "int", "long", "float", "double"][self as usize]
    }

    pub fn decode(self, bytes: &[u8]) -> Result<Json, String> {
        let mut json = Json::default();
        match self {
            Self::Short => json.text = i16::from_be_bytes(self.fixed_bytes(bytes)?).to_string(),
            Self::Int => json.text = i32::from_be_bytes(self.fixed_bytes(bytes)?).to_string(),
            Self::Long => json.text = i64::from_be_bytes(self.fixed_bytes(bytes)?).to_string(),
            Self::Float => json.push_float(f32::from_be_bytes(self.fixed_bytes(bytes)?)),
            Self::Double => json.push_float(f64::from_be_bytes(self.fixed_bytes(bytes)?)),
        }
        Ok(json)
    }

    fn fixed_bytes<const N: usize>(self, bytes: &[u8]) -> Result<[u8; N], String> {
        bytes.try_into().map_err(|_| {
            format!("it has {} bytes, but the format {} has {N}", bytes.len(), self.name())
        })
    }

    /// Encodes the text of a number, which may be in quotes.
    pub fn encode(self, text: &[u8]) -> Result<Vec<u8>, String> {
        let text = String::from_utf8_lossy(text.trim_ascii());
        let text = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(&text);
        let encode_integer = |size: usize| {
            let max = i64::MAX >> (64 - 8 * size);
            let number = text
                .strip_suffix(".0")
                .unwrap_or(text)
                .parse::<i64>()
                .ok()
                .filter(|number| (-max - 1..=max).contains(number));
            let number =
                number.ok_or_else(|| format!("a whole number from {} to {max}", -max - 1))?;
            Ok(number.to_be_bytes()[8 - size..].to_vec())
        };
        match self {
            Self::Short => encode_integer(2),
            Self::Int => encode_integer(4),
            Self::Long => encode_integer(8),
            Self::Float => parse_float::<f32>(text).map(|number| number.to_be_bytes().to_vec()),
            Self::Double => parse_float::<f64>(text).map(|number| number.to_be_bytes().to_vec()),
        }
        .map_err(|expected| format!("expected {expected}, found {}", super::text::quoted(text)))
    }
}
