//! Handles a *run* of bad records, which is a series of consecutive records that become dead
//! letters. Every kind of pipeline warns about a long run, and stops before one exceeds the setting
//! `max_consecutive`.

use super::attempt::stop_at;
use super::runner::Runner;
use crate::bad_runs::source_of;
use crate::error::{Error, shorten};
use crate::limits::connect as limits;
use crate::record::Record;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// The shortest time between two warnings about long runs.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

impl Runner {
    /// Finds the first bad record of `output` that must not become a dead letter, moves it and the
    /// later records back to `input`, and returns its error. A run that is too long is moved back
    /// whole, so that a corrected pipeline delivers it.
    pub(super) fn stop_at_fault(
        &self,
        output: &mut Vec<Record>,
        input: &mut VecDeque<Record>,
    ) -> Option<Error> {
        let (index, error) = if self.pipeline.dead_letter.is_none() {
            let index = output.iter().position(|record| record.fault.is_some())?;
            (index, output[index].to_error())
        } else {
            let max = self.pipeline.consecutive_dead_letters_max?;
            let index = self.context.report.with_bad_runs(|runs| runs.first_excess(output, max))?;
            (index, too_many(&output[index], max))
        };
        stop_at(index, output, input);
        Some(error)
    }

    /// Returns `max_consecutive` if the run would exceed it with this record as a dead letter.
    pub(super) fn exceeded_limit(&self, record: &Record) -> Option<u64> {
        let exceeds =
            |max| self.context.report.with_bad_runs(|runs| runs.would_exceed(record, max));
        self.pipeline.consecutive_dead_letters_max.filter(|max| exceeds(*max))
    }

    /// Updates the runs with records that the sink has accepted or that became dead letters, in
    /// their order, and warns about a long run.
    pub(super) fn count_runs<'a>(&self, records: impl IntoIterator<Item = &'a Record>) {
        let report = &self.context.report;
        let longest = report.with_bad_runs(|runs| {
            let lengths = records.into_iter().map(|record| (runs.add(record), record));
            lengths.max_by_key(|(length, _)| *length)
        });
        let Some((length, last)) =
            longest.filter(|(length, _)| *length >= limits::BAD_RUN_WARNING_LENGTH)
        else {
            return;
        };
        let source = source_of(&last.origin);
        let origin = &last.origin;
        let summary =
            format!("{length} records of {source} in a row became dead letters, up to {origin}");
        report.set_last_error(&format!("{summary}; their header purlin.error has the cause"));
        if Instant::now() >= self.run_warning_due.get() {
            self.run_warning_due.set(Instant::now() + WARNING_INTERVAL);
            let advice = match self.pipeline.consecutive_dead_letters_max {
                Some(_) => "",
                None => "; to limit such runs, set max_consecutive in [dead_letter]",
            };
            purlin_base::warn!("{summary}: {}{advice}", cause_of(last));
        }
    }
}

/// Returns the error for a run that is too long. The reason why the record is bad goes only to the
/// log, because it may quote the record's data, and the error is stored in the pipeline's status.
pub(super) fn too_many(record: &Record, max: u64) -> Error {
    let source = source_of(&record.origin);
    let origin = &record.origin;
    purlin_base::warn!("bad record in {origin}: {}", cause_of(record));
    Error::Fatal(format!(
        "more than {max} records of {source} in a row are bad; stopped before {origin}, whose \
         cause is in the instance's output; correct the pipeline or its sink, or raise \
         max_consecutive in [dead_letter] to make them dead letters"
    ))
}

/// Why the record is bad, shortened for a log message.
fn cause_of(record: &Record) -> String {
    shorten(record.fault.as_deref().unwrap_or_default())
}
