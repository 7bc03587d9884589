//! Implements `RemoteReader`, through which a partition's replica reads its records from tiered
//! storage.
//!
//! A `TierRef` identifies one partition's uploaded records, and a `Source` reads them. A *restore
//! point* records the offsets of all partitions as of one moment, and its *snapshot* holds the
//! records that were uploaded for it.

use super::{Entry, Home, Objects, Remote, Source};
use bytes::Bytes;
use futures::future::BoxFuture;
use purlin_base::protocol::records::BatchIter;
use purlin_base::remote_tier::{Batches, Error, Miss, RemoteReader, TierRef, TimestampedOffset};
use purlin_base::types::{ClusterId, LeaderEpoch, Offset, TimestampMs};
use std::ops::Range;
use std::sync::Arc;

/// A node's access to tiered storage and its caches, as the node's partitions use it.
#[derive(Debug)]
pub struct Reader(pub Arc<Remote>);

impl RemoteReader for Reader {
    fn read(
        &self,
        tier: TierRef,
        offsets: Range<Offset>,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<Batches, Miss> {
        self.0.source(tier).read(offsets, bytes_max, at_least_one)
    }

    fn missing_bytes(&self, tier: TierRef, offset: Offset) -> Option<u64> {
        self.0.source(tier).missing_bytes(offset)
    }

    fn epoch_end(
        &self,
        tier: TierRef,
        epoch: LeaderEpoch,
    ) -> Result<Option<(LeaderEpoch, Offset)>, Miss> {
        Ok(self.0.source(tier).manifest()?.epoch_end(epoch))
    }

    fn first_since(
        &self,
        tier: TierRef,
        target: TimestampMs,
        offsets: Range<Offset>,
    ) -> BoxFuture<'static, Result<Option<TimestampedOffset>, Error>> {
        let source = self.0.source(tier);
        Box::pin(async move { source.first_since(target, &offsets).await })
    }

    fn newest(
        &self,
        tier: TierRef,
        min_timestamp: TimestampMs,
        offsets: Range<Offset>,
    ) -> BoxFuture<'static, Result<Option<TimestampedOffset>, Error>> {
        let source = self.0.source(tier);
        Box::pin(async move { source.newest(min_timestamp, &offsets).await })
    }

    fn read_snapshot(
        &self,
        snapshot: TierRef,
        prefix: ClusterId,
        offsets: Range<Offset>,
    ) -> BoxFuture<'static, Option<Bytes>> {
        Box::pin(self.0.source(snapshot).read_snapshot(prefix, offsets))
    }

    fn probe(&self, tier: TierRef) -> BoxFuture<'static, Option<Error>> {
        Box::pin(self.0.source(tier).probe())
    }
}

impl Source {
    /// Reads the batches within `offsets` from a restore point's snapshot, which is stored under
    /// the cluster id `prefix`. Only the first block (run of batches) that overlaps them is read.
    /// Returns `None` on any failure, or if there are no such batches.
    async fn read_snapshot(self, prefix: ClusterId, offsets: Range<Offset>) -> Option<Bytes> {
        let store = &self.remote.link().ok()?.0.snapshots(prefix).ok()?;
        let objects = Objects {
            store,
            home: &Home::new(self.pointer.cluster, self.topic),
            index: self.index,
        };
        let blocks =
            objects.within(&[Entry::root(&self.pointer)], offsets.clone()).await.ok()?.blocks;
        let block = objects.batches(blocks.first()?).await.ok()?;
        let wanted = BatchIter::new(&block)
            .flatten()
            .filter(|(batch, _)| offsets.contains(&batch.last_offset()));
        Some(Bytes::from(Vec::from_iter(wanted.map(|batch| batch.1)).concat()))
            .filter(|bytes| !bytes.is_empty())
    }

    /// Tests access to the bucket by reading the partition's manifest, its list of uploaded blocks.
    /// Returns the error, unless it only says that the manifest is missing or corrupt.
    async fn probe(self) -> Option<Error> {
        let (store, _) = self.remote.link().ok()?;
        let home = Home::new(self.pointer.cluster, self.topic);
        let manifest = store.page(&home, self.index, &Entry::root(&self.pointer)).await;
        manifest.err().filter(|error| !error.is_loss())
    }
}
