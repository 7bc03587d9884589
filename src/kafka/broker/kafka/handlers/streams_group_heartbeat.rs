//! StreamsGroupHeartbeat, and the creation of an application's internal topics (KIP-1071).

use super::{create_topics, groups};
use crate::kafka::audit::{self, Audited as _};
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::{events, topics};
use purlin_base::protocol::messages::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use purlin_base::protocol::messages::streams_group_heartbeat::{
    InternalTopic, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Topology, status,
};
use purlin_base::protocol::{ApiKey, ErrorCode};
use purlin_coordinator::share::Refusal;
use purlin_coordinator::streams;
use purlin_metadata::state::configs::streams::StreamsSettings;

/// The most topics that one heartbeat creates. Later heartbeats create the rest.
const TOPICS_PER_HEARTBEAT_MAX: usize = 50;
/// The timeout of the CreateTopics request that a heartbeat makes.
const CREATION_WAIT_MS: i32 = 1_000;

pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: StreamsGroupHeartbeatRequest,
) -> StreamsGroupHeartbeatResponse {
    call.trace.member_of(&request.group_id, []);
    groups::with_quorum(broker, heartbeat(broker, call, request)).await.unwrap_or_else(|refusal| {
        StreamsGroupHeartbeatResponse {
            error_code: refusal.code,
            error_message: Some(refusal.message),
            status: Some(Vec::new()),
            ..Default::default()
        }
    })
}

async fn heartbeat(
    broker: &Broker,
    call: &Call,
    request: StreamsGroupHeartbeatRequest,
) -> Result<StreamsGroupHeartbeatResponse, Refusal> {
    groups::check_protocol(broker, "streams")?;
    let reserved = request.topology.iter().flat_map(Topology::topics).find(|topic| {
        topics::is_internal(topic) || topic.as_str() == topics::CLUSTER_METADATA_TOPIC
    });
    if let Some(name) = reserved {
        return Err(Refusal::new(
            ErrorCode::StreamsInvalidTopology,
            format!("{name} belongs to the cluster"),
        ));
    }
    groups::admit(
        broker,
        call,
        &request.group_id,
        groups::member_addition(call, request.member_epoch == 0),
    )?;
    let context = &broker.context;
    let image = broker.context.metadata.image();
    let settings = StreamsSettings::of(
        image.state(),
        &image.config_layers(None, context.node_id, &context.statics()),
        &request.group_id,
    );
    let (mut response, missing) =
        streams::heartbeat(&context.coordinators, groups::caller(call), request, settings).await?;
    if let Some(status) = response
        .status
        .iter_mut()
        .flatten()
        .find(|entry| entry.status_code == status::MISSING_INTERNAL)
    {
        match create(broker, call, missing).await {
            Ok(()) => {
                response.heartbeat_interval_ms =
                    response.heartbeat_interval_ms.min(streams::QUICK_HEARTBEAT_MS)
            }
            Err(cause) => {
                status.status_detail = format!("{}; {cause}", status.status_detail).into()
            }
        }
    }
    Ok(response)
}

/// Creates missing internal topics with the caller's rights. The error is a text for the
/// heartbeat's status.
async fn create(broker: &Broker, call: &Call, missing: Vec<InternalTopic>) -> Result<(), String> {
    if let Some(denied) = missing.iter().find(|topic| !call.access.may_create_topic(&topic.name)) {
        return Err(format!(
            "{} lacks the right to create {}",
            call.session.principal, denied.name
        ));
    }
    let topics = missing.into_iter().take(TOPICS_PER_HEARTBEAT_MAX).map(creatable).collect();
    let request =
        CreateTopicsRequest { topics, timeout_ms: CREATION_WAIT_MS, ..Default::default() };
    let entry = audit::Entry::new(call, ApiKey::CreateTopics, request.subjects());
    let cause = events::cause(call).because("the topology of a streams group needs it");
    let response = cause.scope(create_topics::handle(broker, call, request)).await;
    entry.finish_with(&response);
    let failed = response
        .topics
        .into_iter()
        .find(|topic| !matches!(topic.error_code, ErrorCode::None | ErrorCode::TopicAlreadyExists));
    failed.map_or(Ok(()), |topic| {
        Err(format!(
            "{} cannot be created: {:.1000}",
            topic.name,
            topic.error_message.as_deref().unwrap_or(topic.error_code.message())
        ))
    })
}

/// Converts an internal topic for CreateTopics. A replication factor of 0 means the cluster's
/// default.
fn creatable(topic: InternalTopic) -> CreatableTopic {
    CreatableTopic {
        name: topic.name,
        num_partitions: topic.partitions,
        replication_factor: if topic.replication_factor == 0 {
            -1
        } else {
            topic.replication_factor
        },
        configs: topic
            .topic_configs
            .into_iter()
            .map(|config| CreatableTopicConfig {
                name: config.key,
                value: Some(config.value),
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    }
}
