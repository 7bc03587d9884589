//! Requests about a whole cluster, for backups and mirrors: batched, and retried for as long as the
//! caller allows. The types that derive `Serialize` are part of the stored formats of backups and
//! catalogs, so their fields must stay compatible.

mod configs;
mod groups;
mod shares;

pub use super::error::{check, is_feature_missing};
pub use configs::{Change, Configs, Described, Resource, ResourceConfigs, described};
pub use groups::{Group, GroupOffset};
pub use shares::{ShareGroup, SharePartition, is_share_group};

use super::cluster::{Purpose, Retry, Snapshot};
use super::requests::{self, PartitionWithEpoch};
use super::{Admin, Cluster, Error, admin, reader};
use crate::partition::TopicPartition;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use purlin_admin_api::tags::HORIZON_TAG;
use purlin_base::env::rng;
use purlin_base::logging::tracing;
use purlin_base::ordered::{CollectTree as _, Tree as _};
use purlin_base::protocol::messages::describe_transactions::DescribeTransactionsRequest;
use purlin_base::protocol::messages::list_offsets::ListOffsetsPartitionResponse;
use purlin_base::protocol::{ErrorCode, Request};
use purlin_base::types::{LeaderEpoch, NodeId, Offset, TopicId};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How many futures `concurrently` runs at a time, each with one request in flight.
pub const CONCURRENCY: usize = 8;

/// The most partitions, or transactional ids, in one request.
pub const PARTITIONS_PER_REQUEST: usize = 1_000;

/// The log target, which keeps its name from earlier releases because users' log filters refer to
/// it.
const LOG_TARGET: &str = "purlin::backup::session";

/// How long a broker may wait for replicas before it responds.
pub const BROKER_TIMEOUT_MS: i32 = 10_000;

/// Which end of a partition's log to look up. Each value is the special timestamp that asks
/// ListOffsets for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    /// The first offset on the broker's disk. Earlier records may be in object storage.
    LocalStart = -4,
    Start = -2,
    HighWatermark = -1,
}

/// Offsets by topic name and partition.
pub type Offsets = BTreeMap<TopicPartition, Offset>;

/// The rows of ListOffsets responses, by topic name and partition.
type OffsetRows = BTreeMap<TopicPartition, ListOffsetsPartitionResponse>;

/// A session in which one task sends batched requests to a cluster, and retries them.
pub struct Bulk {
    pub cluster: Arc<Cluster>,
    pub admin: Admin,
    retry_timeout: Duration,
    /// Whether the warning about unavailable storage has been logged. It is logged once.
    has_warned: Cell<bool>,
}

/// The error for a response that lacks what was asked for.
pub fn omitted(what: String) -> Error {
    Error::refused(what, ErrorCode::UnknownServerError, Some("the response omits it"))
}

/// Runs a bounded number of jobs at a time, until the first error. Results are unordered.
pub async fn concurrently<T, E>(
    jobs: impl IntoIterator<Item = impl Future<Output = Result<T, E>>>,
) -> Result<Vec<T>, E> {
    stream::iter(jobs).buffer_unordered(CONCURRENCY).try_collect().await
}

/// Turns a missing feature into an empty list, as on a cluster without an authoriser or of an older
/// release.
pub fn or_empty<T>(listed: Result<Vec<T>, Error>) -> Result<Vec<T>, Error> {
    match listed {
        Err(error) if is_feature_missing(&error) => Ok(Vec::new()),
        listed => listed,
    }
}

impl Bulk {
    /// Creates a session that retries a failing request for `retry_timeout`.
    pub fn new(cluster: Arc<Cluster>, retry_timeout: Duration) -> Self {
        let admin = Admin::new(Arc::clone(&cluster));
        Self { cluster, admin, retry_timeout, has_warned: false.into() }
    }

    /// Repeats an idempotent step after transient errors, with fresh metadata of `topics`. `None`
    /// refreshes all topics.
    pub fn retrying<T>(
        &self,
        topics: Option<&[&str]>,
        step: impl AsyncFnMut() -> Result<T, Error>,
    ) -> impl Future<Output = Result<T, Error>> {
        self.retrying_if(Error::is_retriable, topics, step)
    }

    /// As [`Self::retrying`], for the errors that `is_transient` accepts. A step that reads a log
    /// passes [`reader::is_transient`], and one that writes passes [`crate::writer::is_transient`].
    pub async fn retrying_if<T>(
        &self,
        is_transient: fn(&Error) -> bool,
        topics: Option<&[&str]>,
        mut step: impl AsyncFnMut() -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut retry = Retry::new(self.cluster.backoff(), self.retry_timeout);
        loop {
            let error = match step().await {
                Err(error) if is_transient(&error) && retry.has_time() => error,
                result => return result,
            };
            if error.code() == Some(ErrorCode::KafkaStorageError) && !self.has_warned.replace(true)
            {
                tracing::warn!(target: LOG_TARGET, "waiting for the bucket, or for a broker's disk: {error}");
            }
            tracing::debug!(target: LOG_TARGET, %error, "retrying");
            retry.pause().await;
            // A failed refresh is ignored, because the next attempt fails too if the cluster stays
            // unreachable.
            let _ = self.cluster.refresh(topics).await;
        }
    }

    /// All topics, from a broker that is in contact with the metadata quorum. Tries once.
    pub async fn all_topics(&self) -> Result<Snapshot, Error> {
        self.cluster.refresh_from_quorum().await?;
        Ok(self.cluster.snapshot())
    }

    /// Whether ACLs may hide some topics or transactional ids from the principal. The test is to
    /// describe a random name. Brokers silently omit what is hidden from their listings. A backup
    /// could then miss a transaction that commits while it reads the end offsets, and save that
    /// commit in only some partitions.
    pub async fn is_restricted(&self) -> bool {
        let name = format!("purlin-backup-{}", TopicId(rng::id_bytes()));
        let transactional_ids = vec![name.as_str().into()];
        let request = DescribeTransactionsRequest { transactional_ids, ..Default::default() };
        let states =
            self.cluster.ask_any(&request).await.map(|response| response.transaction_states);
        let topic = self.admin.describe_configs(&admin::Resource::Topic(name), false).await;
        let mut codes = states.iter().flatten().map(|state| state.error_code);
        codes.any(|code| code == ErrorCode::TransactionalIdAuthorizationFailed)
            || topic.is_err_and(|error| error.code() == Some(ErrorCode::TopicAuthorizationFailed))
    }

    /// A partition's leader and leader epoch, from the client's cached metadata.
    pub fn leader(&self, topic: &str, partition: i32) -> Result<(NodeId, LeaderEpoch), Error> {
        self.cluster.leader(topic, partition).ok_or_else(|| {
            let what = format!("partition {topic}-{partition}");
            Error::refused(what, ErrorCode::LeaderNotAvailable, None)
        })
    }

    /// Sends a request once, and gives up early if the cluster fences the broker.
    pub async fn call<R: Request>(&self, node: NodeId, request: &R) -> Result<R::Response, Error> {
        let connection = self.cluster.connection(node, Purpose::Fetch).await?;
        self.cluster.unless_gone(&connection, Vec::new, connection.call(request)).await
    }

    /// Runs `query` with the leaders of an internal topic such as `__consumer_offsets`, which are
    /// the coordinators. Each of them lists only what it coordinates, so this fails unless every
    /// partition kept its leader throughout.
    pub async fn query_coordinators<T>(
        &self,
        topic: &str,
        query: impl AsyncFnOnce(Vec<NodeId>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.cluster.refresh(Some(&[topic])).await?;
        let count = self.cluster.topic(topic).map_or(0, |topic| topic.partitions.len());
        let partitions = || (0..).take(count).map(|index| (topic, index));
        let leaders =
            partitions().map(|(_, index)| self.leader(topic, index).map(|leader| leader.0));
        let leaders: BTreeSet<NodeId> = leaders.collect::<Result<_, _>>()?;
        self.offsets(partitions(), Bound::Start).await?;
        let result = query(leaders.into_iter().collect()).await?;
        self.offsets(partitions(), Bound::Start).await?;
        Ok(result)
    }

    /// A bound of each partition, asked of all leaders at once. Tries once.
    pub async fn offsets<'t>(
        &self,
        partitions: impl IntoIterator<Item = (&'t str, i32)>,
        bound: Bound,
    ) -> Result<Offsets, Error> {
        let rows = self.offset_rows(partitions, bound).await?;
        Ok(rows
            .into_iter()
            .map(|(topic_partition, row)| (topic_partition, row.offset))
            .collect_tree())
    }

    /// As [`Self::offsets`], with retries.
    pub async fn retry_offsets(
        &self,
        partitions: &[(&str, i32)],
        bound: Bound,
    ) -> Result<Offsets, Error> {
        let topics = Vec::from_iter(BTreeSet::of(partitions.iter().map(|(name, _)| *name)));
        let read = async || self.offsets(partitions.iter().copied(), bound).await;
        self.retrying_if(reader::is_transient, Some(&topics), read).await
    }

    /// As [`Self::offsets`], with each partition's whole response.
    pub async fn offset_rows<'t>(
        &self,
        partitions: impl IntoIterator<Item = (&'t str, i32)>,
        bound: Bound,
    ) -> Result<OffsetRows, Error> {
        let mut by_leader: BTreeMap<NodeId, Vec<PartitionWithEpoch<'_>>> = BTreeMap::new();
        for (topic, partition) in partitions {
            let (node, epoch) = self.leader(topic, partition)?;
            by_leader.entry(node).or_default().push((topic, partition, epoch));
        }
        let requests =
            by_leader.iter().map(|(node, rows)| self.offsets_from_leader(*node, rows, bound));
        Ok(futures::future::try_join_all(requests).await?.into_iter().flatten().collect_tree())
    }

    /// Asks the leader `node` for a bound of each partition in `rows`.
    async fn offsets_from_leader(
        &self,
        node: NodeId,
        rows: &[PartitionWithEpoch<'_>],
        bound: Bound,
    ) -> Result<OffsetRows, Error> {
        let mut offsets = OffsetRows::new();
        for rows in rows.chunks(PARTITIONS_PER_REQUEST) {
            let mut request = requests::list_offsets(rows, bound as i64, BROKER_TIMEOUT_MS);
            // `HORIZON_TAG` asks the leader to add each partition's compaction horizon to the
            // response. That is the offset below which compaction may have removed tombstones.
            request.unknown_tagged_fields.push(HORIZON_TAG, bytes::Bytes::new());
            for topic in self.call(node, &request).await?.topics {
                for row in topic.partitions {
                    let partition = row.partition_index.0;
                    let what = || format!("the offsets of {}-{partition}", topic.name);
                    check(row.error_code, None, what)?;
                    offsets.insert((topic.name.to_string(), partition), row);
                }
            }
        }
        Ok(offsets)
    }
}

/// One entry of [`Bulk::offsets`].
pub fn offset_of(offsets: &Offsets, topic: &str, partition: i32) -> Result<Offset, Error> {
    let offset = offsets.get(&(topic.to_owned(), partition)).copied();
    offset.ok_or_else(|| omitted(format!("the offsets of {topic}-{partition}")))
}
