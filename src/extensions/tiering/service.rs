//! The state that the tasks of tiering share on one node.
//!
//! A partition's *tier* is its records in the bucket.
//!
//! Two copies of a cluster must not write to the same bucket. The bucket therefore stores a random
//! number, the *claim*, and the cluster whose number that is *holds* the bucket. If another copy
//! has written there, this node is *fenced*: it may not upload or delete.

use crate::competitors::CompetingClusters;
use crate::limits::{CHECK_INTERVAL_MS, OBJECT_BYTES, ROUNDS_MAX};
use crate::proof::{AccessIntent, ClaimProof};
use crate::{
    Error, PartitionStatus, Proposal, Quorum, RestorePoints, Status, commit, handle, turns,
};
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::types::LeaderEpoch;
use purlin_base::types::bounds::LogBounds;
use purlin_base::types::memory::Pool;
use purlin_base::types::{ClusterId, PartitionId, TopicId};
use purlin_broker::handles::Core;
use purlin_bucket::Bucket;
use purlin_metadata::state::bounds::{Advance, Bound};
use purlin_metadata::state::bucket;
use purlin_remote::{Reader, Remote, Store};
use purlin_replication::partition::Partition;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit};

/// This node's connection to the bucket, and the problems that its status reports.
#[derive(Debug, Clone, Default)]
pub(crate) struct BucketAccess {
    pub(crate) url: Option<String>,
    /// The client for the bucket, once it is opened.
    pub(crate) link: Option<Store>,
    /// Whether this cluster is known to hold the bucket, and no other copy of the cluster does.
    pub(crate) is_claim_verified: bool,
    /// Why the periodic read of the claim fails, if it has failed more than once in a row.
    pub(crate) claim_read_error: Option<String>,
    /// Why this node is fenced, if it is.
    pub(crate) fenced: Option<String>,
    /// Why the objects of deleted topics cannot be removed.
    pub(crate) cleanup_error: Option<String>,
    /// Why this node cannot use the bucket, unless the reason is that it is fenced.
    pub(crate) problem: Option<String>,
}

/// A node's part in tiering.
#[derive(Debug)]
pub struct Tiering {
    /// This node's partitions, configuration and clock.
    pub(crate) host: Arc<Core>,
    pub(crate) metadata: Arc<dyn Quorum>,
    /// The connection and caches through which partitions read from the bucket.
    pub(crate) remote: Arc<Remote>,
    pub(crate) access: Mutex<BucketAccess>,
    /// The task of each tiered partition that this node leads.
    pub(crate) leaders: Mutex<BTreeMap<PartitionId, handle::Handle>>,
    /// Combines the partitions' changes of log bounds into shared metadata entries.
    pub(crate) commits: commit::CommitBatcher,
    /// When this node last made a claim, and when it last checked the claim in the bucket.
    pub(crate) proof: tokio::sync::Mutex<Option<ClaimProof>>,
    /// What is known of other copies of this cluster that need the same bucket.
    pub(crate) competitors: CompetingClusters,
    /// The state of restore points. A restore point holds the offsets of all partitions and groups
    /// as of one moment.
    pub(crate) points: RestorePoints,
    /// Limits how many partitions change their tier at once. One such change is a round.
    pub(crate) rounds: Semaphore,
    /// Makes topics take turns for the permits of `rounds`.
    pub(crate) round_queue: turns::FairQueue,
    /// Makes topics take turns for the upload quota and the upload memory.
    pub(crate) object_queue: turns::FairQueue,
    /// The memory for objects that are being uploaded, with one permit for each byte.
    pub(crate) upload_memory: Semaphore,
    pub(crate) upload_bytes_max: usize,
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
            commits: commit::CommitBatcher::default(),
            proof: Default::default(),
            competitors: CompetingClusters::default(),
            points: RestorePoints::default(),
            rounds: Semaphore::new(ROUNDS_MAX),
            round_queue: turns::FairQueue::default(),
            object_queue: turns::FairQueue::default(),
            upload_memory: Semaphore::new(upload_bytes_max),
            upload_bytes_max,
        })
    }

    /// The bytes in use and the limit of each of tiering's memory pools.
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

    /// Returns the client for the bucket, or the reason why this node may not write there now.
    pub(crate) fn store(&self) -> Result<Store, Error> {
        let access = self.access.lock();
        let store = access.link.clone().filter(|_| access.is_claim_verified);
        store.ok_or_else(|| match (&access.fenced, &access.problem) {
            (Some(cause), _) => Error::Fenced(cause.clone()),
            (None, Some(problem)) => purlin_remote::Error::Unavailable(problem.clone()).into(),
            (None, None) => Error::Superseded,
        })
    }

    /// Checks that this cluster still holds the bucket. Call it before a write under `prefix` that
    /// belongs to no topic.
    pub async fn check_may_write(&self, prefix: ClusterId) -> Result<(), String> {
        self.check_claim(prefix, AccessIntent::Write(None)).await.map_err(|error| error.to_string())
    }

    /// Reads and writes the bucket once.
    pub async fn probe(&self) -> Result<(), Error> {
        self.check_claim(self.metadata.image().bucket_prefix(), AccessIntent::Probe).await
    }

    pub fn points(&self) -> &RestorePoints {
        &self.points
    }

    /// Waits until one more partition may change its tier.
    pub(crate) async fn begin_round(&self, topic: TopicId) -> Option<SemaphorePermit<'_>> {
        self.round_queue.wait(topic, self.rounds.acquire()).await.ok()
    }

    pub(crate) fn random(&self) -> u64 {
        u128::from_be_bytes(self.metadata.random_id()) as u64
    }

    /// Commits a change of the bucket's state to the metadata.
    pub(crate) async fn commit_bucket_change(&self, change: bucket::Change) -> Result<(), Error> {
        self.metadata.commit(Proposal::Bucket(change)).await.map_err(Error::Metadata)
    }

    /// Uploads the records below the last stable offset of each partition that this node leads. It
    /// does not wait for partitions whose uploads fail. It has no timeout, so the caller must set
    /// one.
    pub async fn flush(&self) {
        self.leaders.lock().values().for_each(handle::Handle::flush);
        while self.store().is_ok() && self.leaders.lock().values().any(handle::Handle::is_flushing)
        {
            tokio::time::sleep(std::time::Duration::from_millis(CHECK_INTERVAL_MS / 10)).await;
        }
    }

    /// Returns the status. It takes no partition's lock, so it responds while a disk hangs.
    pub fn status(&self) -> Status {
        let image = self.metadata.image();
        let now_ms = self.host.clock.monotonic_ms();
        let leaders = self.leaders.lock();
        let partitions = leaders.iter().filter_map(|(id, leader)| {
            let pointer = image.topic_by_id(id.topic_id)?.bounds(id.partition).pointer();
            let partition = self.host.table.by_id(id.topic_id, id.partition)?;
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
        let BucketAccess { url, problem, fenced, claim_read_error, cleanup_error, .. } =
            self.access.lock().clone();
        let is_disputed = self.competitors.is_disputed();
        Status {
            url,
            problem,
            fenced,
            is_disputed,
            claim_read_error,
            cleanup_error,
            partitions,
            counts,
        }
    }

    /// Proposes new log bounds in one metadata entry, and applies the committed bounds to the
    /// partition. The controller ignores the bounds of a deposed leader, so the caller has to check
    /// the result.
    pub(super) async fn commit(
        &self,
        partition: &Arc<Partition>,
        epoch: LeaderEpoch,
        bounds: &[Bound],
    ) -> Result<LogBounds, Error> {
        let topic = partition.topic_id();
        let index = partition.topic_partition().partition;
        let advances = bounds.iter().flat_map(|bound| {
            Advance::new(topic, index, epoch, *bound)
                .with_commit(|start| partition.commits().commit_deleted_by(start))
        });
        self.commits.submit(advances.collect()).await?;
        let image = self.metadata.image();
        let committed = image.topic_by_id(topic).ok_or(Error::Superseded)?.bounds(index);
        let partition = Arc::clone(partition);
        let adopt = move || {
            partition.history().set_bounds(committed);
            partition.history().adopt_log_start();
        };
        spawn::blocking("local retention", adopt).await;
        Ok(committed)
    }
}
