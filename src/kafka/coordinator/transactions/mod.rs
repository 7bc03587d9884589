//! Runs the state machine of [`super::txn`]: serves clients, verifies writes for partition leaders,
//! and delivers markers.
//!
//! A *shard* is one partition of `__transaction_state` or `__consumer_offsets`, with its state in
//! memory. An *id* is a transactional id. To *enlist* a partition is to verify that it is in a
//! transaction, or to add it.

mod markers;
mod pause;

pub use crate::network::Network;

use super::group::record::Record;
use super::group::{DELETED_TOPIC_ERROR, Groups};
use super::groups::{GroupRequest, GroupResponse};
use super::runtime::Runtime;
use super::runtime::shard::{Shard, TxnWriteError, to_coordinator_error};
use super::runtime::topic::{Replicas, TopicSpec};
use super::share::Shares;
use super::txn::{self, Config, Filter, Operation, Producer, TRANSACTIONS_TOPIC, TxnShard};
use super::{Error, OFFSETS_TOPIC};
use crate::limits::txn::ID_BYTES_MAX;
use crate::network;
use crate::network::{Enlistment, PeerRequest};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::future::join_all;
use markers::Markers;
use purlin_admin_api::positions::{OffsetsCursor, OffsetsPage};
use purlin_base::protocol::messages::offset_commit::{OffsetCommitRequest, OffsetCommitResponse};
use purlin_base::protocol::records::decode_records;
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{
    LeaderEpoch, NodeId, PartitionIndex, ProducerId, Sequence, TopicName, TopicPartition,
};
use purlin_metadata::limits::GROUP_NAME_BYTES_MAX;
use purlin_replication::partition::late::{Connection, LateRequest};
use purlin_replication::partition::{Marker, Partition, TxnGuard};
use purlin_rpc::{Declined, Payload};
use purlin_settings::broker;
use purlin_settings::config::BrokerConfig;
use purlin_storage::AppendError;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Milliseconds that a request waits for the previous transaction's markers before it gets
/// `CONCURRENT_TRANSACTIONS`.
const BUSY_WAIT_MS: u64 = 1_000;
/// The longest grace period for an open transaction. A transaction counts as hanging once it has
/// been open for `timeout_ms_max + min(timeout_ms_max, HANGING_GRACE_MS_MAX)`.
const HANGING_GRACE_MS_MAX: i64 = 60_000;

/// The first flexible version of TxnOffsetCommit. Clients that use it repeat the request after a
/// retriable error, which lets the coordinator tell a current commit from a delayed one.
const COMMIT_RETRIABLE_FROM_VERSION: i16 = 3;

/// The transaction coordinator of this node.
#[derive(Debug)]
pub struct Transactions {
    pub(super) runtime: Runtime<TxnShard>,
    /// Writes commit and abort markers, on this node and on others.
    markers: Arc<Markers>,
    /// The gate that every commit passes, and that `pause_commits` closes.
    commits: Arc<pause::CommitGate>,
    /// The share coordinator. It is here because other nodes' calls about share groups arrive
    /// through the same RPC as those about transactions.
    shares: Arc<Shares>,
}

/// A producer that writes as part of a transaction.
#[derive(Debug, Clone)]
pub struct Writer {
    pub transactional_id: Str,
    pub producer: Producer,
    /// Whether the partition's leader adds the partition to the transaction, as in transaction
    /// version 2. In version 1, the leader only verifies that it was added.
    pub adds_partitions: bool,
    /// The connection that the write came on.
    pub connection: Option<Arc<Connection>>,
}

impl Transactions {
    pub(super) fn new(
        groups: Arc<Runtime<Groups>>,
        settings: &BrokerConfig,
        network: Option<Arc<Network>>,
        shares: Arc<Shares>,
    ) -> Self {
        let config = Config::of(settings);
        let replicas = broker::TRANSACTION_STATE_LOG_REPLICATION_FACTOR.get(settings);
        let spec = TopicSpec {
            partitions: broker::TRANSACTION_STATE_LOG_NUM_PARTITIONS.given(settings),
            replicas: Replicas::UpTo(replicas),
            segment_bytes: broker::TRANSACTION_STATE_LOG_SEGMENT_BYTES.get(settings),
            min_insync_replicas: broker::TRANSACTION_STATE_LOG_MIN_ISR.given(settings),
        };
        let local = groups.local.clone();
        let markers = Arc::new(Markers { groups, network, config, attempts: Default::default() });
        Self {
            runtime: Runtime::new(local, spec, Arc::<Markers>::clone(&markers)),
            markers,
            commits: Arc::default(),
            shares,
        }
    }

    /// Creates `__transaction_state` unless it exists.
    pub async fn ensure_topic(&self) -> Result<(), purlin_metadata::Error> {
        self.runtime.ensure_topic().await
    }

    /// The partition whose leader coordinates `id`; `None` until the topic exists.
    pub fn partition_of(&self, id: &str) -> Option<PartitionIndex> {
        self.runtime.partition_of(id)
    }

    /// Reads one page of the committed offsets in a partition of `__consumer_offsets` that `node`
    /// leads.
    pub(crate) async fn offsets_from(
        &self,
        node: NodeId,
        shard: PartitionIndex,
        from: OffsetsCursor,
    ) -> Option<OffsetsPage> {
        let request = |reply| PeerRequest::Offsets { shard, from, reply };
        self.markers.network.as_ref()?.call(node, request).await?
    }

    /// The age in milliseconds at which no coordinator can still hold a transaction open.
    pub fn hanging_after_ms(&self) -> i64 {
        let timeout_ms = i64::from(self.markers.config.timeout_ms_max);
        timeout_ms + timeout_ms.min(HANGING_GRACE_MS_MAX)
    }

    /// Runs an operation on an id that this node coordinates. Never returns
    /// [`txn::Response::Failed`] or [`txn::Response::Late`]. `connection` is the producer's.
    /// `fresh` is an unused producer id, for a repeated call after the response `NeedsProducerId`.
    pub async fn call(
        &self,
        id: &Str,
        operation: &Operation,
        fresh: Option<ProducerId>,
        connection: Option<&Connection>,
    ) -> Result<txn::Response, ErrorCode> {
        if id.is_empty() || id.len() > ID_BYTES_MAX {
            return Err(ErrorCode::InvalidRequest);
        }
        let shard = self.runtime.shard_of(id).await.map_err(Error::code)?;
        // EndTxn is answered before the markers, so the next transaction usually finds the id busy.
        // Waiting here is quicker than a client's back-off.
        let waits = !matches!(operation, Operation::Init { .. });
        let deadline = Instant::now() + Duration::from_millis(BUSY_WAIT_MS);
        loop {
            // This resolves when the shard has finished its next effect, such as writing markers.
            let completed = shard.effect_done();
            let sender = connection.map(Connection::sender);
            let request =
                txn::Request::Id { id: id.clone(), operation: operation.clone(), fresh, sender };
            let commits = matches!(operation, Operation::End { commit: true, .. })
                && !Mutant::PointDuringCommits.is_active();
            let gate = if commits { Some(self.commits.enter().await) } else { None };
            let response = shard.call(request).await;
            drop(gate);
            match response.map_err(Error::code)? {
                txn::Response::Failed(ErrorCode::ConcurrentTransactions)
                    if waits && Instant::now() < deadline =>
                {
                    let _ = timeout_at(deadline, completed).await;
                }
                txn::Response::Failed(error) => {
                    if error == ErrorCode::PolicyViolation {
                        purlin_base::warn!(transactional_id = ?id.as_str(), "{LIMIT_REACHED}");
                    }
                    return Err(error);
                }
                txn::Response::Late(why) => {
                    connection.inspect(|connection| connection.reject(why));
                    return Err(ErrorCode::CoordinatorLoadInProgress);
                }
                response => {
                    // A successful request is noted as proof that the client still uses this
                    // connection. EndTxn is no proof, because a late repeat of it succeeds on an
                    // abandoned connection too.
                    let is_end = matches!(operation, Operation::End { .. });
                    if let (Some(connection), txn::Response::Done(_), false) =
                        (connection, &response, is_end)
                    {
                        connection.confirm();
                    }
                    return Ok(response);
                }
            }
        }
    }

    /// Holds back transaction commits while a backup reads the offsets for the restore point with
    /// the id `point`. Returns whether the commits under way have completed. Commits that write to
    /// a `lagging` topic are ignored, because the restore point leaves those topics out.
    pub async fn pause_commits(
        &self,
        point: u64,
        shards: &[(PartitionIndex, LeaderEpoch)],
        lagging: &BTreeSet<String>,
    ) -> bool {
        self.commits.pause(point, &self.runtime, shards, lagging).await
    }

    /// Ends the pause for this restore point. Returns whether commits were held back until now.
    pub fn resume_commits(&self, point: u64) -> bool {
        self.commits.resume(point)
    }

    /// The ids of this node's shards that pass the filter, each with producer id and state.
    pub async fn list(
        &self,
        filter: Filter,
    ) -> Result<Vec<(Str, ProducerId, txn::record::State)>, ErrorCode> {
        let filter = Arc::new(filter);
        let shards = self.runtime.call_all(|| txn::Request::List(Arc::clone(&filter))).await;
        let rows = |response| match response {
            txn::Response::Listed(rows) => rows,
            _ => Vec::new(),
        };
        Ok(shards.map_err(Error::code)?.into_iter().flat_map(rows).collect())
    }

    /// Asks the writer's coordinator, on any node, whether it may write to `partitions`. Returns
    /// those that are not in its transaction.
    pub async fn enlist(
        &self,
        writer: &Writer,
        partitions: Vec<TopicPartition>,
    ) -> Result<Vec<TopicPartition>, ErrorCode> {
        if Mutant::VerificationSkipped.is_active() {
            return Ok(Vec::new());
        }
        let id = &writer.transactional_id;
        if id.is_empty() || id.len() > ID_BYTES_MAX {
            return Err(ErrorCode::InvalidProducerIdMapping);
        }
        let local = &self.runtime.local;
        let image = local.metadata.image();
        // Without the topic no id was ever initialised, unless this node's metadata lags.
        let index = self.partition_of(id).ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let state =
            image.topic_by_name(TRANSACTIONS_TOPIC).and_then(|topic| topic.partition(index));
        let leader =
            state.and_then(|state| state.leader).ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let enlistment = Enlistment {
            transactional_id: id.to_string(),
            producer: writer.producer,
            add: writer.adds_partitions,
            partitions,
        };
        if leader == local.node_id {
            return self.enlist_local(enlistment).await;
        }
        let network = self.markers.network.as_ref().ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let response = network.call(leader, |reply| PeerRequest::Enlist(enlistment, reply)).await;
        response.ok_or(ErrorCode::CoordinatorNotAvailable)?.map_err(ErrorCode::from_i16)
    }

    async fn enlist_local(&self, requested: Enlistment) -> Result<Vec<TopicPartition>, ErrorCode> {
        let Enlistment { transactional_id, producer, add, partitions } = requested;
        let operation = match add {
            true => Operation::Add { producer, partitions },
            false => Operation::Verify { producer, partitions },
        };
        match self.call(&transactional_id.into(), &operation, None, None).await? {
            txn::Response::Missing(partitions) => Ok(partitions),
            _ => Ok(Vec::new()),
        }
    }

    /// The partition of the offsets topic that holds a group's offsets.
    pub fn offsets_partition(&self, group: &str) -> Result<TopicPartition, ErrorCode> {
        if group.len() > GROUP_NAME_BYTES_MAX {
            return Err(ErrorCode::InvalidGroupId);
        }
        let index = self.markers.groups.partition_of(group);
        let name = TopicName::new(OFFSETS_TOPIC).ok().zip(index);
        let (topic, index) = name.ok_or(ErrorCode::CoordinatorNotAvailable)?;
        Ok(TopicPartition::new(topic, index))
    }

    /// Stores offsets, as part of the writer's transaction, for a group that this node coordinates.
    pub async fn commit_offsets(
        &self,
        writer: &Writer,
        version: i16,
        request: OffsetCommitRequest,
    ) -> Result<OffsetCommitResponse, ErrorCode> {
        let name = self.offsets_partition(&request.group_id)?;
        let shard = self.markers.groups.loaded_shard(name.partition).await.map_err(Error::code)?;
        let mut guard = writer
            .guard(shard.partition(), None)
            .map_err(|error| to_coordinator_error(&error).code())?;
        if !guard.is_open() {
            match self.enlist(writer, vec![name]).await {
                Ok(missing) if missing.is_empty() => {}
                Ok(_) => return Err(ErrorCode::TransactionAbortable),
                Err(ErrorCode::ProducerFenced) => return Err(ErrorCode::InvalidProducerEpoch),
                // Any other retriable code would send the client to look for the group's
                // coordinator.
                Err(error) if error.is_retriable() => {
                    return Err(ErrorCode::CoordinatorLoadInProgress);
                }
                Err(error) => return Err(error),
            }
        }
        // `trust_opening` keeps `screen` from comparing this commit with the write that opened the
        // transaction in this partition. The node that accepted that write has checked that it was
        // no delayed request of an earlier transaction.
        if version >= COMMIT_RETRIABLE_FROM_VERSION {
            guard.trust_opening();
        }
        writer
            .screen(shard.partition(), &mut guard, &|stored| replaces_all_offsets(&request, stored))
            .map_err(|why| match why {
                // Clients abort after this code, where INVALID_TXN_STATE would be fatal.
                LateRequest::Contradicted => ErrorCode::IllegalGeneration,
                LateRequest::Superseded | LateRequest::Unproven => {
                    ErrorCode::CoordinatorLoadInProgress
                }
            })?;
        let producer_id = writer.producer.id;
        let group = request.group_id.clone();
        let request = GroupRequest::TxnOffsetCommit { version, producer_id, request };
        match shard.call_in_transaction(request, &guard).await {
            Ok(GroupResponse::Plain(super::Response::OffsetCommit(response))) => {
                reset_refused_partitions(&shard, group, response).await.map_err(Error::code)
            }
            Ok(_) => Err(ErrorCode::NotCoordinator),
            Err(TxnWriteError::Shard(error)) => Err(error.code()),
            Err(TxnWriteError::Rejected(AppendError::InvalidProducerEpoch(_))) => {
                Err(ErrorCode::InvalidProducerEpoch)
            }
            Err(TxnWriteError::Rejected(_)) => Err(ErrorCode::TransactionAbortable),
        }
    }

    /// Appends a marker to a partition that this node leads, and waits until it is replicated.
    pub async fn write_marker(&self, marker: &Marker, name: &TopicPartition) -> ErrorCode {
        self.markers.write_local(marker, name, None).await
    }

    /// Serves another node's call.
    pub fn serve_peer<'a>(
        self: &'a Arc<Self>,
        call: &'a Payload,
    ) -> BoxFuture<'a, Result<Payload, Declined>> {
        Box::pin(self.serve_peer_unboxed(call))
    }

    async fn serve_peer_unboxed(self: &Arc<Self>, call: &Payload) -> Result<Payload, Declined> {
        let request: PeerRequest = call.decode()?;
        let this = Arc::clone(self);
        let serving = async move {
            Some(match request {
                PeerRequest::Enlist(requested, reply) => {
                    reply.with(&this.enlist_local(requested).await.map_err(ErrorCode::to_i16))
                }
                PeerRequest::Offsets { shard, from, reply } => {
                    reply.with(&this.markers.groups.export_page(shard, &from).await)
                }
                PeerRequest::Share(call) => this.shares.serve_peer(call).await,
                PeerRequest::WriteMarkers { partitions, reply, .. } => {
                    reply.with(&vec![ErrorCode::UnsupportedVersion.to_i16(); partitions.len()])
                }
                PeerRequest::WriteFencedMarkers { marker, attempt, partitions, reply } => {
                    let writes = partitions.iter().map(|(name, epoch)| {
                        this.markers.write_local(&marker, name, Some((attempt, *epoch)))
                    });
                    let codes = join_all(writes).await.into_iter().map(ErrorCode::to_i16);
                    reply.with(&codes.collect())
                }
            })
        };
        self.markers.network.as_ref().ok_or_else(network::not_completed_error)?.serve(serving).await
    }
}

/// Explains `POLICY_VIOLATION`, which most transaction responses cannot carry a message for.
pub const LIMIT_REACHED: &str = "transaction limit reached: a transaction may span 10000 \
    partitions, and a coordinator partition holds 64 MiB of transactional ids; use fewer, or lower \
    transactional.id.expiration.ms";

impl Writer {
    /// Starts a write to `partition`. `sequence` is that of the batch, if it has one.
    pub fn guard(
        &self,
        partition: &Partition,
        sequence: Option<Sequence>,
    ) -> Result<TxnGuard, purlin_replication::partition::Error> {
        let Producer { id, epoch } = self.producer;
        partition.transactions().guard((id, epoch), sequence, self.adds_partitions)
    }

    /// Fails if the verified write may be a delayed request of an earlier transaction. `repeats`
    /// says whether the write has the contents of a given stored batch.
    pub fn screen(
        &self,
        partition: &Partition,
        guard: &mut TxnGuard,
        repeats: &dyn Fn(&Bytes) -> bool,
    ) -> Result<(), LateRequest> {
        let connection = self.connection.as_ref();
        connection.map_or(Ok(()), |connection| {
            partition.transactions().screen(guard, connection, repeats)
        })
    }
}

/// Handles a commit that was refused because the consumer reached its positions in a deleted topic
/// of the same name. The group gets offset 0 in those partitions, unless it has an offset there, so
/// that it does not begin at the new topic's end. That write is outside the transaction, which will
/// abort.
async fn reset_refused_partitions(
    shard: &Arc<Shard<Groups>>,
    group: Str,
    mut response: OffsetCommitResponse,
) -> Result<OffsetCommitResponse, Error> {
    let mut rows = response.topics.iter().flat_map(|topic| &topic.partitions);
    if rows.any(|row| row.error_code == DELETED_TOPIC_ERROR) {
        shard.call(GroupRequest::ResetRefusedOffsets(group, response.topics.clone())).await?;
        let rows = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        for row in rows.filter(|row| row.error_code == DELETED_TOPIC_ERROR) {
            // Clients abort after this code, and go back to the committed offsets.
            row.error_code = ErrorCode::IllegalGeneration;
        }
    }
    Ok(response)
}

/// Whether a commit replaces every offset of a stored batch, so that the batch does no harm even if
/// it came from a delayed request.
fn replaces_all_offsets(request: &OffsetCommitRequest, stored: &Bytes) -> bool {
    let rows = request
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|row| (&topic.name, row.partition_index)));
    let rows: HashSet<_> = rows.collect();
    // The decompression limit is 0, because coordinators do not compress their batches.
    decode_records(stored, 0).is_ok_and(|mut records| {
        records.all(|record| {
            match record.map(|record| Record::decode(record.key.unwrap_or_default(), record.value))
            {
                Ok(Ok(Some(Record::Offset { key, .. }))) => {
                    key.group == request.group_id && rows.contains(&(&key.topic, key.partition))
                }
                _ => false,
            }
        })
    })
}
