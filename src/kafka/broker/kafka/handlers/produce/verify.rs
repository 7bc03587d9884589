//! Checks a request's transactional batches with their coordinator before they are appended
//! (KIP-890).
//!
//! A batch must not open a transaction that the coordinator does not know of: no marker would end
//! it, and it would hold back the last stable offset. A `TxnGuard` lets the partition check, as it
//! appends, that the verified transaction has not ended since.

use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::errors::{self, ProduceFailure};
use crate::kafka::handlers::transactions;
use crate::kafka::produce_targets::Target;
use crate::kafka::topics;
use bytes::Bytes;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::produce::ProduceRequest;
use purlin_base::protocol::records::BatchHeader;
use purlin_base::types::{PartitionIndex, TopicName, TopicPartition};
use purlin_coordinator::transactions::{LIMIT_REACHED, Writer};
use purlin_coordinator::txn::Producer;
use purlin_metadata::Image;
use purlin_replication::partition::late::{LateRequest, have_same_records};
use purlin_replication::partition::{Partition, TxnGuard};
use std::collections::BTreeMap;
use std::sync::Arc;

/// First Produce version that knows the error TRANSACTION_ABORTABLE.
const ABORTABLE_SINCE: i16 = 11;
/// First Produce version in which a write itself adds its partition to the transaction.
const ADDS_PARTITIONS_SINCE: i16 = 12;

/// The result of verification for each partition with a transactional batch.
#[derive(Debug, Default)]
pub(super) struct TxnVerification {
    results: BTreeMap<TopicPartition, Result<TxnGuard, ProduceFailure>>,
    /// The request's transactional producer, if it has a transactional batch for a writable
    /// partition.
    writer: Option<Writer>,
    /// Whether the client keeps a batch's timestamps when it sends the batch again. If so,
    /// timestamps count in deciding whether a batch is a retry of a stored one.
    keeps_times: bool,
}

fn failure(code: ErrorCode, message: impl Into<String>) -> ProduceFailure {
    ProduceFailure { message: Some(message.into()), ..code.into() }
}

impl TxnVerification {
    /// Asks the coordinator, once, about the partitions in which the transaction is not open yet.
    pub(super) async fn of(
        broker: &Broker,
        call: &Call,
        image: &Image,
        request: &ProduceRequest,
    ) -> Self {
        let mut results = BTreeMap::new();
        let Some(transactional_id) = &request.transactional_id else { return Self::default() };
        let mut writer = None;
        let mut unopened = Vec::new();
        for (target, index, header) in transactional_batches(broker, call, image, request) {
            let name = TopicPartition::new(target.name.clone(), index);
            let partition = match target.writable(broker, call, image, index) {
                Ok(partition) => partition,
                Err(failure) => {
                    results.insert(name, Err(failure));
                    continue;
                }
            };
            let producer = Producer { id: header.producer_id, epoch: header.producer_epoch };
            let writer = writer.get_or_insert_with(|| Writer {
                // The id is copied, because a reference would keep the whole request's buffer alive
                // and shared.
                transactional_id: transactional_id.detach(),
                producer,
                adds_partitions: call.version >= ADDS_PARTITIONS_SINCE,
                connection: Some(Arc::clone(call.producer_connection())),
            });
            let guard = if writer.producer == producer && header.has_producer() {
                let guard = writer.guard(&partition, Some(header.base_sequence));
                guard.map_err(|error| errors::produce_failure(&error, call.version))
            } else {
                let message =
                    "the transactional batches of a request need one producer id and epoch";
                Err(failure(ErrorCode::InvalidProducerIdMapping, message))
            };
            if guard.as_ref().is_ok_and(|guard| !guard.is_open()) {
                unopened.push(name.clone());
            }
            results.insert(name, guard);
        }
        let Some(transactional_writer) = writer.as_ref().filter(|_| !unopened.is_empty()) else {
            return Self { results, writer, keeps_times: call.can_retry };
        };
        let coordinator = broker.context.coordinators.transactions();
        // `enlist` asks the coordinator, and returns the partitions that are not in the
        // transaction.
        let (rejected, why) = match coordinator.enlist(transactional_writer, unopened.clone()).await
        {
            Ok(missing) => {
                (missing, produce_failure_for(ErrorCode::TransactionAbortable, call.version))
            }
            Err(error) => (unopened, produce_failure_for(error, call.version)),
        };
        results.extend(rejected.into_iter().map(|name| (name, Err(why.clone()))));
        Self { results, writer, keeps_times: call.can_retry }
    }

    /// Fails if the partition's transactional batch was rejected.
    pub(super) fn check(
        &self,
        topic: &TopicName,
        index: PartitionIndex,
    ) -> Result<(), ProduceFailure> {
        if self.results.is_empty() {
            return Ok(());
        }
        self.results.get(&TopicPartition::new(topic.clone(), index)).cloned().transpose().map(drop)
    }

    /// Returns the guard with which to append the batch. The partition uses it to check that the
    /// verified transaction has not ended since. The result is `None` for a batch that is not
    /// transactional.
    pub(super) fn guard(
        &self,
        partition: &Partition,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Result<Option<TxnGuard>, ProduceFailure> {
        if !header.is_transactional() {
            return Ok(None);
        }
        // A request may name a partition twice, with different producers.
        let is_same_producer =
            |guard: &TxnGuard| guard.producer() == (header.producer_id, header.producer_epoch);
        let guard = self.results.get(partition.topic_partition()).cloned().transpose()?;
        match guard.filter(is_same_producer).zip(self.writer.as_ref()) {
            Some((mut guard, writer)) => {
                // `screen` fails if the batch may be a delayed one of an earlier transaction.
                let repeats = |stored: &Bytes| have_same_records(batch, stored, self.keeps_times);
                writer.screen(partition, &mut guard, &repeats).map_err(late_batch_failure)?;
                Ok(Some(guard))
            }
            None => {
                Err(failure(ErrorCode::InvalidTxnState, "the producer has no open transaction"))
            }
        }
    }
}

/// The topic, partition and header of each transactional batch in the request.
fn transactional_batches(
    broker: &Broker,
    call: &Call,
    image: &Image,
    request: &ProduceRequest,
) -> Vec<(Arc<Target>, PartitionIndex, BatchHeader)> {
    let mut batches = Vec::new();
    for topic in &request.topic_data {
        // Internal topics are skipped, because only coordinators write transactions to them.
        let target = call.targets.resolve(broker, call, image, topic).ok();
        let Some(target) = target.filter(|topic| !topics::is_internal(topic.name.as_str())) else {
            continue;
        };
        for data in &topic.partition_data {
            let header = data.records.as_ref().and_then(|batch| BatchHeader::parse(batch).ok());
            let header = header.filter(BatchHeader::is_transactional);
            batches.extend(header.map(|header| (Arc::clone(&target), data.index, header)));
        }
    }
    batches
}

/// Builds the error for two cases. Either this batch may be a delayed one from the producer's
/// previous, aborted transaction, or such a delayed batch has already joined the current
/// transaction.
fn late_batch_failure(why: LateRequest) -> ProduceFailure {
    match why {
        LateRequest::Contradicted => failure(
            ErrorCode::InvalidTxnState,
            "a delayed batch of the aborted transaction has joined this one; abort it too",
        ),
        // Every client retries this code, without a metadata refresh.
        LateRequest::Superseded | LateRequest::Unproven => failure(
            ErrorCode::NotEnoughReplicas,
            "the batch may be a delayed one of the aborted transaction; send it again",
        ),
    }
}

/// The coordinator's error, as a code that producers of this version handle in a Produce response.
fn produce_failure_for(error: ErrorCode, version: i16) -> ProduceFailure {
    match error {
        ErrorCode::TransactionAbortable => failure(
            transactions::abortable_error_for_client(error, version >= ABORTABLE_SINCE),
            "the partition was not added to the transaction",
        ),
        ErrorCode::ProducerFenced => failure(
            ErrorCode::InvalidProducerEpoch,
            "the transaction has ended or timed out, or another producer uses its id",
        ),
        ErrorCode::PolicyViolation => failure(error, LIMIT_REACHED),
        ErrorCode::ConcurrentTransactions if version >= ADDS_PARTITIONS_SINCE => error.into(),
        ErrorCode::InvalidProducerIdMapping => error.into(),
        // Every client retries this code, without a metadata refresh.
        _ => failure(
            ErrorCode::NotEnoughReplicas,
            format!("the transaction coordinator could not verify the partition: {error}"),
        ),
    }
}
