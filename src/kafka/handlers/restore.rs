//! Produce requests of `purlin cluster restore`, whose batches keep their offsets.
//!
//! Invariant: a topic with `purlin.restore` set accepts only the restore that the config names, and
//! no other topic accepts a restore.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::time::Instant;

use super::common;
use crate::kafka::connection::Outcome;
use crate::kafka::dispatch::{Broker, Call};
use crate::kafka::errors::{self, ProduceFailure};
use crate::kafka::metrics::Metrics;
use crate::limits;
use crate::metadata::Image;
use crate::partition::{Appended, Partition};
use crate::protocol::messages::produce::{
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
};
use crate::protocol::{ErrorCode, Str};
use crate::security::access::{Operation, Resource};
use crate::types::restore::RESTORE_TAG;
use crate::types::version::Feature;
use crate::types::{Offset, TopicName, TopicPartition};

fn restore_id(request: &ProduceRequest) -> Option<&[u8]> {
    request.unknown_tagged_fields.get(RESTORE_TAG).map(|id| &id[..])
}

fn failure(code: ErrorCode, message: String) -> ProduceFailure {
    ProduceFailure { code, message: Some(message), records: Vec::new() }
}

/// Whether the request is for [`handle`].
pub(super) fn is_restore(request: &ProduceRequest) -> bool {
    restore_id(request).is_some()
}

/// Rejects an ordinary produce to a topic that is being restored.
pub(super) fn check_writable(image: &Image, topic: &TopicName) -> Result<(), ProduceFailure> {
    if image.running_restore(topic).is_none() {
        return Ok(());
    }
    let message = format!("topic '{topic}' is read-only until `purlin cluster restore` finishes");
    Err(failure(ErrorCode::PolicyViolation, message))
}

/// Appends at once, and responds when the batches are committed.
pub(super) fn handle(broker: &Broker, call: &Call, request: ProduceRequest) -> Outcome {
    let appended = append(broker, call, &request);
    let wait_ms = request.timeout_ms.clamp(0, limits::PRODUCE_WAIT_MS_MAX).unsigned_abs();
    let deadline = Instant::now() + Duration::from_millis(u64::from(wait_ms));
    let call = call.clone();
    let later = async move {
        let result = match appended {
            Ok((partition, appended)) => match partition.committed(&appended, deadline).await {
                Ok(()) => Ok(appended),
                Err(error) => Err(errors::produce_failure(&error, call.version)),
            },
            Err(failure) => Err(failure),
        };
        let throttle_time_ms = call.quotas.throttle_time_ms();
        let response = ProduceResponse { throttle_time_ms, ..respond(&request, &result) };
        call.answer::<ProduceRequest>(&response)
    };
    Outcome::Later(later.boxed())
}

fn append(
    broker: &Broker,
    call: &Call,
    request: &ProduceRequest,
) -> Result<(Arc<Partition>, Appended), ProduceFailure> {
    let image = broker.context.metadata.image();
    let enabled = image.state().metadata_version().require(Feature::Restore, "a restore");
    enabled.map_err(|message| failure(ErrorCode::UnsupportedVersion, message))?;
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
    if common::is_internal(name.as_str())
        || image.running_restore(name).map(str::as_bytes) != restore_id(request)
    {
        let message = format!("topic '{name}' is not being restored from this snapshot");
        return Err(failure(ErrorCode::PolicyViolation, message));
    }
    let name = TopicPartition::new(name.clone(), data.index);
    let partition = common::hosted(&broker.context, &image, &name)?;
    let batches = data.records.as_deref().unwrap_or_default();
    let appended = partition.restore(batches).map_err(|error| {
        match errors::produce_failure(&error, call.version) {
            ProduceFailure { code: code @ ErrorCode::RecordListTooLarge, .. } => {
                failure(code, "the request would create too many segments; split it".to_owned())
            }
            other => other,
        }
    })?;
    Metrics::add(&broker.context.metrics.produce_bytes, batches.len() as u64);
    common::count_produced(&name.topic, &appended, batches.len() as u64);
    Ok((partition, appended))
}

fn respond(request: &ProduceRequest, result: &Result<Appended, ProduceFailure>) -> ProduceResponse {
    let row = |index| match result {
        Ok(appended) => PartitionProduceResponse {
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
