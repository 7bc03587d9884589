//! The output of `consume`: decodes and filters records, and writes them to stdout.
//!
//! The filter is the jq expression of `--filter`. Records are queued in it, and their results are
//! collected later. A "job" is a record that is read through a share group.

use super::ConsumeArgs;
use super::decode::Decoding;
use super::printer::Printer;
use super::selection::Selection;
use bytes::Bytes;
use purlin_base::types::Offset;
use purlin_client_core::consumer::{AssignedPartition, Batch, ConsumerRecord};
use purlin_records::jq::Filter;
use purlin_records::json_record::Schemas;
use purlin_records::typed::Part;
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::limits;
use purlin_terminal::progress::Progress;
use purlin_terminal::text::counted;
use std::collections::BTreeMap;
use std::io::{self, BufWriter, IsTerminal as _, Write as _};
use std::sync::Arc;

/// What becomes of a record that makes the filter fail.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnFailure {
    /// The other records are still filtered, as in jq, and the command fails at its end.
    Continue,
    /// The command fails and leaves the record uncommitted, because the consumer group would
    /// otherwise skip it for good.
    Stop,
    /// The share group's record is rejected, as `--drop-unmatched` requests.
    Reject,
}

/// Takes the consumed records, and prints those that the selection and the filter let through.
pub(super) struct Sink {
    out: BufWriter<io::StdoutLock<'static>>,
    printer: Printer,
    /// What is printed in place of a null key or value.
    null: &'static [u8],
    /// Decodes keys and values before they are filtered, if that was requested.
    decoding: Option<Decoding>,
    selection: Selection,
    filter: Option<Filter>,
    /// The schemas of the decoded records that are waiting in the filter, by offset.
    schemas: BTreeMap<Offset, Schemas>,
    progress: Progress,
    /// Whether the records and the progress line share a terminal.
    shares_terminal: bool,
    /// How many more records `--count` allows.
    remaining: u64,
    /// How many records of a share group the filter did not select.
    unselected: usize,
    /// The filter's warning is printed only once.
    has_printed_filter_warning: bool,
    on_failure: OnFailure,
    /// Whether to print a warning as soon as the filter first fails. It is set if the command has
    /// no end at which to report failures, and cleared once the warning is printed.
    warns_at_first_failure: bool,
    /// The partition of the batch in progress.
    topic_partition: Option<AssignedPartition>,
    /// In `topic_partition`, the records before this offset have been printed or filtered out.
    resume_offset: Offset,
}

impl Sink {
    pub(super) fn new(
        args: &ConsumeArgs,
        printer: Printer,
        decoding: Option<Decoding>,
        selection: Selection,
        filter: Option<Filter>,
    ) -> Self {
        let is_terminal = io::stdout().is_terminal();
        // Unfiltered records on a terminal show the progress themselves.
        let is_filtered =
            filter.is_some() || !selection.criteria.is_empty() || selection.range.before.is_some();
        let shows_progress = !args.quiet && (!is_terminal || is_filtered);
        let on_failure = match (&args.share, &args.group) {
            (Some(_), _) => OnFailure::Reject,
            (None, Some(_)) => OnFailure::Stop,
            (None, None) => OnFailure::Continue,
        };
        let has_end = args.exit_at_end || args.until.is_some();
        Self {
            out: BufWriter::with_capacity(limits::CLI_WRITE_BUFFER_BYTES, io::stdout().lock()),
            printer,
            null: if args.null { b"NULL" } else { b"" },
            decoding,
            selection,
            filter,
            schemas: BTreeMap::new(),
            progress: Progress::new(shows_progress),
            shares_terminal: shows_progress && is_terminal,
            remaining: args.count.unwrap_or(u64::MAX),
            unselected: 0,
            has_printed_filter_warning: false,
            on_failure,
            warns_at_first_failure: on_failure == OnFailure::Continue && !has_end,
            topic_partition: None,
            resume_offset: Offset::ZERO,
        }
    }

    /// Whether no more records may be printed.
    pub(super) fn is_full(&self) -> bool {
        self.remaining == 0
    }

    /// How many more records `--count` allows.
    pub(super) fn remaining_count(&self) -> u64 {
        self.remaining
    }

    /// Where to resume after [`Self::print`] failed, was cancelled or reached the count.
    pub(super) fn resume_position(&self) -> Option<(Arc<str>, i32, Offset)> {
        self.topic_partition
            .clone()
            .map(|(topic, partition)| (topic, partition, self.resume_offset))
    }

    /// Prints the records of a batch, but no more than `--count` still allows.
    pub(super) async fn print(&mut self, batch: Batch) -> Result<(), Failure> {
        (self.topic_partition, self.resume_offset) = (Some(batch.place()), batch.from());
        for record in batch {
            let record = match record {
                Ok(record) => record,
                Err(error) => return self.print_matches().await.and(Err(error.into())),
            };
            self.add(record).await?;
            if self.is_full() {
                return Ok(());
            }
        }
        self.print_matches().await?;
        if !self.is_full() {
            self.topic_partition = None;
        }
        Ok(())
    }

    /// Prints and flushes one record, if it matches. Returns false if it made the filter fail.
    pub(super) async fn print_now(&mut self, record: ConsumerRecord) -> Result<bool, Failure> {
        let failures =
            |sink: &Self| sink.filter.as_ref().and_then(Filter::failures).map(|(count, _)| count);
        let before = failures(self);
        let remaining = self.remaining;
        self.add(record).await?;
        self.print_matches().await?;
        self.flush()?;
        self.unselected += usize::from(self.remaining == remaining && failures(self) == before);
        Ok(failures(self) == before)
    }

    /// Decodes a record, and prints it or queues it in the filter, unless it is not selected.
    async fn add(&mut self, mut record: ConsumerRecord) -> Result<(), Failure> {
        let length = |field: &Option<Bytes>| field.as_ref().map_or(0, Bytes::len);
        self.progress.add(1, (length(&record.key) + length(&record.value)) as u64);
        if !self.selection.range.contains(&record) {
            return Ok(());
        }
        let (schemas, numbers) = match &mut self.decoding {
            Some(decoding) => decoding.apply(&mut record).await?,
            None => Default::default(),
        };
        let criteria = &self.selection.criteria;
        if !criteria.is_empty() && !criteria.matches(&record, schemas.key.is_some()) {
            return Ok(());
        }
        let Some(filter) = &mut self.filter else { return Ok(self.write(&mut record, schemas)?) };
        if schemas != Schemas::default() {
            self.schemas.insert(record.offset, schemas);
        }
        if filter.offer(record, numbers) {
            self.print_matches().await?;
        }
        Ok(())
    }

    /// Prints the matches among the records that the filter holds.
    async fn print_matches(&mut self) -> Result<(), Failure> {
        while self.remaining > 0
            && let Some(filter) = &mut self.filter
            && let Some((mut record, is_match)) = filter.next().await?
        {
            if self.on_failure == OnFailure::Stop && filter.failures().is_some() {
                self.resume_offset = record.offset;
                self.remaining = 0;
                break;
            }
            if is_match {
                let schemas = self.schemas.remove(&record.offset).unwrap_or_default();
                self.write(&mut record, schemas)?;
            }
            self.resume_offset = record.offset.next();
        }
        self.schemas.clear();
        if let Some(warning) = self.filter.as_ref().and_then(Filter::warning)
            && !std::mem::replace(&mut self.has_printed_filter_warning, true)
        {
            self.progress.line.suspend(|| warn(warning));
        }
        if let Some((_, first)) = self.filter.as_ref().and_then(Filter::failures)
            && std::mem::take(&mut self.warns_at_first_failure)
        {
            self.progress.line.suspend(|| warn(&format!("the filter failed on {first}")));
        }
        if self.shares_terminal && !self.out.buffer().is_empty() {
            self.progress.line.suspend(|| self.out.flush())?;
        }
        Ok(())
    }

    fn write(&mut self, record: &mut ConsumerRecord, schemas: Schemas) -> io::Result<()> {
        for (part, written) in [(Part::Key, schemas.key), (Part::Value, schemas.value)] {
            // A header that names the schema of a decoded part is dropped, because it describes
            // the encoded bytes and would be wrong if the output were produced again.
            if written.is_some() {
                record.headers.retain(|header| !part.is_named_by(header));
            }
        }
        self.printer.write(record, schemas, self.null, &mut self.out)?;
        self.resume_offset = record.offset.next();
        self.remaining -= 1;
        Ok(())
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }

    /// Fails if the filter could not be evaluated for a record, since the output may then lack a
    /// match.
    pub(super) fn check_complete(&self) -> Result<(), Failure> {
        let Some((count, first)) = self.filter.as_ref().and_then(Filter::failures) else {
            return Ok(());
        };
        let cause = if self.on_failure == OnFailure::Stop {
            format!("the filter failed, so the group stays before {first}")
        } else {
            format!("the filter failed on {}; the first is {first}", counted(count, "record"))
        };
        Err(Failure::new(
            cause,
            "correct the filter, or write it as (FILTER)? to leave out such records",
        ))
    }

    /// Ends the output, and reports the records that were not decoded, and the jobs that were
    /// acknowledged or rejected without being printed.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.progress.line.finish();
        let written = self.printer.finish(&mut self.out).and_then(|()| self.out.flush());
        // Taking the writer apart discards unwritten bytes, which a drop would try to write again.
        let _ = self.out.into_parts();
        self.decoding.iter().for_each(Decoding::finish);
        if self.unselected > 0 {
            warn(&format!(
                "finished {} unprocessed, which --filter did not select",
                counted(self.unselected, "job")
            ));
        }
        if self.on_failure == OnFailure::Reject
            && let Some((count, first)) = self.filter.as_ref().and_then(Filter::failures)
        {
            let jobs = counted(count, "job");
            warn(&format!("rejected {jobs} that made the filter fail; the first is {first}"));
        }
        written
    }
}
