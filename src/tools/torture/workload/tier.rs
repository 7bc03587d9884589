//! What all workloads need for tiered topics: limits, offsets, and the wait for the last uploads.

use super::World;
use super::options::RETRY_BACKOFF;
use crate::check::{REACHED, TIERED, UNHEALTHY};
use purlin_base::env::rng::Seeded;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::{LeaderEpoch, NodeId};
use purlin_client_core::connection::Connection;
use purlin_client_core::consumer::Isolation;
use purlin_client_core::{Cluster, Error, requests};
use std::ops::Range;
use std::time::{Duration, Instant};

/// The special timestamps of ListOffsets.
pub(super) const LATEST: i64 = -1;
pub(super) const LOG_START: i64 = -2;
pub(super) const LOCAL_START: i64 = -4;
pub(super) const LAST_TIERED: i64 = -5;
pub(super) const FIRST_PENDING: i64 = -6;

/// How long a topic's uploads may take to catch up, once nothing is broken or written.
const CATCH_UP_MAX: Duration = Duration::from_secs(60);

/// The tiering settings that a run's seed draws.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Tiering {
    /// The name and value of the topic config that limits local retention.
    local_retention: (&'static str, &'static str),
    upload_interval_ms: u64,
    /// The time between two searches of the bucket for objects to delete.
    sweep_interval_ms: u64,
    /// How long the objects of deleted data stay in the bucket.
    grace_ms: u64,
    /// The workload named `state` has a topic with unlimited retention. If this is set, it enables
    /// tiering on that topic only after the topic has records.
    pub(super) is_enabled_late: bool,
}

impl Tiering {
    pub(crate) fn draw(seed: u64) -> Self {
        let mut rng = Seeded::new(seed.rotate_left(29));
        Self {
            local_retention: match rng.below(3) {
                0 => ("local.retention.bytes", "1"),
                1 => ("local.retention.bytes", "2048"),
                _ => ("local.retention.ms", "1000"),
            },
            upload_interval_ms: 500 << rng.below(4),
            sweep_interval_ms: 1_000 << rng.below(3),
            is_enabled_late: rng.chance(50),
            grace_ms: 4_000 * rng.below(3),
        }
    }

    pub(crate) fn node_settings(self) -> [String; 6] {
        [
            "purlin.remote.url=s3://bucket/torture".to_owned(),
            "purlin.remote.cache.bytes=1048576".to_owned(),
            "log.retention.check.interval.ms=500".to_owned(),
            format!("purlin.remote.upload.interval.ms={}", self.upload_interval_ms),
            format!("purlin.remote.sweep.interval.ms={}", self.sweep_interval_ms),
            format!("purlin.remote.delete.grace.ms={}", self.grace_ms),
        ]
    }

    /// The topic configs that enable tiering.
    pub(super) fn configs(self) -> [(&'static str, &'static str); 2] {
        [("remote.storage.enable", "true"), self.local_retention]
    }
}

/// A connection to a partition's leader. Look-ups fail once that node knows of a leader epoch later
/// than `epoch`.
pub(super) struct Leader<'a> {
    connection: Connection,
    topic: &'a str,
    index: i32,
    pub(super) node: NodeId,
    pub(super) epoch: LeaderEpoch,
}

impl<'a> Leader<'a> {
    pub(super) async fn of(cluster: &Cluster, topic: &'a str, index: i32) -> Result<Self, Error> {
        cluster.require_topic(topic).await?;
        let missing = || Error::refused(topic.to_owned(), ErrorCode::LeaderNotAvailable, None);
        let (node, epoch) = cluster.leader(topic, index).ok_or_else(missing)?;
        Ok(Self { connection: cluster.broker(node).await?, topic, index, node, epoch })
    }

    /// Asks ListOffsets for this timestamp, which may be one of the special values.
    pub(super) async fn offset(&self, timestamp: i64) -> Result<i64, Error> {
        self.look_up(timestamp, Isolation::ReadUncommitted).await
    }

    pub(super) async fn stable_offset(&self) -> Result<i64, Error> {
        self.look_up(LATEST, Isolation::ReadCommitted).await
    }

    async fn look_up(&self, timestamp: i64, isolation: Isolation) -> Result<i64, Error> {
        let mut request =
            requests::list_offsets(&[(self.topic, self.index, self.epoch)], timestamp, 0);
        request.isolation_level = isolation.to_i8();
        let response = self.connection.call(&request).await?;
        match response.topics.first().and_then(|topic| topic.partitions.first()) {
            Some(row) if row.error_code.is_ok() => Ok(row.offset.0),
            row => {
                let code = row.map_or(ErrorCode::UnknownTopicOrPartition, |row| row.error_code);
                Err(Error::refused(format!("{}-{}", self.topic, self.index), code, None))
            }
        }
    }
}

impl World {
    /// Configs that tier a new topic with small segments. Empty in a run without a bucket.
    pub(super) fn tier_configs(&self) -> Vec<(&'static str, &'static str)> {
        let Some(tiering) = self.load.tiering else { return Vec::new() };
        // A `REACHED` entry is not a failure. It notes that the run has covered this case.
        self.recorder.fault(REACHED, TIERED, true);
        [tiering.configs(), [("segment.bytes", "65536"), ("segment.ms", "3000")]].concat()
    }

    /// Waits until the run's main topics are uploaded to their ends, and records a failure if one
    /// is not in time.
    pub(crate) async fn expect_uploads(&self) {
        for topic in self.topics().iter().filter(|_| self.load.tiering.is_some()) {
            self.expect_uploaded(topic, self.load.partitions.cast_signed()).await;
        }
    }

    /// Waits until the topic's partitions are uploaded, and records a failure after `CATCH_UP_MAX`.
    pub(super) async fn expect_uploaded(&self, topic: &str, partitions: i32) {
        let until = Instant::now() + CATCH_UP_MAX;
        let mut index = 0;
        while index < partitions {
            match self.pending(topic, index).await {
                Ok(offsets) if offsets.is_empty() => index += 1,
                _ if Instant::now() < until => tokio::time::sleep(3 * RETRY_BACKOFF).await,
                left => {
                    let left = left.map_or_else(
                        |error| error.to_string(),
                        |pending| format!("{pending:?} wait"),
                    );
                    let what = format!("uploads of {topic}-{index} do not catch up: {left}");
                    return self.recorder.fault(UNHEALTHY, what, true);
                }
            }
        }
        self.recorder.fault(REACHED, "uploads caught up", true);
    }

    /// The offsets below the last stable offset that are not uploaded yet.
    async fn pending(&self, topic: &str, index: i32) -> Result<Range<i64>, Error> {
        let cluster = self.cluster("torture-tier").await?;
        let leader = Leader::of(&cluster, topic, index).await?;
        let first = leader.offset(FIRST_PENDING).await?.max(leader.offset(LOG_START).await?);
        Ok(first..leader.stable_offset().await?)
    }
}
