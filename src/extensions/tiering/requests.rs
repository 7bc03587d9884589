//! Implements `TieredStorage`, through which the broker's request handlers use tiered storage.
//!
//! To *attach* is to take over the remote records that another cluster wrote for a partition. A
//! bucket can hold later commits than this cluster's metadata knows of, because a diverged copy of
//! the cluster has written to it. To *resolve* that is to choose whether the cluster adopts the
//! bucket's history, or keeps its own and writes under a new prefix.

use super::{Error, Tiering, fence};
use futures::future::BoxFuture;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::TopicPartition;
use purlin_base::types::tier::{Attachment, Effects, Resolution};
use purlin_broker::kafka::tiered_storage::{TierError, TieredStorage};
use purlin_replication::partition::Partition;
use std::collections::BTreeMap;
use std::sync::Arc;

impl From<Error> for TierError {
    fn from(error: Error) -> Self {
        match error.is_retriable() {
            true => Self::Retriable(error.to_string()),
            false => Self::Refused(error.to_string()),
        }
    }
}

impl TieredStorage for Tiering {
    fn attach<'a>(
        &'a self,
        partition: &'a Arc<Partition>,
        attachment: &'a Attachment,
    ) -> BoxFuture<'a, Result<(), TierError>> {
        Box::pin(
            async move { self.attach_tier(partition, attachment).await.map_err(TierError::from) },
        )
    }

    fn take_restore_point(&self) -> BoxFuture<'_, bool> {
        Box::pin(self.points.request_and_wait())
    }

    fn resolve(
        &self,
        choice: Resolution,
        is_dry_run: bool,
    ) -> BoxFuture<'_, Result<Effects, TierError>> {
        Box::pin(
            async move { fence::resolve(self, choice, is_dry_run).await.map_err(TierError::from) },
        )
    }

    fn pending_bytes(&self) -> BTreeMap<TopicPartition, u64> {
        // The status lists the tiered partitions that this node leads. Their lag is the bytes that
        // still await upload.
        let led = self.status().partitions.into_iter();
        led.map(|partition| (partition.name, partition.lag_bytes)).collect_tree()
    }
}
