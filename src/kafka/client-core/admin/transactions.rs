//! Lists, describes and aborts transactions (KIP-664).

use super::Admin;
use super::errors::{check, omitted_error};
use crate::Error;
use crate::coordinator::Coordinator;
use crate::group::offsets::{self, TopicIdPartition};
use crate::holds::{Finder, Hold, Holds, Obstacle, Owner};
use crate::partition::TopicPartition;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::messages::describe_producers::{DescribeProducersRequest, TopicRequest};
use purlin_base::protocol::messages::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse,
};
use purlin_base::protocol::messages::init_producer_id::InitProducerIdRequest;
use purlin_base::protocol::messages::list_transactions::ListTransactionsRequest;
use purlin_base::protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{
    NodeId, Offset, PartitionIndex, ProducerEpoch, ProducerId, TimestampMs, TopicId,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Which transactional ids to list. The default selects all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionFilter {
    /// Only those in one of these states, such as `Ongoing`.
    pub states: Vec<String>,
    /// Only those with one of these producer ids.
    pub producer_ids: Vec<ProducerId>,
    /// Only those whose latest transaction began more than this long ago.
    pub older_than_ms: Option<u64>,
}

/// A transactional id in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionListing {
    /// The transactional id.
    pub transactional_id: String,
    /// Its producer id.
    pub producer_id: ProducerId,
    /// Kafka's name of its state, such as `Ongoing` or `CompleteCommit`.
    pub state: String,
    /// The broker that coordinates it.
    pub coordinator: NodeId,
}

/// The coordinator's state for a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionInfo {
    /// The transactional id.
    pub transactional_id: String,
    /// Its producer id.
    pub producer_id: ProducerId,
    /// Its producer epoch.
    pub producer_epoch: ProducerEpoch,
    /// Kafka's name of its state, such as `Ongoing` or `CompleteCommit`.
    pub state: String,
    /// The broker that coordinates it.
    pub coordinator: NodeId,
    /// How long a transaction may stay open.
    pub timeout_ms: i32,
    /// When the latest transaction began.
    pub started: Option<TimestampMs>,
    /// The topics and partitions of the open transaction.
    pub partitions: BTreeSet<TopicPartition>,
}

/// A transaction that is open in a partition. `read_committed` consumers stop at its first offset.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct OpenTransaction {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset of its first record there.
    pub start_offset: Offset,
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub producer_epoch: ProducerEpoch,
    /// The timestamp of the producer's latest record there.
    pub last_timestamp: Option<TimestampMs>,
    /// The coordinator epoch that the partition has for this producer. An abort marker carries it.
    coordinator_epoch: i32,
}

impl Admin {
    /// The transactional ids of all coordinators, in order.
    ///
    /// # Errors
    /// [`Error::Settings`] for an unknown state, or an error in reaching every broker.
    pub async fn list_transactions(
        &self,
        filter: &TransactionFilter,
    ) -> Result<Vec<TransactionListing>, Error> {
        let request = ListTransactionsRequest {
            state_filters: filter.states.iter().map(Str::from).collect(),
            producer_id_filters: filter.producer_ids.clone(),
            duration_filter: filter.older_than_ms.map_or(-1, |ms| ms.min(i64::MAX as u64) as i64),
            ..ListTransactionsRequest::default()
        };
        let list = || async {
            self.cluster.refresh(Some(&[])).await?;
            let nodes = self.cluster.snapshot().brokers.into_keys();
            let lists = nodes.map(|node| self.transactions_of(node, &request));
            futures::future::try_join_all(lists).await
        };
        let lists = self.cluster.retry().run(list).await?;
        // An id whose coordinator moves meanwhile may be listed twice.
        let by_id: BTreeMap<String, TransactionListing> = lists
            .into_iter()
            .flatten()
            .map(|listing| (listing.transactional_id.clone(), listing))
            .collect_tree();
        Ok(by_id.into_values().collect())
    }

    /// The state of one transactional id.
    ///
    /// # Errors
    /// [`Error::Refused`] with `TRANSACTIONAL_ID_NOT_FOUND`, or an error in reaching the
    /// coordinator.
    pub async fn describe_transaction(&self, id: &str) -> Result<TransactionInfo, Error> {
        let coordinator = Coordinator::of_transaction(self.cluster.clone(), id);
        let request = DescribeTransactionsRequest {
            transactional_ids: vec![Str::from(id)],
            ..DescribeTransactionsRequest::default()
        };
        let code = |response: &DescribeTransactionsResponse| {
            response.transaction_states.first().map_or(ErrorCode::None, |row| row.error_code)
        };
        let what = "describing the transaction";
        let response = coordinator.call(what, &request, 0..=0, code).await?;
        coordinator.check(what, code(&response))?;
        let state =
            response.transaction_states.first().ok_or_else(|| omitted_error(what.to_owned()))?;
        let partitions = state.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| (topic.topic.to_string(), partition.0))
        });
        Ok(TransactionInfo {
            transactional_id: id.to_owned(),
            producer_id: state.producer_id,
            producer_epoch: state.producer_epoch,
            state: state.transaction_state.to_string(),
            coordinator: coordinator.node().await?,
            timeout_ms: state.transaction_timeout_ms,
            started: optional_timestamp(state.transaction_start_time_ms),
            partitions: partitions.collect_tree(),
        })
    }

    /// Fences the producer of a transactional id, which aborts its open transaction.
    ///
    /// # Errors
    /// Those of [`Self::describe_transaction`].
    pub async fn fence_producer(&self, id: &str) -> Result<(), Error> {
        let request = InitProducerIdRequest {
            transactional_id: Some(Str::from(id)),
            transaction_timeout_ms: self.describe_transaction(id).await?.timeout_ms,
            ..InitProducerIdRequest::default()
        };
        let coordinator = Coordinator::of_transaction(self.cluster.clone(), id);
        let what = "fencing the producer";
        let response =
            coordinator.call(what, &request, 0..=5, |response| response.error_code).await?;
        coordinator.check(what, response.error_code)
    }

    /// The transactions that are open in the partitions of a topic, or of all topics. Partitions
    /// without a leader are left out.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`], or an error in reaching the leaders.
    pub async fn open_transactions(
        &self,
        topic: Option<&str>,
    ) -> Result<Vec<OpenTransaction>, Error> {
        let list = || async {
            let topics = match topic {
                Some(name) => vec![self.cluster.require_topic(name).await?],
                None => self.all_topics().await?.topics.into_values().collect(),
            };
            let mut by_leader: BTreeMap<NodeId, BTreeMap<&str, Vec<PartitionIndex>>> =
                BTreeMap::new();
            for topic in &topics {
                for (number, partition) in (0..).zip(&topic.partitions) {
                    let Some(leader) = partition.leader else { continue };
                    let led_partitions = by_leader.entry(leader).or_default();
                    led_partitions.entry(&topic.name).or_default().push(PartitionIndex(number));
                }
            }
            let lists = by_leader
                .into_iter()
                .map(|(node, led_partitions)| self.open_transactions_on(node, led_partitions));
            futures::future::try_join_all(lists).await
        };
        let lists = self.cluster.retry().run(list).await?;
        let mut all: Vec<OpenTransaction> = lists.into_iter().flatten().collect();
        all.sort_by_cached_key(|transaction| {
            (transaction.topic.clone(), transaction.partition, transaction.start_offset)
        });
        Ok(all)
    }

    async fn open_transactions_on(
        &self,
        leader: NodeId,
        partitions: BTreeMap<&str, Vec<PartitionIndex>>,
    ) -> Result<Vec<OpenTransaction>, Error> {
        let topics = partitions.into_iter().map(|(name, partition_indexes)| TopicRequest {
            name: Str::from(name),
            partition_indexes,
            ..TopicRequest::default()
        });
        let request = DescribeProducersRequest { topics: topics.collect(), ..Default::default() };
        let response = self.cluster.broker(leader).await?.call(&request).await?;
        let mut open = Vec::new();
        for topic in &response.topics {
            for row in &topic.partitions {
                let partition = row.partition_index.0;
                let what = format!("describing the producers of {}-{partition}", topic.name);
                check(what, row.error_code, row.error_message.as_deref())?;
                let producers = row.active_producers.iter();
                let producers =
                    producers.filter(|producer| producer.current_txn_start_offset >= Offset::ZERO);
                open.extend(producers.map(|producer| OpenTransaction {
                    topic: topic.name.to_string(),
                    partition,
                    start_offset: producer.current_txn_start_offset,
                    producer_id: producer.producer_id,
                    producer_epoch: ProducerEpoch(producer.producer_epoch as i16),
                    last_timestamp: optional_timestamp(producer.last_timestamp),
                    coordinator_epoch: producer.coordinator_epoch,
                }));
            }
        }
        Ok(open)
    }

    /// The open transactions that no coordinator tracks, and that therefore never end.
    ///
    /// # Errors
    /// Those of [`Self::open_transactions`]. [`Error::Refused`] if an open transaction may be
    /// tracked by a coordinator that does not respond, or under an id that the user may not
    /// describe.
    pub async fn hanging_transactions(
        &self,
        topic: Option<&str>,
    ) -> Result<Vec<OpenTransaction>, Error> {
        let mut open = self.open_transactions(topic).await?;
        let mut partitions = Vec::new();
        for transaction in &open {
            partitions.push((transaction.topic.clone(), transaction.partition));
        }
        let search = || async { all_owners_known(self.holds().in_partitions(&partitions).await) };
        let mut holds = self.cluster.retry().run(search).await?;
        holds.retain(|hold| hold.owner == Owner::Hanging);
        open.retain(|transaction| {
            holds.iter().any(|hold| {
                hold.first_offset == transaction.start_offset
                    && hold.partition == transaction.partition
                    && hold.topic == transaction.topic
            })
        });
        Ok(open)
    }

    /// Writes an abort marker for a transaction from [`Self::hanging_transactions`]. For any other
    /// transaction, use [`Self::fence_producer`], because this method would abort its records in
    /// one partition only.
    ///
    /// # Errors
    /// [`Error::Refused`] by the leader, or an error in reaching it.
    pub async fn abort_hanging(&self, hanging: &OpenTransaction) -> Result<(), Error> {
        let OpenTransaction { topic, partition, .. } = hanging;
        let marker = WritableTxnMarker {
            producer_id: hanging.producer_id,
            producer_epoch: hanging.producer_epoch,
            transaction_result: false,
            coordinator_epoch: hanging.coordinator_epoch.max(0),
            topics: vec![WritableTxnMarkerTopic {
                name: Str::from(topic),
                partition_indexes: vec![PartitionIndex(*partition)],
                ..WritableTxnMarkerTopic::default()
            }],
            ..WritableTxnMarker::default()
        };
        let request = WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() };
        let what = format!("aborting a transaction in {topic}-{partition}");
        self.cluster.require_topic(topic).await?;
        let Some((leader, _)) = self.cluster.leader(topic, *partition) else {
            return Err(Error::refused(what, ErrorCode::LeaderNotAvailable, None));
        };
        // No retry: a second marker could hit the producer's next transaction.
        let response = self.cluster.broker(leader).await?.call(&request).await?;
        let topics = response.markers.iter().flat_map(|marker| &marker.topics);
        match topics.flat_map(|topic| &topic.partitions).next() {
            Some(result) => check(what, result.error_code, None),
            None => Err(omitted_error(what)),
        }
    }
}

// Only Purlin's own crates call these methods, so they are no part of the client's API.
#[doc(hidden)]
impl Admin {
    /// Finds the open transactions that hold records back from `read_committed` readers.
    pub fn holds(&self) -> Finder<'_> {
        Finder::new(&self.cluster)
    }

    /// The transactional ids that one broker coordinates, and that match the request's filters.
    pub async fn transactions_of(
        &self,
        node: NodeId,
        request: &ListTransactionsRequest,
    ) -> Result<Vec<TransactionListing>, Error> {
        let connection = self.cluster.broker(node).await?;
        if request.duration_filter >= 0
            && connection.version_of::<ListTransactionsRequest>(i16::MAX) == Some(0)
        {
            let address = connection.address().clone();
            return Err(Error::Unsupported { address, what: "ListTransactions by duration" });
        }
        let response = connection.call(request).await?;
        check(format!("listing the transactions of broker {node}"), response.error_code, None)?;
        if let Some(state) = response.unknown_state_filters.first() {
            return Err(Error::Settings(format!("there is no transaction state {:?}", &**state)));
        }
        let listings = response.transaction_states.iter().map(|row| TransactionListing {
            transactional_id: row.transactional_id.to_string(),
            producer_id: row.producer_id,
            state: row.transaction_state.to_string(),
            coordinator: node,
        });
        Ok(listings.collect())
    }

    /// A group's committed offset. With `stable`, waits while a transaction has one pending.
    pub async fn committed_offset(
        &self,
        group: &str,
        (topic, partition): (&str, i32),
        stable: bool,
    ) -> Result<Option<Offset>, Error> {
        let coordinator = Coordinator::new(self.cluster.clone(), group);
        let topic_partitions =
            [TopicIdPartition { topic: Arc::from(topic), topic_id: TopicId::ZERO, partition }];
        let what = || format!("reading the offset of {topic}-{partition}");
        match offsets::fetch_optionally_stable(&coordinator, None, Some(&topic_partitions), stable)
            .await?
            .pop()
        {
            Some((_, Ok(committed))) => Ok(committed.map(|commit| commit.offset)),
            Some((_, Err(code))) => Err(Error::refused(what(), code, None)),
            None => Err(omitted_error(what())),
        }
    }
}

/// Fails unless every hold is known either to be tracked or to hang.
fn all_owners_known(holds: Holds) -> Result<Vec<Hold>, Error> {
    let what = "searching for hanging transactions";
    if let Some((topic, partition)) = holds.unchecked.first() {
        let cause = format!("the leader of {topic}-{partition} did not respond");
        return Err(Error::refused(what, ErrorCode::LeaderNotAvailable, Some(&cause)));
    }
    for hold in &holds.found {
        let code = match hold.owner {
            Owner::Tracked { .. } | Owner::Hanging => continue,
            Owner::Unknown(Obstacle::NeedsRead) => ErrorCode::TopicAuthorizationFailed,
            Owner::Unknown(Obstacle::NeedsDescribe) => {
                ErrorCode::TransactionalIdAuthorizationFailed
            }
            Owner::Unknown(Obstacle::NoResponse) => ErrorCode::CoordinatorNotAvailable,
        };
        return Err(Error::refused(what, code, Some(&hold.summary())));
    }
    Ok(holds.found)
}

/// Converts a timestamp from a response, in which a negative value means none.
fn optional_timestamp(ms: i64) -> Option<TimestampMs> {
    (ms >= 0).then_some(TimestampMs(ms))
}
