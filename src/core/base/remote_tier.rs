//! The interface through which a partition reads the records that only the remote tier has.
//!
//! The remote tier is the part of a partition's log that was uploaded to an object store (the
//! bucket). A *manifest* lists its objects, and a *block* is the run of batches that is downloaded
//! and cached as a unit.
//!
//! Replication calls a [`RemoteReader`] and an extension implements it, so the log does not depend
//! on any object store. The trait lives here because backups use the same objects without
//! replication.

use crate::types::tier::Pointer;
use crate::types::{
    ClusterId, LeaderEpoch, Offset, PartitionIndex, ProducerId, TimestampMs, TopicId,
};
use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Weak;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long a read waits for its downloads, and how long a queued download waits to begin.
pub const LOAD_WAIT_MS: u64 = 30_000;

/// Reads the remote tiers of a node's partitions.
///
/// A method that returns a [`Miss`] never waits: it starts the download of what is not cached.
pub trait RemoteReader: std::fmt::Debug + Send + Sync {
    /// Reads up to `bytes_max` of batches, starting with the one that holds `offsets.start`. With
    /// `at_least_one`, the first batch is returned even if it is larger.
    fn read(
        &self,
        tier: TierRef,
        offsets: Range<Offset>,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<Batches, Miss>;

    /// The size of the block that holds `offset`, if reading there needs a download.
    fn missing_bytes(&self, tier: TierRef, offset: Offset) -> Option<u64>;

    /// Returns the newest leader epoch that is not above `epoch`, and its end offset. Returns
    /// `None` unless the remote tier also has a later epoch.
    fn epoch_end(
        &self,
        tier: TierRef,
        epoch: LeaderEpoch,
    ) -> Result<Option<(LeaderEpoch, Offset)>, Miss>;

    /// The first record among `offsets` whose timestamp is `target` or later.
    fn first_since(
        &self,
        tier: TierRef,
        target: TimestampMs,
        offsets: Range<Offset>,
    ) -> BoxFuture<'static, Result<Option<TimestampedOffset>, Error>>;

    /// The first record that has the largest timestamp among `offsets`, if that timestamp is at
    /// least `min_timestamp`.
    fn newest(
        &self,
        tier: TierRef,
        min_timestamp: TimestampMs,
        offsets: Range<Offset>,
    ) -> BoxFuture<'static, Result<Option<TimestampedOffset>, Error>>;

    /// Reads the first batches of `offsets` from a snapshot. A snapshot is a copy of the
    /// partition's log that was uploaded for a restore point. The bucket stores it under the
    /// cluster id `prefix`.
    fn read_snapshot(
        &self,
        snapshot: TierRef,
        prefix: ClusterId,
        offsets: Range<Offset>,
    ) -> BoxFuture<'static, Option<Bytes>>;

    /// Requests the manifest from the bucket, bypassing the cache, and returns the error if the
    /// bucket is unavailable.
    fn probe(&self, tier: TierRef) -> BoxFuture<'static, Option<Error>>;
}

/// Names one partition's remote tier, as of one manifest.
#[derive(Debug, Clone)]
pub struct TierRef {
    pub topic: TopicId,
    pub index: PartitionIndex,
    /// The manifest's location, and the offsets that it covers.
    pub pointer: Pointer,
    /// The caller, which is woken when a download that it caused ends.
    pub reader: Weak<dyn Wake>,
}

/// Receives the notice that a download has ended. It must not block.
pub trait Wake: Send + Sync {
    fn wake(&self);
}

/// Batches from one block.
#[derive(Debug)]
pub struct Batches {
    pub bytes: Bytes,
    /// The aborted transactions that overlap them, with their first offsets.
    pub aborted: Vec<(ProducerId, Offset)>,
    /// The offset to read next.
    pub next: Offset,
}

/// A record's timestamp, offset and leader epoch.
pub type TimestampedOffset = (TimestampMs, Offset, LeaderEpoch);

/// An aborted transaction that overlaps a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Aborted {
    pub producer_id: ProducerId,
    pub first_offset: Offset,
    /// The offset of its abort marker.
    pub last_offset: Offset,
}

/// A failed request, or an object that is not as it was written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The request failed, and may succeed later.
    #[error("{0}")]
    Unavailable(String),
    /// The object is lost, unless a newer manifest has replaced it.
    #[error("the object {0} is missing")]
    Missing(String),
    /// The object was corrupted in the bucket or in transit.
    #[error("the object {0} is corrupt")]
    Corrupt(String),
}

impl Error {
    /// Whether the bucket responded, but not with what was written.
    pub fn is_loss(&self) -> bool {
        !matches!(self, Self::Unavailable(_))
    }

    /// The error of a node that has not connected to a bucket.
    pub fn no_access() -> Self {
        Self::Unavailable("this node has no access to the bucket".to_owned())
    }

    /// The error of a download that did not end in time.
    pub fn too_slow() -> Self {
        Self::Unavailable("downloads from the bucket take too long".to_owned())
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        Self::Unavailable(error.to_string())
    }
}

/// Why a read cannot be served from the cache.
#[derive(Debug)]
pub enum Miss {
    /// A download is in progress. The channel closes when it ends.
    Loading(watch::Receiver<()>),
    /// The data could not be downloaded.
    Failed(Error),
}

impl From<Error> for Miss {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// Repeats `attempt` after each download that it starts, until it has a result or `LOAD_WAIT_MS`
/// has passed.
pub async fn retry_after_downloads<T>(
    mut attempt: impl FnMut() -> Result<T, Miss>,
) -> Result<T, Error> {
    let deadline = Instant::now() + Duration::from_millis(LOAD_WAIT_MS);
    while Instant::now() < deadline {
        match attempt() {
            Ok(found) => return Ok(found),
            Err(Miss::Failed(error)) => return Err(error),
            Err(Miss::Loading(mut done)) => drop(timeout_at(deadline, done.changed()).await),
        }
    }
    Err(Error::too_slow())
}
