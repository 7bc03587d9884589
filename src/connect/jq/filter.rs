//! Compiles jq programs with jaq, and runs them on one record.

use super::Program;
use crate::limits::connect as limits;
use bytes::Bytes;
use jaq_core::data::JustLut;
use jaq_core::load::{self, Arena, File, Loader};
use jaq_core::{Compiler, Ctx, Vars};
use jaq_json::{Num, Val};
use std::io::Write as _;

type Filter = jaq_core::Filter<JustLut<Val>>;

/// The record's key as a string or null, the name of its file, topic or table, and its value.
const VARIABLES: [&str; 3] = ["$key", "$source", "$input"];

/// Compiles a filter, or says what is wrong with it.
pub(super) fn compile(code: &str) -> Result<Filter, String> {
    let definitions = jaq_core::defs().chain(jaq_std::defs()).chain(jaq_json::defs());
    let functions = jaq_core::funs().chain(jaq_std::funs()).chain(jaq_json::funs());
    let arena = Arena::default();
    let modules =
        Loader::new(definitions).load(&arena, File { code, path: () }).map_err(|errors| {
            let causes = errors.iter().filter_map(|(_, error)| explain_syntax(error));
            causes.collect::<Vec<_>>().join("; ")
        })?;
    let compiler = Compiler::default().with_funs(functions).with_global_vars(VARIABLES);
    compiler.compile(modules).map_err(|errors| {
        let undefined = errors.iter().flat_map(|(_, errors)| errors);
        let causes = undefined.map(|(name, kind)| format!("undefined {} `{name}`", kind.as_str()));
        causes.collect::<Vec<_>>().join("; ")
    })
}

fn explain_syntax(error: &load::Error<&str>) -> Option<String> {
    let (expected, found) = match error {
        load::Error::Io(_) => return Some("modules cannot be imported".to_owned()),
        load::Error::Lex(errors) => errors.first().map(|(what, at)| (what.as_str(), *at))?,
        load::Error::Parse(errors) => errors.first().map(|(what, at)| (what.as_str(), *at))?,
    };
    Some(match found.chars().take(30).collect::<String>().as_str() {
        "" => format!("expected {expected} at the end"),
        found => format!("expected {expected} at `{found}`"),
    })
}

/// A record with a value.
pub(super) struct Input {
    pub(super) value: Bytes,
    pub(super) key: Option<Bytes>,
    pub(super) source: Bytes,
}

/// A compiled [`Program`].
pub(super) struct Filters {
    value: Option<Filter>,
    key: Option<Filter>,
    is_text_input: bool,
    is_text_output: bool,
    result_bytes_max: usize,
}

impl Filters {
    pub(super) fn new(program: &Program, record_bytes_max: usize) -> Result<Self, String> {
        Ok(Self {
            value: program.value.as_deref().map(compile).transpose()?,
            key: program.key.as_deref().map(compile).transpose()?,
            is_text_input: program.is_text_input,
            is_text_output: program.is_text_output,
            result_bytes_max: limits::JQ_RESULT_BYTES_MAX + record_bytes_max,
        })
    }

    /// Passes key and value of each result to `emit`, and returns their number. After an error,
    /// the results so far are void.
    pub(super) fn run(
        &self,
        input: &Input,
        mut emit: impl FnMut(Option<&[u8]>, &[u8]),
    ) -> Result<usize, String> {
        let Some(parsed) = self.parse(&input.value)? else { return Ok(0) };
        let key = input.key.clone().map_or(Val::Null, Val::utf8_str);
        let variables = [key, Val::utf8_str(input.source.clone()), parsed.clone()];
        let Some(filter) = &self.value else {
            emit(self.key_of(input, &parsed, &variables)?.as_deref(), &input.value);
            return Ok(1);
        };
        let (mut count, mut bytes, mut text) = (0, 0, Vec::new());
        for result in evaluate(filter, parsed, &variables) {
            let result = result?;
            let key = self.key_of(input, &result, &variables)?;
            text.clear();
            write(&mut text, &result, self.is_text_output)?;
            (count, bytes) = (count + 1, bytes + text.len() + key.as_ref().map_or(0, Bytes::len));
            if count > limits::JQ_RESULTS_MAX || bytes > self.result_bytes_max {
                return Err(format!(
                    "the jq filter turns it into more than {} results or {} bytes",
                    limits::JQ_RESULTS_MAX,
                    self.result_bytes_max
                ));
            }
            emit(key.as_deref(), &text);
        }
        Ok(count)
    }

    /// `None` for a blank value, which jq does not take for an input either.
    fn parse(&self, value: &Bytes) -> Result<Option<Val>, String> {
        if self.is_text_input {
            return Ok(Some(Val::utf8_str(value.clone())));
        }
        let json = value.strip_prefix("\u{feff}".as_bytes()).unwrap_or(value);
        if json.trim_ascii().is_empty() {
            return Ok(None);
        }
        jaq_json::read::parse_single(json).map(Some).map_err(|error| {
            format!("it is not JSON ({error}); for plain text, set input = \"text\" in [transform]")
        })
    }

    fn key_of(
        &self,
        input: &Input,
        result: &Val,
        variables: &[Val; 3],
    ) -> Result<Option<Bytes>, String> {
        let Some(filter) = &self.key else { return Ok(input.key.clone()) };
        let mut keys = evaluate(filter, result.clone(), variables);
        let (Some(key), None) = (keys.next().transpose()?, keys.next()) else {
            return Err("the key filter must give exactly one result; null means no key".to_owned());
        };
        if matches!(key, Val::Null) {
            return Ok(None);
        }
        let mut text = Vec::new();
        write(&mut text, &key, true)?;
        Ok(Some(text.into()))
    }
}

fn evaluate<'a>(
    filter: &'a Filter,
    value: Val,
    variables: &[Val; 3],
) -> impl Iterator<Item = Result<Val, String>> + use<'a> {
    let context = Ctx::<JustLut<Val>>::new(&filter.lut, Vars::new(variables.clone()));
    filter.id.run((context, value)).map(|result| {
        result.map_err(|exception| match exception.get_err() {
            Ok(error) => format!("jq: {error}"),
            Err(_) => "jq: the filter halted".to_owned(),
        })
    })
}

/// Writes compact JSON, or with `is_raw` a string as it is. jaq's own writer also emits what is not
/// JSON, such as `NaN`.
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
                if !matches!(name, Val::TStr(_)) {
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
