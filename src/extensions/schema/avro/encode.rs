//! Encodes JSON values and defaults as Avro data.

use super::logical::DURATION_PARTS;
use super::model::{Avro, Binary, Field, Temporal, Type, TypeId};
use crate::decimal::Decimal;
use crate::document::{Node, Value};
use crate::error::{Error, Mismatch, quoted};
use crate::limits::{DEPTH_MAX, OUTPUT_BYTES_MAX, VALUES_PER_BYTE};
use crate::source::Guid;
use crate::value::{Encoded, parse_float, parse_integer, round_trips_as};
use crate::wire::{read_zigzag, write_zigzag};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use num_bigint::BigInt;
use std::collections::BTreeMap;

/// The units of work that encoding a JSON value may take whatever its size. Filling in defaults and
/// trying union branches count as work too.
const ENCODE_STEPS_BASE: usize = 200_000;

/// How JSON stands for Avro values.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Notation {
    /// The JSON that Purlin's decoder prints, and other forms that people write, such as unions
    /// without a branch name.
    Natural,
    /// The specification's notation for defaults: no logical types, and one character for each
    /// byte.
    Default,
    /// As `Default`, but checked as loosely as Java does: any string passes as bytes, a fixed or a
    /// symbol.
    LenientDefault,
    /// The specification's JSON encoding: as for defaults, but a union names its branch.
    Standard,
}

/// Writes one datum.
pub(super) struct Encoder<'a> {
    /// The parsed schema.
    avro: &'a Avro,
    out: Vec<u8>,
    /// The units of work that remain before the value is refused as too costly.
    steps_left: usize,
    depth: usize,
    /// Counts the fields that the input lacked. `union` uses it to tell a record type that an
    /// object fits exactly from one that it fits only with defaults or nulls filled in.
    omitted_field_count: usize,
    /// Describes the first value that was encoded but is probably a mistake, such as an implausible
    /// timestamp.
    warning: Option<Mismatch>,
}

impl<'a> Encoder<'a> {
    /// An encoder with the budget for a JSON text of this length.
    pub(super) fn new(avro: &'a Avro, json_bytes: usize) -> Encoder<'a> {
        let steps_left = ENCODE_STEPS_BASE + json_bytes * VALUES_PER_BYTE;
        Encoder {
            avro,
            out: Vec::new(),
            steps_left,
            depth: 0,
            omitted_field_count: 0,
            warning: None,
        }
    }

    /// The bytes that were written.
    pub(super) fn finish(self) -> Encoded {
        Encoded {
            bytes: self.out,
            warning: self.warning.map(|mismatch| Error::from(mismatch).to_string()),
        }
    }

    /// Charges `steps` units of work, and fails if the work or the output exceeds its limit.
    fn spend(&mut self, steps: usize) -> Result<(), Mismatch> {
        self.steps_left = self.steps_left.checked_sub(steps).ok_or_else(|| {
            Mismatch::limit(
                "too many defaults and union branches; write unions as {\"TYPE\": value}",
            )
        })?;
        if self.out.len() > OUTPUT_BYTES_MAX {
            return Err(Mismatch::limit(format!("the value exceeds {OUTPUT_BYTES_MAX} bytes")));
        }
        Ok(())
    }

    /// Appends `node` as a value of the type `id`.
    pub(super) fn value(
        &mut self,
        id: TypeId,
        node: &Node,
        notation: Notation,
    ) -> Result<(), Mismatch> {
        self.spend(1 + node.as_str().map_or(node.members().len(), |text| text.len() / 16))?;
        let kind = &self.avro.types[id];
        if let Type::Union(branches) = kind {
            return match notation {
                Notation::Standard => self.write_named_branch(branches, node),
                _ => self.union(branches, node, notation).map(drop),
            };
        }
        if self.depth > DEPTH_MAX {
            return Err(Mismatch::limit(format!("values are nested more than {DEPTH_MAX} deep")));
        }
        self.depth += 1;
        let result = match (kind, &node.value) {
            (Type::Record { fields, index, .. }, Value::Object(members)) => {
                self.record(fields, index, members, notation)
            }
            (Type::Array(item), Value::Array(items)) => self.array(*item, items, notation),
            (Type::Map(value), Value::Object(members)) => self.map(*value, members, notation),
            _ => self.scalar(kind, node, notation).map_err(|expected| {
                Mismatch::new(format!("expected {expected}, found {}", node.describe()))
            }),
        };
        self.depth -= 1;
        result
    }

    fn record(
        &mut self,
        fields: &[Field],
        index: &BTreeMap<String, usize>,
        members: &[(String, Node)],
        notation: Notation,
    ) -> Result<(), Mismatch> {
        self.spend(fields.len())?;
        let is_input = matches!(notation, Notation::Natural | Notation::Standard);
        let mut given = vec![None; fields.len()];
        for (key, value) in members {
            match index.get(key) {
                Some(&position) => given[position] = Some(value),
                None if is_input => return Err(unknown_field(key, fields)),
                None => {}
            }
        }
        let natural = notation == Notation::Natural;
        for (field, given) in fields.iter().zip(given) {
            self.omitted_field_count += usize::from(natural && given.is_none());
            let had_warning = self.warning.is_some();
            let result = match (given, &field.default) {
                (Some(value), _) => self.value(field.kind, value, notation),
                (None, Some(default)) => self.value(
                    field.kind,
                    default,
                    if is_input { Notation::Default } else { notation },
                ),
                (None, None) if natural && self.is_nullable(field.kind) => {
                    self.value(field.kind, &Value::Null.into(), notation)
                }
                (None, None) => Err(Mismatch::new("it is missing, and has no default")),
            };
            result.map_err(|mismatch| mismatch.in_field(&field.name))?;
            if !had_warning {
                self.warning = self.warning.take().map(|warning| warning.in_field(&field.name));
            }
        }
        Ok(())
    }

    fn is_nullable(&self, id: TypeId) -> bool {
        self.avro.branches(&id).any(|kind| matches!(kind, Type::Null))
    }

    fn array(&mut self, item: TypeId, items: &[Node], notation: Notation) -> Result<(), Mismatch> {
        if !items.is_empty() {
            write_zigzag(&mut self.out, items.len() as i64);
        }
        for (index, node) in items.iter().enumerate() {
            self.value(item, node, notation).map_err(|mismatch| mismatch.in_item(index))?;
        }
        self.out.push(0);
        Ok(())
    }

    fn map(
        &mut self,
        value: TypeId,
        members: &[(String, Node)],
        notation: Notation,
    ) -> Result<(), Mismatch> {
        if !members.is_empty() {
            write_zigzag(&mut self.out, members.len() as i64);
        }
        for (key, node) in members {
            self.spend(key.len() / 16)?;
            write_bytes(&mut self.out, key.as_bytes());
            self.value(value, node, notation).map_err(|mismatch| mismatch.in_field(key))?;
        }
        self.out.push(0);
        Ok(())
    }

    /// Appends `null`, or the value of `{"TYPE": value}`.
    fn write_named_branch(&mut self, branches: &[TypeId], node: &Node) -> Result<(), Mismatch> {
        self.spend(branches.len())?;
        let named = match (&node.value, node.members()) {
            (Value::Null, _) => self.avro.branch_named(branches, "null").zip(Some(node)),
            (_, [(key, inner)]) => self.avro.branch_named(branches, key).zip(Some(inner)),
            _ => None,
        };
        let (at, value) = named.ok_or_else(|| {
            let labels = self.avro.labels(branches);
            let found = node.describe();
            Mismatch::new(format!(
                "expected {{\"TYPE\": value}} with one of {labels}, found {found}"
            ))
        })?;
        write_zigzag(&mut self.out, at as i64);
        self.value(branches[at], value, Notation::Standard)
    }

    /// Appends `node` as the branch that it names, or else as the best one that it fits. Returns
    /// the position of that branch. An object is refused as ambiguous if it fits several record
    /// types, but lacks fields of each.
    pub(super) fn union(
        &mut self,
        branches: &[TypeId],
        node: &Node,
        notation: Notation,
    ) -> Result<usize, Mismatch> {
        self.spend(branches.len())?;
        let natural = notation == Notation::Natural;
        let mut candidates = Vec::new();
        if let (true, [(key, inner)]) = (natural, node.members()) {
            candidates.extend(self.avro.branch_named(branches, key).map(|at| (0, at, inner)));
        }
        let has_decimal = branches.iter().any(|branch| is_decimal(&self.avro.types[*branch]));
        for (at, &branch) in branches.iter().enumerate() {
            let rank = rank(&self.avro.types[branch], node, has_decimal);
            candidates.extend(rank.map(|rank| (if natural { rank } else { 1 }, at, node)));
        }
        candidates.sort_by_key(|&(rank, at, _)| (rank, at));
        let start = self.out.len();
        let omitted_field_count = self.omitted_field_count;
        let had_warning = self.warning.is_some();
        let mut deepest_mismatch: Option<Mismatch> = None;
        let is_record = |at: usize| matches!(self.avro.types[branches[at]], Type::Record { .. });
        let has_several_records =
            candidates.iter().filter(|candidate| candidate.0 > 0 && is_record(candidate.1)).count()
                > 1;
        let mut partial_matches = Vec::new();
        for &(rank, at, value) in &candidates {
            if !partial_matches.is_empty() && !is_record(at) {
                continue;
            }
            write_zigzag(&mut self.out, at as i64);
            match self.value(branches[at], value, notation) {
                Ok(())
                    if has_several_records
                        && rank > 0
                        && is_record(at)
                        && self.omitted_field_count > omitted_field_count =>
                {
                    partial_matches.push((
                        at,
                        self.out.split_off(start),
                        self.warning.take_if(|_| !had_warning),
                    ));
                }
                Ok(()) => return Ok(at),
                Err(mismatch) if mismatch.fatal => return Err(mismatch),
                Err(mismatch)
                    if deepest_mismatch.as_ref().is_some_and(|c| c.depth() >= mismatch.depth()) => {
                }
                Err(mismatch) => deepest_mismatch = Some(mismatch),
            }
            self.out.truncate(start);
            self.omitted_field_count = omitted_field_count;
            self.warning.take_if(|_| !had_warning);
        }
        if partial_matches.len() > 1 {
            let labels = self.avro.labels(
                &partial_matches.iter().map(|candidate| branches[candidate.0]).collect::<Vec<_>>(),
            );
            return Err(Mismatch::limit(format!(
                "the object is ambiguous: it fits each of {labels}; write {{\"TYPE\": value}}"
            )));
        }
        if let Some((at, bytes, warning)) = partial_matches.pop() {
            self.out.extend(bytes);
            (self.omitted_field_count, self.warning) =
                (omitted_field_count + 1, self.warning.take().or(warning));
            return Ok(at);
        }
        Err(deepest_mismatch.filter(|c| candidates.len() == 1 || c.depth() > 0).unwrap_or_else(
            || {
                let labels = self.avro.labels(branches);
                Mismatch::new(format!("{} fits no branch of the union {labels}", node.describe()))
            },
        ))
    }

    /// Appends a value of a scalar type. The error says what was expected.
    fn scalar(&mut self, kind: &Type, node: &Node, notation: Notation) -> Result<(), String> {
        let out = &mut self.out;
        match (kind, &node.value) {
            (Type::Null, Value::Null) => {}
            (Type::Boolean, Value::Bool(value)) => out.push(u8::from(*value)),
            (Type::Int(temporal) | Type::Long(temporal), _) => {
                let is_int = matches!(kind, Type::Int(_));
                let value =
                    integer(node, *temporal, notation, if is_int { "an int" } else { "a long" })?;
                if is_int && i32::try_from(value).is_err() {
                    return Err("an int of 32 bits".to_owned());
                }
                write_zigzag(out, value);
                if self.warning.is_none()
                    && notation == Notation::Natural
                    && node.as_str().is_none()
                {
                    self.warning =
                        temporal.and_then(|temporal| temporal.warning(value)).map(Mismatch::new);
                }
            }
            (Type::Float, Value::Number(text) | Value::String(text)) => {
                out.extend(float::<f32>(text, notation)?.to_le_bytes())
            }
            (Type::Double, Value::Number(text) | Value::String(text)) => {
                out.extend(float::<f64>(text, notation)?.to_le_bytes())
            }
            (Type::Bytes(_) | Type::Fixed { .. } | Type::Enum { .. }, Value::String(_))
                if notation == Notation::LenientDefault => {}
            (Type::String { uuid: true }, Value::String(text))
                if notation == Notation::Natural && Guid::parse(text).is_none() =>
            {
                return Err("a UUID".to_owned());
            }
            (Type::String { .. }, Value::String(text)) => write_bytes(out, text.as_bytes()),
            (Type::Enum { symbols, index, .. }, _) => {
                let position =
                    node.as_str().and_then(|symbol| index.get(symbol)).ok_or_else(|| {
                        let listed = &symbols[..symbols.len().min(10)];
                        let more = if listed.len() < symbols.len() { ", ..." } else { "" };
                        format!("one of {}{more}", crate::error::cause(&listed.join(", ")))
                    })?;
                write_zigzag(out, *position as i64);
            }
            (Type::Bytes(meaning), _) => {
                write_bytes(out, &parse_binary(node, *meaning, None, notation)?)
            }
            (Type::Fixed { size, meaning, .. }, _) => {
                let bytes = parse_binary(node, *meaning, Some(*size), notation)?;
                if bytes.len() != *size {
                    return Err(format!("a value of {size} bytes"));
                }
                out.extend(bytes);
            }
            (Type::Null, _) => return Err("null".to_owned()),
            (Type::Array(_), _) => return Err("an array".to_owned()),
            (Type::Record { .. } | Type::Map(_), _) => return Err("an object".to_owned()),
            _ => return Err(format!("a {}", kind.keyword())),
        }
        Ok(())
    }
}

fn is_decimal(kind: &Type) -> bool {
    matches!(
        kind,
        Type::Bytes(Binary::Decimal { .. } | Binary::BigDecimal)
            | Type::Fixed { meaning: Binary::Decimal { .. }, .. }
    )
}

/// How well a branch suits a value that names no branch: lower is better, and `None` means not at
/// all. Types that lose nothing come first. `has_decimal` says that the union has a decimal branch.
fn rank(kind: &Type, node: &Node, has_decimal: bool) -> Option<u8> {
    let meaning = match kind {
        Type::Bytes(meaning) | Type::Fixed { meaning, .. } => Some(*meaning),
        _ => None,
    };
    Some(match (&node.value, kind) {
        (Value::Null, Type::Null)
        | (Value::Bool(_), Type::Boolean)
        | (Value::Array(_), Type::Array(_))
        | (Value::Object(_), Type::Record { .. } | Type::Map(_)) => 1,
        (Value::Object(_), Type::Fixed { meaning: Binary::Duration, .. }) => 2,
        (Value::Number(_), Type::Int(None) | Type::Long(None)) if node.as_i64().is_some() => 1,
        (Value::Number(text), Type::Double) if has_decimal && !round_trips_as::<f64>(text) => 5,
        (Value::Number(text), Type::Float) if has_decimal && !round_trips_as::<f32>(text) => 6,
        (Value::Number(_), Type::Double) => 2,
        (Value::Number(_), Type::Float) => 3,
        (Value::Number(_), Type::Int(_) | Type::Long(_)) => 4,
        (Value::Number(_), _) if is_decimal(kind) => 4,
        (Value::String(_), Type::String { .. } | Type::Enum { .. }) => 1,
        (Value::String(_), Type::Int(Some(_)) | Type::Long(Some(_))) => 2,
        (Value::String(_), _) if matches!(meaning, Some(Binary::Plain)) => 3,
        (Value::String(_), _) if meaning.is_some() => 2,
        (Value::String(_), Type::Int(_) | Type::Long(_)) => 4,
        (Value::String(_), Type::Float | Type::Double) => 5,
        _ => return None,
    })
}

fn unknown_field(key: &str, fields: &[Field]) -> Mismatch {
    let similar = fields.iter().find(|field| field.name.eq_ignore_ascii_case(key.trim()));
    let hint = similar.map_or(String::new(), |f| format!("; did you mean {}?", quoted(&f.name)));
    Mismatch::new(format!("the schema has no field {}{hint}", quoted(key)))
}

fn write_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    write_zigzag(out, bytes.len() as i64);
    out.extend_from_slice(bytes);
}

/// Parses a float or a double. Input is refused if a whole number would change, or if a number
/// would be rounded to zero or infinity. A default in a schema is accepted even then, as it is in
/// Java.
fn float<F: std::str::FromStr + Into<f64> + std::fmt::Debug + Copy>(
    text: &str,
    notation: Notation,
) -> Result<F, String> {
    let is_default = matches!(notation, Notation::Default | Notation::LenientDefault);
    parse_float(text).or_else(|expected| text.parse().ok().filter(|_| is_default).ok_or(expected))
}

/// Reads an int or a long. The natural notation also accepts strings, which JavaScript writes for
/// large integers, and `1.0`, which data frames write.
fn integer(
    node: &Node,
    temporal: Option<Temporal>,
    notation: Notation,
    expected: &'static str,
) -> Result<i64, &'static str> {
    match (node.as_i64(), &node.value, temporal) {
        (Some(value), ..) => Ok(value),
        (_, Value::Number(text), _) if notation == Notation::Standard => {
            parse_integer(text).and_then(|number| number.try_into().ok()).ok_or(expected)
        }
        _ if notation != Notation::Natural => Err(expected),
        (_, Value::String(text), Some(temporal)) => temporal.parse(text),
        (_, Value::Number(text) | Value::String(text), _) => {
            parse_integer(text).and_then(|number| number.try_into().ok()).ok_or(expected)
        }
        _ => Err(temporal.map_or(expected, Temporal::example)),
    }
}

/// Refuses bytes that are not a valid decimal of their type, as when a client has sent them in
/// base64.
fn check_decimal(bytes: &[u8], meaning: Binary) -> Result<(), String> {
    let notation = "with one character for each byte, not in base64";
    match meaning {
        Binary::Decimal { precision, .. } => {
            let digits = Decimal::from_bytes(bytes, 0)
                .map(|decimal| decimal.unscaled.magnitude().to_string().len());
            match digits.filter(|digits| *digits <= precision) {
                Some(_) => Ok(()),
                None => {
                    Err(format!("a decimal within its precision of {precision} digits, {notation}"))
                }
            }
        }
        Binary::BigDecimal => {
            let read = |mut rest: &[u8]| {
                let length = usize::try_from(read_zigzag(&mut rest)?).ok()?;
                let (unscaled, mut scale) = rest.split_at_checked(length)?;
                Decimal::from_bytes(unscaled, i32::try_from(read_zigzag(&mut scale)?).ok()?.into())
            };
            read(bytes).map(drop).ok_or_else(|| format!("a big-decimal, {notation}"))
        }
        _ => Ok(()),
    }
}

/// Converts `node` to the bytes of an Avro `bytes` or `fixed` value. `size` is the size of a
/// `fixed`, and `meaning` is the logical type.
fn parse_binary(
    node: &Node,
    meaning: Binary,
    size: Option<usize>,
    notation: Notation,
) -> Result<Vec<u8>, String> {
    if notation != Notation::Natural {
        let bytes = node.as_str().and_then(|s| s.chars().map(|c| u8::try_from(c).ok()).collect());
        let bytes: Vec<u8> = bytes.ok_or("a string with one character for each byte")?;
        if notation == Notation::Standard {
            check_decimal(&bytes, meaning)?;
        }
        return Ok(bytes);
    }
    let decimal = || match &node.value {
        Value::Number(text) | Value::String(text) => Decimal::parse(text),
        _ => None,
    };
    let example = "a decimal such as \"1234.5\"";
    match meaning {
        Binary::Plain => {
            let text = node.as_str().map(|text| text.trim_end_matches('='));
            let decode = |t| STANDARD_NO_PAD.decode(t).or_else(|_| URL_SAFE_NO_PAD.decode(t)).ok();
            Ok(text.and_then(decode).ok_or("bytes in base64")?)
        }
        Binary::Uuid => Ok(node.as_str().and_then(Guid::parse).ok_or("a UUID")?.0.to_vec()),
        Binary::Duration => {
            let part = |key| Some(u32::try_from(node.get(key)?.as_i64()?).ok()?.to_le_bytes());
            let parts: Option<Vec<[u8; 4]>> = DURATION_PARTS.into_iter().map(part).collect();
            let parts = parts.filter(|parts| parts.len() == node.members().len());
            Ok(parts.ok_or("an object with months, days and milliseconds")?.concat())
        }
        Binary::BigDecimal => {
            let decimal = decimal().ok_or(example)?;
            let mut bytes = Vec::new();
            write_bytes(&mut bytes, &decimal.unscaled.to_signed_bytes_be());
            write_zigzag(&mut bytes, decimal.scale);
            Ok(bytes)
        }
        Binary::Decimal { precision, scale } => {
            let unscaled = decimal()
                .ok_or(example)?
                .rescaled(scale as i64)
                .filter(|unscaled| unscaled.magnitude().to_string().len() <= precision)
                .ok_or_else(|| {
                    let whole = precision - scale;
                    format!(
                        "a decimal with at most {whole} digits before the point and {scale} after"
                    )
                })?;
            let bytes = unscaled.to_signed_bytes_be();
            let padding = size.unwrap_or(0).min(OUTPUT_BYTES_MAX).saturating_sub(bytes.len());
            Ok([vec![if unscaled < BigInt::ZERO { 0xff } else { 0 }; padding], bytes].concat())
        }
    }
}
