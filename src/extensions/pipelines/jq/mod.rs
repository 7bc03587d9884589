//! The jq transform: filter, map, split and re-key.
//!
//! Filters run in a child process, with limits on time and memory. A record that makes the child
//! exceed them is a *bad record*: it gets a `fault` that names the cause, like any record that a
//! pipeline cannot process.

mod columns;
mod filter;
mod worker;

pub use worker::serve as serve_jq;

use super::error::Error;
use super::events;
use super::record::{FaultStage, KeyHistory, Record};
use super::settings::Settings;
use crate::limits::connect as limits;
use columns::NamedColumns;
use purlin_records::jq::frame;
use purlin_records::jq::process::{ExitCause, Process};
use purlin_records::jq::program::member_names;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The `[transform]` section.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Program {
    /// The jq filter that turns a value into any number of values. Without it, values pass
    /// unchanged.
    value: Option<String>,
    /// The jq filter that computes the key of each result.
    key: Option<String>,
    /// The jq filter that turns a tombstone's key into another, or into none to drop it. Without
    /// it, tombstones pass unchanged.
    tombstone_key: Option<String>,
    /// Whether the input is read as text, as with `jq -R`.
    is_text_input: bool,
    /// Whether strings are written without quotes, as with `jq -r`.
    is_text_output: bool,
    /// Whether a key that is a string keeps its quotes, because it is later encoded with a schema.
    is_json_key: bool,
    /// Whether the values are rows of a CSV file.
    has_cells: bool,
    /// The column names that the filters mention, which are checked against the input records.
    #[serde(skip)]
    columns: NamedColumns,
}

impl Program {
    pub(super) fn parse(
        mut settings: Settings<'_>,
        is_json_key: bool,
        has_cells: bool,
    ) -> Result<Self, Error> {
        let formats = [("json", false), ("text", true)];
        let mut program = Self {
            value: settings.string("jq")?,
            key: settings.string("key")?,
            tombstone_key: settings.string("tombstone_key")?,
            is_json_key,
            has_cells,
            is_text_input: settings.choice("input", &formats)?.unwrap_or(false),
            is_text_output: settings.choice("output", &formats)?.unwrap_or(false),
            columns: NamedColumns {
                may_be_absent: settings.strings("absent_columns")?.unwrap_or_default(),
                ..NamedColumns::default()
            },
        };
        settings.finish()?;
        let filters = [
            ("jq", &program.value),
            ("key", &program.key),
            ("tombstone_key", &program.tombstone_key),
        ];
        if filters.iter().all(|(_, code)| code.is_none()) {
            return Err(settings.missing("jq", "jq = 'select(.level == \"error\")'"));
        }
        for (key, code) in filters {
            if let Some(Err(cause)) = code.as_deref().map(filter::compile) {
                return Err(settings.invalid(key, format!("does not compile: {cause}")));
            }
            program.columns.named.extend(code.iter().flat_map(|code| member_names(code)));
        }
        Ok(program)
    }

    pub(super) fn sets_value(&self) -> bool {
        self.value.is_some()
    }

    pub(super) fn sets_key(&self) -> bool {
        self.key.is_some()
    }
}

/// A program, and the process that runs it.
pub(super) struct Transform {
    program: Program,
    record_bytes_max: usize,
    /// The child process. It is `None` until it is first needed, and after it has ended.
    process: Option<Process>,
    /// How many records are still to be sent one by one, to find the one that ended the process.
    records_to_isolate: usize,
    /// The `fault_stage` to give the next bad record. It tells whether the filter has dropped a
    /// record since the last bad one. If so, the filter evidently works, and its earlier failures
    /// no longer count towards the limit on consecutive bad records.
    next_fault_stage: FaultStage,
}

impl Transform {
    pub(super) fn new(program: Program, record_bytes_max: usize) -> Self {
        Self {
            program,
            record_bytes_max,
            process: None,
            records_to_isolate: 0,
            next_fault_stage: FaultStage::Filter,
        }
    }

    fn start(&self) -> Result<Process, Error> {
        let program = self.program.clone();
        let record_bytes_max = self.record_bytes_max;
        let setup = serde_json::to_vec(&worker::Setup { program, record_bytes_max });
        let setup = setup.expect("invariant: a program is plain data");
        Process::start("jq-worker", setup, limits::JQ_MS_MAX)
            .map_err(|error| Error::Outage(format!("cannot start the jq process: {error}")))
    }

    /// Takes records from the front of `input`, and returns all their results. It may take none,
    /// but repeated calls make progress.
    pub(super) async fn apply(
        &mut self,
        input: &mut VecDeque<Record>,
    ) -> Result<Vec<Record>, Error> {
        let process = match self.process.take() {
            Some(process) => process,
            None => self.start()?,
        };
        let is_isolating = self.records_to_isolate > 0;
        let (request, sent) = encode_request(
            input,
            if is_isolating { 1 } else { limits::BATCH_RECORDS_MAX },
            &self.program,
        );
        self.program.columns.check(input.range(..sent))?;
        let response = match process.exchange(&request).await {
            Ok((process, response)) => {
                self.process = Some(process);
                response
            }
            Err(ExitCause::FilterLimit(cause)) if is_isolating => {
                self.records_to_isolate = 0;
                let bad = input.pop_front().map(|bad| Record { fault: Some(cause.into()), ..bad });
                return Ok(Vec::from_iter(bad));
            }
            Err(ExitCause::Other(cause)) if is_isolating => {
                return Err(Error::Outage(format!("the jq process ended: {cause}")));
            }
            Err(_) => {
                self.records_to_isolate = sent;
                return Ok(Vec::new());
            }
        };
        self.records_to_isolate = self.records_to_isolate.saturating_sub(1);
        decode(frame::Fields::new(response), input, &self.program, &mut self.next_fault_stage)
            .ok_or_else(|| Error::Fatal("the jq process sent a malformed response".to_owned()))
    }
}

/// Builds a request for the child process from the first records of `input`. Returns it, and how
/// many records it has.
fn encode_request(
    input: &VecDeque<Record>,
    count_max: usize,
    program: &Program,
) -> (Vec<u8>, usize) {
    let mut request = Vec::new();
    let mut count = 0;
    for record in input.iter().take(count_max) {
        // A record that is sent without key and value passes unchanged.
        let is_filtered = record.fault.is_none()
            && match record.value {
                Some(_) => program.sets_value() || program.sets_key(),
                None => program.tombstone_key.is_some(),
            };
        frame::put(&mut request, record.value.as_deref().filter(|_| is_filtered));
        frame::put(&mut request, record.key.as_deref().filter(|_| is_filtered));
        frame::put(&mut request, Some(record.origin.name().as_bytes()));
        // `numbers` locates the JSON strings in the value that its schema declares to be numbers.
        frame::put_offsets(&mut request, &record.numbers);
        count += 1;
        if request.len() >= limits::BATCH_BYTES {
            break;
        }
    }
    (request, count)
}

/// Turns the child's response into output records, and removes from `input` the records that it
/// covers. Returns `None` if the response is malformed.
fn decode(
    mut response: frame::Fields,
    input: &mut VecDeque<Record>,
    program: &Program,
    next_fault_stage: &mut FaultStage,
) -> Option<Vec<Record>> {
    let mut output = Vec::new();
    while let Some(tag) = response.tag() {
        match tag {
            worker::RESULT => {
                let key = response.field()?;
                let value = response.field()?;
                let source = input.front_mut()?;
                // `result` counts the results that this input record has produced so far.
                if source.result == 0 && program.sets_value() {
                    events::keep_source_position(source);
                }
                source.numbers.clear();
                source.value_schema.take_if(|_| program.sets_value());
                source.key_schema.take_if(|_| program.sets_key() || value.is_none());
                let key_history = match &value {
                    None => KeyHistory::Mapped,
                    Some(_) if key == source.key => KeyHistory::Unchanged,
                    Some(_) => KeyHistory::Replaced(Box::new(source.key.clone())),
                };
                output.push(Record { key, key_history, value, ..source.clone() });
                source.result += 1;
            }
            worker::DONE => {
                if input.pop_front()?.result == 0 {
                    *next_fault_stage = FaultStage::FilterAfterDrop;
                }
            }
            worker::UNCHANGED => output.push(input.pop_front()?),
            worker::FAILED => {
                let cause = String::from_utf8_lossy(&response.field()??).into();
                output.push(Record { fault: Some(cause), ..input.pop_front()? });
            }
            worker::WARNING => {
                let warning = response.field()??;
                purlin_base::warn!(
                    "{}: {}",
                    input.front()?.origin,
                    String::from_utf8_lossy(&warning)
                );
            }
            _ => return None,
        }
        if let (worker::UNCHANGED | worker::FAILED, Some(last)) = (tag, output.last_mut())
            && last.fault.is_some()
        {
            last.fault_stage = std::mem::replace(next_fault_stage, FaultStage::Filter);
        }
    }
    Some(output)
}
