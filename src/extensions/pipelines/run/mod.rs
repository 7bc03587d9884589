//! Runs one instance of a pipeline.
//!
//! Invariants:
//! - Output and the position after it are committed together, so an attempt may end at any point.
//!   A webhook gets its output first, and so may get it again.
//! - Every attempt starts from the stored position.
//! - A bad record is never skipped: it is a dead letter, or the position stays before it.

mod ahead;
mod bad_records;
mod copy;
mod dead_letters;
mod delays;
pub(super) mod expired;
mod export;
mod forks;
mod growths;
mod import;
mod instance;
mod lineage;
mod offset_copy;
mod order;
mod post;
mod reader;
pub(super) mod sample;
mod start;
mod status;
pub(super) mod superseded;
mod tombstones;
pub(super) mod writer;

use super::connector::{Context, Partition};
use super::error::Error;
use super::jq::Program;
use super::pipeline::{Pipeline, Route, TABLE_PLACEHOLDER};
use super::record::Record;
use super::report::{Report, State};
use super::steps::Steps;
use super::store;
use crate::limits::connect as limits;
use futures::future::BoxFuture;
use futures::future::LocalBoxFuture;
use instance::Instance;
use purlin_base::env::backoff::Backoff;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_base::types::Offset;
use purlin_client_core::Cluster;
use purlin_client_core::cluster::TopicInfo;
use status::{CompetingWriters, Reporter};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::task::AbortHandle;

/// Reaches the cluster.
pub(crate) type Connect =
    Box<dyn Fn() -> BoxFuture<'static, Result<Arc<Cluster>, purlin_client_core::Error>>>;

/// How an instance runs.
pub struct Options {
    /// Its name; the host's name and a number if `None`.
    pub instance: Option<String>,
    /// Whether to stop once the source has been read to its end.
    pub exit_at_end: bool,
    /// Called until it succeeds.
    pub connect: Connect,
    /// Asks for a last commit and an end.
    pub shutdown: Shutdown,
}

/// One instance of a pipeline.
pub struct Runner {
    pipeline: Pipeline,
    options: Options,
    context: Context,
    instance: Instance,
    cluster: OnceCell<Arc<Cluster>>,
    /// A webhook has a last commit to make even while some of its requests are being retried.
    is_posting: Cell<bool>,
    /// When the log may next warn of a run of bad records.
    run_warning_due: Cell<tokio::time::Instant>,
}

/// What a connector learns about `pipeline`.
pub(super) fn context(pipeline: &Pipeline) -> Context {
    let context = Context {
        pipeline: pipeline.name.clone(),
        record_bytes_max: pipeline.record_bytes_max,
        has_topic_per_table: pipeline
            .route
            .topic_sink()
            .is_some_and(|sink| sink.topic.contains(TABLE_PLACEHOLDER)),
        sink_topic: pipeline.route.topic_sink().map(|sink| sink.topic.clone()),
        captures: None,
        has_dead_letters: pipeline.dead_letter.is_some(),
        types_cells: pipeline.schemas.types_cells(),
        preview: None,
        report: Arc::default(),
        topics: pipeline.route.topics().to_vec(),
        decodes: pipeline.schemas.decodes_values(),
        transforms: pipeline.transform.as_ref().is_some_and(Program::sets_value),
        registry: None,
        sample: Vec::new(),
    };
    let external_state = match &pipeline.route {
        Route::Import(source, _) => source.external_state(&context),
        Route::Export(_, sink) => sink.external_state(&context),
        Route::Copy(..) | Route::Post(..) => None,
    };
    context.report.update(|status| {
        (status.source, status.sink) = pipeline.route.summaries();
        status.topics = pipeline.route.topics().to_vec();
        status.external_state = external_state;
    });
    context
}

impl Runner {
    /// Chooses the instance's name.
    pub fn new(pipeline: Pipeline, options: Options) -> Result<Self, Error> {
        let instance = Instance::claim(&pipeline.name, options.instance.as_deref())?;
        let context = context(&pipeline);
        context.report.update(|status| status.instance.clone_from(&instance.name));
        Ok(Self {
            pipeline,
            options,
            context,
            instance,
            cluster: OnceCell::new(),
            is_posting: Cell::new(false),
            run_warning_due: Cell::new(tokio::time::Instant::now()),
        })
    }

    /// The instance's status, kept current.
    pub fn report(&self) -> Arc<Report> {
        self.context.report.clone()
    }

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
            result = self.abandon() => result,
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
    async fn abandon(&self) -> Result<(), Error> {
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

    async fn retry(&self, reporter: &mut Option<Reporter>) -> Result<(), Error> {
        let report = &self.context.report;
        let mut ownership = import::Ownership::new();
        let mut sent = dead_letters::Sent::default();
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

    async fn attempt(
        &self,
        reporter: &mut Option<Reporter>,
        ownership: &mut import::Ownership,
        sent: &mut dead_letters::Sent,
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
            // This also inherits the runs of bad records.
            reporter.competing_writers().await;
            self.context.report.rewind_runs();
        }
        let steps = Steps::open(&self.pipeline, cluster).await?;
        let attempt = Attempt { runner: self, cluster, steps, log_starts: RefCell::default() };
        match &self.pipeline.route {
            Route::Import(from, to) => import::run(attempt, &**from, to, ownership).await,
            Route::Copy(from, to) => copy::run(attempt, from, to).await,
            Route::Export(from, to) => {
                // Other sinks share the partitions, or wait for a lock.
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

/// The time from one start of source and sink to the next outage.
struct Attempt<'a> {
    runner: &'a Runner,
    cluster: &'a Arc<Cluster>,
    steps: Steps<'a>,
    /// By topic. Each is listed once, so that all decisions about the start agree.
    log_starts: RefCell<BTreeMap<String, reader::LogStarts>>,
}

impl Attempt<'_> {
    fn set_running(&self) {
        self.runner.context.report.update(|status| status.state = State::Running);
    }

    /// A topic to read.
    async fn require_topic(&self, name: &str) -> Result<Arc<TopicInfo>, Error> {
        match self.cluster.require_topic(name).await {
            // The pipeline that writes the topic may be about to create it.
            Err(error @ purlin_client_core::Error::UnknownTopic { .. })
                if !self.runner.options.exit_at_end =>
            {
                Err(Error::Outage(error.to_string()))
            }
            result => Ok(result?),
        }
    }

    /// Where the topic's partitions began when this attempt first asked.
    async fn log_starts(&self, topic: &str) -> Result<reader::LogStarts, Error> {
        if let Some(starts) = self.log_starts.borrow().get(topic) {
            return Ok(starts.clone());
        }
        let starts = reader::find_starts(self.cluster, topic).await?;
        self.log_starts.borrow_mut().insert(topic.to_owned(), starts.clone());
        Ok(starts)
    }

    /// The same for one partition. It needs no other partition's leader.
    async fn log_start(&self, partition: &Partition) -> Result<Offset, Error> {
        let Partition { topic, index, .. } = partition;
        let known = self.log_starts.borrow().get(&**topic).and_then(|all| all.get(index).copied());
        match known {
            Some(start) => Ok(start),
            None => reader::find_start(self.cluster, partition).await,
        }
    }

    /// This instance's transactional id and group member id.
    fn client_id(&self) -> String {
        format!("{}@{}", store::client_name(&self.runner.pipeline.name), self.runner.instance.name)
    }
}

/// Moves a record of `output` back to `input`, with everything after it and the other results of
/// the same input record.
fn stop_at(index: usize, output: &mut Vec<Record>, input: &mut VecDeque<Record>) {
    let first = output.iter().position(|record| record.origin == output[index].origin);
    output.drain(first.unwrap_or(index)..).rev().for_each(|record| input.push_front(record));
}

/// Runs a step whose failure is harmless, for a limited time.
async fn best_effort<T>(step: impl Future<Output = T>) -> Option<T> {
    tokio::time::timeout(Duration::from_millis(limits::BEST_EFFORT_MS), step).await.ok()
}

/// A task that ends when this is dropped.
struct Task(AbortHandle);

impl Task {
    fn start(name: &'static str, work: impl Future<Output = ()> + Send + 'static) -> Self {
        Self(spawn::spawn(name, work).abort_handle())
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}
