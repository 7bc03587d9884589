//! Stores an instance's status in the state topic. A failure here never stops the pipeline.
//!
//! An *instance* is one process that runs a pipeline. It is *fenced* when another instance takes
//! over its writing. The *state topic* is the internal topic in which pipelines store their state.

use super::task::{Task, best_effort};
use crate::connector::Context;
use crate::error::{self, Error};
use crate::inspect::{partition_lags, total_lag};
use crate::limits::connect as limits;
use crate::report::State;
use crate::store::{self, Entry, View};
use purlin_client_core::{Cluster, Producer, ProducerOptions, ProducerRecord};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::Instant;

/// The age above which a starting instance removes the statuses of other instances.
const STATUS_KEPT_MS: i64 = 3_600_000;

/// Owns the background task that stores the status periodically.
pub(super) struct Reporter {
    shared: Arc<Shared>,
    task: Task,
}

/// What the `Reporter` shares with its background task.
struct Shared {
    cluster: Arc<Cluster>,
    context: Context,
    /// Writes to the state topic. It is started at its first use.
    producer: OnceCell<Producer>,
    /// The result of `inherit`, once that has succeeded.
    competing_writers: OnceCell<CompetingWriters>,
}

/// What the stored statuses reported about other writers when this instance started.
#[derive(Clone, Copy, Default)]
pub(super) struct CompetingWriters {
    /// Whether another instance was running, or has just been fenced and may be restarted.
    pub(super) exist: bool,
    /// When an instance was last fenced.
    pub(super) fenced_ms: Option<i64>,
}

impl Reporter {
    pub(super) fn start(cluster: Arc<Cluster>, context: Context) -> Self {
        let producer = OnceCell::new();
        let competing_writers = OnceCell::new();
        let shared = Arc::new(Shared { cluster, context, producer, competing_writers });
        Self { task: Task::start("connect-status", shared.clone().keep_reporting()), shared }
    }

    /// Returns the other writers that the stored statuses show, or none if the statuses cannot be
    /// read now.
    pub(super) async fn competing_writers(&self) -> CompetingWriters {
        let competing_writers =
            self.shared.competing_writers.get_or_try_init(|| self.shared.inherit());
        best_effort(competing_writers).await.and_then(Result::ok).copied().unwrap_or_default()
    }

    /// Stores the final status. A fenced instance removes its status instead, unless an instance
    /// with another name has a status. If there is no such instance, either the pipeline was
    /// deleted, or the successor has this instance's name. In both cases the fenced instance's
    /// status must not stay behind.
    pub(super) async fn finish(self, is_fenced: bool) {
        let Self { shared, task } = self;
        drop(task);
        let instance = shared.context.report.status().instance;
        let stored = if is_fenced && best_effort(shared.has_others()).await != Some(true) {
            let tombstone = store::remove(&shared.context.pipeline, Entry::Status(&instance));
            best_effort(shared.send(tombstone)).await
        } else {
            best_effort(shared.store()).await
        };
        if stored != Some(Ok(())) {
            purlin_base::warn!(
                "could not store the last status; `purlin connect list` may show `lost`"
            );
        }
    }
}

impl Shared {
    async fn keep_reporting(self: Arc<Self>) {
        let report = &self.context.report;
        loop {
            let status = report.status();
            if let Some(Err(error)) = best_effort(self.store()).await {
                purlin_base::debug!("could not store the status: {error}");
            }
            let lags = partition_lags(&self.cluster, &self.context.pipeline, &status.topics).await;
            if let Some(lags) = lags {
                report.update(|status| status.lag = Some(total_lag(&lags)));
            }
            // The status is stored at once when the instance leaves the state `Starting`.
            let next = Instant::now() + Duration::from_millis(limits::STATUS_MS);
            while status.state == State::Starting && Instant::now() < next {
                if report.status().state != State::Starting {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(limits::POLL_MS)).await;
            }
            if status.state != State::Starting {
                tokio::time::sleep_until(next).await;
            }
        }
    }

    /// Writes the current status to the state topic, after inheriting from the stored ones once.
    async fn store(&self) -> Result<(), Error> {
        self.competing_writers.get_or_try_init(|| self.inherit()).await?;
        let status = self.context.report.status();
        self.send(store::set(&self.context.pipeline, Entry::Status(&status.instance), &status))
            .await
    }

    /// Whether an instance with another name has a stored status.
    async fn has_others(&self) -> bool {
        let own = self.context.report.status().instance;
        let stored = store::load(&self.cluster, &self.context.pipeline, View::Statuses).await;
        stored.is_ok_and(|stored| stored.statuses.keys().any(|name| *name != own))
    }

    /// Reads the stored statuses, and takes over from them the time of the pipeline's last commit,
    /// its counts of consecutive bad records, and this instance's last error. Removes the old
    /// statuses of other instances, and returns what is known of other writers.
    async fn inherit(&self) -> Result<CompetingWriters, Error> {
        let Context { pipeline, report, .. } = &self.context;
        let own = report.status();
        let mut competing_writers = CompetingWriters::default();
        let statuses = store::load(&self.cluster, pipeline, View::Statuses).await?.statuses;
        // The counts of consecutive bad records are inherited, or else each restart could make
        // another `max_consecutive` dead letters.
        let same_route =
            statuses.values().filter(|old| old.source == own.source && old.sink == own.sink);
        if let Some(last) =
            same_route.max_by_key(|old| (old.instance == own.instance, old.updated_ms))
            && own.commits == 0
        {
            report.update(|status| status.bad_runs.clone_from(&last.bad_runs));
        }
        for (name, old) in statuses {
            let is_recent = old.updated_ms >= own.updated_ms - limits::STATUS_STALE_MS;
            competing_writers.exist |= is_recent && (old.state.is_alive() || old.is_fenced());
            competing_writers.fenced_ms =
                competing_writers.fenced_ms.max(old.is_fenced().then_some(old.updated_ms));
            report.update(|status| {
                if old.sink == status.sink && old.last_commit_ms > status.last_commit_ms {
                    status.last_commit_ms = old.last_commit_ms;
                    status.newest_record_ms = old.newest_record_ms;
                }
            });
            if name == own.instance {
                report.update(|status| {
                    if status.last_error.is_none() {
                        (status.last_error, status.last_error_ms) =
                            (old.last_error.map(error::without_values), old.last_error_ms);
                    }
                });
            } else if old.updated_ms < own.updated_ms - STATUS_KEPT_MS {
                self.send(store::remove(pipeline, Entry::Status(&name))).await?;
            }
        }
        Ok(competing_writers)
    }

    async fn send(&self, record: ProducerRecord) -> Result<(), Error> {
        let options = ProducerOptions {
            linger_ms: 0,
            buffer_bytes: limits::PRODUCER_BYTES,
            delivery_timeout_ms: limits::CLIENT_RETRY_MS,
            ..ProducerOptions::default()
        };
        let start = || Producer::start(self.cluster.clone(), options);
        self.producer.get_or_try_init(start).await?.send(record).await?.wait().await?;
        Ok(())
    }
}
