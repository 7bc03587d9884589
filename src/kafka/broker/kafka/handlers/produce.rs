//! Handles Produce: appends the batches, and responds once they are as durable as `acks` demands.
//!
//! A batch is authorised (`targets`), checked against its transaction (`verify`) and its schema
//! (`schemas`), and then appended to its partition.
//!
//! An *idempotency key* is a Purlin extension by which writes through the HTTP port are
//! deduplicated.
//!
//! Invariant: [`handle`] appends before it returns, so that the appends of a connection happen in
//! the order of its requests. Only the wait for the commit is left for later.

mod parts;
mod redirect;
mod schemas;
mod verify;

use purlin_storage::{IncomingBatch, KeyError, Keys, batch_flushes, yield_for_bytes};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use tokio::time::Instant;

use super::restore;
use crate::kafka::activity::Counts;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::errors::{self, ProduceFailure};
use crate::kafka::metrics::Metrics;
use crate::kafka::outcome::Outcome;
use crate::kafka::produce_targets::{TOPIC_IDS_SINCE, Target};
use crate::kafka::topics::Traffic;
use crate::kafka::view::{LeaderHint, View};
use crate::limits;
use parts::Parts;
use purlin_admin_api::tags::{KEY_AGE_TAG, KEY_RECORDS_TAG, KNOWN_PARTITIONS_TAG};
use purlin_base::env::repoll;
use purlin_base::protocol::messages::produce::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
    ProduceRequest, ProduceResponse, TopicProduceData, TopicProduceResponse,
};
use purlin_base::protocol::records::{BatchHeader, Compression};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::version::Feature;
use purlin_base::types::{Offset, PartitionIndex, TopicId, TopicPartition};
use purlin_coordinator::roles::Role;
use purlin_metadata::Image;
use purlin_replication::partition::rejected::{ProducerBatch, Topic};
use purlin_replication::partition::{self, Acks, Appended, Group, Written};
use purlin_security::access::{Operation, QuotaKind, Resource};
use redirect::Redirect;
use std::cmp::Ordering;
use verify::TxnVerification;

/// By about this factor, gzip and zstd shrink a batch of text.
const USUAL_COMPRESSION_RATIO: usize = 8;

/// First version that may carry zstd (KIP-110).
const ZSTD_SINCE: i16 = 7;
/// First version whose response names the current leader (KIP-951).
const LEADER_HINTS_SINCE: i16 = 10;

/// What became of one partition's batch.
enum Row {
    /// The batch is appended, and its response needs no further wait.
    Done(Appended),
    /// The batch is appended, and waits for its commit. `sent` identifies it if its producer is
    /// idempotent.
    Waiting {
        appended: Appended,
        sent: Option<ProducerBatch>,
    },
    Failed(ProduceFailure),
}

/// The results for one topic of a request.
struct TopicRows {
    name: Str,
    topic_id: TopicId,
    /// The topic and its rules for writes, or `None` if it is unknown or the client may not write
    /// to it.
    target: Option<Arc<Target>>,
    rows: Vec<(PartitionIndex, Row)>,
    /// Whether a batch has an idempotency key, which means that the sender is the HTTP port.
    has_keys: bool,
}

/// Appends the request's batches, and returns the response or a future of it. `request` was decoded
/// from `body`.
pub(in crate::kafka) async fn handle(
    broker: &Arc<Broker>,
    call: &Call,
    mut request: ProduceRequest,
    body: Bytes,
) -> Outcome {
    call.quotas.charge(QuotaKind::Produce, call.frame_bytes);
    // The request waits while this node is about to become the leader of one of its partitions.
    let roles = request.topic_data.iter().flat_map(|topic| {
        topic
            .partition_data
            .iter()
            .map(|row| Role::by_either(&topic.name, topic.topic_id, row.index))
    });
    broker.context.roles().hold(roles).await;
    if restore::is_restore(&request) {
        return restore::handle(broker, call, request);
    }
    let acks = Acks::from_wire(request.acks);
    let may_write = |id: &Str| call.access.may(Operation::Write, Resource::transactional_id(id));
    let accepted = match acks {
        _ if !request.transactional_id.as_ref().is_none_or(may_write) => {
            Err(ErrorCode::TransactionalIdAuthorizationFailed)
        }
        acks => acks.ok_or(ErrorCode::InvalidRequiredAcks),
    };
    let image = broker.context.metadata.image();
    let verified = match (accepted, &request.transactional_id) {
        (Ok(_), Some(_)) => Box::pin(TxnVerification::of(broker, call, &image, &request)).await,
        _ => TxnVerification::default(),
    };
    // The transactional id is dropped early because it refers to the frame's buffer, and while that
    // buffer is shared every batch must be copied.
    drop(request.transactional_id);
    let mut topics = Vec::with_capacity(request.topic_data.len());
    let mut group = Group::default();
    {
        let mut appends = pin!(async {
            let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
            let batches = partitions.flat_map(|partition| &partition.records);
            let batch_bytes = batches.map(|batch| batch.len() as u64).sum();
            let parts = Parts::of(body, &mut request.topic_data);
            let mut request_appends =
                Appends { verified: &verified, parts, group: &mut group, batch_bytes };
            for topic in request.topic_data {
                topics.push(
                    append_topic(broker, call, &image, topic, accepted, &mut request_appends).await,
                );
            }
        });
        let is_small = call.frame_bytes <= purlin_rpc::limits::SMALL_GROUP_BYTES_MAX;
        poll_fn(|context| {
            // The appends to all partitions share one flush request.
            let append = || batch_flushes(call.frame_bytes, || appends.as_mut().poll(context));
            broker.appends.run(|| repoll::wake_in_sequence(is_small, append))
        })
        .await;
    }

    if acks == Some(Acks::None) {
        // The client reads no response, so only closing the connection can signal an error.
        return match first_failure(&topics) {
            Some(failure) => Outcome::Close(format!("produce with acks=0 failed: {failure}")),
            None => Outcome::Nothing,
        };
    }
    let redirects = Redirect::find_in(broker, &topics);
    if !group.waits() && redirects.is_empty() {
        let response = respond(broker, call, &image, topics);
        return Outcome::ResponseFrame(call.response::<ProduceRequest>(&response));
    }
    let wait_ms = request.timeout_ms.clamp(0, limits::PRODUCE_WAIT_MS_MAX).unsigned_abs();
    let now = Instant::now();
    let deadline = now + Duration::from_millis(u64::from(wait_ms));
    call.trace.awaits(group.watch(), now.into_std());
    let broker = Arc::clone(broker);
    let call = call.clone();
    let later = async move {
        let mut topics = topics;
        let outcomes = group.commit(deadline).await;
        finish_waiting_rows(&broker, &call, &mut topics, outcomes);
        for redirect in redirects {
            Box::pin(redirect.wait(&broker.context.metadata, deadline)).await;
        }
        // Leadership may have moved during the wait, so leader hints need the newest metadata.
        let image = broker.context.metadata.image();
        let response = respond(&broker, &call, &image, topics);
        call.response::<ProduceRequest>(&response)
    };
    Outcome::Later(later.boxed())
}

impl Row {
    /// A failed row. If the batch is out of sequence only because an earlier batch of its producer
    /// failed with a retriable error, it gets a retriable error too, so that the producer sends
    /// both again.
    fn failed(broker: &Broker, sent: Option<&ProducerBatch>, failure: ProduceFailure) -> Self {
        match sent.map(|sent| broker.context.partitions.rejected().failed(sent, failure.code)) {
            Some(code) if code != failure.code => {
                let message = Some("an earlier batch must be retried first".to_owned());
                Self::Failed(ProduceFailure { message, ..code.into() })
            }
            _ => Self::Failed(failure),
        }
    }
}

fn first_failure(topics: &[TopicRows]) -> Option<String> {
    topics.iter().find_map(|topic| {
        topic.rows.iter().find_map(|(index, row)| match row {
            Row::Failed(failure) => Some(format!("{}-{index}: {}", &*topic.name, failure.code)),
            Row::Done(_) | Row::Waiting { .. } => None,
        })
    })
}

/// What the appends of one request share.
struct Appends<'a> {
    /// The result of checking the request's partitions against its transaction.
    verified: &'a TxnVerification,
    /// Hands out the request's batches, which may share the request's buffer instead of being
    /// copied.
    parts: Parts,
    /// The request's writes, whose commits are awaited together.
    group: &'a mut Group,
    /// The size of all of the request's batches.
    batch_bytes: u64,
}

async fn append_topic(
    broker: &Broker,
    call: &Call,
    image: &Image,
    topic: TopicProduceData,
    acks: Result<Acks, ErrorCode>,
    appends: &mut Appends<'_>,
) -> TopicRows {
    let target = call.targets.resolve(broker, call, image, &topic);
    let mut rows = Vec::with_capacity(topic.partition_data.len());
    let requested = match &target {
        Ok(_) | Err(ErrorCode::UnknownTopicId) if call.version >= TOPIC_IDS_SINCE => {
            Some(Topic::Id(topic.topic_id))
        }
        target => target.as_ref().ok().map(|target| Topic::Name(target.name.clone())),
    };
    let id = match &target {
        Ok(target) => target.id,
        Err(_) => image.topic_by_name(&topic.name).map_or(topic.topic_id, |known| known.id),
    };
    let mut load = call.trace.topic(id, appends.batch_bytes);
    let mut traffic = Traffic::default();
    let mut has_keys = false;
    let senders_partition_count = topic.unknown_tagged_fields.count(KNOWN_PARTITIONS_TAG);
    for data in topic.partition_data {
        let index = data.index;
        let batch = appends.parts.next(data.records);
        let header = requested.as_ref().zip(batch.header().ok());
        let sent = header.and_then(|(topic, header)| ProducerBatch::of(topic, index, header));
        has_keys |= batch.header().is_ok_and(BatchHeader::has_idempotency_key);
        let batch_bytes = batch.bytes().len() as u64;
        let result = match (&target, acks) {
            (_, Err(code)) | (&Err(code), _) => Err(code.into()),
            (Ok(target), Ok(acks)) => {
                let write = Write {
                    target,
                    index,
                    batch,
                    acks,
                    sent: sent.as_ref(),
                    senders_partition_count,
                };
                append(broker, call, image, write, appends).await
            }
        };
        match &result {
            Ok(Written { appended, .. }) => {
                Metrics::add(&broker.context.metrics.produce_bytes, batch_bytes);
                load.add(index, traffic.add(appended, batch_bytes));
            }
            Err(_) => load.add(index, Counts::error()),
        }
        let row = match result {
            Ok(Written { appended, waits: true }) => Row::Waiting { appended, sent },
            Ok(Written { appended, waits: false }) => Row::Done(appended),
            Err(failure) => Row::failed(broker, sent.as_ref(), failure),
        };
        rows.push((index, row));
    }
    let target = target.ok().inspect(|target| traffic.record(&target.name));
    TopicRows { name: topic.name, topic_id: topic.topic_id, target, rows, has_keys }
}

/// The batch that a request writes to one partition, with what its append needs.
struct Write<'a> {
    /// The topic and its rules for writes.
    target: &'a Target,
    index: PartitionIndex,
    batch: IncomingBatch,
    acks: Acks,
    /// Identifies the batch, if its producer is idempotent.
    sent: Option<&'a ProducerBatch>,
    /// The topic's partition count, as the sender of an idempotency key knows it.
    senders_partition_count: Option<usize>,
}

async fn append(
    broker: &Broker,
    call: &Call,
    image: &Image,
    write: Write<'_>,
    Appends { verified, parts, group, .. }: &mut Appends<'_>,
) -> Result<Written, ProduceFailure> {
    let Write { target, index, mut batch, acks, sent, senders_partition_count } = write;
    verified.check(&target.name, index)?;
    let partition = target.writable(broker, call, image, index)?;
    let name = partition.topic_partition();
    let decoder = broker.hooks.pools.decoders.of(call.owner(name.topic.as_str()));
    let is_replicated =
        || image.partition(name).is_some_and(|partition| partition.replicas.len() > 1);
    broker.hooks.pools.batch_sizes.check(batch.bytes(), is_replicated, decoder).await?;
    let guard =
        verified.guard(&partition, check_single_batch(&batch, call.version)?, batch.bytes())?;
    // A probe is a batch without records, which only asks about its idempotency key.
    let has_records = !batch.header().is_ok_and(Keys::is_probe);
    // These are boxed, so that the usual request's future stays small.
    if let Some(rules) = target.validation.filter(|_| has_records) {
        Box::pin(schemas::validate(broker, rules, name, &batch.share(), decoder)).await?;
    }
    if let Some(job) = target.storage_rules.job(&batch).filter(|_| has_records) {
        batch = Box::pin(job.apply(&batch.share(), decoder)).await?.into();
    }
    if image.state().metadata_version().supports(Feature::DelaysByDefault) {
        batch = batch.with_checked_delays();
    }
    // A batch is slow if validating it may take long. The log decompresses it for that, on this
    // async worker if the batch is small. A request may have many such batches, so each yields to
    // other tasks and waits for its turn at the decoder.
    let _turn = match batch.is_slow() {
        true => {
            yield_for_bytes(batch.bytes().len() * USUAL_COMPRESSION_RATIO).await;
            Some(Box::pin(decoder.turn()).await)
        }
        false => None,
    };
    // `rejected` remembers the refused batches of idempotent producers, so that a later batch is
    // not appended ahead of them.
    let rejected = broker.context.partitions.rejected();
    if sent.is_some_and(|sent| !rejected.admits(sent, &partition)) {
        return Err(match partition.is_leader() {
            true => ErrorCode::OutOfOrderSequenceNumber.into(),
            false => ErrorCode::NotLeaderOrFollower.into(),
        });
    }
    // A cached batch keeps its whole buffer alive, so a small one is copied out of a large request.
    let is_most_of_request = 2 * batch.bytes().len() >= call.frame_bytes;
    let part_bytes = batch.is_part().then(|| batch.bytes().len());
    let batch =
        if is_most_of_request || parts.needs_no_copy(&batch) { batch } else { batch.detached() };
    let written = match batch.header().is_ok_and(BatchHeader::has_idempotency_key) {
        true => group.append_keyed(&partition, batch, acks, || {
            check_partition_count(broker, name, senders_partition_count)
        })?,
        false => group.append(&partition, batch, acks, guard.as_ref()),
    };
    if let (Some(sent), Ok(_)) = (sent, &written) {
        rejected.appended(sent);
    }
    let written = written.map_err(|error| errors::produce_failure(&error, call.version))?;
    if let Some(bytes) = part_bytes.filter(|_| !written.appended.duplicate) {
        parts.stored(&partition, bytes);
    }
    Ok(written)
}

/// Checks that the sender of an idempotency key knows the topic's current partition count.
///
/// Adding partitions can change the partition to which a write goes. A node that knows the new
/// count therefore asks the leader of the former partition whether it has the idempotency key. Once
/// that leader has said no, it must not accept the key from a node with the old count, or the write
/// would be stored in both partitions. So this function is called under the partition's lock, and
/// reads the metadata there.
fn check_partition_count(
    broker: &Broker,
    name: &TopicPartition,
    known: Option<usize>,
) -> Result<(), KeyError> {
    let image = broker.context.metadata.image();
    match known.zip(image.topic_by_name(name.topic.as_str())) {
        Some((known, topic)) => match known.cmp(&topic.partition_count()) {
            Ordering::Less => Err(KeyError::SenderLags),
            Ordering::Equal => Ok(()),
            Ordering::Greater => Err(KeyError::LeaderLags),
        },
        None => Ok(()),
    }
}

/// Checks that there is exactly one batch of the current format, in a codec that the request's
/// version allows. The log checks the batch's contents.
fn check_single_batch(
    incoming: &IncomingBatch,
    version: i16,
) -> Result<&BatchHeader, ProduceFailure> {
    let invalid = |message: String| ProduceFailure {
        message: Some(message),
        ..ErrorCode::InvalidRecord.into()
    };
    let batch = incoming.bytes();
    if batch.is_empty() {
        return Err(invalid("there is no record batch".to_owned()));
    }
    let header = incoming.header().map_err(|error| invalid(error.to_string()))?;
    if header.total_bytes() != batch.len() {
        return Err(invalid(format!(
            "there must be exactly one record batch, of {} bytes; {} bytes came",
            header.total_bytes(),
            batch.len()
        )));
    }
    match header.compression() {
        Ok(Compression::Zstd) if version < ZSTD_SINCE => Err(ProduceFailure {
            message: Some(format!("zstd needs Produce {ZSTD_SINCE} or later")),
            ..ErrorCode::UnsupportedCompressionType.into()
        }),
        Ok(_) => Ok(header),
        Err(error) => Err(ProduceFailure {
            message: Some(error.to_string()),
            ..ErrorCode::UnsupportedCompressionType.into()
        }),
    }
}

/// Turns every `Row::Waiting` into `Row::Done` or `Row::Failed`. `outcomes` has the result of each
/// waiting row's commit, in order.
fn finish_waiting_rows(
    broker: &Broker,
    call: &Call,
    topics: &mut [TopicRows],
    mut outcomes: impl Iterator<Item = Result<(), partition::Error>>,
) {
    for TopicRows { target, rows, .. } in topics {
        for (index, row) in rows {
            let Row::Waiting { appended, sent } = row else { continue };
            *row = match outcomes.next().expect("invariant: each write that waits has an outcome") {
                Ok(()) => Row::Done(*appended),
                Err(error) => {
                    if let Some(target) = target {
                        call.trace.commit_failed(target.id, *index);
                    }
                    Row::failed(
                        broker,
                        sent.as_ref(),
                        errors::produce_failure(&error, call.version),
                    )
                }
            };
        }
    }
}

/// The errors that come with the log start offset, as in Kafka. A producer compares it with its
/// last acknowledged offset, to tell retention from a loss.
const REJECTED_BY_LOG: [ErrorCode; 5] = [
    ErrorCode::OutOfOrderSequenceNumber,
    ErrorCode::UnknownProducerId,
    ErrorCode::InvalidProducerEpoch,
    ErrorCode::InvalidRecord,
    ErrorCode::InvalidTimestamp,
];

fn respond(broker: &Broker, call: &Call, image: &Image, topics: Vec<TopicRows>) -> ProduceResponse {
    let mut node_endpoints: Vec<NodeEndpoint> = Vec::new();
    let mut responses = Vec::with_capacity(topics.len());
    for topic in topics {
        let mut partition_responses = Vec::with_capacity(topic.rows.len());
        for (index, row) in topic.rows {
            let key_field = match &row {
                Row::Done(appended)
                    if topic.has_keys
                        && appended.duplicate
                        && appended.base_offset != Offset::NONE =>
                {
                    Some((
                        KEY_RECORDS_TAG,
                        appended.last_offset.next().since(appended.base_offset) as usize,
                    ))
                }
                Row::Failed(failure) => failure.key_age_ms.map(|ms| (KEY_AGE_TAG, ms as usize)),
                _ => None,
            };
            let mut response = row_response(index, row);
            if let Some((tag, count)) = key_field {
                response.unknown_tagged_fields.push_count(tag, count);
            }
            if call.version >= LEADER_HINTS_SINCE
                && response.error_code == ErrorCode::NotLeaderOrFollower
                && let Some(target) = &topic.target
            {
                let name = TopicPartition::new(target.name.clone(), index);
                let hint = View::of(&broker.context, call, image).leader_hint(&name);
                response.current_leader = leader_from_hint(&hint);
                add_endpoint(&mut node_endpoints, hint);
            }
            if REJECTED_BY_LOG.contains(&response.error_code)
                && let Some(target) = &topic.target
                && let name = TopicPartition::new(target.name.clone(), index)
                && let Some(Ok(offsets)) =
                    broker.context.partitions.get(&name).map(|partition| partition.offsets())
            {
                response.log_start_offset = offsets.log_start;
            }
            partition_responses.push(response);
        }
        responses.push(TopicProduceResponse {
            name: topic.name,
            topic_id: topic.topic_id,
            partition_responses,
            ..Default::default()
        });
    }
    let throttle_time_ms = call.quotas.throttle_time_ms();
    ProduceResponse { responses, throttle_time_ms, node_endpoints, ..Default::default() }
}

fn leader_from_hint(hint: &LeaderHint) -> LeaderIdAndEpoch {
    LeaderIdAndEpoch { leader_id: hint.leader, leader_epoch: hint.epoch, ..Default::default() }
}

fn add_endpoint(endpoints: &mut Vec<NodeEndpoint>, hint: LeaderHint) {
    let Some(address) = hint.endpoint else { return };
    if endpoints.iter().any(|known| known.node_id == address.node_id) {
        return;
    }
    endpoints.push(NodeEndpoint {
        node_id: address.node_id,
        host: address.host,
        port: address.port,
        rack: address.rack,
        ..Default::default()
    });
}

fn row_response(index: PartitionIndex, row: Row) -> PartitionProduceResponse {
    match row {
        Row::Done(appended) | Row::Waiting { appended, .. } => PartitionProduceResponse {
            index,
            base_offset: appended.base_offset,
            log_append_time_ms: appended.append_time.map_or(-1, |time| time.0),
            log_start_offset: appended.log_start_offset,
            ..Default::default()
        },
        Row::Failed(failure) => PartitionProduceResponse {
            index,
            error_code: failure.code,
            base_offset: Offset::NONE,
            record_errors: failure
                .records
                .into_iter()
                .map(|record| BatchIndexAndErrorMessage {
                    batch_index: record.index,
                    batch_index_error_message: Some(Str::from(record.message)),
                    ..Default::default()
                })
                .collect(),
            error_message: failure.message.map(Str::from),
            ..Default::default()
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn check_single_batch(records: Option<Bytes>, version: i16) -> Result<(), ProduceFailure> {
        super::check_single_batch(&records.unwrap_or_default().into(), version).map(drop)
    }

    #[test]
    fn trap_3_shape_batch_count_and_magic() {
        let none = check_single_batch(None, 9).expect_err("refused");
        assert_eq!(none.code, ErrorCode::InvalidRecord);
        let empty = check_single_batch(Some(Bytes::new()), 9).expect_err("refused");
        assert_eq!(empty.code, ErrorCode::InvalidRecord);

        let mut header = [0u8; BatchHeader::SIZE];
        header[11] = 49;
        header[16] = 2;
        assert!(check_single_batch(Some(Bytes::copy_from_slice(&header)), 9).is_ok());
        let two = [header, header].concat();
        let two = check_single_batch(Some(Bytes::from(two)), 9).expect_err("two batches");
        assert_eq!(two.code, ErrorCode::InvalidRecord);
        header[16] = 1;
        let old =
            check_single_batch(Some(Bytes::copy_from_slice(&header)), 9).expect_err("older format");
        assert_eq!(old.code, ErrorCode::InvalidRecord);
    }

    #[test]
    fn trap_3_codec_zstd_under_old_produce() {
        let mut header = [0u8; BatchHeader::SIZE];
        header[11] = 49;
        header[16] = 2;
        header[22] = 4;
        let batch = Bytes::copy_from_slice(&header);
        let old = check_single_batch(Some(batch.clone()), 6).expect_err("too old");
        assert_eq!(old.code, ErrorCode::UnsupportedCompressionType);
        assert!(check_single_batch(Some(batch), 7).is_ok());
    }

    #[test]
    fn trap_15_compression_unknown_codec_bits() {
        let mut header = [0u8; BatchHeader::SIZE];
        header[11] = 49;
        header[16] = 2;
        for bits in 5..8 {
            header[22] = bits;
            let failure =
                check_single_batch(Some(Bytes::copy_from_slice(&header)), 13).expect_err("unknown");
            assert_eq!(failure.code, ErrorCode::UnsupportedCompressionType);
        }
    }

    #[test]
    fn trap_3_errors_error_response_fields() {
        let row = Row::Failed(ErrorCode::NotLeaderOrFollower.into());
        let response = row_response(PartitionIndex(3), row);
        assert_eq!(response.base_offset, Offset::NONE);
        assert_eq!(response.log_append_time_ms, -1);
        assert_eq!(response.log_start_offset, Offset::NONE);
    }
}
