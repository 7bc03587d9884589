//! Reads an Avro datum, to validate it or to print it as JSON. No length in the data causes an
//! allocation.

use super::encode::{Encoder, Notation};
use super::logical::DURATION_PARTS;
use super::model::{Avro, Binary, Field, Temporal, Type, TypeId};
use crate::decimal::Decimal;
use crate::document::{self, write_string};
use crate::error::Mismatch;
use crate::limits::{DECIMAL_DIGITS_MAX, DEPTH_MAX, OUTPUT_BYTES_MAX, VALUES_PER_BYTE};
use crate::source::Guid;
use crate::value::Json;
use crate::wire::read_zigzag;
use crate::{Dialect, WorkBudget};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use std::fmt::Write;

/// How many values a payload may hold whatever its size. The count needs a limit, because nulls and
/// empty records take no bytes.
const VALUES_ALLOWED_AT_ANY_SIZE: usize = 4_096;

/// Reads `payload`, which must be exactly one datum, and appends its JSON to `json` if given.
pub(super) fn decode(
    avro: &Avro,
    payload: &[u8],
    json: Option<&mut Json>,
    budget: &WorkBudget<'_>,
) -> Result<(), Mismatch> {
    decode_as(avro, payload, json, None, budget)
}

/// As [`decode`], but prints the specification's JSON encoding if `standard` gives a dialect.
pub(super) fn decode_as(
    avro: &Avro,
    payload: &[u8],
    json: Option<&mut Json>,
    standard: Option<Dialect>,
    budget: &WorkBudget<'_>,
) -> Result<(), Mismatch> {
    let values_left = VALUES_ALLOWED_AT_ANY_SIZE + payload.len() * VALUES_PER_BYTE;
    let mut decoder = Decoder { avro, rest: payload, json, standard, values_left, budget };
    decoder.value(avro.root, 0)?;
    match decoder.rest.len() {
        0 => Ok(()),
        left => Err(Mismatch::new(format!("{left} bytes follow the end of the Avro value"))),
    }
}

struct Decoder<'a> {
    avro: &'a Avro,
    /// The part of the payload that has not been read yet.
    rest: &'a [u8],
    /// The output, or `None` if the datum is only validated.
    json: Option<&'a mut Json>,
    /// If set, the specification's JSON encoding is printed, in this dialect.
    standard: Option<Dialect>,
    /// How many more values this payload may hold.
    values_left: usize,
    /// The caller's limit on work, from which each value takes one unit.
    budget: &'a WorkBudget<'a>,
}

impl<'a> Decoder<'a> {
    fn print(&mut self, write: impl FnOnce(&mut Json)) {
        if let Some(json) = &mut self.json {
            write(json);
        }
    }

    fn long(&mut self) -> Result<i64, Mismatch> {
        read_zigzag(&mut self.rest)
            .ok_or_else(|| Mismatch::new("a number is cut short or has more than 64 bits"))
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], Mismatch> {
        let (taken, rest) = self.rest.split_at_checked(length).ok_or_else(|| {
            Mismatch::new(format!("it needs {length} bytes, but {} are left", self.rest.len()))
        })?;
        self.rest = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Mismatch> {
        Ok(self.take(N)?.try_into().expect("invariant: `take` returns the length asked for"))
    }

    fn bytes(&mut self) -> Result<&'a [u8], Mismatch> {
        let length = self.long()?;
        let negative = |_| Mismatch::new(format!("its length is negative: {length}"));
        self.take(usize::try_from(length).map_err(negative)?)
    }

    fn string(&mut self) -> Result<&'a str, Mismatch> {
        std::str::from_utf8(self.bytes()?).map_err(|_| Mismatch::new("the string is not UTF-8"))
    }

    /// Reads the index of one of `count` union branches or enum symbols. `what` names it in an
    /// error.
    fn index(&mut self, count: usize, what: &str) -> Result<usize, Mismatch> {
        let index = self.long()?;
        usize::try_from(index).ok().filter(|&index| index < count).ok_or_else(|| {
            Mismatch::new(format!("the {what} has index {index}, but the schema has only {count}"))
        })
    }

    fn value(&mut self, id: TypeId, depth: usize) -> Result<(), Mismatch> {
        self.values_left =
            self.values_left.checked_sub(1).filter(|_| self.budget.spend(1)).ok_or_else(|| {
                Mismatch::limit("the payload holds too many empty values for its size")
            })?;
        if self.json.as_ref().is_some_and(|json| json.len() > OUTPUT_BYTES_MAX) {
            return Err(Mismatch::limit(format!("the JSON exceeds {OUTPUT_BYTES_MAX} bytes")));
        }
        match &self.avro.types[id] {
            Type::Record { .. } | Type::Array(_) | Type::Map(_) if depth >= DEPTH_MAX => {
                Err(Mismatch::limit(format!("values are nested more than {DEPTH_MAX} deep")))
            }
            Type::Record { fields, .. } => self.record(fields, depth + 1),
            Type::Array(item) => self.blocks(*item, false, depth + 1),
            Type::Map(value) => self.blocks(*value, true, depth + 1),
            Type::Union(branches) => self.union(branches, depth),
            scalar => self.scalar(scalar),
        }
    }

    fn record(&mut self, fields: &[Field], depth: usize) -> Result<(), Mismatch> {
        self.print(|json| json.push('{'));
        for (index, field) in fields.iter().enumerate() {
            self.print(|json| write_key(json, index, &field.name));
            self.value(field.kind, depth).map_err(|mismatch| mismatch.in_field(&field.name))?;
        }
        self.print(|json| json.push('}'));
        Ok(())
    }

    /// Reads the blocks of an array, or of a map if `keyed`.
    fn blocks(&mut self, item: TypeId, keyed: bool, depth: usize) -> Result<(), Mismatch> {
        self.print(|json| json.push(if keyed { '{' } else { '[' }));
        let mut index = 0;
        loop {
            let count = self.long()?;
            if count == 0 {
                break;
            }
            if count < 0 {
                // A negative count is followed by the block's size in bytes, which is not needed
                // here.
                self.long()?;
            }
            for _ in 0..count.unsigned_abs() {
                if keyed {
                    let key = self.string()?;
                    self.print(|json| write_key(json, index, key));
                    self.value(item, depth).map_err(|mismatch| mismatch.in_field(key))?;
                } else {
                    self.print(|json| json.push_str(if index > 0 { "," } else { "" }));
                    self.value(item, depth).map_err(|mismatch| mismatch.in_item(index))?;
                }
                index += 1;
            }
        }
        self.print(|json| json.push(if keyed { '}' } else { ']' }));
        Ok(())
    }

    fn union(&mut self, branches: &[TypeId], depth: usize) -> Result<(), Mismatch> {
        let position = self.index(branches.len(), "union branch")?;
        let start = self.json.as_ref().map_or(0, |json| json.len());
        self.value(branches[position], depth)?;
        // Printing a union inspects its other branches, so every `VALUES_PER_BYTE` branches count
        // as one more value against `values_left`.
        let cost = if self.json.is_some() { branches.len() / VALUES_PER_BYTE } else { 0 };
        self.values_left = self.values_left.saturating_sub(cost);
        let avro = self.avro;
        let is_standard = self.standard.is_some();
        self.print(|json| {
            let branch = &avro.types[branches[position]];
            let needs_name = match is_standard {
                true => !matches!(branch, Type::Null),
                false => is_ambiguous(avro, branches, position, &json[start..]),
            };
            if needs_name {
                json.wrap(start, branch.label());
            }
        });
        Ok(())
    }

    fn scalar(&mut self, kind: &Type) -> Result<(), Mismatch> {
        match kind {
            Type::Boolean => match self.array()? {
                [0] => self.print(|json| json.push_str("false")),
                [1] => self.print(|json| json.push_str("true")),
                [byte] => return Err(Mismatch::new(format!("the boolean is {byte}, not 0 or 1"))),
            },
            Type::Int(temporal) | Type::Long(temporal) => {
                let value = self.long()?;
                if matches!(kind, Type::Int(_)) && i32::try_from(value).is_err() {
                    return Err(Mismatch::new(format!("{value} is too large for an int")));
                }
                let temporal = temporal.filter(|_| self.standard.is_none());
                self.print(|json| write_integer(json, value, temporal));
            }
            Type::Float => {
                let value = f32::from_le_bytes(self.array()?);
                match self.standard {
                    // Avro for Java prints a float as the double that equals it.
                    Some(Dialect::Confluent) => {
                        self.print(|json| json.push_float(f64::from(value)))
                    }
                    _ => self.print(|json| json.push_float(value)),
                }
            }
            Type::Double => {
                let value = f64::from_le_bytes(self.array()?);
                self.print(|json| json.push_float(value));
            }
            Type::String { .. } => {
                let text = self.string()?;
                self.print(|json| write_string(json, text));
            }
            Type::Enum { symbols, .. } => {
                let index = self.index(symbols.len(), "enum symbol")?;
                self.print(|json| write_string(json, &symbols[index]));
            }
            Type::Bytes(meaning) => {
                let bytes = self.bytes()?;
                self.binary(bytes, *meaning)?;
            }
            Type::Fixed { size, meaning, .. } => {
                let bytes = self.take(*size)?;
                self.binary(bytes, *meaning)?;
            }
            _ => self.print(|json| json.push_str("null")),
        }
        Ok(())
    }

    /// Prints a `bytes` or `fixed` value. `meaning` is its logical type, such as a decimal.
    fn binary(&mut self, bytes: &[u8], meaning: Binary) -> Result<(), Mismatch> {
        if self.standard.is_some() {
            let text: String = bytes.iter().copied().map(char::from).collect();
            self.print(|json| write_string(json, &text));
            return Ok(());
        }
        let decimal = match meaning {
            Binary::Decimal { scale, .. } => Decimal::from_bytes(bytes, scale as i64),
            Binary::BigDecimal => {
                let mut inner = Decoder { rest: bytes, json: None, values_left: 0, ..*self };
                let unscaled = inner.bytes()?;
                let scale = inner.long()?;
                i32::try_from(scale).ok().and_then(|s| Decimal::from_bytes(unscaled, s.into()))
            }
            _ => {
                self.print(|json| write_binary(json, bytes, meaning));
                return Ok(());
            }
        };
        let decimal = decimal.ok_or_else(|| {
            Mismatch::new(format!("the decimal has more than {DECIMAL_DIGITS_MAX} digits"))
        })?;
        self.print(|json| json.push_quoted_number(decimal.format()));
        Ok(())
    }
}

fn write_key(json: &mut String, index: usize, key: &str) {
    if index > 0 {
        json.push(',');
    }
    write_string(json, key);
    json.push(':');
}

fn write_integer(json: &mut String, value: i64, temporal: Option<Temporal>) {
    match temporal.and_then(|temporal| temporal.format(value)) {
        Some(text) => write_string(json, &text),
        None => _ = write!(json, "{value}"),
    }
}

fn write_binary(json: &mut String, bytes: &[u8], meaning: Binary) {
    match (meaning, bytes.try_into()) {
        (Binary::Uuid, Ok(uuid)) => write_string(json, &Guid(uuid).to_string()),
        (Binary::Duration, _) => {
            json.push('{');
            for (index, (key, part)) in DURATION_PARTS.iter().zip(bytes.as_chunks().0).enumerate() {
                write_key(json, index, key);
                _ = write!(json, "{}", u32::from_le_bytes(*part));
            }
            json.push('}');
        }
        _ => write_string(json, &STANDARD.encode(bytes)),
    }
}

/// Whether a JSON object has the form `{"TYPE": value}` for one of the union's branches. `members`
/// is the object's text after its opening brace.
fn names_branch(avro: &Avro, branches: &[TypeId], members: &str) -> bool {
    let Some((key, rest)) = members.strip_prefix('"').and_then(|rest| rest.split_once("\":"))
    else {
        return false;
    };
    let Some(named) = avro.branch_named(branches, key) else { return false };
    let may_fit = match avro.types[branches[named]] {
        Type::Record { .. } | Type::Map(_) => rest.starts_with('{'),
        Type::Null => rest.starts_with('n'),
        _ => true,
    };
    let mut values = serde_json::Deserializer::from_str(rest).into_iter::<serde::de::IgnoredAny>();
    may_fit && values.next().is_some() && !rest[values.byte_offset()..].starts_with(',')
}

/// Whether a union's value must be wrapped in its branch's name. `bare` is the value's JSON without
/// that wrapper, and `position` is its branch. The wrapper is needed if the encoder might choose
/// another branch for `bare`.
fn is_ambiguous(avro: &Avro, branches: &[TypeId], position: usize, bare: &str) -> bool {
    let kind = |branch: &TypeId| &avro.types[*branch];
    let written_type = kind(&branches[position]);
    if let Some(members) = bare.strip_prefix('{') {
        // Other values are encoded again below, to see which branch the encoder picks. An object is
        // judged by its keys instead, because each enclosing union would encode it once more, which
        // takes quadratic time.

        let other_branches = if matches!(written_type, Type::Fixed { .. }) {
            branches
        } else {
            &branches[..position]
        };
        return names_branch(avro, branches, members)
            || other_branches.iter().any(|other_branch| {
                match (kind(other_branch), written_type) {
                    (Type::Record { index, .. }, Type::Record { fields, .. }) => {
                        fields.iter().all(|field| index.contains_key(&field.name))
                    }
                    (Type::Fixed { meaning: Binary::Duration, name, .. }, Type::Fixed { .. }) => {
                        name.full != written_type.label()
                    }
                    (other_branch, _) => matches!(other_branch, Type::Record { .. } | Type::Map(_)),
                }
            });
    }
    let is_only_branch =
        branches.iter().filter(|branch| !matches!(kind(branch), Type::Null)).count() == 1;
    if is_only_branch || matches!(written_type, Type::Null | Type::Boolean | Type::Array(_)) {
        return false;
    }
    let mut encoder = Encoder::new(avro, bare.len());
    let chosen =
        document::parse(bare).map(|node| encoder.union(branches, &node, Notation::Natural));
    !matches!(chosen, Ok(Ok(chosen)) if chosen == position)
}
