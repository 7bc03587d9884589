//! The child process of a pipeline's jq transform. It runs the filters on the records that its
//! parent, the runner, sends to stdin, within limits of time and memory.
//!
//! A request has several records, each with its value, key, source name, and the offsets of the
//! JSON strings that its schema declares to be numbers. The response covers one or more of them, in
//! order. Each of its entries starts with one of the tag bytes from `RESULT` to `WARNING`.

use super::Program;
use super::filter::{Filters, Input};
use crate::error::shorten;
use crate::limits::connect as limits;
use purlin_records::jq::frame;
use purlin_records::jq::sandbox::Sandbox;
use serde::{Deserialize, Serialize};
use std::io;
use std::time::{Duration, Instant};

/// The fixed part of the jq process's memory limit.
const JQ_MEMORY_BYTES: u64 = 256 * 1024 * 1024;
/// How much the memory limit grows for each byte of `max_record_bytes`, because parsed JSON is
/// larger than its text.
const JQ_MEMORY_PER_RECORD_BYTE: u64 = 64;

/// A key and a value follow. More results, or [`DONE`], come after them.
pub(super) const RESULT: u8 = 0;
/// The record has no more results.
pub(super) const DONE: u8 = 1;
/// The record passes unchanged, because it has neither a key nor a value to filter.
pub(super) const UNCHANGED: u8 = 2;
/// The record is bad. The cause follows.
pub(super) const FAILED: u8 = 3;
/// A warning about the record follows, and then its results. A process sends at most one.
pub(super) const WARNING: u8 = 4;

/// The parent's first request, which configures this process.
#[derive(Serialize, Deserialize)]
pub(super) struct Setup {
    pub(super) program: Program,
    pub(super) record_bytes_max: usize,
}

/// Serves the parent process until it closes stdin.
pub fn serve() -> io::Result<()> {
    let (mut sandbox, setup) = Sandbox::open()?;
    let Setup { program, record_bytes_max } = serde_json::from_slice(&setup)?;
    let per_record = JQ_MEMORY_PER_RECORD_BYTE * record_bytes_max as u64;
    sandbox.limit(JQ_MEMORY_BYTES + per_record, limits::JQ_MS_MAX)?;
    let filters = Filters::new(&program, record_bytes_max).map_err(io::Error::other)?;
    let mut warning = None;
    while let Some(request) = sandbox.receive()? {
        let mut request = frame::Fields::new(request);
        let mut response = Vec::new();
        let mut results = 0;
        let started = Instant::now();
        while let (Some(value), Some(key), Some(source), Some(numbers)) =
            (request.field(), request.field(), request.field(), request.offsets())
        {
            sandbox.begin_record();
            let is_filtered = value.is_some() || key.is_some();
            let input = is_filtered.then(|| Input {
                value,
                numbers,
                key,
                source: source.unwrap_or_default(),
            });
            results += respond(&filters, input, &mut warning, &mut response);
            // A response may stop early, which bounds the runner's memory and wait. The runner
            // sends the remaining records again.
            if response.len() >= limits::WRITE_BYTES
                || results >= 4 * limits::BATCH_RECORDS_MAX
                || started.elapsed() >= Duration::from_millis(limits::JQ_MS_MAX)
            {
                break;
            }
        }
        sandbox.respond(&response)?;
    }
    Ok(())
}

/// Adds one record's part of the response, and returns the number of its results.
fn respond(
    filters: &Filters,
    input: Option<Input>,
    warning: &mut Option<String>,
    response: &mut Vec<u8>,
) -> usize {
    let Some(input) = input else {
        response.push(UNCHANGED);
        return 0;
    };
    let start = response.len();
    let has_warned = warning.is_some();
    let outcome = filters.run(&input, warning, |key, value| {
        response.push(RESULT);
        frame::put(response, key);
        frame::put(response, value);
    });
    match &outcome {
        Ok(_) => response.push(DONE),
        Err(cause) => {
            response.truncate(start);
            response.push(FAILED);
            frame::put(response, Some(shorten(cause).as_bytes()));
        }
    }
    if let Some(warning) = warning.as_ref().filter(|_| !has_warned) {
        let mut message = vec![WARNING];
        frame::put(&mut message, Some(warning.as_bytes()));
        response.splice(start..start, message);
    }
    outcome.unwrap_or(0)
}
