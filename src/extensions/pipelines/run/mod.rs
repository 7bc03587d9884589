//! Runs one instance of a pipeline, as a series of *attempts*. An outage, which is an error that a
//! retry may cure, ends an attempt, and the next one starts after a backoff.
//!
//! Invariants:
//! - Output and the position after it are committed together, so an attempt may end at any point.
//!   A webhook gets its output first, and so may get it again.
//! - Every attempt starts from the stored position.
//! - A bad record is never skipped: it becomes a dead letter, or the position stays before it.
//!
//! The *position* says how far the source has been read. A *bad record* is one that the pipeline
//! cannot process, and a *dead letter* is such a record that was set aside in a separate
//! destination.

mod attempt;
mod bad_records;
mod copy;
mod dead_letters;
mod delays;
pub(super) mod expired;
mod export;
mod forks;
mod import;
mod instance;
mod lineage;
mod offset_copy;
mod order;
mod partition_additions;
mod post;
mod read_ahead;
mod reader;
mod runner;
pub(super) mod sample;
mod start;
mod status;
pub(super) mod superseded;
mod task;
mod tombstones;
pub(super) mod writer;

pub(super) use runner::context;
pub use runner::{Options, Runner};

use super::error::Error;
use super::pipeline::Route;
use super::report::State;
use super::steps::Steps;
use super::store;
use crate::limits::connect as limits;
use attempt::Attempt;
use futures::future::LocalBoxFuture;
use purlin_base::env::backoff::Backoff;
use status::{CompetingWriters, Reporter};
use std::cell::RefCell;
use std::time::Duration;
use task::Task;

impl Runner {
    /// Runs until shutdown, the end of the source, or an error that a retry cannot cure.
    pub fn run(self) -> LocalBoxFuture<'static, Result<(), Error>> {
        Box::pin(self.run_unboxed())
    }

    async fn run_unboxed(self) -> Result<(), Error> {
        let mut reporter = None;
        let _watch = match &self.pipeline.route {
            Route::Import(source, _) => {
                source.watch().map(|work| Task::start("connect-watch", work))
            }
            Route::Copy(..) | Route::Export(..) | Route::Post(..) => None,
        };
        let result = tokio::select! {
            result = self.retry(&mut reporter) => result,
            result = self.enforce_shutdown_timeout() => result,
        };
        let report = &self.context.report;
        match &result {
            Ok(()) => {
                report.unfinished().iter().for_each(|warning| purlin_base::warn!("{warning}"));
                report.update(|status| status.state = State::Stopped);
            }
            Err(error) => report.failed(State::Failed, &error.without_values()),
        }
        if let Some(reporter) = reporter {
            reporter.finish(result == Err(Error::Fenced)).await;
        }
        result
    }

    /// Ends an instance that does not finish by itself after a shutdown.
    async fn enforce_shutdown_timeout(&self) -> Result<(), Error> {
        self.options.shutdown.clone().wait().await;
        let give_up = tokio::time::Instant::now() + Duration::from_millis(limits::SHUTDOWN_MS);
        while self.context.report.status().state == State::Running || self.is_posting.get() {
            if tokio::time::Instant::now() >= give_up {
                let cause =
                    "the last commit timed out; the next run continues from the stored position";
                return Err(Error::Fatal(cause.to_owned()));
            }
            tokio::time::sleep(Duration::from_millis(limits::POLL_MS)).await;
        }
        Ok(())
    }

    /// Runs attempts until one ends without an outage. The first attempt that reaches the cluster
    /// starts `reporter`, which stores the status there.
    async fn retry(&self, reporter: &mut Option<Reporter>) -> Result<(), Error> {
        let report = &self.context.report;
        let mut ownership = import::Ownership::new();
        let mut sent = dead_letters::SentDeadLetters::default();
        let mut backoff = Backoff::between(limits::BACKOFF_MS_MIN, limits::BACKOFF_MS_MAX);
        let mut commits = 0;
        loop {
            let started = tokio::time::Instant::now();
            let cause = match self.attempt(reporter, &mut ownership, &mut sent).await {
                Err(Error::Outage(cause)) => cause,
                result => return result,
            };
            let status = report.status();
            let was_healthy = status.state == State::Running
                && started.elapsed() >= Duration::from_millis(limits::BACKOFF_MS_MAX);
            if std::mem::replace(&mut commits, status.commits) != commits || was_healthy {
                backoff.reset();
            }
            report.failed(State::Retrying, &cause);
            let wait = backoff.step();
            purlin_base::warn!("{cause}; retrying in {:.1} s", wait.as_secs_f64());
            tokio::time::sleep(wait).await;
        }
    }

    /// Runs one attempt. The arguments outlive it: `ownership` fences other instances of an import,
    /// and `sent` remembers the dead letters that were already written.
    async fn attempt(
        &self,
        reporter: &mut Option<Reporter>,
        ownership: &mut import::Ownership,
        sent: &mut dead_letters::SentDeadLetters,
    ) -> Result<(), Error> {
        let cluster = match self.cluster.get_or_try_init(&self.options.connect).await {
            // A run that is meant to end does not wait for a cluster that was never there.
            Err(error) if self.options.exit_at_end => return Err(Error::Fatal(error.to_string())),
            cluster => cluster?,
        };
        if reporter.is_none() {
            store::prepare(cluster).await?;
            *reporter = Some(Reporter::start(cluster.clone(), self.context.clone()));
        }
        if let Some(reporter) = reporter.as_ref().filter(|_| self.pipeline.dead_letter.is_some()) {
            // `competing_writers` is called only for its side effect. It reads the stored statuses,
            // and so restores an earlier process's count of consecutive bad records.
            reporter.competing_writers().await;
            self.context.report.rewind_bad_runs();
        }
        let steps = Steps::open(&self.pipeline, cluster).await?;
        let attempt = Attempt { runner: self, cluster, steps, log_starts: RefCell::default() };
        match &self.pipeline.route {
            Route::Import(from, to) => import::run(attempt, &**from, to, ownership).await,
            Route::Copy(from, to) => copy::run(attempt, from, to).await,
            Route::Export(from, to) => {
                // Competing writers matter only to a typed sink, which writes a table and fences
                // its other writers. Other sinks share the partitions, or wait for a lock.
                let competing_writers = match reporter.as_ref().filter(|_| to.is_typed()) {
                    Some(reporter) => reporter.competing_writers().await,
                    None => CompetingWriters::default(),
                };
                export::run(attempt, from, &**to, sent, competing_writers).await
            }
            Route::Post(from, to) => post::run(attempt, from, to, sent).await,
        }
    }
}
