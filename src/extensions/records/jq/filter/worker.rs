//! The child process that runs a jq filter on records, and the messages that it understands.
//!
//! The parent's first message is the filter's source. After that, an empty request asks for the
//! outcome of compiling it. Any other request has a flag, followed by records. If the flag is set,
//! the worker warns when the filter uses text that was probably meant as a number. The response has
//! the results in the order of the records. It may cover only the first few records, but always at
//! least one.

use super::prefilter::Prefilter;
use super::{FilterOutcome, json};
use crate::jq::frame::{self, Fields};
use crate::jq::numbers::{self, Subject, TextOptions};
use crate::jq::program::{self, Compiled};
use crate::jq::sandbox::Sandbox;
use crate::limits::jq as limits;
use crate::typed::Numbers;
use bytes::Bytes;
use jaq_json::{Map, Val};
use purlin_base::encoding::without_bom;
use purlin_client_core::consumer::ConsumerRecord;
use std::collections::VecDeque;
use std::io;
use std::time::{Duration, Instant};

/// The tag of a record that the filter rejects. Each result in a response starts with a tag byte.
const MISS: u8 = 0;
/// The tag of a record that the filter accepts.
const MATCH: u8 = 1;
/// The tag of a record on which the filter failed. The cause follows.
const FAILED: u8 = 2;
/// The tag of a warning. Its text follows, and then the result of the same record. A response has
/// at most one.
const WARNING: u8 = 3;

/// After this time, the process responds with the results so far, so that its parent can report
/// progress.
const RESPOND_AFTER: Duration = Duration::from_millis(200);

/// Serves the parent process until it closes stdin.
pub fn serve() -> io::Result<()> {
    let (mut sandbox, code) = Sandbox::open()?;
    sandbox.limit(limits::MEMORY_BYTES_MAX, limits::RECORD_MS_MAX)?;
    let code = String::from_utf8_lossy(&code);
    sandbox.begin_record();
    let compiled = program::compile(&code, &[]);
    while let Some(request) = sandbox.receive()? {
        let response = match &compiled {
            Ok(filter) if !request.is_empty() => evaluate_all(filter, request, &mut sandbox),
            _ => serde_json::to_vec(&compiled.as_ref().map(|_| Prefilter::of(&code)))?,
        };
        sandbox.respond(&response)?;
    }
    Ok(())
}

/// Runs the filter on the records of a request, until `RESPOND_AFTER` has passed, and returns the
/// response. Only the first failure in it carries the text of its cause.
fn evaluate_all(filter: &Compiled, request: Bytes, sandbox: &mut Sandbox) -> Vec<u8> {
    let mut request = Fields::new(request);
    let mut response = Vec::new();
    let started = Instant::now();
    let mut has_failed = false;
    let mut wants_warning = request.tag() == Some(1);
    sandbox.begin_record();
    while let Some(subject) = input(&mut request, wants_warning) {
        let outcome = evaluate(filter, &subject);
        if let Some(warning) = subject.warning() {
            response.push(WARNING);
            frame::put(&mut response, Some(warning.as_bytes()));
            wants_warning = false;
        }
        match outcome {
            Ok(is_match) => response.push(if is_match { MATCH } else { MISS }),
            Err(cause) => {
                let length = if has_failed { 0 } else { limits::CAUSE_CHARS_MAX };
                response.push(FAILED);
                frame::put(&mut response, Some(format!("{cause:.length$}").as_bytes()));
                has_failed = true;
            }
        }
        if started.elapsed() >= RESPOND_AFTER {
            break;
        }
        sandbox.begin_record();
    }
    response
}

/// Whether the filter yields anything but null or false. `subject` is the record as jq sees it.
pub(super) fn evaluate(filter: &Compiled, subject: &Subject) -> Result<bool, String> {
    for result in program::evaluate(filter, subject.record(), &[], subject) {
        if !matches!(result?, Val::Null | Val::Bool(false)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Appends a record to a request. `numbers` locates the JSON strings in its key and value that are
/// declared to stand for numbers.
pub(super) fn encode(record: &ConsumerRecord, numbers: &Numbers, request: &mut Vec<u8>) {
    frame::put(request, record.key.as_deref());
    frame::put_offsets(request, &numbers.key);
    frame::put(request, record.value.as_deref());
    frame::put_offsets(request, &numbers.value);
    request.extend((record.headers.len() as i64).to_le_bytes());
    for header in &record.headers {
        frame::put(request, Some(&header.key));
        frame::put(request, header.value.as_deref());
    }
    for number in [record.partition.into(), record.offset.0, record.timestamp.0] {
        request.extend_from_slice(&i64::to_le_bytes(number));
    }
}

/// The next record of a request, as the filter sees it.
pub(super) fn input(request: &mut Fields, wants_warning: bool) -> Option<Subject> {
    let name = |name: &'static str| Val::utf8_str(name);
    let mut record = Map::with_capacity_and_hasher(6, Default::default());
    let mut text_options = TextOptions { wants_warning, ..TextOptions::default() };
    for part in ["key", "value"] {
        let field = request.field()?;
        let offsets = request.offsets()?;
        let decoded = field.as_ref().and_then(|json| numbers::parse_declared(json, &offsets));
        text_options.has_declared |= decoded.is_some();
        record.insert(name(part), decoded.unwrap_or_else(|| parsed(field)));
    }
    let mut headers = Map::default();
    for _ in 0..request.number()? {
        headers.insert(Val::utf8_str(request.field()??), parsed(request.field()?));
    }
    record.insert(name("headers"), Val::obj(headers));
    for field in ["partition", "offset", "timestamp"] {
        record.insert(name(field), Val::from(request.number()? as isize));
    }
    Some(Subject::new(Val::obj(record), text_options))
}

/// Parses a key, value or header if it is valid JSON, and otherwise makes it a string. jaq alone
/// would also parse text such as `007`, `NaN` or `1 # one`.
fn parsed(field: Option<Bytes>) -> Val {
    let Some(bytes) = field else { return Val::Null };
    let bytes = bytes.slice_ref(without_bom(&bytes));
    let value = json::valid(&bytes).and_then(|text| jaq_json::read::parse_single(text).ok());
    value.unwrap_or_else(|| Val::utf8_str(bytes))
}

/// A warning, and the index of its record in the request.
type Warning = (usize, String);

/// Parses a response into an outcome for each record, and its warning. Returns `None` if it is
/// malformed.
pub(super) fn decode(mut response: Fields) -> Option<(VecDeque<FilterOutcome>, Option<Warning>)> {
    let mut outcomes = VecDeque::new();
    let mut warning = None;
    while let Some(tag) = response.tag() {
        if tag == WARNING {
            let text = String::from_utf8_lossy(&response.field()??).into_owned();
            warning = Some((outcomes.len(), text));
            continue;
        }
        outcomes.push_back(match tag {
            MISS => FilterOutcome::Miss,
            MATCH => FilterOutcome::Match,
            FAILED => {
                FilterOutcome::Failed(String::from_utf8_lossy(&response.field()??).into_owned())
            }
            _ => return None,
        });
    }
    Some((outcomes, warning))
}
