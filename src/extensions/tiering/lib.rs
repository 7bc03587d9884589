//! Moves the records of tiered topics to the bucket, and expires them there (decision 080).
//!
//! A *manifest* lists a partition's objects. The metadata has a *pointer* to it, and a *head*
//! repeats that pointer in the bucket, for restores. Each partition that this node leads has one
//! task. A change takes five steps, and a crash may follow any of them: upload the objects, write a
//! manifest, commit its pointer, write a head, and only then delete what is no longer needed,
//! locally or in the bucket.
//!
//! Invariants:
//! - Only records below the last stable offset are uploaded.
//! - The local start passes only what the newest head in the bucket covers.
//! - While the bucket is ahead of the metadata, only a dispute is written, and nothing is evicted or deleted.
//! - No records are deleted in the bucket while another copy of the cluster disputes it.
//! - Requests run on threads of their own, and nothing but remote reads waits for them.

mod adopt;
mod change;
mod collect;
mod commit;
mod dispute;
mod fence;
mod handle;
mod jobs;
mod leader;
pub mod limits;
mod point;
mod policy;
mod quorum;
mod removal;
mod requests;
mod snapshot;
mod supervise;
mod sweep;
mod truncate;
mod turns;
mod upload;
mod verify;

pub use fence::resolve;
pub use jobs::Outcome;
pub use point::{Copied, Led, Order, Points, PolledOffsets};
pub use quorum::{Proposal, Quorum};
pub use removal::Saving;
pub use verify::verify;

use crate::limits::{LOOK_MS, OBJECT_BYTES, ROUNDS_MAX};
use purlin_base::types::memory::Pool;
use purlin_broker::handles::Core;
use purlin_bucket::Bucket;

use purlin_base::env::sync::Mutex;
use purlin_base::types::{ClusterId, PartitionIndex, TopicId, TopicPartition};
use purlin_metadata::state::bucket;
use purlin_remote::{Reader, Remote, Store};
use purlin_replication::partition;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Why a partition's tier did not change.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Remote(#[from] purlin_remote::Error),
    #[error(transparent)]
    Local(#[from] partition::Error),
    #[error("the controller did not commit the change: {0}")]
    Metadata(String),
    /// Another change or leader came first.
    #[error("the partition changed meanwhile")]
    Superseded,
    #[error("the bucket is ahead of this cluster: {0}")]
    Fenced(String),
    #[error("other jobs hold the memory that a large batch needs")]
    Memory,
    /// An operator has to act.
    #[error("{0}")]
    Refused(String),
}

impl Error {
    pub(crate) fn is_retriable(&self) -> bool {
        !matches!(self, Self::Refused(_) | Self::Fenced(_))
    }

    /// Whether a request to the bucket failed.
    pub fn is_unavailable(&self) -> bool {
        matches!(self, Self::Remote(error) if !error.is_loss())
    }

    fn is_loss(&self) -> bool {
        matches!(self, Self::Remote(error) if error.is_loss())
    }

    /// Whether the error comes from a failover or a deletion, and not from a fault.
    fn is_race(&self) -> bool {
        use partition::Error::{
            FencedEpoch, NotLeader, OffsetNotAvailable, OffsetOutOfRange, UnknownEpoch,
        };
        matches!(
            self,
            Self::Superseded
                | Self::Local(NotLeader | FencedEpoch | UnknownEpoch)
                | Self::Local(OffsetNotAvailable | OffsetOutOfRange { .. })
        )
    }
}

/// The state of tiering on this node, for health and metrics.
#[derive(Debug)]
pub struct Status {
    pub url: Option<String>,
    /// Why this node cannot use the bucket.
    pub problem: Option<String>,
    /// What shows that the bucket is ahead of the metadata.
    pub fenced: Option<String>,
    /// Another copy of the cluster needs the bucket that this one holds.
    pub is_disputed: bool,
    /// Why the keeper cannot read the claim.
    pub unwatched: Option<String>,
    /// Why the controller cannot remove the objects of deleted topics.
    pub uncollected: Option<String>,
    /// The tiered partitions that this node leads.
    pub partitions: Vec<PartitionStatus>,
    pub counts: purlin_remote::Counts,
}

#[derive(Debug)]
pub struct PartitionStatus {
    pub name: TopicPartition,
    pub remote_bytes: u64,
    /// Bytes that are not uploaded.
    pub lag_bytes: u64,
    /// How long an upload has been due.
    pub lag_ms: u64,
    /// Why uploads or expiry fail.
    pub problem: Option<String>,
    /// Why a read has failed.
    pub unreadable: Option<String>,
}

#[derive(Debug, Clone, Default)]
struct Access {
    url: Option<String>,
    link: Option<Store>,
    /// Whether this cluster is known to hold the bucket, and no other copy of it.
    is_proven: bool,
    unwatched: Option<String>,
    fenced: Option<String>,
    uncollected: Option<String>,
    problem: Option<String>,
}

/// A node's part in tiering.
#[derive(Debug)]
pub struct Tiering {
    host: Arc<Core>,
    metadata: Arc<dyn Quorum>,
    remote: Arc<Remote>,
    access: Mutex<Access>,
    leaders: Mutex<BTreeMap<(TopicId, PartitionIndex), handle::Handle>>,
    commits: commit::Commits,
    fence: fence::Fence,
    competitors: dispute::CompetingClusters,
    points: Points,
    rounds: Semaphore,
    round_turns: turns::Turns,
    /// Makes topics take turns for the upload quota and the upload memory.
    object_turns: turns::Turns,
    /// The memory for objects that are being uploaded, with one permit for each byte.
    upload_memory: Semaphore,
    upload_bytes_max: usize,
}

impl Tiering {
    /// Creates the service, and installs the remote reader for the partitions of `host`. Nothing
    /// runs until [`Self::run`].
    pub fn new(host: Arc<Core>, metadata: Arc<dyn Quorum>) -> Arc<Self> {
        let upload_bytes_max =
            host.config.memory_budget().share(Pool::UPLOADS).max(OBJECT_BYTES as usize);
        let remote = Arc::<Remote>::default();
        host.table.set_remote_reader(Box::new(Reader(Arc::clone(&remote))));
        Arc::new(Self {
            host,
            metadata,
            remote,
            access: Mutex::default(),
            leaders: Mutex::default(),
            commits: commit::Commits::default(),
            fence: fence::Fence::default(),
            competitors: dispute::CompetingClusters::default(),
            points: Points::default(),
            rounds: Semaphore::new(ROUNDS_MAX),
            round_turns: turns::Turns::default(),
            object_turns: turns::Turns::default(),
            upload_memory: Semaphore::new(upload_bytes_max),
            upload_bytes_max,
        })
    }

    /// The held bytes and the limit of each pool.
    pub fn memory(&self) -> [(Pool, usize, usize); 2] {
        let cache_bytes_max = self.settings(&self.metadata.image()).cache_bytes;
        [
            (
                Pool::UPLOADS,
                self.upload_bytes_max - self.upload_memory.available_permits(),
                self.upload_bytes_max,
            ),
            (
                Pool::REMOTE_CACHE,
                self.status().counts.cache_bytes as usize,
                cache_bytes_max as usize,
            ),
        ]
    }

    /// The root of `purlin.remote.url`, once this node may write there.
    pub fn bucket(&self) -> Option<Bucket> {
        self.store().ok().map(|store| store.bucket().clone())
    }

    /// The runtime for requests to the bucket, once this node has connected to it.
    pub fn runtime(&self) -> Result<tokio::runtime::Handle, purlin_remote::Error> {
        self.remote.link().map(|(_, runtime)| runtime)
    }

    fn store(&self) -> Result<Store, Error> {
        let access = self.access.lock();
        let store = access.link.clone().filter(|_| access.is_proven);
        store.ok_or_else(|| match (&access.fenced, &access.problem) {
            (Some(cause), _) => Error::Fenced(cause.clone()),
            (None, Some(problem)) => purlin_remote::Error::Unavailable(problem.clone()).into(),
            (None, None) => Error::Superseded,
        })
    }

    /// Checks that this cluster still holds the bucket. Call it before a write under `prefix` that
    /// belongs to no topic.
    pub async fn permit_write(&self, prefix: ClusterId) -> Result<(), String> {
        self.fence
            .permit(self, prefix, fence::Intent::Write(None))
            .await
            .map_err(|error| error.to_string())
    }

    /// Reads and writes the bucket once.
    pub async fn probe(&self) -> Result<(), Error> {
        self.fence.permit(self, self.metadata.image().bucket_prefix(), fence::Intent::Probe).await
    }

    pub fn points(&self) -> &Points {
        &self.points
    }

    /// Waits until one more partition may change its tier.
    async fn begin_round(&self, topic: TopicId) -> Option<SemaphorePermit<'_>> {
        self.round_turns.wait(topic, self.rounds.acquire()).await.ok()
    }

    fn random(&self) -> u64 {
        u128::from_be_bytes(self.metadata.random_id()) as u64
    }

    /// Commits a change of the bucket's state to the metadata.
    async fn decide(&self, change: bucket::Change) -> Result<(), Error> {
        self.metadata.commit(Proposal::Bucket(change)).await.map_err(Error::Metadata)
    }

    /// Uploads the stable records of the led partitions, except where that fails. The caller bounds
    /// the wait.
    pub async fn flush(&self) {
        self.leaders.lock().values().for_each(handle::Handle::flush);
        while self.store().is_ok() && self.leaders.lock().values().any(handle::Handle::is_flushing)
        {
            tokio::time::sleep(std::time::Duration::from_millis(LOOK_MS / 10)).await;
        }
    }

    /// Returns the status. It takes no partition's lock, so it responds while a disk hangs.
    pub fn status(&self) -> Status {
        let image = self.metadata.image();
        let now_ms = self.host.clock.monotonic_ms();
        let leaders = self.leaders.lock();
        let partitions = leaders.iter().filter_map(|(&(topic, index), leader)| {
            let pointer = image.topic_by_id(topic)?.bounds(index).pointer();
            let partition = self.host.table.by_id(topic, index)?;
            let report = leader.report();
            Some(PartitionStatus {
                name: partition.topic_partition().clone(),
                remote_bytes: pointer.map_or(0, |pointer| pointer.bytes),
                lag_bytes: report.pending_bytes,
                lag_ms: report.due_since_ms.map_or(0, |since| now_ms.abs_diff(since)),
                problem: report.problem,
                unreadable: partition.tiers.unreadable(),
            })
        });
        let partitions = partitions.collect();
        let counts = self.remote.counts();
        let Access { url, problem, fenced, unwatched, uncollected, .. } =
            self.access.lock().clone();
        let is_disputed = self.competitors.is_disputed();
        Status { url, problem, fenced, is_disputed, unwatched, uncollected, partitions, counts }
    }
}
