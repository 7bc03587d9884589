//! Produce requests of `purlin cluster restore`, whose batches keep their offsets.
//!
//! A request carries either batches or an *attachment*. An attachment asks the leader to take over
//! the tiered storage that another cluster wrote for the partition, so no records are sent.
//!
//! Invariant: a topic with `purlin.restore` set accepts only the restore that the config names, and
//! no other topic accepts a restore.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::{Instant, timeout_at};

use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::errors::{self, ProduceFailure};
use crate::kafka::metrics::Metrics;
use crate::kafka::outcome::Outcome;
use crate::kafka::tiered_storage::TierError;
use crate::kafka::topics;
use crate::limits;
use purlin_admin_api::tags::{ATTACH_TAG, RESTORE_TAG};
use purlin_base::protocol::messages::produce::{
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
};
use purlin_base::protocol::{ApiKey, ErrorCode, Str};
use purlin_base::types::tier::{ATTACH_MARKER, Attachment};
use purlin_base::types::{Offset, TopicPartition};
use purlin_replication::partition::{Appended, Partition};
use purlin_security::access::{Operation, Resource, audit};

/// The part of an accepted request that waits for the commit. It yields `None` for an attachment,
/// which appends nothing.
type PendingCommit = BoxFuture<'static, Result<Option<Appended>, ProduceFailure>>;

/// The id of the restore that sent the request, which must equal the topic's `purlin.restore`.
fn restore_id(request: &ProduceRequest) -> Option<&[u8]> {
    request.unknown_tagged_fields.get(RESTORE_TAG).map(|id| &id[..])
}

fn failure(code: ErrorCode, message: String) -> ProduceFailure {
    ProduceFailure { message: Some(message), ..code.into() }
}

/// Whether the request is for [`handle`].
pub(super) fn is_restore(request: &ProduceRequest) -> bool {
    restore_id(request).is_some()
}

/// Appends at once, and responds when the batches or the attachment are committed.
pub(super) fn handle(broker: &Broker, call: &Call, request: ProduceRequest) -> Outcome {
    let wait_ms = request.timeout_ms.clamp(0, limits::PRODUCE_WAIT_MS_MAX).unsigned_abs();
    let deadline = Instant::now() + Duration::from_millis(u64::from(wait_ms));
    let pending = validate_request(broker, call, &request).and_then(|(partition, batches)| {
        match request.unknown_tagged_fields.get(ATTACH_TAG) {
            None => append(broker, call, partition, batches, deadline),
            Some(json) => attach(
                broker,
                call,
                partition,
                parse_attachment(&request, json, batches)?,
                deadline,
            ),
        }
    });
    let call = call.clone();
    let later = async move {
        let result = async { pending?.await }.await;
        let throttle_time_ms = call.quotas.throttle_time_ms();
        let response = ProduceResponse { throttle_time_ms, ..build_response(&request, &result) };
        call.response::<ProduceRequest>(&response)
    };
    Outcome::Later(later.boxed())
}

/// Validates and authorises the request, and returns its partition and batches.
fn validate_request<'a>(
    broker: &Broker,
    call: &Call,
    request: &'a ProduceRequest,
) -> Result<(Arc<Partition>, &'a [u8]), ProduceFailure> {
    let image = broker.context.metadata.image();
    let (topic, data) = match &request.topic_data[..] {
        [topic] if topic.partition_data.len() == 1 && request.acks == -1 => {
            (topic, &topic.partition_data[0])
        }
        _ => {
            let message = "a restore request has one partition and acks=all".to_owned();
            return Err(failure(ErrorCode::InvalidRequest, message));
        }
    };
    let name = &image.topic_by_id(topic.topic_id).ok_or(ErrorCode::UnknownTopicId)?.name;
    // A restore sets offsets and producer state, which Write alone does not allow.
    let may = |operation| call.access.may(operation, Resource::topic(name.as_str()));
    if !(may(Operation::Write) && may(Operation::Alter)) {
        return Err(ErrorCode::TopicAuthorizationFailed.into());
    }
    if topics::is_internal(name.as_str())
        || image.running_restore(name).map(str::as_bytes) != restore_id(request)
    {
        let message = format!("topic '{name}' is not being restored from this snapshot");
        return Err(failure(ErrorCode::PolicyViolation, message));
    }
    let name = TopicPartition::new(name.clone(), data.index);
    let partition = topics::local_replica(&broker.context, &image, &name)?;
    let batches = data.records.as_deref().unwrap_or_default();
    broker.hooks.pools.batch_sizes.check_not_dropped(batches)?;
    Ok((partition, batches))
}

/// Appends the batches at their own offsets, and returns the wait for their commit.
fn append(
    broker: &Broker,
    call: &Call,
    partition: Arc<Partition>,
    batches: &[u8],
    deadline: Instant,
) -> Result<PendingCommit, ProduceFailure> {
    let appended = partition.restore(batches).map_err(|error| {
        match errors::produce_failure(&error, call.version) {
            ProduceFailure { code: code @ ErrorCode::RecordListTooLarge, .. } => {
                failure(code, "the request would create too many segments; split it".to_owned())
            }
            other => other,
        }
    })?;
    Metrics::add(&broker.context.metrics.produce_bytes, batches.len() as u64);
    let mut traffic = topics::Traffic::default();
    let counts = traffic.add(&appended, batches.len() as u64);
    let name = partition.topic_partition();
    traffic.record(&name.topic);
    call.trace.traffic(partition.topic_id(), batches.len() as u64, [(name.partition, counts)]);
    let version = call.version;
    Ok(Box::pin(async move {
        let committed = partition.committed(&appended, deadline).await;
        committed.map(|()| Some(appended)).map_err(|error| errors::produce_failure(&error, version))
    }))
}

/// Parses and validates the attachment in `json`.
fn parse_attachment(
    request: &ProduceRequest,
    json: &[u8],
    batches: &[u8],
) -> Result<Attachment, ProduceFailure> {
    let is_from_tier =
        restore_id(request).is_some_and(|id| id.starts_with(ATTACH_MARKER.as_bytes()));
    let parsed = serde_json::from_slice::<Attachment>(json).ok();
    parsed
        .filter(|attachment| is_from_tier && batches.is_empty() && attachment.end > Offset::ZERO)
        .ok_or_else(|| {
            let message =
                "an attachment must be valid, without records, and for a restore from a tier";
            failure(ErrorCode::InvalidRequest, message.to_owned())
        })
}

/// Authorises the attachment, and returns the future that carries it out.
fn attach(
    broker: &Broker,
    call: &Call,
    partition: Arc<Partition>,
    attachment: Attachment,
    deadline: Instant,
) -> Result<PendingCommit, ProduceFailure> {
    // The broker reads the attached objects with its own credentials. With rights on one topic
    // alone, a user could attach any topic of any cluster in the bucket, and read it. So a right on
    // the cluster is required.
    if !call.access.may(Operation::Alter, Resource::CLUSTER) {
        let message = "a restore from a tier needs Alter on the cluster".to_owned();
        return Err(failure(ErrorCode::ClusterAuthorizationFailed, message));
    }
    let metadata = broker.context.metadata.clone();
    let tiering = broker.hooks.tiering.clone().ok_or(ErrorCode::UnsupportedVersion)?;
    let call = call.clone();
    Ok(Box::pin(async move {
        let attached = timeout_at(deadline, tiering.attach(&partition, &attachment)).await;
        attached.map_err(|_| ErrorCode::RequestTimedOut)?.map_err(|error| match error {
            TierError::Retriable(cause) => failure(ErrorCode::KafkaStorageError, cause),
            TierError::Refused(cause) => failure(ErrorCode::PolicyViolation, cause),
        })?;
        let image = metadata.image();
        let name = partition.topic_partition();
        let topic = image.topic_by_id(partition.topic_id()).ok_or(ErrorCode::UnknownTopicId)?;
        // The restore tool adjusts group offsets to the end offset that it asked for, so the
        // request fails if the attached records end elsewhere.
        if topic.bounds(name.partition).pointer().map(|pointer| pointer.end) != Some(attachment.end)
        {
            let message = "another run has attached the partition; run the restore again";
            return Err(failure(ErrorCode::PolicyViolation, message.to_owned()));
        }
        let Attachment { cluster, topic, .. } = attachment;
        let change = format!("attach topic {topic} of cluster {cluster} to {name}");
        audit::changed(&call.session, ApiKey::Produce.name(), &change);
        Ok(None)
    }))
}

fn build_response(
    request: &ProduceRequest,
    result: &Result<Option<Appended>, ProduceFailure>,
) -> ProduceResponse {
    let row = |index| match result {
        Ok(None) => {
            PartitionProduceResponse { index, base_offset: Offset::NONE, ..Default::default() }
        }
        Ok(Some(appended)) => PartitionProduceResponse {
            index,
            base_offset: appended.base_offset,
            log_start_offset: appended.log_start_offset,
            ..Default::default()
        },
        Err(failure) => PartitionProduceResponse {
            index,
            error_code: failure.code,
            base_offset: Offset::NONE,
            error_message: failure.message.as_deref().map(Str::from),
            ..Default::default()
        },
    };
    let responses = request.topic_data.iter().map(|topic| TopicProduceResponse {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partition_responses: topic.partition_data.iter().map(|data| row(data.index)).collect(),
        ..Default::default()
    });
    ProduceResponse { responses: responses.collect(), ..Default::default() }
}
