//! CreatePartitions: more partitions for topics that exist (KIP-195).

mod ends;

use std::collections::HashMap;

use super::mutations;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::{errors, topics};
use purlin_base::protocol::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic,
    CreatePartitionsTopicResult,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_metadata::state::{Command, CreatePartitions, MorePartitions, Response};

/// First version that knows `THROTTLING_QUOTA_EXCEEDED`.
const QUOTA_ERROR_SINCE: i16 = 3;

/// Handles the request. Every requested topic appears once in the response.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let deadline = topics::admin_deadline(request.timeout_ms);
    let mut times_named: HashMap<&str, usize> = HashMap::new();
    for topic in &request.topics {
        *times_named.entry(&topic.name).or_default() += 1;
    }
    let mut rows = Vec::with_capacity(times_named.len());
    let mut wanted = Vec::new();
    for topic in &request.topics {
        let refusal = broker.context.metadata.image().state().read_only_reason(&topic.name);
        match times_named.remove(&*topic.name) {
            None => {}
            Some(2..) => rows.push(row(
                &topic.name,
                ErrorCode::InvalidRequest,
                Some("the topic is named more than once in the request"),
            )),
            Some(_) if topics::is_internal(&topic.name) => rows.push(row(
                &topic.name,
                ErrorCode::InvalidPartitions,
                Some("state is found by the number of partitions of an internal topic, so it cannot change"),
            )),
            Some(_) if refusal.is_some() => { rows.push(row(&topic.name, ErrorCode::PolicyViolation, refusal.as_deref())); }
            Some(_) if !request.validate_only && !admit(broker, call, topic) => rows.push(row(
                &topic.name,
                ErrorCode::ThrottlingQuotaExceeded,
                Some(mutations::EXCEEDED),
            )),
            Some(_) => wanted.push(to_more_partitions(topic)),
        }
    }
    if !wanted.is_empty() {
        let names: Vec<String> = wanted.iter().map(|topic| topic.name.clone()).collect();
        if !request.validate_only {
            // The old partitions' end offsets are stored first, for readers that need each key's
            // records in order although the key moves to another partition.
            ends::record(&broker.context, &wanted).await;
        }
        rows.extend(create(broker, wanted, request.validate_only).await);
        if !request.validate_only {
            topics::wait_until_served(&broker.context, &names, deadline).await;
        }
    }
    CreatePartitionsResponse { results: rows, ..Default::default() }
}

/// Charges the added partitions to the mutation quota, and returns whether it allows them. An
/// unknown topic is not charged, and is refused later.
fn admit(broker: &Broker, call: &Call, topic: &CreatePartitionsTopic) -> bool {
    let wanted = usize::try_from(topic.count).unwrap_or(0);
    broker.context.metadata.image().topic_by_name(&topic.name).is_none_or(|known| {
        mutations::admit(call, QUOTA_ERROR_SINCE, wanted.saturating_sub(known.partition_count()))
    })
}

fn to_more_partitions(topic: &CreatePartitionsTopic) -> MorePartitions {
    MorePartitions {
        name: topic.name.as_str().to_owned(),
        count: topic.count,
        assignments: topic
            .assignments
            .as_ref()
            .map(|rows| rows.iter().map(|row| row.broker_ids.clone()).collect()),
    }
}

fn row(name: &str, error_code: ErrorCode, message: Option<&str>) -> CreatePartitionsTopicResult {
    CreatePartitionsTopicResult {
        name: Str::from(name),
        error_code,
        error_message: message.map(Str::from),
        ..Default::default()
    }
}

async fn create(
    broker: &Broker,
    topics: Vec<MorePartitions>,
    validate_only: bool,
) -> Vec<CreatePartitionsTopicResult> {
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    let command = Command::CreatePartitions(CreatePartitions { topics, validate_only });
    match broker.context.metadata.propose(command).await {
        Ok(Response::CreatePartitions(results)) => results
            .into_iter()
            .map(|result| match result.outcome {
                Ok(()) => row(&result.name, ErrorCode::None, None),
                Err(refusal) => {
                    let code = errors::refusal_code(refusal.kind);
                    row(&result.name, code, Some(&refusal.message))
                }
            })
            .collect(),
        Ok(other) => unreachable!("CreatePartitions returned an unexpected result: {other:?}"),
        Err(error) => {
            let code = errors::metadata_code(&error);
            let message = error.to_string();
            names.iter().map(|name| row(name, code, Some(&message))).collect()
        }
    }
}
