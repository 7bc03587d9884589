//! Evaluates a prefilter on one record. A prefilter is a subset of jq that rejects records without
//! sending them to the child process that runs jq. Throughout, `None` means that only jq itself can
//! compute the result.
//!
//! A prefilter runs without the jq process's limits, so this module bounds its work by a multiple
//! of the record's size. It evaluates every subexpression that jq would. Otherwise it could
//! silently reject a record on which jq would report an error.

use super::expression::{Expression, Needle, Step};
use super::value::{Kind, Value};
use crate::jq::filter::json;
use crate::jq::numbers::text_order_may_differ;
use crate::typed::Numbers;
use purlin_base::encoding::without_bom;
use purlin_client_core::consumer::ConsumerRecord;
use std::cell::Cell;
use std::cmp::Ordering;

/// The most work that a prefilter may do, counted in scans of the whole record.
const PREFILTER_SCANS_MAX: usize = 128;
/// The bytes that each evaluation step is charged, besides those that it scans.
const PREFILTER_STEP_BYTES: usize = 32;
/// The deepest nesting of evaluation steps, which bounds the stack.
const PREFILTER_DEPTH_MAX: usize = 96;

/// A callback that receives each result of an expression.
type Emit<'a> = &'a mut dyn FnMut(Value<'_>) -> Option<()>;

/// The state of one evaluation. `numbers` locates the strings that the record's schema declares
/// numeric. For some comparisons, jq may warn that text was meant as a number. If `wants_warning`
/// is set, those comparisons are left to jq.
pub(super) struct Evaluation<'a> {
    record: &'a ConsumerRecord,
    numbers: &'a Numbers,
    wants_warning: bool,
    /// The remaining work budget, in scanned bytes.
    bytes_left: Cell<usize>,
    depth: Cell<usize>,
}

impl<'a> Evaluation<'a> {
    pub(super) fn new(
        record: &'a ConsumerRecord,
        numbers: &'a Numbers,
        bytes: usize,
        wants_warning: bool,
    ) -> Self {
        let bytes_left = Cell::new(PREFILTER_SCANS_MAX * (bytes + 4 * PREFILTER_STEP_BYTES));
        Self { record, numbers, wants_warning, bytes_left, depth: Cell::new(0) }
    }

    /// Whether the record's schema declares this JSON string numeric. `part` must be a slice of the
    /// record's key or value, because its address identifies the field.
    fn is_declared_numeric(&self, part: &[u8]) -> bool {
        [(&self.record.key, &self.numbers.key), (&self.record.value, &self.numbers.value)]
            .into_iter()
            .filter(|(_, offsets)| !offsets.is_empty())
            .any(|(json, offsets)| {
                let at = json
                    .as_ref()
                    .and_then(|json| part.as_ptr().addr().checked_sub(json.as_ptr().addr()));
                at.is_some_and(|at| {
                    offsets.binary_search_by_key(&at, |offset| *offset as usize).is_ok()
                })
            })
    }

    /// Orders two values. With `is_equality`, any order but `Equal` only means unequal.
    fn compare(&self, left: Value<'_>, right: Value<'_>, is_equality: bool) -> Option<Ordering> {
        // A `Declared` value is a JSON string that the record's schema declares numeric.
        use Value::{Declared, Float, Integer, Text};
        // Numbers that are equal as doubles are left to jq. Rounding to a double keeps the order,
        // but can make two different numbers equal.
        let as_numbers = || {
            left.parse_number()?
                .partial_cmp(&right.parse_number()?)
                .filter(|ordering| ordering.is_ne())
        };
        let may_warn =
            || self.wants_warning && left.parse_number().and(right.parse_number()).is_some();
        match (left, right) {
            (Text(first) | Declared(first), Text(other)) | (Text(first), Declared(other))
                if is_equality =>
            {
                Some(first.cmp(other))
            }
            (Text(first), Text(other)) => (!self.wants_warning
                || !text_order_may_differ(first, other))
            .then(|| first.cmp(other)),
            (Text(_), Integer(_) | Float(_)) | (Integer(_) | Float(_), Text(_)) => {
                if is_equality && !may_warn() { Some(Ordering::Less) } else { as_numbers() }
            }
            (Declared(_), Declared(_) | Text(_) | Integer(_) | Float(_))
            | (Text(_) | Integer(_) | Float(_), Declared(_)) => as_numbers(),
            _ => left.compare(right),
        }
    }

    /// Takes `bytes` and the cost of one step from the work budget. Returns `None` if that is used
    /// up.
    fn charge(&self, bytes: usize) -> Option<()> {
        self.bytes_left.set(self.bytes_left.get().checked_sub(PREFILTER_STEP_BYTES + bytes)?);
        Some(())
    }

    /// Runs `work` one nesting level deeper, after charging the size of `input`.
    #[inline]
    fn run_nested(&self, input: Value<'_>, work: impl FnOnce() -> Option<()>) -> Option<()> {
        let depth = self.depth.replace(self.depth.get() + 1);
        self.charge(input.size()).filter(|()| depth < PREFILTER_DEPTH_MAX)?;
        work().map(|()| self.depth.set(depth))
    }

    /// Evaluates `expression` on `input`, and passes each result to `emit`.
    pub(super) fn run(
        &self,
        expression: &Expression,
        input: Value<'_>,
        emit: Emit<'_>,
    ) -> Option<()> {
        self.run_nested(input, || match expression {
            Expression::Path(steps) => self.walk(steps, input, emit),
            Expression::Pipe(operands) => {
                self.run(&operands[0], input, &mut |value| self.run(&operands[1], value, emit))
            }
            Expression::Sequence(terms) => {
                terms.iter().try_for_each(|term| self.run(term, input, emit))
            }
            Expression::If(parts) => self.run(&parts[0], input, &mut |test| {
                self.run(&parts[if test.is_true() { 1 } else { 2 }], input, emit)
            }),
            // `outcomes` has the results for less, equal and greater.
            Expression::Compare(operands, outcomes) => self.run(&operands[0], input, &mut |left| {
                self.run(&operands[1], input, &mut |right| {
                    self.charge(right.size())?;
                    let order = self.compare(left, right, outcomes[0] == outcomes[2])?;
                    emit(Value::Bool(outcomes[(order as isize + 1) as usize]))
                })
            }),
            Expression::Calculate(operands, operator) => {
                self.run(&operands[0], input, &mut |left| {
                    self.run(&operands[1], input, &mut |right| {
                        emit(left.calculate(*operator, right)?)
                    })
                })
            }
            Expression::Alternative(operands) => {
                let mut has_result = false;
                self.run(&operands[0], input, &mut |value| {
                    has_result |= value.is_true();
                    if value.is_true() { emit(value) } else { Some(()) }
                })?;
                if has_result { Some(()) } else { self.run(&operands[1], input, emit) }
            }
            Expression::Logic { stop, terms } => self.run_and_or_chain(*stop, terms, input, emit),
            // This is jq's `any` if `stop` is true, and `all` if it is false.
            Expression::Quantifier { stop, results } => {
                let mut is_found = false;
                self.run(results, input, &mut |value| {
                    is_found |= value.is_true() == *stop;
                    Some(())
                })?;
                emit(Value::Bool(is_found == *stop))
            }
            _ => self.run_leaf(expression, input, emit),
        })
    }

    /// Evaluates a chain of `and` or `or`, which ends at the first operand whose truth equals
    /// `stop`. Operands with several results are left to jq, so that a long chain needs no
    /// recursion.
    fn run_and_or_chain(
        &self,
        stop: bool,
        terms: &[Expression],
        input: Value<'_>,
        emit: Emit<'_>,
    ) -> Option<()> {
        for term in terms {
            let mut result = None;
            self.run(term, input, &mut |value| {
                result.replace(value.is_true()).is_none().then_some(())
            })?;
            match result {
                None => return Some(()),
                Some(result) if result == stop => return emit(Value::Bool(stop)),
                Some(_) => {}
            }
        }
        emit(Value::Bool(!stop))
    }

    /// Evaluates an expression that contains no other.
    fn run_leaf(&self, expression: &Expression, input: Value<'_>, emit: Emit<'_>) -> Option<()> {
        use Expression as E;
        match (expression, input) {
            (E::Null, _) => emit(Value::Null),
            (E::Bool(value), _) => emit(Value::Bool(*value)),
            (E::Integer(number), _) => emit(Value::Integer(*number)),
            (E::Float(bits), _) => emit(Value::Float(f64::from_bits(*bits))),
            (E::Text(text), _) => emit(Value::Text(text.as_bytes())),
            (E::Find(needles), Value::Text(text)) => {
                emit(Value::Bool(self.contains_any(needles, text)?))
            }
            (E::Has(name), Value::Headers) => emit(Value::Bool(self.header(name)?.is_some())),
            (E::Has(name), Value::Object(text)) => {
                emit(Value::Bool(json::member(text, name.as_bytes())?.is_some()))
            }
            (E::Find(_) | E::ToString | E::ToNumber | E::Length, Value::Declared(text)) => {
                self.run_leaf(expression, Value::Text(text), emit)
            }
            (E::Only(kind), _) if *kind != input.kind() => Some(()),
            (E::Only(_), _)
            | (E::ToString, Value::Text(_))
            | (E::ToNumber, Value::Integer(_) | Value::Float(_)) => emit(input),
            (E::ToString, Value::Integer(number)) => {
                emit(Value::Text(number.to_string().as_bytes()))
            }
            (E::ToNumber, Value::Text(text)) => emit(Value::number(json::valid(text)?)?),
            (E::Type, _) => emit(Value::Text(input.kind().name().as_bytes())),
            (E::Length, _) => emit(Value::Integer(length(input)?.try_into().ok()?)),
            (E::Case { is_upper: true }, Value::Text(text)) => {
                emit(Value::Text(&text.to_ascii_uppercase()))
            }
            (E::Case { is_upper: false }, Value::Text(text)) => {
                emit(Value::Text(&text.to_ascii_lowercase()))
            }
            _ => None,
        }
    }

    /// Whether `text` contains one of `needles`, each of which may be anchored to the start or the
    /// end.
    fn contains_any(&self, needles: &[Needle], text: &[u8]) -> Option<bool> {
        let text = str::from_utf8(text).ok()?;
        self.charge((text.len() + PREFILTER_STEP_BYTES).saturating_mul(needles.len()))?;
        Some(needles.iter().any(|needle| match (needle.at_start, needle.at_end) {
            (true, true) => text == needle.text,
            (true, false) => text.starts_with(&needle.text),
            (false, true) => text.ends_with(&needle.text),
            (false, false) => text.len() >= needle.text.len() && text.contains(&needle.text),
        }))
    }

    /// The value of the last header with this name. The result is `Some(None)` if there is no such
    /// header.
    fn header(&self, name: &str) -> Option<Option<&[u8]>> {
        let headers = &self.record.headers;
        self.charge(headers.len() * (1 + name.len()))?;
        let matching = headers.iter().rfind(|header| header.key == name.as_bytes());
        Some(matching.map(|header| header.value.as_deref().unwrap_or(b"null")))
    }

    /// Follows the path `steps` into `input`. The flag of a step says whether it has jq's `?`.
    fn walk(&self, steps: &[(Step, bool)], input: Value<'_>, emit: Emit<'_>) -> Option<()> {
        let [(step, is_optional), rest @ ..] = steps else { return emit(input) };
        let record = self.record;
        self.run_nested(input, || match (step, input) {
            (Step::Name(name), Value::Record) => match name.as_str() {
                "value" => self.walk_field(rest, record.value.as_deref(), emit),
                "key" => self.walk_field(rest, record.key.as_deref(), emit),
                "headers" => self.walk(rest, Value::Headers, emit),
                "partition" => self.walk(rest, Value::Integer(record.partition.into()), emit),
                "offset" => self.walk(rest, Value::Integer(record.offset.0), emit),
                "timestamp" => self.walk(rest, Value::Integer(record.timestamp.0), emit),
                _ => None,
            },
            (Step::Name(name), Value::Headers) => self.walk_field(rest, self.header(name)?, emit),
            (Step::Name(name), Value::Object(text)) => {
                self.walk_json(rest, json::member(text, name.as_bytes())?, emit)
            }
            (Step::Each, Value::Array(text)) => {
                json::elements(text, |element| self.walk_json(rest, Some(element), emit))
            }
            (Step::Index(index), Value::Array(text)) => {
                let mut positions = 0..;
                let mut matching = None;
                json::elements(text, |element| {
                    matching = matching.or((positions.next()? == *index).then_some(element));
                    Some(())
                })?;
                self.walk_json(rest, matching, emit)
            }
            (Step::Name(_) | Step::Index(_), Value::Null) => self.walk(rest, input, emit),
            (_, Value::Declared(_)) => None,
            // On a value other than an object, the step is an error, which `?` suppresses. Anything
            // else is left to jq.
            _ => (*is_optional && input.kind() != Kind::Object).then_some(()),
        })
    }

    /// Follows `steps` into a key, value or header, which is a string unless it is JSON.
    fn walk_field(
        &self,
        steps: &[(Step, bool)],
        field: Option<&[u8]>,
        emit: Emit<'_>,
    ) -> Option<()> {
        let Some(text) = field.map(without_bom) else { return self.walk(steps, Value::Null, emit) };
        self.charge(text.len())?;
        // One scan both validates the text and finds the member.
        if let [(Step::Name(name), _), rest @ ..] = steps
            && let Some(member) = json::member(text, name.as_bytes())
        {
            return self.walk_json(rest, member, emit);
        }
        match json::valid(text) {
            None => self.walk(steps, Value::Text(text), emit),
            valid => self.walk_json(steps, valid, emit),
        }
    }

    /// Follows `steps` into a valid JSON value. A missing one counts as null.
    fn walk_json(&self, steps: &[(Step, bool)], text: Option<&[u8]>, emit: Emit<'_>) -> Option<()> {
        let text = text.unwrap_or(b"null");
        let unescaped: String;
        let value = match text {
            [b'"', inner @ .., b'"'] if self.is_declared_numeric(text) => Value::Declared(inner),
            [b'"', inner @ .., b'"'] if !inner.contains(&b'\\') => Value::Text(inner),
            [b'"', ..] => {
                unescaped = serde_json::from_slice(text).ok()?;
                Value::Text(unescaped.as_bytes())
            }
            [b'{', ..] => Value::Object(text),
            [b'[', ..] => Value::Array(text),
            b"null" => Value::Null,
            b"true" | b"false" => Value::Bool(text == b"true"),
            _ => Value::number(text)?,
        };
        self.walk(steps, value, emit)
    }
}

fn length(value: Value<'_>) -> Option<usize> {
    match value {
        Value::Null => Some(0),
        Value::Text(text) => Some(str::from_utf8(text).ok()?.chars().count()),
        Value::Array(text) => {
            let mut counter = 0..;
            json::elements(text, |_| counter.next().map(drop))?;
            Some(counter.start)
        }
        _ => None,
    }
}
