//! A jq filter that selects records, for `purlin consume --filter` and the console's search. It
//! runs in a child process, which limits its time and memory.
//!
//! A record matches if a result is neither `false` nor `null`, so both `.key == 1` and `select(.key
//! == 1)` work. A record that makes the filter fail, or ends the child process, is counted and does
//! not match. The filter is also compiled in that process, since deep nesting could overflow the
//! stack.

mod prefilter;
mod worker;

pub use worker::serve;

use super::process::{ExitCause, Process};
use super::{frame, json};
use crate::limits::jq as limits;
use crate::typed::Numbers;
use bytes::Bytes;
use prefilter::Prefilter;
use purlin_client_core::consumer::ConsumerRecord;
use std::collections::VecDeque;

/// The largest size of a filter's source.
const CODE_BYTES_MAX: usize = 16 * 1024;
/// The most records that are queued before the filter evaluates them.
const CHUNK_RECORDS_MAX: usize = 4_096;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The user must correct the filter.
    #[error("the filter does not compile: {0}")]
    Invalid(String),
    /// Neither the filter nor a record is at fault.
    #[error("the jq process failed: {0}")]
    Process(String),
}

enum FilterOutcome {
    Match,
    Miss,
    /// The filter failed on the record. The text is the cause, which the child process sends only
    /// for the first failure in each of its responses.
    Failed(String),
}

/// A compiled filter, with its child process and its queue of records.
pub struct Filter {
    /// The filter's jq source.
    code: String,
    /// A fast test in this process, which drops records that certainly do not match.
    prefilter: Option<Prefilter>,
    /// The child process. After it has ended, the next evaluation starts a new one.
    process: Option<Process>,
    /// The queued records, each with the locations of the strings that its schema declares numeric.
    waiting: VecDeque<(ConsumerRecord, Numbers)>,
    waiting_bytes: usize,
    /// The outcomes of the first records in `waiting`, in the same order.
    outcomes: VecDeque<FilterOutcome>,
    /// How many of the next records are sent one at a time, to find the one that ended the process.
    isolated_records: usize,
    /// The number of records that made the filter fail.
    failed: usize,
    /// The position and cause of the first of those failures.
    first_failure: Option<String>,
    /// Describes the first use of text that was probably meant as a number.
    warning: Option<String>,
}

/// The size of a record's key, value and headers.
pub fn record_bytes(record: &ConsumerRecord) -> usize {
    let length = |field: &Option<Bytes>| field.as_ref().map_or(0, Bytes::len);
    let headers = record.headers.iter().map(|header| 8 + header.key.len() + length(&header.value));
    length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

impl Filter {
    pub async fn start(code: &str) -> Result<Self, Error> {
        if code.len() > CODE_BYTES_MAX {
            return Err(Error::Invalid(format!("it exceeds {} bytes", CODE_BYTES_MAX)));
        }
        let (process, response) =
            start_process(code)?.exchange(&[]).await.map_err(|ended| match ended {
                ExitCause::FilterLimit(_) => Error::Invalid("it is nested too deeply".to_owned()),
                ExitCause::Other(cause) => Error::Process(cause),
            })?;
        let compiled: Result<Option<Prefilter>, String> =
            serde_json::from_slice(&response).map_err(|_| malformed())?;
        Ok(Self {
            code: code.to_owned(),
            prefilter: compiled.map_err(Error::Invalid)?,
            process: Some(process),
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            outcomes: VecDeque::new(),
            isolated_records: 0,
            failed: 0,
            first_failure: None,
            warning: None,
        })
    }

    /// Queues a record, or drops it if it certainly does not match. `numbers` locates its strings
    /// that a schema declares numeric. Returns whether the queue is full, and must be emptied with
    /// [`Self::next`].
    pub fn offer(&mut self, record: ConsumerRecord, numbers: Numbers) -> bool {
        let wants_warning = self.warning.is_none();
        if self
            .prefilter
            .as_ref()
            .is_some_and(|prefilter| prefilter.rejects(&record, &numbers, wants_warning))
        {
            return false;
        }
        self.waiting_bytes += record_bytes(&record);
        self.waiting.push_back((record, numbers));
        self.waiting.len() >= CHUNK_RECORDS_MAX || self.waiting_bytes >= limits::CHUNK_BYTES
    }

    /// The oldest queued record, and whether it matches. Cancelling loses no record.
    pub async fn next(&mut self) -> Result<Option<(ConsumerRecord, bool)>, Error> {
        while self.outcomes.is_empty() && !self.waiting.is_empty() {
            self.evaluate().await?;
        }
        let Some(((record, _), outcome)) = self.waiting.pop_front().zip(self.outcomes.pop_front())
        else {
            return Ok(None);
        };
        self.waiting_bytes -= record_bytes(&record);
        if let FilterOutcome::Failed(cause) = &outcome {
            self.failed += 1;
            self.first_failure.get_or_insert_with(|| with_position(&record, cause));
        }
        Ok(Some((record, matches!(outcome, FilterOutcome::Match))))
    }

    /// How many records made the filter fail, and the position and cause of the first.
    pub fn failures(&self) -> Option<(usize, &str)> {
        Some((self.failed, self.first_failure.as_deref()?))
    }

    /// The first use of text that was probably meant as a number, with the position of its record.
    pub fn warning(&self) -> Option<&str> {
        self.warning.as_deref()
    }

    /// Adds results for the oldest records. It may add none, but repeated calls make progress.
    async fn evaluate(&mut self) -> Result<(), Error> {
        let is_isolating = self.isolated_records > 0;
        let fits =
            |(record, _): &&(ConsumerRecord, _)| record_bytes(record) <= limits::RECORD_BYTES_MAX;
        let mut request = vec![u8::from(self.warning.is_none())];
        let mut sent = 0;
        for (record, numbers) in
            self.waiting.iter().take(if is_isolating { 1 } else { usize::MAX }).take_while(fits)
        {
            worker::encode(record, numbers, &mut request);
            sent += 1;
        }
        if sent == 0 {
            let cause = format!("it exceeds {} bytes", limits::RECORD_BYTES_MAX);
            self.outcomes.push_back(FilterOutcome::Failed(cause));
            return Ok(());
        }
        let process = self.process.take().map_or_else(|| start_process(&self.code), Ok)?;
        self.isolated_records = self.isolated_records.saturating_sub(1);
        match process.exchange(&request).await {
            Ok((process, response)) => {
                self.process = Some(process);
                let decoded = worker::decode(frame::Fields::new(response));
                let fit = decoded.filter(|(outcomes, _)| (1..=sent).contains(&outcomes.len()));
                let warning;
                (self.outcomes, warning) = fit.ok_or_else(malformed)?;
                if let Some((index, text)) = warning {
                    let (record, _) = self.waiting.get(index).ok_or_else(malformed)?;
                    self.warning = Some(with_position(record, &text));
                }
            }
            Err(ExitCause::FilterLimit(cause)) if sent == 1 => {
                self.outcomes.push_back(FilterOutcome::Failed(cause))
            }
            Err(ExitCause::FilterLimit(_)) => self.isolated_records = sent,
            Err(ExitCause::Other(cause)) => return Err(Error::Process(cause)),
        }
        Ok(())
    }
}

fn with_position(
    ConsumerRecord { topic, partition, offset, .. }: &ConsumerRecord,
    text: &str,
) -> String {
    format!("{topic}-{partition} at offset {offset}: {text}")
}

fn start_process(code: &str) -> Result<Process, Error> {
    Process::start("jq-filter", code.into(), limits::RECORD_MS_MAX)
        .map_err(|error| Error::Process(error.to_string()))
}

fn malformed() -> Error {
    Error::Process("it sent a malformed response".to_owned())
}
