//! From topics to a webhook, at least once. The group's offsets decide where to read, and stay at
//! the first unfinished record of each partition.
//!
//! A failed request is retried here, without ending the attempt, so that other keys go on.

use super::dead_letters::{DeadLetters, Sent};
use super::reader::{self, Mode, Reader};
use super::{Attempt, Task};
use crate::connect::error::Error;
use crate::connect::pipeline::TopicSource;
use crate::connect::record::{Origin, Record};
use crate::connect::report::{State, Stuck, StuckRecord, Work, shorten};
use crate::connect::webhook::{Endpoint, Schedule, Verdict, Webhook, Window};
use crate::env::spawn;
use crate::limits::connect as limits;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long requests may go on before a stop or a rebalance. The rest is sent again.
const DRAIN: Duration = Duration::from_millis(limits::SHUTDOWN_MS / 2);

/// The time between two warnings of failed requests.
const WARNING_GAP: Duration = Duration::from_secs(10);

/// Stuck records that the status names.
const STUCK_NAMED_MAX: usize = 10;

pub(super) async fn run(
    attempt: Attempt<'_>,
    source: &TopicSource,
    webhook: &Webhook,
    sent: &mut Sent,
) -> Result<(), Error> {
    let runner = attempt.runner;
    let mut poster = Poster {
        endpoint: Arc::new(Endpoint::new(webhook)?),
        dead_letters: DeadLetters::open(&attempt, sent).await?,
        reader: Reader::open(&attempt, source, Mode::Shared).await?,
        held: Held::new(webhook),
        began: Instant::now(),
        warning_due: Instant::now(),
        attempt,
        webhook,
    };
    runner.is_posting.set(true);
    let result = poster.pump().await;
    let result = result.and(poster.drain().await);
    if let Some(dead_letters) = poster.dead_letters {
        dead_letters.close().await;
    }
    poster.reader.close(&result).await;
    runner.is_posting.set(false);
    result
}

/// The records that were read, and are not committed.
struct Held {
    /// The rest of one batch, which has yet to pass the steps.
    input: VecDeque<Record>,
    window: Window,
    /// Each gives its record's number in the window.
    requests: FuturesUnordered<BoxFuture<'static, (u64, Verdict)>>,
    schedule: Schedule,
    /// Tombstones, and records for which jq had no result.
    skipped: u64,
}

impl Held {
    fn new(webhook: &Webhook) -> Self {
        Self {
            input: VecDeque::new(),
            window: Window::new(webhook.concurrency == 1),
            requests: FuturesUnordered::new(),
            schedule: Schedule::new(webhook.concurrency),
            skipped: 0,
        }
    }

    fn stuck(&mut self) -> Stuck {
        let failing = self.schedule.failing();
        let blocks_reading = !failing.is_empty() && self.window.is_full();
        let oldest = failing.iter().take(STUCK_NAMED_MAX).map(|(number, failing)| StuckRecord {
            record: self.window.record(*number).origin.to_string(),
            attempts: failing.failures,
            cause: failing.cause.clone(),
        });
        Stuck { records: failing.len() as u64, blocks_reading, oldest: oldest.collect() }
    }
}

struct Poster<'a> {
    attempt: Attempt<'a>,
    webhook: &'a Webhook,
    endpoint: Arc<Endpoint>,
    reader: Reader,
    dead_letters: Option<DeadLetters<'a>>,
    held: Held,
    /// The schedule's times count from here.
    began: Instant,
    warning_due: Instant,
}

impl Poster<'_> {
    async fn pump(&mut self) -> Result<(), Error> {
        let runner = self.attempt.runner;
        let mut shutdown = runner.options.shutdown.clone();
        let (mut due, mut is_at_end) = (Instant::now(), false);
        while !shutdown.has_begun() {
            self.reader.check_topics()?;
            self.forget_if_lost();
            self.admit().await?;
            self.start().await?;
            let may_read = !is_at_end && !self.held.window.is_full();
            let is_stalled =
                self.held.window.is_finished() && (!may_read || self.reader.is_at_end());
            let is_revoking = if is_stalled || Instant::now() >= due {
                self.commit().await?;
                is_at_end = self.reader.tend().await?;
                if is_at_end && self.held.window.is_empty() && self.held.input.is_empty() {
                    return Ok(());
                }
                due = Instant::now() + runner.pipeline.commit_interval;
                self.reader.idle()?
            } else {
                let wake =
                    self.held.schedule.next_wake().map_or(due, |at| due.min(self.began + at));
                tokio::select! {
                    biased;
                    () = shutdown.wait() => false,
                    Some((number, verdict)) = self.held.requests.next() => {
                        self.settle(number, verdict).await?;
                        false
                    }
                    read = self.reader.read_batch(&mut self.held.input), if may_read => read?,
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

    /// Moves records from the input to the window, until that is full.
    async fn admit(&mut self) -> Result<(), Error> {
        let Held { input, window, skipped, .. } = &mut self.held;
        while let Some(first) = input.front().filter(|_| !window.is_full()).cloned() {
            let before = input.len();
            // A step that fails has dropped records, which the last commit must not pass.
            let output = self.attempt.steps.process(input).await;
            let mut output = output.inspect_err(|_| input.push_front(first))?;
            output.retain(|record| record.value.is_some() || record.fault.is_some());
            let kept = output.iter().filter(|record| record.result == 0).count();
            *skipped += (before - input.len() - kept) as u64;
            output.into_iter().for_each(|record| window.push(record));
        }
        Ok(())
    }

    /// Starts as many records as may be in flight.
    async fn start(&mut self) -> Result<(), Error> {
        loop {
            let (mut bad, now) = (Vec::new(), self.began.elapsed());
            while (bad.is_empty() || self.dead_letters.is_some())
                && let Some(number) = self.held.schedule.start(&mut self.held.window, now)
            {
                if self.held.window.record(number).fault.is_some() {
                    self.held.schedule.remove(number);
                    bad.push(number);
                } else {
                    self.request(number);
                }
            }
            if bad.is_empty() {
                return Ok(());
            }
            self.reject(&bad).await?;
        }
    }

    /// Sends a record in a task of its own, so that a slow commit does not time the request out.
    fn request(&mut self, number: u64) {
        let Record { origin, result, value, .. } = self.held.window.record(number);
        let Origin::Topic { topic, partition, offset } = origin else {
            unreachable!("a webhook's source is a topic")
        };
        // Two pipelines may make different events of one record, for the same receiver.
        let pipeline = crc32c::crc32c(self.attempt.runner.pipeline.name.as_bytes());
        let topic = self.reader.topic_id(topic);
        let id = format!("msg_{pipeline:08x}_{topic}_{partition}_{offset}_{result}");
        let (endpoint, value) = (self.endpoint.clone(), value.clone().unwrap_or_default());
        let request = spawn::spawn("webhook", async move { endpoint.post(&id, value).await });
        let task = Task(request.abort_handle());
        self.held.requests.push(Box::pin(async move {
            let _task = task;
            let aborted = || Verdict::Outage("a request was aborted".to_owned(), Duration::ZERO);
            (number, request.await.ok().flatten().unwrap_or_else(aborted))
        }));
    }

    async fn settle(&mut self, number: u64, verdict: Verdict) -> Result<(), Error> {
        let report = &self.attempt.runner.context.report;
        let Held { schedule, window, .. } = &mut self.held;
        let (now, is_throttled) = (self.began.elapsed(), matches!(verdict, Verdict::Throttled(..)));
        let fault = match verdict {
            Verdict::Done => {
                schedule.succeeded(number, now);
                window.finish(number);
                return Ok(());
            }
            Verdict::Bad(cause) => cause,
            Verdict::Outage(cause, wait) | Verdict::Throttled(cause, wait) => {
                let made = schedule.failed(number, shorten(&cause), wait, is_throttled, now);
                if self.webhook.attempts != Some(made) {
                    let cause = format!("{}: {cause}", window.record(number).origin);
                    report.failed(State::Retrying, &cause);
                    if Instant::now() >= self.warning_due {
                        purlin_base::warn!(
                            "{cause}; records to retry: {}",
                            schedule.failing().len()
                        );
                        self.warning_due = Instant::now() + WARNING_GAP;
                    }
                    return Ok(());
                }
                report.set_last_error(&cause);
                format!("attempt {made} of {made} failed: {cause}")
            }
        };
        schedule.remove(number);
        window.record(number).fault = Some(fault.into());
        self.reject(&[number]).await
    }

    /// Finishes bad records as dead letters, or else fails at the first.
    async fn reject(&mut self, numbers: &[u64]) -> Result<(), Error> {
        let window = &mut self.held.window;
        let Some(dead_letters) = &mut self.dead_letters else {
            return Err(window.record(numbers[0]).to_error());
        };
        let records = numbers.iter().map(|number| window.record(*number).clone()).collect();
        dead_letters.send(records, &self.reader).await?;
        numbers.iter().for_each(|number| window.finish(*number));
        Ok(())
    }

    /// Completes what was begun, commits, and moves the reader back to there. Retries go on only
    /// while that can save later records from being repeated.
    async fn drain(&mut self) -> Result<(), Error> {
        let (deadline, mut result) = (Instant::now() + DRAIN, Ok(()));
        self.forget_if_lost();
        self.held.window.close();
        while Instant::now() < deadline {
            // After a bad record, those before it have yet to start.
            while let Err(error) = self.start().await {
                result = result.and(Err(error));
            }
            let Held { schedule, window, requests, .. } = &mut self.held;
            let wake = schedule.next_wake().map(|at| self.began + at).filter(|at| *at < deadline);
            let may_retry = wake.is_some() || !requests.is_empty();
            if !(schedule.has_first_requests() || (may_retry && window.has_overtaken())) {
                break;
            }
            tokio::select! {
                Some((number, verdict)) = requests.next() => {
                    result = result.and(self.settle(number, verdict).await);
                }
                () = tokio::time::sleep_until(wake.unwrap_or(deadline)) => {}
            }
        }
        let committed = self.commit().await;
        self.forget();
        result.and(committed)
    }

    /// Another instance has the partitions of a member that the group has dropped.
    fn forget_if_lost(&mut self) {
        if self.reader.has_lost_progress() {
            self.forget();
        }
    }

    fn forget(&mut self) {
        self.held = Held::new(self.webhook);
        self.attempt.runner.context.report.update(|status| status.stuck = Some(Stuck::default()));
        self.reader.rewind();
    }

    async fn commit(&mut self) -> Result<(), Error> {
        let report = &self.attempt.runner.context.report;
        let mut work = Work::default();
        work.counts.read = std::mem::take(&mut self.held.skipped);
        let mut unfinished = self.held.window.retire(|record| {
            work.counts.read += u64::from(record.result == 0);
            match record.fault {
                Some(_) => work.counts.dead_letters += 1,
                None => work.add_written(record),
            }
        });
        for ((topic, partition), offset) in reader::first_offsets(&self.held.input) {
            unfinished.entry((topic.into(), partition)).or_insert(offset);
        }
        self.reader.done_except(&unfinished);
        if work != Work::default() {
            self.reader.commit().await?;
            report.exported(work);
            if let Some(dead_letters) = &mut self.dead_letters {
                let mut offsets = self.reader.positions();
                for ((topic, partition), offset) in unfinished {
                    offsets.insert((topic.to_string(), partition), offset);
                }
                dead_letters.committed(&offsets, &self.reader);
            }
        }
        let stuck = self.held.stuck();
        let is_failing = stuck.records > 0;
        report.update(|status| (status.sink_failing, status.stuck) = (is_failing, Some(stuck)));
        if !is_failing && self.reader.epoch().is_some() {
            self.attempt.set_running();
        }
        Ok(())
    }
}
