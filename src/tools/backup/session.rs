//! The connection to a cluster: retries, the rate limit, and requests to partition leaders.

use super::Meter;
use crate::client::cluster::{Purpose, Snapshot};
use crate::client::{Admin, Cluster, Error};
use crate::limits::backup::{CONCURRENCY, PARTITIONS_PER_REQUEST, REQUEST_BYTES};
use crate::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsTopic,
};
use crate::protocol::{ErrorCode, Request, Str};
use crate::types::tags::HORIZON_TAG;
use crate::types::{LeaderEpoch, NodeId, Offset, PartitionIndex};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a broker may wait for replicas before it responds.
pub(super) const BROKER_TIMEOUT_MS: i32 = 10_000;

/// A bound of a partition's committed records.
#[derive(Debug, Clone, Copy)]
pub enum Bound {
    LocalStart = -4,
    Start = -2,
    HighWatermark = -1,
}

/// Offsets by topic name and partition.
pub type Offsets = BTreeMap<(String, i32), Offset>;

type OffsetRows = BTreeMap<(String, i32), ListOffsetsPartitionResponse>;

/// One command's use of a cluster.
pub struct Session<'a> {
    pub(super) cluster: Arc<Cluster>,
    pub(super) admin: Admin,
    pub(super) meter: &'a Meter<'a>,
    retry_timeout: Duration,
    /// Bytes per second.
    rate: Option<u64>,
    /// When the bytes so far are within the rate.
    paid_until: Cell<Instant>,
    has_waited: Cell<bool>,
}

/// Turns an error code into an error.
pub(super) fn check(
    code: ErrorCode,
    message: Option<&str>,
    what: impl FnOnce() -> String,
) -> Result<(), Error> {
    if code.is_ok() { Ok(()) } else { Err(Error::refused(what(), code, message)) }
}

/// The error for a response that lacks what was asked for.
pub(super) fn omitted(what: String) -> Error {
    Error::refused(what, ErrorCode::UnknownServerError, Some("the response omits it"))
}

/// Runs a bounded number of jobs at a time, until the first error. Results are unordered.
pub(super) async fn concurrently<T, E>(
    jobs: impl IntoIterator<Item = impl Future<Output = Result<T, E>>>,
) -> Result<Vec<T>, E> {
    stream::iter(jobs).buffer_unordered(CONCURRENCY).try_collect().await
}

impl<'a> Session<'a> {
    /// A failing request is retried for `retry_timeout`. `rate` limits record bytes per second.
    pub fn new(
        cluster: Arc<Cluster>,
        meter: &'a Meter<'a>,
        retry_timeout: Duration,
        rate: Option<u64>,
    ) -> Self {
        let admin = Admin::new(Arc::clone(&cluster));
        Self {
            cluster,
            admin,
            meter,
            retry_timeout,
            rate,
            paid_until: Cell::new(Instant::now()),
            has_waited: false.into(),
        }
    }

    /// Repeats an idempotent step after transient errors, with fresh metadata of `topics`. `None`
    /// refreshes all topics.
    pub async fn retrying<T>(
        &self,
        topics: Option<&[&str]>,
        mut step: impl AsyncFnMut() -> Result<T, Error>,
    ) -> Result<T, Error> {
        let deadline = Instant::now() + self.retry_timeout;
        let mut backoff = self.cluster.backoff();
        loop {
            match step().await {
                Err(error) if error.is_retriable() && Instant::now() < deadline => {
                    if error.code() == Some(ErrorCode::KafkaStorageError)
                        && !self.has_waited.replace(true)
                    {
                        purlin_base::warn!(
                            "waiting for the bucket, or for a broker's disk: {error}"
                        );
                    }
                    purlin_base::debug!(%error, "retrying");
                }
                result => return result,
            }
            backoff.wait().await;
            // The next attempt reports a cluster that stays unreachable.
            let _ = self.cluster.refresh(topics).await;
        }
    }

    /// All topics, from a broker with a quorum. Tries once.
    pub(super) async fn all_topics(&self) -> Result<Snapshot, Error> {
        self.cluster.refresh_from_quorum().await?;
        Ok(self.cluster.snapshot())
    }

    /// Record bytes per request: small enough to keep a limited rate smooth.
    pub(super) fn request_bytes(&self) -> usize {
        let share = self.rate.map_or(u64::MAX, |rate| rate / CONCURRENCY as u64);
        usize::try_from(share).unwrap_or(usize::MAX).clamp(1, REQUEST_BYTES)
    }

    /// Waits until `bytes` more are within the rate.
    pub(super) async fn throttle(&self, bytes: usize) {
        let Some(rate) = self.rate else { return };
        let cost = Duration::from_secs_f64(bytes as f64 / rate as f64);
        let until = self.paid_until.get().max(Instant::now()) + cost;
        self.paid_until.set(until);
        tokio::time::sleep_until(until).await;
    }

    pub(super) fn leader(
        &self,
        topic: &str,
        partition: i32,
    ) -> Result<(NodeId, LeaderEpoch), Error> {
        self.cluster.leader(topic, partition).ok_or_else(|| {
            let what = format!("partition {topic}-{partition}");
            Error::refused(what, ErrorCode::LeaderNotAvailable, None)
        })
    }

    /// Sends a request once, and gives up early if the cluster fences the broker.
    pub(super) async fn call<R: Request>(
        &self,
        node: NodeId,
        request: &R,
    ) -> Result<R::Response, Error> {
        let connection = self.cluster.connection(node, Purpose::Fetch).await?;
        self.cluster.unless_gone(&connection, Vec::new, connection.call(request)).await
    }

    /// Runs `ask` with the leaders of a coordinators' topic. Each lists only what it coordinates,
    /// so this fails unless every partition kept its leader throughout.
    pub(super) async fn ask_coordinators<T>(
        &self,
        topic: &str,
        ask: impl AsyncFnOnce(Vec<NodeId>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.cluster.refresh(Some(&[topic])).await?;
        let count = self.cluster.topic(topic).map_or(0, |topic| topic.partitions.len());
        let partitions = || (0..).take(count).map(|index| (topic, index));
        let leaders = partitions().map(|(_, index)| self.leader(topic, index).map(|it| it.0));
        let leaders: BTreeSet<NodeId> = leaders.collect::<Result<_, _>>()?;
        self.offsets(partitions(), Bound::Start).await?;
        let result = ask(leaders.into_iter().collect()).await?;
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
        Ok(rows.into_iter().map(|(place, row)| (place, row.offset)).collect())
    }

    /// As [`Self::offsets`], with each partition's whole response.
    pub(super) async fn offset_rows<'t>(
        &self,
        partitions: impl IntoIterator<Item = (&'t str, i32)>,
        bound: Bound,
    ) -> Result<OffsetRows, Error> {
        let mut by_leader: BTreeMap<NodeId, Vec<(&str, ListOffsetsPartition)>> = BTreeMap::new();
        for (topic, partition) in partitions {
            let (node, current_leader_epoch) = self.leader(topic, partition)?;
            let row = ListOffsetsPartition {
                partition_index: PartitionIndex(partition),
                current_leader_epoch,
                timestamp: bound as i64,
                ..Default::default()
            };
            by_leader.entry(node).or_default().push((topic, row));
        }
        let requests = by_leader.iter().map(|(node, rows)| self.offsets_at(*node, rows));
        Ok(futures::future::try_join_all(requests).await?.into_iter().flatten().collect())
    }

    async fn offsets_at(
        &self,
        node: NodeId,
        rows: &[(&str, ListOffsetsPartition)],
    ) -> Result<OffsetRows, Error> {
        let mut offsets = OffsetRows::new();
        for rows in rows.chunks(PARTITIONS_PER_REQUEST) {
            let topics = rows.chunk_by(|a, b| a.0 == b.0).map(|rows| ListOffsetsTopic {
                name: Str::from(rows[0].0),
                partitions: rows.iter().map(|(_, row)| row.clone()).collect(),
                ..Default::default()
            });
            let mut request = ListOffsetsRequest {
                replica_id: NodeId::NONE,
                topics: topics.collect(),
                timeout_ms: BROKER_TIMEOUT_MS,
                ..Default::default()
            };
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

/// One entry of [`Session::offsets`].
pub(super) fn offset_of(offsets: &Offsets, topic: &str, partition: i32) -> Result<Offset, Error> {
    let offset = offsets.get(&(topic.to_owned(), partition)).copied();
    offset.ok_or_else(|| omitted(format!("the offsets of {topic}-{partition}")))
}
