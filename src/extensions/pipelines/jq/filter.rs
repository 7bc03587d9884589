//! Runs a transform's jq programs on one record.

use super::Program;
use bytes::Bytes;
use jaq_json::{Num, Val};
use purlin_base::encoding::without_bom;
use purlin_records::jq::numbers::{self, Subject, TextOptions};
use purlin_records::jq::program::{self, Compiled, evaluate};
use std::io::Write as _;

/// The most results of a jq filter for one record.
const JQ_RESULTS_MAX: usize = 100_000;
/// The most bytes in all results for one record. The largest allowed record size is added to this
/// limit.
const JQ_RESULT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The variables of a filter: the record's key as a string or null, the name of its file, topic or
/// table, and its value.
const VARIABLES: [&str; 3] = ["$key", "$source", "$input"];

pub(super) fn compile(code: &str) -> Result<Compiled, String> {
    program::compile(code, &VARIABLES)
}

/// A record with a value, or a tombstone with a key.
pub(super) struct Input {
    pub(super) value: Option<Bytes>,
    /// The offsets in `value` of the JSON strings that its schema declares to be numbers, such as
    /// decimals.
    pub(super) numbers: Vec<u32>,
    pub(super) key: Option<Bytes>,
    /// The name of the record's file, topic or table.
    pub(super) source: Bytes,
}

/// A compiled [`Program`].
pub(super) struct Filters {
    /// The filter that turns a value into any number of results. Without it, values pass unchanged.
    value: Option<Compiled>,
    /// The filter that computes the key of each result.
    key: Option<Compiled>,
    /// The filter that turns a tombstone's key into another, or into no result to drop the record.
    tombstone_key: Option<Compiled>,
    /// Whether a value is read as text instead of JSON, as with `jq -R`.
    is_text_input: bool,
    /// Whether a result that is a string is written without quotes, as with `jq -r`.
    is_text_output: bool,
    /// Whether a key that is a string keeps its quotes.
    is_json_key: bool,
    /// Whether the values are rows of a CSV file.
    has_cells: bool,
    result_bytes_max: usize,
}

impl Filters {
    pub(super) fn new(program: &Program, record_bytes_max: usize) -> Result<Self, String> {
        Ok(Self {
            value: program.value.as_deref().map(compile).transpose()?,
            key: program.key.as_deref().map(compile).transpose()?,
            tombstone_key: program.tombstone_key.as_deref().map(compile).transpose()?,
            is_text_input: program.is_text_input,
            is_text_output: program.is_text_output,
            is_json_key: program.is_json_key,
            has_cells: program.has_cells,
            result_bytes_max: JQ_RESULT_BYTES_MAX + record_bytes_max,
        })
    }

    /// Passes the key and value of each result to `emit`, and returns the number of results. After
    /// an error, the caller must discard those already emitted. A warning about this record is
    /// stored in `warning`, unless that already holds one.
    pub(super) fn run(
        &self,
        input: &Input,
        warning: &mut Option<String>,
        emit: impl FnMut(Option<&[u8]>, Option<&[u8]>),
    ) -> Result<usize, String> {
        let parsed = match &input.value {
            Some(value) => self.parse(value, &input.numbers)?,
            None => input.key.clone().map(Val::utf8_str),
        };
        let Some(parsed) = parsed else { return Ok(0) };
        let reading = TextOptions {
            has_declared: !input.numbers.is_empty(),
            has_cells: self.has_cells,
            wants_warning: warning.is_none(),
        };
        let subject = Subject::new(parsed, reading);
        let outcome = self.run_on(input, &subject, emit);
        *warning = warning.take().or_else(|| subject.warning().map(str::to_owned));
        outcome
    }

    /// Does the work of `run` after parsing. `subject` is the parsed record, with the state that
    /// the filters collect while they run.
    fn run_on(
        &self,
        input: &Input,
        subject: &Subject,
        mut emit: impl FnMut(Option<&[u8]>, Option<&[u8]>),
    ) -> Result<usize, String> {
        let parsed = subject.record();
        let key = input.key.clone().map_or(Val::Null, Val::utf8_str);
        let variables = [key, Val::utf8_str(input.source.clone()), parsed.clone()];
        if let (None, Some(filter)) = (&input.value, &self.tombstone_key) {
            let mut keys = evaluate(filter, parsed, &variables, subject);
            let (key, None) = (keys.next().transpose()?, keys.next()) else {
                return Err("the tombstone_key filter must give at most one result".to_owned());
            };
            let Some(key) = key else { return Ok(0) };
            emit(self.key_text(&key)?.as_deref(), None);
            return Ok(1);
        }
        let Some(filter) = &self.value else {
            let key = self.key_of(input, &parsed, &variables, subject)?;
            emit(key.as_deref(), input.value.as_deref());
            return Ok(1);
        };
        let mut count = 0;
        let mut bytes = 0;
        let mut text = Vec::new();
        for result in evaluate(filter, parsed, &variables, subject) {
            let result = result?;
            let key = self.key_of(input, &result, &variables, subject)?;
            text.clear();
            write(&mut text, &result, self.is_text_output)?;
            (count, bytes) = (count + 1, bytes + text.len() + key.as_ref().map_or(0, Bytes::len));
            if count > JQ_RESULTS_MAX || bytes > self.result_bytes_max {
                return Err(format!(
                    "the jq filter turns it into more than {} results or {} bytes",
                    JQ_RESULTS_MAX, self.result_bytes_max
                ));
            }
            emit(key.as_deref(), Some(&text));
        }
        Ok(count)
    }

    /// Parses a value, with `declared` as in `Input::numbers`. Returns `None` for a blank value,
    /// which the jq command skips too.
    fn parse(&self, value: &Bytes, declared: &[u32]) -> Result<Option<Val>, String> {
        let json = without_bom(value);
        if self.is_text_input {
            return Ok(Some(Val::utf8_str(value.slice_ref(json))));
        }
        if let Some(value) = numbers::parse_declared(value, declared) {
            return Ok(Some(value));
        }
        if json.trim_ascii().is_empty() {
            return Ok(None);
        }
        jaq_json::read::parse_single(json).map(Some).map_err(|error| {
            format!("it is not JSON ({error}); for plain text, set input = \"text\" in [transform]")
        })
    }

    /// The key of one result: what the key filter gives for it, or without that filter the input's
    /// key.
    fn key_of(
        &self,
        input: &Input,
        result: &Val,
        variables: &[Val; 3],
        subject: &Subject,
    ) -> Result<Option<Bytes>, String> {
        let Some(filter) = &self.key else { return Ok(input.key.clone()) };
        let mut keys = evaluate(filter, result.clone(), variables, subject);
        let (Some(key), None) = (keys.next().transpose()?, keys.next()) else {
            return Err("the key filter must give exactly one result; null means no key".to_owned());
        };
        self.key_text(&key)
    }

    fn key_text(&self, key: &Val) -> Result<Option<Bytes>, String> {
        if matches!(key, Val::Null) {
            return Ok(None);
        }
        let mut text = Vec::new();
        write(&mut text, key, !self.is_json_key)?;
        Ok(Some(text.into()))
    }
}

/// Writes compact JSON, or with `is_raw` a string as it is. The writer of jaq, the jq library, is
/// not used because it can emit invalid JSON, such as `NaN`.
fn write(out: &mut Vec<u8>, value: &Val, is_raw: bool) -> Result<(), String> {
    match value {
        Val::TStr(text) | Val::BStr(text) if is_raw => out.extend_from_slice(text),
        Val::TStr(text) | Val::BStr(text) => {
            let text = std::str::from_utf8(text)
                .map_err(|_| "jq: a result has a string that is not UTF-8, which JSON needs")?;
            serde_json::to_writer(out, text).map_err(|error| error.to_string())?;
        }
        Val::Num(Num::Float(number)) if !number.is_finite() => {
            return Err(format!("jq: a result has the number {number}, which JSON lacks"));
        }
        Val::Arr(items) => {
            out.push(b'[');
            for (index, item) in items.iter().enumerate() {
                out.extend((index > 0).then_some(b','));
                write(out, item, false)?;
            }
            out.push(b']');
        }
        Val::Obj(members) => {
            out.push(b'{');
            for (index, (name, member)) in members.iter().enumerate() {
                if !matches!(name, Val::TStr(_) | Val::BStr(_)) {
                    return Err(format!(
                        "jq: a result has the object key {name}, which is no string"
                    ));
                }
                out.extend((index > 0).then_some(b','));
                write(out, name, false)?;
                out.push(b':');
                write(out, member, false)?;
            }
            out.push(b'}');
        }
        Val::Null | Val::Bool(_) | Val::Num(_) => {
            write!(out, "{value}").map_err(|error| error.to_string())?;
        }
    }
    Ok(())
}
