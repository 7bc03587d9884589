//! Sends a share consumer's ShareFetch and ShareAcknowledge requests. One `Request` type and one
//! `Response` type stand for both.

use super::acquired::{Acquired, Span};
use super::{Partition, ShareOptions};
use crate::connection::Connection;
use crate::{Cluster, Error, bulk};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::messages::share_acknowledge::{
    ShareAcknowledgePartition, ShareAcknowledgeRequest, ShareAcknowledgeTopic,
};
use purlin_base::protocol::messages::share_fetch::{
    AcknowledgementBatch, AcquiredRecords, ShareFetchPartition, ShareFetchRequest, ShareFetchTopic,
    ShareForgottenTopic, ShareLeader,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{NodeId, Offset, PartitionId, PartitionIndex, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The first version with renewals (KIP-1222).
const RENEW_VERSION: i16 = 2;

/// The cluster, group and member on whose behalf the requests are sent.
#[derive(Debug)]
pub(super) struct Requester {
    pub(super) cluster: Arc<Cluster>,
    pub(super) group: Str,
    pub(super) member: Str,
}

/// The most records and bytes that one fetch may acquire, and how long it may wait for them.
#[derive(Debug, Clone, Copy)]
pub(super) struct FetchLimits {
    records: i32,
    /// Whether the broker must keep to `records`, instead of rounding up to the end of a batch.
    is_exact: bool,
    bytes: i32,
    wait_ms: i32,
}

impl From<&ShareOptions> for FetchLimits {
    fn from(options: &ShareOptions) -> Self {
        Self {
            records: options.records_max.try_into().unwrap_or(i32::MAX),
            is_exact: !options.whole_batches,
            bytes: options.fetch_bytes_max.try_into().unwrap_or(i32::MAX),
            wait_ms: options.fetch_wait_ms_max.try_into().unwrap_or(i32::MAX),
        }
    }
}

#[derive(Debug)]
pub(super) enum Purpose {
    /// Acquires records from the `wanted` partitions.
    Fetch { wanted: BTreeSet<Partition>, limits: FetchLimits },
    /// Only sends acknowledgements.
    Acknowledge,
    /// Ends the share session.
    Close,
}

#[derive(Debug)]
pub(super) struct Request {
    pub(super) node: NodeId,
    /// The session's connection, or `None` for its first request.
    pub(super) connection: Option<Connection>,
    /// The share session's epoch.
    pub(super) epoch: i32,
    pub(super) purpose: Purpose,
    /// The partitions that join the session or have acknowledgements. Each acknowledgement is a
    /// first offset, a last offset and a type.
    pub(super) listed_partitions: BTreeMap<Partition, Vec<(i64, i64, i8)>>,
    /// The partitions to remove from the share session.
    pub(super) forgotten: Vec<Partition>,
    /// Whether any of the acknowledgements renews a lock.
    pub(super) renews: bool,
}

#[derive(Debug)]
pub(super) struct Response {
    pub(super) connection: Connection,
    /// When the response arrived.
    pub(super) received: Instant,
    /// How long a record stays locked, if the broker has reported that.
    pub(super) lock_duration: Option<Duration>,
    /// How long the broker asks the client to pause because of a quota.
    pub(super) throttle: Duration,
    /// The result for each partition. A fetch response may omit those that have nothing to report.
    pub(super) partitions: BTreeMap<Partition, PartitionResponse>,
}

#[derive(Debug)]
pub(super) struct PartitionResponse {
    /// The result of the partition's acknowledgements.
    pub(super) acknowledged: Result<(), Error>,
    /// The records that were acquired, or why the fetch failed.
    pub(super) fetched: Result<Acquired, Error>,
}

impl Request {
    /// Sends the request, connecting first if needed. An error ends the session.
    pub(super) async fn send(self, requester: Arc<Requester>) -> Result<Response, Error> {
        let cluster = &requester.cluster;
        let connection = match &self.connection {
            Some(open) => open.clone(),
            None => {
                let address =
                    cluster.snapshot().brokers.remove(&self.node).map(|broker| broker.address);
                let what = format!("broker {}", self.node);
                let unknown = Error::refused(what, ErrorCode::BrokerNotAvailable, None);
                cluster.open(&address.ok_or(unknown)?).await?
            }
        };
        let response = async {
            match &self.purpose {
                Purpose::Fetch { limits, .. } => self.fetch(&requester, &connection, *limits).await,
                _ => self.acknowledge(&requester, &connection).await,
            }
        };
        let topics = || self.partitions().map(|partition| &*partition.topic).collect();
        cluster.unless_gone(&connection, topics, response).await
    }

    /// The partitions that the response may contain.
    fn partitions(&self) -> impl Iterator<Item = &Partition> {
        let wanted = match &self.purpose {
            Purpose::Fetch { wanted, .. } => Some(wanted),
            _ => None,
        };
        wanted.into_iter().flatten().chain(self.listed_partitions.keys())
    }

    fn partitions_by_id(&self) -> BTreeMap<PartitionId, &Partition> {
        self.partitions().map(|partition| (partition.id(), partition)).collect_tree()
    }

    /// Groups `listed_partitions` by topic. `entry` builds the wire form of each partition.
    fn listed_by_topic<T>(
        &self,
        entry: impl Fn(PartitionIndex, Vec<AcknowledgementBatch>) -> T,
    ) -> BTreeMap<TopicId, Vec<T>> {
        let batch = |&(first, last, kind): &(i64, i64, i8)| AcknowledgementBatch {
            first_offset: Offset(first),
            last_offset: Offset(last),
            acknowledge_types: vec![kind],
            ..Default::default()
        };
        let mut topics: BTreeMap<TopicId, Vec<T>> = BTreeMap::new();
        for (partition, batches) in &self.listed_partitions {
            let entry = entry(PartitionIndex(partition.index), batches.iter().map(batch).collect());
            topics.entry(partition.topic_id).or_default().push(entry);
        }
        topics
    }

    async fn fetch(
        &self,
        requester: &Requester,
        connection: &Connection,
        limits: FetchLimits,
    ) -> Result<Response, Error> {
        let topics = self.listed_by_topic(|partition_index, acknowledgement_batches| {
            ShareFetchPartition { partition_index, acknowledgement_batches, ..Default::default() }
        });
        let topic =
            |(topic_id, partitions)| ShareFetchTopic { topic_id, partitions, ..Default::default() };
        let forget = |partitions: &[Partition]| ShareForgottenTopic {
            topic_id: partitions.first().map_or(TopicId::ZERO, |first| first.topic_id),
            partitions: partitions
                .iter()
                .map(|partition| PartitionIndex(partition.index))
                .collect(),
            ..Default::default()
        };
        let forgotten = self.forgotten.chunk_by(|a, b| a.topic_id == b.topic_id);
        let request = ShareFetchRequest {
            group_id: Some(requester.group.clone()),
            member_id: Some(requester.member.clone()),
            share_session_epoch: self.epoch,
            max_wait_ms: limits.wait_ms,
            min_bytes: 1,
            max_bytes: limits.bytes,
            max_records: limits.records,
            batch_size: limits.records,
            share_acquire_mode: i8::from(limits.is_exact),
            topics: topics.into_iter().map(topic).collect(),
            forgotten_topics_data: forgotten.map(forget).collect(),
            ..Default::default()
        };
        let slack_ms = requester.cluster.options().request_timeout_ms;
        let timeout = duration(limits.wait_ms) + Duration::from_millis(slack_ms);
        let response = connection.call_within(&request, timeout, i16::MAX).await?;
        let received = Instant::now();
        self.check_session_error(
            requester,
            response.error_code,
            response.error_message.as_deref(),
        )?;
        let requested = self.partitions_by_id();
        let mut partitions = BTreeMap::new();
        for topic in response.responses {
            for row in topic.partitions {
                let Some(&partition) =
                    requested.get(&PartitionId::new(topic.topic_id, row.partition_index))
                else {
                    continue;
                };
                requester.learn_leader_hint(partition, &row.current_leader);
                let code = row.acknowledge_error_code;
                let message = &row.acknowledge_error_message;
                let acknowledged = check("acknowledging in", partition, code, message.as_deref());
                let span = |acquired: &AcquiredRecords| Span {
                    first: acquired.first_offset.0,
                    last: acquired.last_offset.0,
                    delivery_count: acquired.delivery_count,
                };
                let spans = row.acquired_records.iter().map(span).collect();
                let fetched =
                    check("fetching from", partition, row.error_code, row.error_message.as_deref())
                        .map(|()| Acquired { spans, batches: row.records });
                partitions.insert(partition.clone(), PartitionResponse { acknowledged, fetched });
            }
        }
        Ok(Response {
            connection: connection.clone(),
            received,
            lock_duration: lock_duration(response.acquisition_lock_timeout_ms),
            throttle: duration(response.throttle_time_ms),
            partitions,
        })
    }

    async fn acknowledge(
        &self,
        requester: &Requester,
        connection: &Connection,
    ) -> Result<Response, Error> {
        let version = connection.version_of::<ShareAcknowledgeRequest>(i16::MAX);
        if self.renews && version < Some(RENEW_VERSION) {
            let address = connection.address().clone();
            return Err(Error::Unsupported { address, what: "ShareAcknowledge with renewals" });
        }
        let topics = self.listed_by_topic(|partition_index, acknowledgement_batches| {
            ShareAcknowledgePartition {
                partition_index,
                acknowledgement_batches,
                ..Default::default()
            }
        });
        let topic = |(topic_id, partitions)| ShareAcknowledgeTopic {
            topic_id,
            partitions,
            ..Default::default()
        };
        let request = ShareAcknowledgeRequest {
            group_id: Some(requester.group.clone()),
            member_id: Some(requester.member.clone()),
            share_session_epoch: self.epoch,
            is_renew_ack: self.renews,
            topics: topics.into_iter().map(topic).collect(),
            ..Default::default()
        };
        let response = connection.call(&request).await?;
        let received = Instant::now();
        self.check_session_error(
            requester,
            response.error_code,
            response.error_message.as_deref(),
        )?;
        let requested = self.partitions_by_id();
        let mut partitions = BTreeMap::new();
        for topic in &response.responses {
            for row in &topic.partitions {
                let Some(&partition) =
                    requested.get(&PartitionId::new(topic.topic_id, row.partition_index))
                else {
                    continue;
                };
                requester.learn_leader_hint(partition, &row.current_leader);
                let message = row.error_message.as_deref();
                let acknowledged = check("acknowledging in", partition, row.error_code, message);
                let fetched = Ok(Acquired::default());
                partitions.insert(partition.clone(), PartitionResponse { acknowledged, fetched });
            }
        }
        Ok(Response {
            connection: connection.clone(),
            received,
            lock_duration: lock_duration(response.acquisition_lock_timeout_ms),
            throttle: duration(response.throttle_time_ms),
            partitions,
        })
    }

    fn check_session_error(
        &self,
        requester: &Requester,
        code: ErrorCode,
        message: Option<&str>,
    ) -> Result<(), Error> {
        bulk::check(code, message, || {
            format!("the session of share group '{}' on broker {}", requester.group, self.node)
        })
    }
}

impl Requester {
    /// Takes a broker's hint at a new leader (KIP-951). A hint without a leader epoch is ignored.
    fn learn_leader_hint(&self, partition: &Partition, hint: &ShareLeader) {
        if hint.leader_epoch.0 > 0 {
            let leader = (hint.leader_id, hint.leader_epoch);
            self.cluster.learn_leader(&partition.topic, partition.index, leader, None);
        }
    }
}

fn check(
    action: &str,
    partition: &Partition,
    code: ErrorCode,
    message: Option<&str>,
) -> Result<(), Error> {
    bulk::check(code, message, || format!("{action} {}-{}", partition.topic, partition.index))
}

fn duration(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

fn lock_duration(ms: i32) -> Option<Duration> {
    (ms > 0).then(|| duration(ms))
}
