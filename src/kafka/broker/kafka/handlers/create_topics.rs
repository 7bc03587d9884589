//! CreateTopics: new topics, answered once they can be written to (KIP-4, KIP-464, KIP-525).

use purlin_base::ordered::CollectTree as _;
use purlin_settings::broker::NUM_PARTITIONS;
use std::collections::HashMap;

use super::mutations;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::{errors, topics};
use purlin_base::env::rng;
use purlin_base::protocol::messages::create_topics::{
    CreatableTopic, CreatableTopicConfigs, CreatableTopicResult, CreateTopicsRequest,
    CreateTopicsResponse,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::TopicId;
use purlin_metadata::Image;
use purlin_metadata::state::configs::{ConfigEntry, ConfigLayers};
use purlin_metadata::state::{
    Command, ConfigMap, CreateTopics, CreatedTopic, NewTopic, Refusal, Response,
};

/// First version that knows `THROTTLING_QUOTA_EXCEEDED`.
const QUOTA_ERROR_SINCE: i16 = 6;

/// A response lists the configs of at most `pool size / POOL_BYTES_PER_DESCRIBED_TOPIC` topics,
/// where the pool is the node's memory for responses. One topic's configs take about 8 KiB, so the
/// configs fill about a quarter of the pool at most.
const POOL_BYTES_PER_DESCRIBED_TOPIC: usize = 32 * 1024;

/// Handles the request. Every requested topic appears once.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let deadline = topics::admin_deadline(request.timeout_ms);
    let mut times_named: HashMap<&str, usize> = HashMap::new();
    for topic in &request.topics {
        *times_named.entry(&topic.name).or_default() += 1;
    }
    let mut rows: Vec<CreatableTopicResult> = Vec::with_capacity(times_named.len());
    let mut wanted: Vec<NewTopic> = Vec::new();
    for topic in &request.topics {
        match times_named.remove(&*topic.name) {
            // The name appeared earlier in the request, and its result was added then.
            None => {}
            Some(2..) => rows.push(error_row(
                &topic.name,
                ErrorCode::InvalidRequest,
                "the topic is named more than once in the request",
            )),
            Some(_)
                if &*topic.name == topics::CLUSTER_METADATA_TOPIC
                    || topics::is_protected(&topic.name) =>
            {
                rows.push(error_row(
                    &topic.name,
                    ErrorCode::InvalidRequest,
                    "this topic belongs to the cluster and cannot be created",
                ))
            }
            Some(_) if !request.validate_only && !charge_mutation_quota(broker, call, topic) => {
                rows.push(error_row(
                    &topic.name,
                    ErrorCode::ThrottlingQuotaExceeded,
                    mutations::EXCEEDED,
                ))
            }
            Some(_) => wanted.push(new_topic(topic)),
        }
    }
    if !wanted.is_empty() {
        let names: Vec<String> = wanted.iter().map(|topic| topic.name.clone()).collect();
        rows.extend(create(broker, wanted, request.validate_only).await);
        if !request.validate_only {
            topics::wait_until_served(&broker.context, &names, deadline).await;
        }
    }
    CreateTopicsResponse { topics: rows, ..Default::default() }
}

/// Charges the new partitions to the mutation quota, and returns whether it allows them. A topic
/// that exists is not charged, and is refused later.
fn charge_mutation_quota(broker: &Broker, call: &Call, topic: &CreatableTopic) -> bool {
    let partitions = match (topic.assignments.len(), topic.num_partitions) {
        (0, -1) => usize::try_from(NUM_PARTITIONS.get(&broker.context.config)).unwrap_or(0),
        (0, count) => usize::try_from(count).unwrap_or(0),
        (assigned, _) => assigned,
    };
    broker.context.metadata.image().topic_by_name(&topic.name).is_some()
        || mutations::admit(call, QUOTA_ERROR_SINCE, partitions)
}

fn new_topic(topic: &CreatableTopic) -> NewTopic {
    let text = |text: &Str| text.as_str().to_owned();
    NewTopic {
        name: text(&topic.name),
        id: TopicId(rng::id_bytes()),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments: topic
            .assignments
            .iter()
            .map(|assigned| (assigned.partition_index, assigned.broker_ids.clone()))
            .collect(),
        configs: topic
            .configs
            .iter()
            .map(|config| (text(&config.name), config.value.as_ref().map(text)))
            .collect(),
    }
}

fn error_row(name: &str, error_code: ErrorCode, message: &str) -> CreatableTopicResult {
    CreatableTopicResult {
        name: Str::from(name),
        error_code,
        error_message: Some(Str::from(message)),
        configs: Some(Vec::new()),
        ..Default::default()
    }
}

async fn create(
    broker: &Broker,
    wanted: Vec<NewTopic>,
    validate_only: bool,
) -> Vec<CreatableTopicResult> {
    let context = &broker.context;
    let names: Vec<String> = wanted.iter().map(|topic| topic.name.clone()).collect();
    let command = Command::CreateTopics(CreateTopics {
        topics: wanted,
        partitions_default: NUM_PARTITIONS.get(&context.config),
        replication_factor_default: context.config.replication_factor_default(),
        validate_only,
        now: context.clock.now(),
    });
    match context.metadata.propose(command).await {
        Ok(Response::CreateTopics(results)) => {
            let image = context.metadata.image();
            let described_max =
                broker.hooks.pools.responses.bytes() / POOL_BYTES_PER_DESCRIBED_TOPIC;
            let rows =
                results.into_iter().enumerate().map(|(index, result)| match result.outcome {
                    Ok(created) if index < described_max => {
                        success_row(broker, &image, &result.name, created)
                    }
                    Ok(created) => success_row_without_configs(&result.name, &created),
                    Err(refusal) => refusal_row(&result.name, &refusal),
                });
            rows.collect()
        }
        Ok(other) => unreachable!("CreateTopics returned an unexpected result: {other:?}"),
        Err(error) => {
            let code = errors::metadata_code(&error);
            let message = error.to_string();
            names.iter().map(|name| error_row(name, code, &message)).collect()
        }
    }
}

fn refusal_row(name: &str, refusal: &Refusal) -> CreatableTopicResult {
    error_row(name, errors::refusal_code(refusal.kind), &refusal.message)
}

/// A success whose configs the client has to ask for with DescribeConfigs.
fn success_row_without_configs(name: &str, created: &CreatedTopic) -> CreatableTopicResult {
    CreatableTopicResult {
        name: Str::from(name),
        topic_id: created.id,
        num_partitions: created.partitions,
        replication_factor: created.replication_factor,
        topic_config_error_code: ErrorCode::PolicyViolation,
        configs: Some(Vec::new()),
        ..Default::default()
    }
}

fn success_row(
    broker: &Broker,
    image: &Image,
    name: &str,
    created: CreatedTopic,
) -> CreatableTopicResult {
    let context = &broker.context;
    // The configs come from the result, because the image lacks a topic that was only validated.
    let set: ConfigMap = created.configs.into_iter().collect_tree();
    let statics = context.statics();
    let layers = ConfigLayers {
        topic: Some(&set),
        replicas: usize::try_from(created.replication_factor).unwrap_or(1),
        ..image.config_layers(None, context.node_id, &statics)
    };
    CreatableTopicResult {
        name: Str::from(name),
        topic_id: created.id,
        num_partitions: created.partitions,
        replication_factor: created.replication_factor,
        configs: Some(layers.describe_topic().into_iter().map(config).collect()),
        ..Default::default()
    }
}

fn config(entry: ConfigEntry) -> CreatableTopicConfigs {
    CreatableTopicConfigs {
        name: Str::from_static(entry.name),
        value: entry.value.map(Str::from),
        read_only: entry.read_only,
        config_source: entry.source as i8,
        is_sensitive: entry.sensitive,
        ..Default::default()
    }
}
