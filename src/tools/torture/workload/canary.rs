//! The canary of a torture run: a new topic whose records can expire only if a node's clock is
//! wrong or the default retention changes. Any expiry is therefore reported as a failure.
//!
//! The run's other topics cannot show such an expiry. Retention deletes segments from the oldest
//! on, and stops at the first that has not expired, so that segment protects all later ones.

use super::idempotent::send_request;
use super::options::RETRY_BACKOFF;
use super::{World, retry_until};
use crate::check::{EXPIRED, UNHEALTHY};
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::records::{BatchBuilder, Compression};
use purlin_base::types::TimestampMs;
use purlin_client_core::consumer::{Isolation, OffsetQuery, list_offsets};
use purlin_client_core::{Admin, Error};
use std::time::{Duration, Instant};

/// The topic has enough partitions for every node to lead one.
const PARTITIONS: i32 = 9;

/// How far in the past the producer sets the records' timestamps. It is more than the default
/// retention.
const AGE_MS: i64 = 30 * 86_400_000;

/// How long writing or reading may take.
const RETRY_MAX: Duration = Duration::from_secs(60);

/// Settings for every node that make retention checks frequent, so that a wrong expiry happens
/// within the run.
pub(crate) const NODE_SETTINGS: [&str; 2] =
    ["log.retention.check.interval.ms=500", "offsets.retention.check.interval.ms=1000"];

#[derive(Debug)]
pub(crate) struct Canary {
    topic: String,
}

impl Canary {
    /// Creates the topic with this `message.timestamp.type`, and the default retention unless one is given.
    pub(crate) async fn create(
        world: &World,
        timestamp_type: &str,
        retention_ms: Option<&str>,
    ) -> Result<Self, Error> {
        let topic = format!("{}-canary-{}", world.name, world.recorder.elapsed_ms());
        let mut configs = vec![("segment.ms", "1000"), ("message.timestamp.type", timestamp_type)];
        configs.extend(retention_ms.map(|value| ("retention.ms", value)));
        let admin = Admin::new(world.setup_cluster().await?);
        world.create(&admin, topic.clone(), PARTITIONS.unsigned_abs(), &configs).await?;
        Ok(Self { topic })
    }

    /// Writes a record to each partition.
    pub(crate) async fn write(&self, world: &World) {
        let until = Instant::now() + RETRY_MAX;
        for partition in 0..PARTITIONS {
            if let Err(error) =
                retry_until(until, RETRY_BACKOFF, || self.write_to(world, partition)).await
            {
                let what = format!("{}-{partition} accepts no writes: {error}", self.topic);
                // `fault` adds an entry to the run's history. Here it records a failure of the
                // cluster.
                return world.recorder.fault(UNHEALTHY, what, true);
            }
        }
    }

    async fn write_to(&self, world: &World, partition: i32) -> Result<(), Error> {
        let cluster = world.cluster("torture-canary").await?;
        let mut batch = BatchBuilder::new(Compression::None);
        batch.append(TimestampMs(SystemClock.now().0 - AGE_MS), None, Some(b"1".as_slice()), &[]);
        let (code, _) = send_request(&cluster, &self.topic, partition, batch.build()).await?;
        if code == ErrorCode::None { Ok(()) } else { Err(Error::refused("a record", code, None)) }
    }

    /// Records a failure if a partition's log start has moved. `fault` names the injected fault
    /// that preceded the check, for the message.
    pub(crate) async fn check(&self, world: &World, fault: &str) {
        let until = Instant::now() + RETRY_MAX;
        let (mark, what) = match retry_until(until, RETRY_BACKOFF, || self.has_expired(world)).await
        {
            Ok(false) => return,
            Ok(true) => (EXPIRED, "its records expired".to_owned()),
            Err(error) => (UNHEALTHY, error.to_string()),
        };
        world.recorder.fault(mark, format!("{} after {fault}: {what}", self.topic), true);
    }

    async fn has_expired(&self, world: &World) -> Result<bool, Error> {
        let cluster = world.cluster("torture-canary").await?;
        cluster.require_topic(&self.topic).await?;
        let partitions: Vec<i32> = (0..PARTITIONS).collect();
        let query = OffsetQuery::Earliest;
        let isolation = Isolation::ReadUncommitted;
        let starts = list_offsets(&cluster, &self.topic, &partitions, query, isolation).await?;
        Ok(starts.values().any(|start| start.0 > 0))
    }
}
