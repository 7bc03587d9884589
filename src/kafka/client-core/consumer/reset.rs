//! The look-ups after a fetch that was out of range.
//!
//! The consumer owns them, because a call of `next` may be dropped before they end: a group member
//! drops it at every heartbeat.

use super::{ConsumerOptions, offsets};
use crate::Error;
use crate::cluster::Cluster;
use futures::future::BoxFuture;
use purlin_base::types::Offset;
use std::sync::Arc;

/// A pending offset reset of one partition.
pub(super) struct Reset {
    pub(super) topic_partition: (Arc<str>, i32),
    /// The offset that the broker refused.
    pub(super) refused: Offset,
    pub(super) lookup: BoxFuture<'static, Result<Outcome, Error>>,
}

/// How reading continues. The error describes the refusal.
pub(super) enum Outcome {
    Retry(Error),
    Seek(Offset, Error),
}

impl Reset {
    pub(super) fn new(
        cluster: Arc<Cluster>,
        options: &ConsumerOptions,
        topic_partition: (Arc<str>, i32),
        refused: Offset,
    ) -> Self {
        let lookup = Box::pin(look_up(cluster, options.clone(), topic_partition.clone(), refused));
        Self { topic_partition, refused, lookup }
    }
}

async fn look_up(
    cluster: Arc<Cluster>,
    options: ConsumerOptions,
    (topic, partition): (Arc<str>, i32),
    refused: Offset,
) -> Result<Outcome, Error> {
    let error = offsets::out_of_range(&cluster, &topic, partition, refused).await;
    if let Error::OffsetOutOfRange { earliest, latest, .. } = &error
        && (*latest == Offset::NONE || (*earliest..=*latest).contains(&refused))
    {
        // The offset exists, or may exist: the broker that refused it can be a former leader.
        return Ok(Outcome::Retry(error));
    }
    let Some(start) = options.reset else { return Err(error) };
    let found = offsets::resolve(&cluster, &topic, &[partition], start, options.isolation).await?;
    Ok(match found.get(&partition) {
        Some(offset) => Outcome::Seek(*offset, error),
        None => Outcome::Retry(error),
    })
}
