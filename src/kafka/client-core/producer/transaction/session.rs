//! The requests of a transactional producer to its coordinators. Protocol versions 1 and 2 are
//! those of Kafka's transaction protocol (KIP-890).

use super::{GroupOffsets, TransactionOptions, TransactionVersion};
use crate::coordinator::Coordinator;
use crate::producer::accumulator::Identity;
use crate::{Cluster, Error, requests};
use purlin_base::protocol::messages::add_offsets_to_txn::AddOffsetsToTxnRequest;
use purlin_base::protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
};
use purlin_base::protocol::messages::end_txn::EndTxnRequest;
use purlin_base::protocol::messages::init_producer_id::InitProducerIdRequest;
use purlin_base::protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
    TxnOffsetCommitResponse,
};
use purlin_base::protocol::{ApiKey, ErrorCode, Request, Str};
use purlin_base::types::{PartitionIndex, ProducerEpoch, ProducerId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

/// The feature whose finalized level says which protocol versions a cluster offers.
const TRANSACTION_VERSION_FEATURE: &str = "transaction.version";

/// The longest transactional id, which is the longest string that the protocol can carry.
const ID_BYTES_MAX: usize = i16::MAX as usize;

/// Partitions by topic.
pub(in crate::producer) type Partitions = BTreeMap<Arc<str>, BTreeSet<i32>>;

/// What the task that sends the producer's batches knows of the open transaction.
#[derive(Debug, Default)]
pub(in crate::producer) struct Transaction {
    /// The partitions that were added to the transaction at the coordinator. Under protocol version
    /// 1, the producer writes only to these.
    pub(in crate::producer) registered: Partitions,
    /// The first failure. No batch is sent after it.
    pub(in crate::producer) failure: Option<Error>,
}

/// The state of one transactional id. The producer shares it with the task that sends its batches.
#[derive(Debug)]
pub(in crate::producer) struct Session {
    pub(in crate::producer) version: TransactionVersion,
    coordinator: Coordinator,
    /// The coordinator of the group whose offsets were sent last.
    group: Mutex<Option<Arc<Coordinator>>>,
    /// The transaction timeout.
    timeout_ms: i32,
    /// Whether the next transaction needs a new producer epoch, because a request of this epoch may
    /// still reach a broker, or a failed batch left a gap in the sequence numbers.
    is_new_epoch_required: AtomicBool,
}

impl Session {
    /// Checks the options, and selects the protocol version.
    pub(super) async fn open(
        cluster: Arc<Cluster>,
        options: &TransactionOptions,
    ) -> Result<Self, Error> {
        if !(1..=ID_BYTES_MAX).contains(&options.transactional_id.len()) {
            let what = format!("a transactional id must have 1 to {ID_BYTES_MAX} bytes");
            return Err(Error::Settings(what));
        }
        let Ok(timeout_ms @ 1..) = i32::try_from(options.timeout_ms) else {
            let what = format!("the transaction timeout must be 1 to {} ms", i32::MAX);
            return Err(Error::Settings(what));
        };
        let api_versions = cluster.ask_any(&requests::api_versions()).await?;
        if !api_versions.api_keys.iter().any(|api| api.api_key == ApiKey::EndTxn.to_i16()) {
            let address = cluster.any_connection().await?.address().clone();
            return Err(Error::Unsupported { address, what: ApiKey::EndTxn.name() });
        }
        let mut features = api_versions.finalized_features.iter();
        let has_v2 = features.any(|feature| {
            &*feature.name == TRANSACTION_VERSION_FEATURE && feature.max_version_level >= 2
        });
        Ok(Self {
            version: if has_v2 { options.version_max } else { TransactionVersion::V1 },
            coordinator: Coordinator::of_transaction(cluster, &options.transactional_id),
            group: Mutex::default(),
            timeout_ms,
            is_new_epoch_required: AtomicBool::new(false),
        })
    }

    pub(in crate::producer) fn id(&self) -> Str {
        self.coordinator.group.clone()
    }

    /// The newest Produce version to send: from 12 on, it selects protocol version 2.
    pub(in crate::producer) fn produce_version_max(&self) -> i16 {
        if self.version == TransactionVersion::V1 { 11 } else { i16::MAX }
    }

    /// The versions of EndTxn or TxnOffsetCommit that may be sent, from `oldest` on. Version 5 of
    /// those requests selects protocol version 2.
    fn versions(&self, oldest: i16) -> RangeInclusive<i16> {
        if self.version == TransactionVersion::V1 { oldest..=4 } else { 5..=5 }
    }

    pub(in crate::producer) fn require_new_epoch(&self) {
        self.is_new_epoch_required.store(true, Ordering::Relaxed);
    }

    pub(super) fn needs_new_epoch(&self) -> bool {
        self.version == TransactionVersion::V1 && self.is_new_epoch_required.load(Ordering::Relaxed)
    }

    /// Builds an abortable error for a failure that arises in the client rather than at a broker.
    pub(super) fn error(&self, why: &str) -> Error {
        Error::refused(self.coordinator.subject(), ErrorCode::TransactionAbortable, Some(why))
    }

    /// Gets a new epoch. With `current`, that fails if another producer has taken over.
    pub(super) async fn init(&self, current: Option<Identity>) -> Result<Identity, Error> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id()),
            transaction_timeout_ms: self.timeout_ms,
            producer_id: current.map_or(ProducerId::NONE, |identity| identity.id),
            producer_epoch: current.map_or(ProducerEpoch::NONE, |identity| identity.epoch),
            ..InitProducerIdRequest::default()
        };
        let what = "initializing the producer";
        let response =
            self.coordinator.call(what, &request, 3..=5, |response| response.error_code).await?;
        self.coordinator.check(what, response.error_code)?;
        self.is_new_epoch_required.store(false, Ordering::Relaxed);
        Ok(Identity { id: response.producer_id, epoch: response.producer_epoch })
    }

    /// Registers partitions with the transaction, for protocol version 1.
    pub(in crate::producer) async fn register(
        &self,
        identity: Identity,
        partitions: &Partitions,
    ) -> Result<(), Error> {
        let topic = |(name, numbers): (&Arc<str>, &BTreeSet<i32>)| AddPartitionsToTxnTopic {
            name: Str::from(&**name),
            partitions: numbers.iter().copied().map(PartitionIndex).collect(),
            ..AddPartitionsToTxnTopic::default()
        };
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id(),
            v3_and_below_producer_id: identity.id,
            v3_and_below_producer_epoch: identity.epoch,
            v3_and_below_topics: partitions.iter().map(topic).collect(),
            ..AddPartitionsToTxnRequest::default()
        };
        let code = |response: &AddPartitionsToTxnResponse| {
            let topics = response.results_by_topic_v3_and_below.iter();
            most_severe(
                topics
                    .flat_map(|topic| &topic.results_by_partition)
                    .map(|row| row.partition_error_code),
            )
        };
        let what = "adding partitions to the transaction";
        self.call(&self.coordinator, what, &request, 0..=3, code, &mut false).await.map(drop)
    }

    /// Sends offsets to their group's coordinator, where they stay pending until the transaction ends.
    pub(super) async fn commit_offsets(
        &self,
        identity: Identity,
        offsets: &GroupOffsets,
    ) -> Result<(), Error> {
        let group = self.group_coordinator(&offsets.group);
        if self.version == TransactionVersion::V1 {
            let request = AddOffsetsToTxnRequest {
                transactional_id: self.id(),
                producer_id: identity.id,
                producer_epoch: identity.epoch,
                group_id: group.group.clone(),
                ..AddOffsetsToTxnRequest::default()
            };
            let what = "adding a group to the transaction";
            self.call(
                &self.coordinator,
                what,
                &request,
                0..=4,
                |response| response.error_code,
                &mut false,
            )
            .await?;
        }
        let topics = offsets.topics.iter().map(|(name, partitions)| {
            let partitions = partitions.iter().map(|(partition, (offset, leader_epoch))| {
                TxnOffsetCommitRequestPartition {
                    partition_index: PartitionIndex(*partition),
                    committed_offset: *offset,
                    committed_leader_epoch: *leader_epoch,
                    committed_metadata: Some(Str::from(&offsets.metadata)),
                    ..TxnOffsetCommitRequestPartition::default()
                }
            });
            TxnOffsetCommitRequestTopic {
                name: Str::from(name),
                partitions: partitions.collect(),
                ..TxnOffsetCommitRequestTopic::default()
            }
        });
        let (member_id, generation_id) = match &offsets.member {
            Some((id, epoch)) => (Str::from(id), *epoch),
            None => (Str::EMPTY, -1),
        };
        let request = TxnOffsetCommitRequest {
            transactional_id: self.id(),
            group_id: group.group.clone(),
            producer_id: identity.id,
            producer_epoch: identity.epoch,
            generation_id,
            member_id,
            topics: topics.collect(),
            ..TxnOffsetCommitRequest::default()
        };
        let code = |response: &TxnOffsetCommitResponse| {
            most_severe(
                response
                    .topics
                    .iter()
                    .flat_map(|topic| &topic.partitions)
                    .map(|row| row.error_code),
            )
        };
        let what = "committing offsets";
        self.call(&group, what, &request, self.versions(3), code, &mut false).await.map(drop)
    }

    fn group_coordinator(&self, group: &str) -> Arc<Coordinator> {
        let mut last = self.group.lock().expect("invariant: nothing panics under this lock");
        last.take_if(|last| *last.group != *group);
        let cluster = &self.coordinator.cluster;
        last.get_or_insert_with(|| Arc::new(Coordinator::new(cluster.clone(), group))).clone()
    }

    /// Commits or aborts, and returns the identity for the next transaction. Sets `is_in_doubt` if
    /// an attempt ended without a definite result.
    pub(super) async fn end(
        &self,
        identity: Identity,
        committed: bool,
        is_in_doubt: &mut bool,
    ) -> Result<Identity, Error> {
        let request = EndTxnRequest {
            transactional_id: self.id(),
            producer_id: identity.id,
            producer_epoch: identity.epoch,
            committed,
            ..EndTxnRequest::default()
        };
        let what =
            if committed { "committing the transaction" } else { "aborting the transaction" };
        let versions = self.versions(0);
        let response = self
            .call(
                &self.coordinator,
                what,
                &request,
                versions,
                |response| response.error_code,
                is_in_doubt,
            )
            .await?;
        Ok(match response.producer_id {
            ProducerId::NONE => identity,
            id => Identity { id, epoch: response.producer_epoch },
        })
    }

    /// Sends a request of the open transaction until it succeeds or fails for good.
    async fn call<R: Request>(
        &self,
        coordinator: &Coordinator,
        what: &str,
        request: &R,
        versions: RangeInclusive<i16>,
        code: impl Fn(&R::Response) -> ErrorCode,
        is_in_doubt: &mut bool,
    ) -> Result<R::Response, Error> {
        let mut guard = RequireNewEpochOnDrop(Some(self));
        let response =
            coordinator.call_noting_in_doubt(what, request, versions, &code, is_in_doubt).await?;
        if !*is_in_doubt {
            guard.0.take();
        }
        coordinator.check(what, code(&response))?;
        Ok(response)
    }
}

/// When dropped with a session in it, makes the next transaction use a new epoch. A request that
/// was retried, failed or was cancelled may still reach the broker, and must not affect that
/// transaction.
struct RequireNewEpochOnDrop<'a>(Option<&'a Session>);

impl Drop for RequireNewEpochOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(session) = self.0 {
            session.require_new_epoch();
        }
    }
}

/// The most severe of a response's error codes, one for each partition.
fn most_severe(codes: impl Iterator<Item = ErrorCode>) -> ErrorCode {
    let rank = |code: &ErrorCode| match code {
        ErrorCode::None => 0,
        // This code ranks low, because it only says that another partition had an error.
        ErrorCode::OperationNotAttempted => 1,
        code if code.is_retriable() => 2,
        _ => 3,
    };
    codes.max_by_key(rank).unwrap_or(ErrorCode::UnknownServerError)
}
