//! Finds where a consumer continues after a fetch failed with OFFSET_OUT_OF_RANGE.
//!
//! The consumer stores the look-up's future, because a call of `Consumer::next` may be cancelled
//! before the look-up ends. A group member cancels that call at every heartbeat.

use super::AssignedPartition;
use super::{ConsumerOptions, Lookup, offsets};
use crate::Error;
use crate::cluster::Cluster;
use futures::future::BoxFuture;
use purlin_base::types::{LeaderEpoch, Offset};
use std::sync::Arc;

/// A pending offset reset of one partition.
pub(super) struct Reset {
    pub(super) topic_partition: AssignedPartition,
    /// The offset that the broker refused.
    pub(super) refused_offset: Offset,
    /// The running requests that find the offset at which to continue.
    pub(super) lookup: BoxFuture<'static, Result<ResetOutcome, Error>>,
}

/// How reading continues. The error describes the refusal.
pub(super) enum ResetOutcome {
    /// The consumer fetches the same offset again.
    Retry(Error),
    /// The consumer moves to this offset, which its reset policy chose under this leader epoch.
    Seek(Offset, LeaderEpoch, Error),
}

impl Reset {
    pub(super) fn new(
        cluster: Arc<Cluster>,
        options: &ConsumerOptions,
        topic_partition: AssignedPartition,
        refused_offset: Offset,
    ) -> Self {
        let lookup =
            Box::pin(look_up(cluster, options.clone(), topic_partition.clone(), refused_offset));
        Self { topic_partition, refused_offset, lookup }
    }
}

async fn look_up(
    cluster: Arc<Cluster>,
    options: ConsumerOptions,
    (topic, partition): AssignedPartition,
    refused_offset: Offset,
) -> Result<ResetOutcome, Error> {
    let error = offsets::out_of_range(&cluster, &topic, partition, refused_offset).await;
    if let Error::OffsetOutOfRange { earliest, latest, .. } = &error
        && (*latest == Offset::NONE || (*earliest..=*latest).contains(&refused_offset))
    {
        // The fetch is retried, because the offset is in the log or the log's end is unknown. The
        // broker that refused it may be a former leader.
        return Ok(ResetOutcome::Retry(error));
    }
    let Some(start) = options.reset else { return Err(error) };
    let isolation = options.isolation;
    let lookup = Lookup { cluster: &cluster, topic: &topic, isolation, accepts_read_only: false };
    let starts = lookup.resolve_with_epochs(&[partition], start).await?;
    Ok(match starts.get(&partition) {
        Some(&(offset, epoch)) => ResetOutcome::Seek(offset, epoch, error),
        None => ResetOutcome::Retry(error),
    })
}
