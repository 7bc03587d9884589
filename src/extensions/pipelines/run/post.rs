//! Runs a pipeline from topics to a webhook, at least once. The offsets of the pipeline's consumer
//! group decide where to read, and stay at the first unfinished record of each partition.
//!
//! The *window* holds the records that were read and are not yet committed. A record is *finished*
//! once the webhook has accepted it, or it has become a dead letter. The *schedule* decides when
//! each record is sent. A failed request is retried here, without restarting the reader, so that
//! other keys go on. A partition that has used up its part of the window is suspended, so that
//! other partitions go on.
//!
//! A *bad* record is one that the pipeline cannot process or the webhook refuses. *Rejecting* it
//! makes it a dead letter, or fails the pipeline if there are no dead letters. Once
//! `max_consecutive` records in a row have become dead letters, a further bad record counts as a
//! failed request. That pauses the pipeline as an outage does, until the receiver accepts a record.

use super::attempt::Attempt;
use super::bad_records::too_many;
use super::dead_letters::{DeadLetters, SentDeadLetters};
use super::offset_copy::OffsetCopy;
use super::reader::{self, Mode, Reader};
use super::start;
use super::task::Task;
use crate::error::{Error, shorten};
use crate::limits::connect as limits;
use crate::origin::Origin;
use crate::pipeline::TopicSource;
use crate::record::Record;
use crate::report::{CommitStats, State, Stuck, StuckRecord};
use crate::store;
use crate::webhook::{Endpoint, PostOutcome, Schedule, Webhook, Window};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use purlin_base::env::spawn;
use purlin_base::types::Offset;
use purlin_client_core::Producer;
use purlin_client_core::consumer::AssignedPartition;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long requests may go on before a stop or a rebalance. Records that are unfinished by then
/// are sent again later.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(limits::SHUTDOWN_MS / 2);

/// The time between two warnings of failed requests.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The most stuck records, and the most full partitions, that the status names.
const STUCK_NAMED_MAX: usize = 10;

pub(super) async fn run(
    attempt: Attempt<'_>,
    source: &TopicSource,
    webhook: &Webhook,
    sent: &mut SentDeadLetters,
) -> Result<(), Error> {
    let runner = attempt.runner;
    let copy = OffsetCopy::open(&attempt).await?;
    Box::pin(start::seed_group(&attempt, source, copy.as_ref())).await?;
    let copy = match copy {
        Some(copy) => Some((copy, store::producer(attempt.cluster).await?)),
        None => None,
    };
    let endpoint = Arc::new(Endpoint::new(webhook)?);
    let dead_letters = DeadLetters::open(&attempt, sent).await?;
    let reader = Reader::open(&attempt, source, Mode::Shared).await?;
    let partitions = source.topics.iter().map(|topic| reader.partition_count(topic) as usize).sum();
    let mut sender = WebhookSender {
        endpoint,
        dead_letters,
        reader,
        copy,
        partitions,
        uncommitted: UncommittedRecords::new(webhook, partitions),
        began: Instant::now(),
        warning_due: Instant::now(),
        attempt,
        webhook,
    };
    runner.is_posting.set(true);
    let result = sender.run_loop().await;
    let result = result.and(sender.drain().await);
    if let Some(dead_letters) = sender.dead_letters {
        dead_letters.close().await;
    }
    sender.reader.close(&result).await;
    runner.is_posting.set(false);
    result
}

/// The records that were read, and are not committed.
struct UncommittedRecords {
    /// One batch, which has yet to pass the pipeline's steps, such as decoding and the transform.
    input: VecDeque<Record>,
    window: Window,
    /// The requests in flight. Each yields its record's number in the window, and the outcome.
    requests: FuturesUnordered<BoxFuture<'static, (u64, PostOutcome)>>,
    schedule: Schedule,
    /// The partitions that are not read, because they have used up their part of the window.
    suspended: BTreeSet<AssignedPartition>,
    /// The numbers in the window of the bad records that wait because of `max_consecutive`.
    paused: BTreeSet<u64>,
}

impl UncommittedRecords {
    fn new(webhook: &Webhook, partitions: usize) -> Self {
        Self {
            input: VecDeque::new(),
            window: Window::new(webhook.concurrency == 1, partitions),
            requests: FuturesUnordered::new(),
            schedule: Schedule::new(webhook.concurrency),
            suspended: BTreeSet::new(),
            paused: BTreeSet::new(),
        }
    }

    /// Whether to read more, given that `slots` requests may be in flight. Reading normally stops
    /// once enough records are ready to keep those requests busy (a backlog). While any record is
    /// failing, it goes on until the window is full, because the failing records may stay for long,
    /// and other keys must not wait for them.
    fn wants_records(&self, slots: usize) -> bool {
        let is_busy = self.window.has_backlog(slots) && self.schedule.failing().is_empty();
        !is_busy && !self.window.is_full()
    }

    /// Adds the `output` of the pipeline's steps to the window. Returns the offset of the first
    /// record that the window refuses. `uncounted` has the offsets of the input batch that the
    /// window has not counted yet, including those of records that the steps dropped.
    fn push(
        &mut self,
        topic_partition: &AssignedPartition,
        output: Vec<Record>,
        uncounted: &mut &[Offset],
    ) -> Option<Offset> {
        for record in output {
            // A transform may make several results of one source record. The window is asked only
            // at the first of them, so that it takes all or none. A refused record is read again,
            // which would repeat any results that were already taken.
            if record.result == 0 {
                let offset = offset_of(&record);
                if !self.window.accepts(topic_partition) {
                    return Some(offset);
                }
                self.window.skip(topic_partition, uncounted.partition_point(|at| *at < offset));
                *uncounted = &uncounted[uncounted.partition_point(|at| *at <= offset)..];
            }
            self.window.push(record);
        }
        None
    }

    /// Describes the failing records for the status, and removes those that no longer fail from
    /// `paused`.
    fn refresh_stuck_status(&mut self) -> Stuck {
        let failing = self.schedule.failing();
        self.paused.retain(|number| failing.contains_key(number));
        let is_full = self.window.is_full();
        let blocks_reading = !failing.is_empty() && (is_full || !self.suspended.is_empty());
        let named = self.suspended.iter().filter(|_| blocks_reading && !is_full);
        let full_partitions =
            named.take(STUCK_NAMED_MAX).map(|(topic, index)| format!("{topic}-{index}"));
        let oldest = failing.iter().take(STUCK_NAMED_MAX).map(|(number, failing)| StuckRecord {
            record: self.window.record(*number).origin.to_string(),
            attempts: failing.failures,
            cause: failing.cause.clone(),
        });
        Stuck {
            records: failing.len() as u64,
            blocks_reading,
            full_partitions: full_partitions.collect(),
            is_paused: !self.paused.is_empty(),
            oldest: oldest.collect(),
        }
    }
}

fn offset_of(record: &Record) -> Offset {
    let Origin::Topic { offset, .. } = record.origin else {
        unreachable!("a webhook's source is a topic")
    };
    Offset(offset)
}

/// The state of one attempt to run the pipeline.
struct WebhookSender<'a> {
    attempt: Attempt<'a>,
    webhook: &'a Webhook,
    endpoint: Arc<Endpoint>,
    reader: Reader,
    /// A copy of the group's offsets, and the producer that stores it. It is kept in case the
    /// cluster lets the offsets expire.
    copy: Option<(OffsetCopy, Producer)>,
    dead_letters: Option<DeadLetters<'a>>,
    /// The number of partitions in all source topics.
    partitions: usize,
    uncommitted: UncommittedRecords,
    /// The schedule's times count from here.
    began: Instant,
    /// The earliest time for the next warning of failed requests.
    warning_due: Instant,
}

impl WebhookSender<'_> {
    async fn run_loop(&mut self) -> Result<(), Error> {
        let runner = self.attempt.runner;
        let mut shutdown = runner.options.shutdown.clone();
        let mut due = Instant::now();
        let mut is_at_end = false;
        while !shutdown.has_begun() {
            self.reader.check_topics()?;
            self.drop_uncommitted_if_lost();
            self.admit_input().await?;
            self.start_requests().await?;
            let may_read = !is_at_end && self.uncommitted.wants_records(self.webhook.concurrency);
            let is_stalled = self.uncommitted.window.is_finished()
                && (!may_read || !self.uncommitted.suspended.is_empty() || self.reader.is_at_end());
            let is_revoking = if is_stalled || Instant::now() >= due {
                self.commit().await?;
                is_at_end = self.reader.do_periodic_work().await?;
                if is_at_end
                    && self.uncommitted.window.is_empty()
                    && self.uncommitted.input.is_empty()
                {
                    return Ok(());
                }
                due = Instant::now() + runner.pipeline.commit_interval;
                self.reader.idle()?
            } else {
                let wake = self
                    .uncommitted
                    .schedule
                    .next_wake()
                    .map_or(due, |at| due.min(self.began + at));
                tokio::select! {
                    biased;
                    () = shutdown.wait() => false,
                    Some((number, outcome)) = self.uncommitted.requests.next() => {
                        self.handle_outcome(number, outcome).await?;
                        false
                    }
                    read = self.reader.read_batch(&mut self.uncommitted.input), if may_read => read?,
                    () = tokio::time::sleep_until(wake) => false,
                }
            };
            if is_revoking {
                self.drain().await?;
                is_at_end = false;
            }
        }
        Ok(())
    }

    /// Moves the input to the window. Records that the window refuses are read again later.
    async fn admit_input(&mut self) -> Result<(), Error> {
        let first = self.uncommitted.input.front().and_then(|record| record.origin.partition());
        let Some(topic_partition) = first.map(|(topic, index)| (topic.clone(), index)) else {
            return Ok(());
        };
        let offsets: Vec<Offset> = self.uncommitted.input.iter().map(offset_of).collect();
        let mut uncounted = &offsets[..];
        let mut rest = None;
        let mut result = Ok(());
        // The loop runs all of the input through the steps, even after the window has refused a
        // record, because the steps remember how many records at the front of the input they have
        // decoded. If the rest were just dropped, that count would be applied to the next batch.
        while let Some(next) = self.uncommitted.input.front().map(offset_of) {
            match self.attempt.steps.process(&mut self.uncommitted.input).await {
                Ok(_) if rest.is_some() => {}
                Ok(mut output) => {
                    output.retain(|record| record.value.is_some() || record.fault.is_some());
                    rest = self.uncommitted.push(&topic_partition, output, &mut uncounted);
                }
                // A step that fails has dropped records. The reader is moved back to them, so that
                // the last commit does not skip them.
                Err(error) => {
                    self.uncommitted.input.clear();
                    (rest, result) = (rest.or(Some(next)), Err(error));
                }
            }
        }
        let skipped = uncounted.partition_point(|at| rest.is_none_or(|rest| *at < rest));
        self.uncommitted.window.skip(&topic_partition, skipped);
        if let Some(offset) = rest {
            self.reader.suspend(&topic_partition, offset);
            self.uncommitted.suspended.insert(topic_partition);
        }
        result
    }

    /// Starts requests for as many records as may be in flight. A record that is already bad is
    /// rejected instead of being sent.
    async fn start_requests(&mut self) -> Result<(), Error> {
        loop {
            let mut bad = Vec::new();
            let mut stop = Ok(());
            let now = self.began.elapsed();
            while stop.is_ok()
                && (bad.is_empty() || self.dead_letters.is_some())
                && let Some(number) =
                    self.uncommitted.schedule.start(&mut self.uncommitted.window, now)
            {
                if self.uncommitted.window.record(number).fault.is_none() {
                    self.spawn_request(number);
                    continue;
                }
                match self.prepare_rejection(
                    number,
                    "it is too large, or fails in [decode] or jq",
                    true,
                ) {
                    Ok(is_rejected) => bad.extend(is_rejected.then_some(number)),
                    Err(error) => stop = Err(error),
                }
            }
            if bad.is_empty() {
                return stop;
            }
            self.reject(&bad).await.and(stop)?;
        }
    }

    /// Sends a record in a task of its own, so that a slow commit does not time the request out.
    fn spawn_request(&mut self, number: u64) {
        let Record { origin, result, value, .. } = self.uncommitted.window.record(number);
        let Origin::Topic { topic, partition, offset } = origin else {
            unreachable!("a webhook's source is a topic")
        };
        // The message id includes a hash of the pipeline's name, because two pipelines may make
        // different events of one record for the same receiver.
        let pipeline = crc32c::crc32c(self.attempt.runner.pipeline.name.as_bytes());
        let topic = self.reader.topic_id(topic);
        let id = format!("msg_{pipeline:08x}_{topic}_{partition}_{offset}_{result}");
        let endpoint = self.endpoint.clone();
        let value = value.clone().unwrap_or_default();
        let request = spawn::spawn("webhook", async move { endpoint.post(&id, value).await });
        let task = Task(request.abort_handle());
        self.uncommitted.requests.push(Box::pin(async move {
            let _task = task;
            let aborted =
                || PostOutcome::Outage("a request was aborted".to_owned(), Duration::ZERO);
            (number, request.await.ok().flatten().unwrap_or_else(aborted))
        }));
    }

    async fn handle_outcome(&mut self, number: u64, outcome: PostOutcome) -> Result<(), Error> {
        let runner = self.attempt.runner;
        let UncommittedRecords { schedule, window, .. } = &mut self.uncommitted;
        let now = self.began.elapsed();
        let is_throttled = matches!(outcome, PostOutcome::Throttled(..));
        let (cause, fault, is_in_flight) = match outcome {
            PostOutcome::Done => {
                schedule.succeeded(number, now);
                // A *run* is a series of consecutive bad records, which `max_consecutive` limits.
                runner.count_runs([&*window.record(number)]);
                window.finish(number);
                return Ok(());
            }
            PostOutcome::Stop(cause) => {
                schedule.remove(number);
                return Err(Error::Fatal(format!("{}: {cause}", window.record(number).origin)));
            }
            PostOutcome::Bad { cause, quote } => (cause.clone(), cause + &quote, true),
            PostOutcome::Outage(cause, wait) | PostOutcome::Throttled(cause, wait) => {
                let attempts_used =
                    schedule.failed(number, shorten(&cause), wait, is_throttled, now);
                let Some(attempts) =
                    self.webhook.attempts.filter(|attempts| attempts_used >= *attempts)
                else {
                    self.report_failure(number, &cause);
                    return Ok(());
                };
                runner.context.report.set_last_error(&cause);
                let fault = format!("attempt {attempts_used} of {attempts} failed: {cause}");
                (cause, fault, false)
            }
        };
        self.uncommitted.window.record(number).fault = Some(fault.into());
        if self.prepare_rejection(number, &cause, is_in_flight)? {
            return self.reject(&[number]).await;
        }
        // The fault is cleared, so that the retry sends the record to the receiver again.
        self.uncommitted.window.record(number).fault = None;
        Ok(())
    }

    /// Takes a bad record off the schedule and returns true, so that the caller rejects it. If
    /// `max_consecutive` is reached, it returns false instead, and the record waits for a retry.
    /// `cause` must not quote the record's data. `is_in_flight` is false if the schedule has
    /// already planned the record's retry.
    fn prepare_rejection(
        &mut self,
        number: u64,
        cause: &str,
        is_in_flight: bool,
    ) -> Result<bool, Error> {
        let runner = self.attempt.runner;
        let UncommittedRecords { schedule, window, paused, .. } = &mut self.uncommitted;
        let record = &*window.record(number);
        let Some(max) = runner.exceeded_limit(record) else {
            schedule.remove(number);
            if self.dead_letters.is_some() {
                runner.count_runs([record]);
            }
            return Ok(true);
        };
        // With `--exit-at-end`, the pipeline fails instead of pausing, since a pause may never end.
        if runner.options.exit_at_end {
            schedule.remove(number);
            return Err(too_many(record, max));
        }
        if is_in_flight {
            schedule.failed(number, shorten(cause), Duration::ZERO, false, self.began.elapsed());
        }
        // The start of a pause is always logged.
        if paused.insert(number) && paused.len() == 1 {
            self.warning_due = Instant::now();
        }
        let cause = format!(
            "{cause}; paused after {max} bad records in a row, until the receiver accepts one; to \
             make more dead letters, raise max_consecutive in [dead_letter]"
        );
        self.report_failure(number, &cause);
        Ok(false)
    }

    /// Reports a record that will be retried.
    fn report_failure(&mut self, number: u64, cause: &str) {
        let cause = format!("{}: {cause}", self.uncommitted.window.record(number).origin);
        self.attempt.runner.context.report.failed(State::Retrying, &cause);
        if Instant::now() >= self.warning_due {
            purlin_base::warn!(
                "{cause}; records to retry: {}",
                self.uncommitted.schedule.failing().len()
            );
            self.warning_due = Instant::now() + WARNING_INTERVAL;
        }
    }

    /// Finishes bad records as dead letters, or else fails at the first.
    async fn reject(&mut self, numbers: &[u64]) -> Result<(), Error> {
        let window = &mut self.uncommitted.window;
        let Some(dead_letters) = &mut self.dead_letters else {
            return Err(window.record(numbers[0]).to_error());
        };
        let records = numbers.iter().map(|number| window.record(*number).clone()).collect();
        dead_letters.send(records, &self.reader).await?;
        numbers.iter().for_each(|number| window.finish(*number));
        Ok(())
    }

    /// Waits for the requests that were begun, commits, and moves the reader back to the committed
    /// offsets. A failed request is retried only if a later record is already finished. That record
    /// could otherwise not be committed, and would be sent again.
    async fn drain(&mut self) -> Result<(), Error> {
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        let mut result = Ok(());
        self.drop_uncommitted_if_lost();
        self.uncommitted.window.close();
        while Instant::now() < deadline {
            // `start_requests` is repeated after it fails at a bad record, because earlier records
            // may still have to be sent.
            while let Err(error) = self.start_requests().await {
                result = result.and(Err(error));
            }
            let UncommittedRecords { schedule, window, requests, .. } = &mut self.uncommitted;
            let wake = schedule.next_wake().map(|at| self.began + at).filter(|at| *at < deadline);
            let may_retry = wake.is_some() || !requests.is_empty();
            if !(schedule.has_first_requests() || (may_retry && window.has_finished_out_of_order()))
            {
                break;
            }
            tokio::select! {
                Some((number, outcome)) = requests.next() => {
                    result = result.and(self.handle_outcome(number, outcome).await);
                }
                () = tokio::time::sleep_until(wake.unwrap_or(deadline)) => {}
            }
        }
        let committed = self.commit().await;
        self.drop_uncommitted();
        result.and(committed)
    }

    /// Drops the uncommitted records if the group has removed this member, because another instance
    /// now has its partitions.
    fn drop_uncommitted_if_lost(&mut self) {
        if self.reader.has_lost_progress() {
            self.drop_uncommitted();
        }
    }

    /// Drops the uncommitted records and their requests, and moves the reader back to the committed
    /// offsets.
    fn drop_uncommitted(&mut self) {
        let UncommittedRecords { suspended, .. } = std::mem::replace(
            &mut self.uncommitted,
            UncommittedRecords::new(self.webhook, self.partitions),
        );
        suspended.iter().for_each(|topic_partition| self.reader.resume(topic_partition));
        self.attempt.runner.context.report.update(|status| status.stuck = Some(Stuck::default()));
        self.reader.rewind();
    }

    /// Commits the offsets up to each partition's first unfinished record, resumes the partitions
    /// for which the window has room again, and updates the status.
    async fn commit(&mut self) -> Result<(), Error> {
        let report = &self.attempt.runner.context.report;
        let mut work = CommitStats::default();
        let mut unfinished = self.uncommitted.window.remove_finished(|record| {
            work.counts.read += u64::from(record.result == 0);
            match record.fault {
                Some(_) => work.counts.dead_letters += 1,
                None => work.add_written(record),
            }
        });
        work.counts.read += self.uncommitted.window.take_skipped();
        for ((topic, partition), offset) in reader::first_offsets(&self.uncommitted.input) {
            unfinished.entry((topic.into(), partition)).or_insert(offset);
        }
        self.reader.done_except(&unfinished);
        if work != CommitStats::default() {
            self.reader.commit().await?;
            report.note_sink_commit(work);
            let mut offsets = self.reader.positions();
            for ((topic, partition), offset) in unfinished {
                offsets.insert((topic.to_string(), partition), offset);
            }
            if let Some(dead_letters) = &mut self.dead_letters {
                dead_letters.committed(&offsets, &self.reader);
            }
            if let Some((copy, producer)) = &mut self.copy {
                store::write_with(producer, copy.update(&self.reader, offsets)).await?;
            }
        }
        report.commit_bad_runs();
        let UncommittedRecords { suspended, window, .. } = &mut self.uncommitted;
        suspended.retain(|topic_partition| {
            let is_wanted = window.should_resume(topic_partition);
            if is_wanted {
                self.reader.resume(topic_partition);
            }
            !is_wanted
        });
        let stuck = self.uncommitted.refresh_stuck_status();
        let is_failing = stuck.records > 0;
        report.update(|status| (status.sink_failing, status.stuck) = (is_failing, Some(stuck)));
        if !is_failing && self.reader.epoch().is_some() {
            self.attempt.set_running();
        }
        Ok(())
    }
}
