//! Lists and describes pipelines from their stored state.
//!
//! An *instance* is one process that runs a pipeline, and it stores its status periodically. It is
//! *fenced* once another instance has taken over.

use super::error::Error;
use super::positions::Positions;
use super::report::{State, Status};
use super::store::{self, Stored, View};
use crate::limits::connect as limits;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::ordered::SortDyn as _;
use purlin_client_core::{Admin, Cluster};
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;

/// One pipeline in a listing.
#[derive(Debug, Clone, Serialize)]
pub struct Summary {
    /// Its name.
    pub name: String,
    /// The source, in one line.
    pub source: String,
    /// The sink, in one line.
    pub sink: String,
    /// The healthiest state among the live instances, or else the state of the last one that
    /// reported.
    pub state: State,
    /// Live instances.
    pub(crate) instances: usize,
    /// Records written by the live instances since they started, or else by the last one.
    pub(crate) records: u64,
    /// How far it is behind its source, if known.
    pub lag: Option<u64>,
    /// The unit of `lag`: `records` or `bytes`.
    pub lag_unit: &'static str,
    /// When records were last committed, also by an earlier run.
    pub last_commit_ms: Option<i64>,
    /// The latest timestamp among the records of the last commit. It is `None` if the sink is a
    /// topic.
    pub newest_record_ms: Option<i64>,
    /// Records that the sink holds for its next commit.
    pub uncommitted: u64,
    /// The last outage or failure.
    pub last_error: Option<String>,
    /// When that was, in milliseconds since 1970.
    pub last_error_ms: Option<i64>,
    /// When an instance last reported.
    pub(crate) updated_ms: i64,
}

/// All that is stored about a pipeline.
#[derive(Debug, Clone, Serialize)]
pub struct Description {
    /// Its row in a listing.
    #[serde(flatten)]
    pub summary: Summary,
    /// The instances, last reported first, and fenced ones last.
    pub statuses: Vec<Status>,
    /// How far the source has been read, if it is not a topic.
    pub positions: Positions,
    /// The partitions of a topic source.
    pub partitions: Vec<PartitionLag>,
}

/// How far a pipeline has read a partition.
#[derive(Debug, Clone, Serialize)]
pub struct PartitionLag {
    /// The topic.
    pub(crate) topic: String,
    /// The partition.
    pub(crate) partition: i32,
    /// The group's committed offset.
    pub(crate) offset: Option<i64>,
    /// The end of the partition.
    pub(crate) end: i64,
    /// Offsets left to read.
    pub(crate) lag: u64,
}

/// Every pipeline that has stored state, by name.
pub async fn list(cluster: &Arc<Cluster>) -> Result<Vec<Summary>, Error> {
    let all = store::load_statuses(cluster).await?.into_iter();
    let summaries = all.map(|(name, stored)| summarize(cluster, name, stored));
    let described = futures::future::join_all(summaries).await;
    Ok(described.into_iter().map(|description| description.summary).collect())
}

/// One pipeline; `None` if it has no stored state.
pub async fn describe(cluster: &Arc<Cluster>, name: &str) -> Result<Option<Description>, Error> {
    let mut stored = store::load(cluster, name, View::Statuses).await?;
    stored.positions = store::load(cluster, name, View::Stable).await?.positions;
    let hidden = [super::postgres::DEFINITION_PREFIX, store::OFFSET_PREFIX];
    stored.positions.retain(|key, _| !hidden.iter().any(|prefix| key.starts_with(prefix)));
    if stored.is_empty() {
        return Ok(None);
    }
    Ok(Some(summarize(cluster, name.to_owned(), stored).await))
}

async fn summarize(cluster: &Arc<Cluster>, name: String, stored: Stored) -> Description {
    let mut statuses: Vec<Status> = stored.statuses.into_values().collect();
    // The first status stands for the whole pipeline. Fenced instances are sorted last, because one
    // may report later than the instance that replaced it.
    statuses.sort_dyn_by_key(|status| (status.is_fenced(), std::cmp::Reverse(status.updated_ms)));
    let stale_ms = SystemClock.now().0 - limits::STATUS_STALE_MS;
    for status in &mut statuses {
        if status.state.is_alive() && status.updated_ms < stale_ms {
            (status.state, status.stuck) = (State::Lost, None);
        }
    }
    let unknown = Status { state: State::Lost, ..Status::default() };
    let latest = statuses.first().unwrap_or(&unknown);
    let alive = || statuses.iter().filter(|status| status.state.is_alive());
    let written = alive().map(|status| status.counts.written).reduce(u64::saturating_add);
    let last_failed = statuses.iter().max_by_key(|status| status.last_error_ms).unwrap_or(latest);
    let freshest = statuses.iter().max_by_key(|status| status.last_commit_ms).unwrap_or(latest);
    // A topic's lag grows while the pipeline is down, so it is measured now.
    let partitions = partition_lags(cluster, &name, &latest.topics).await;
    let summary = Summary {
        source: latest.source.clone(),
        sink: latest.sink.clone(),
        state: alive().map(|status| status.state).min().unwrap_or(latest.state),
        instances: alive().count(),
        records: written.unwrap_or(latest.counts.written),
        lag: partitions.as_deref().map(total_lag).or(latest.lag),
        lag_unit: latest.lag_unit(),
        last_commit_ms: freshest.last_commit_ms,
        newest_record_ms: freshest.newest_record_ms,
        uncommitted: alive().map(|status| status.uncommitted).fold(0, u64::saturating_add),
        last_error: last_failed.last_error.clone(),
        last_error_ms: last_failed.last_error_ms,
        updated_ms: latest.updated_ms,
        name,
    };
    let partitions = partitions.unwrap_or_default();
    Description { summary, statuses, positions: stored.positions, partitions }
}

pub(super) fn total_lag(partitions: &[PartitionLag]) -> u64 {
    partitions.iter().map(|partition| partition.lag).sum()
}

/// Measures the lag of each partition. Returns `None` if there are no topics, or if the cluster
/// fails to answer in time.
pub(super) async fn partition_lags(
    cluster: &Arc<Cluster>,
    pipeline: &str,
    topics: &[String],
) -> Option<Vec<PartitionLag>> {
    if topics.is_empty() {
        return None;
    }
    let admin = Admin::new(cluster.clone());
    let measure = async {
        let committed = admin.committed(&store::client_name(pipeline)).await.ok()?;
        let mut partitions = Vec::new();
        for topic in topics {
            for (partition, (start, end)) in admin.offsets(topic).await.ok()? {
                let offset = committed.get(&(topic.clone(), partition)).map(|at| at.offset.0);
                let lag = purlin_admin_api::lag::lag(
                    offset.map_or(start, purlin_base::types::Offset),
                    start,
                    end,
                )
                .unsigned_abs();
                let topic = topic.clone();
                partitions.push(PartitionLag { topic, partition, offset, end: end.0, lag });
            }
        }
        Some(partitions)
    };
    tokio::time::timeout(Duration::from_millis(limits::BEST_EFFORT_MS), measure).await.ok()?
}
