//! Metadata: lists brokers, topics and the leaders of their partitions. It also creates unknown
//! topics that a request names, if automatic creation is allowed.
//!
//! A node without a metadata quorum is in *read-only mode*. It may then name another replica, or
//! itself, as a stand-in for a partition's leader, so that clients can still read.

use purlin_base::ordered::CollectTree as _;
use purlin_settings::broker::{AUTO_CREATE_TOPICS_ENABLE, NUM_PARTITIONS};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::mutations;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::read_only::ReadOnlyMode;
use crate::kafka::topics::{self, CLUSTER_OPERATIONS, TOPIC_OPERATIONS};
use crate::kafka::view::View;
use purlin_admin_api::tags::NO_QUORUM_TAG;
use purlin_base::env::{rng, spawn};
use purlin_base::protocol::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseBroker,
    MetadataResponsePartition, MetadataResponseTopic,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{NodeId, PartitionIndex, TopicId, TopicName};
use purlin_metadata::Cause;
use purlin_metadata::state::{Command, CreateTopics, NewTopic, Partition, Response, Topic};
use purlin_security::access::{Operation, Resource, Session, audit};

/// The most topics that may be in creation on behalf of Metadata requests at one time.
const AUTO_CREATIONS_IN_FLIGHT_MAX: usize = 100;

/// First version in which an empty list means "no topics" rather than "all".
pub(super) const EMPTY_IS_NONE_SINCE: i16 = 1;
/// First version that may name topics by id.
const TOPIC_IDS_SINCE: i16 = 12;
/// First version that knows LISTENER_NOT_FOUND, for a leader that lacks the client's listener.
const LISTENER_ERROR_SINCE: i16 = 6;

/// How long a response waits for newer metadata if it would name a suspected leader. A node is
/// suspected if its connections just broke.
const SUSPECTED_LEADER_WAIT: Duration =
    Duration::from_millis(purlin_metadata::limits::METADATA_SUSPICION_MS.unsigned_abs());

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Arc<Broker>,
    call: &Call,
    request: MetadataRequest,
) -> MetadataResponse {
    // `SUSPECTED_LEADER_WAIT` runs from the request's arrival, and so includes any wait for memory.
    // If it began here, three requests queued on one connection would wait three times as long.
    let timeout = SUSPECTED_LEADER_WAIT.saturating_sub(call.received_at.elapsed());
    crate::kafka::read_only::wait_for_outage_decision(broker, call).await;
    let context = &broker.context;
    let deadline = Instant::now() + timeout;
    let mode = ReadOnlyMode::of(broker, call);
    let rotation = mode.as_ref().map_or(0, ReadOnlyMode::next_rotation);
    let (image, mut topics) = loop {
        let image = context.metadata.image();
        let view = View::of(context, call, &image);
        let topics =
            Lookup { broker, call, view, mode: mode.as_ref(), rotation, version: call.version };
        let topics = topics.topics(&request);
        // If the response names a leader that is suspected to be down, it is built again from newer
        // metadata, because a slightly later response is better than a wrong one.
        let suspected_nodes = context.metadata.suspected_nodes();
        let left = deadline.saturating_duration_since(Instant::now());
        if !has_leader_among(&topics, &suspected_nodes)
            || !context.metadata.wait_applied_beyond(image.applied_count(), left).await
        {
            break (image, topics);
        }
    };
    let view = View::of(context, call, &image);
    if request.include_topic_authorized_operations {
        let hidden = [ErrorCode::TopicAuthorizationFailed, ErrorCode::UnknownTopicId];
        for topic in topics.iter_mut().filter(|topic| !hidden.contains(&topic.error_code)) {
            let resource = Resource::topic(topic.name.as_deref().unwrap_or_default());
            topic.topic_authorized_operations = call.access.operations(TOPIC_OPERATIONS, resource);
        }
    }
    let operations =
        if request.include_cluster_authorized_operations { CLUSTER_OPERATIONS } else { i32::MIN };
    let cluster_authorized_operations = call.access.operations(operations, Resource::CLUSTER);
    let mut response = MetadataResponse {
        brokers: broker_rows(view, mode.as_ref().filter(|_| !is_all_unknown(&topics))),
        cluster_id: Some(Str::from(image.cluster_id().to_string())),
        controller_id: view.controller(),
        topics,
        cluster_authorized_operations,
        ..Default::default()
    };
    // A client that sends this tagged field, a Purlin extension, gets it back if the node has no
    // quorum.
    if mode.as_ref().is_some_and(ReadOnlyMode::is_without_quorum)
        && request.unknown_tagged_fields.get(NO_QUORUM_TAG).is_some()
    {
        response.unknown_tagged_fields.push(NO_QUORUM_TAG, bytes::Bytes::new());
    }
    response
}

/// Whether a topic has a partition that one of `nodes` leads.
fn has_leader_among(topics: &[MetadataResponseTopic], nodes: &BTreeSet<NodeId>) -> bool {
    let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
    !nodes.is_empty() && partitions.any(|partition| nodes.contains(&partition.leader_id))
}

/// Whether every requested topic gets an error, such as being unknown. The topics may exist in
/// newer metadata than this node has. A node in read-only mode then sends the ordinary broker list,
/// which omits an isolated node, so that the client asks other brokers.
fn is_all_unknown(topics: &[MetadataResponseTopic]) -> bool {
    !topics.is_empty() && topics.iter().all(|topic| topic.error_code.is_err())
}

fn broker_rows(view: View<'_>, mode: Option<&ReadOnlyMode<'_>>) -> Vec<MetadataResponseBroker> {
    let addresses = mode.and_then(|mode| mode.brokers(view)).unwrap_or_else(|| {
        view.brokers_and_departed().into_iter().filter_map(|broker| view.address(broker)).collect()
    });
    addresses
        .into_iter()
        .map(|address| MetadataResponseBroker {
            node_id: address.node_id,
            host: address.host,
            port: address.port,
            rack: address.rack,
            ..Default::default()
        })
        .collect()
}

/// Builds the topic rows of one response.
struct Lookup<'a> {
    broker: &'a Arc<Broker>,
    call: &'a Call,
    /// The metadata, as this node reports it on the client's listener.
    view: View<'a>,
    /// It is `Some` while the request is served in read-only mode.
    mode: Option<&'a ReadOnlyMode<'a>>,
    /// Counts this connection's requests in read-only mode, so that successive responses name
    /// different replicas as stand-in leaders.
    rotation: usize,
    version: i16,
}

impl Lookup<'_> {
    fn topics(&self, request: &MetadataRequest) -> Vec<MetadataResponseTopic> {
        let named = match &request.topics {
            Some(named) if !named.is_empty() || self.version >= EMPTY_IS_NONE_SINCE => named,
            // A request for all topics never creates any.
            _ => {
                let all = self.view.image.topics();
                let visible =
                    all.filter(|topic| self.call.access.may_list_topic(topic.name.as_str()));
                return visible.map(|topic| self.topic_row(topic)).collect();
            }
        };
        if named.iter().any(|topic| self.is_malformed(topic)) {
            return named
                .iter()
                .map(|topic| failed_topic_row(topic, ErrorCode::InvalidRequest))
                .collect();
        }
        let may_create = request.allow_auto_topic_creation
            && AUTO_CREATE_TOPICS_ENABLE.get(&self.broker.context.config);
        let mut missing = Vec::new();
        let mut rows = Vec::with_capacity(named.len());
        for topic in named {
            rows.push(self.lookup_topic(topic, may_create, &mut missing));
        }
        if missing.is_empty() {
            return rows;
        }
        let config = &self.broker.context.config;
        let count = usize::try_from(NUM_PARTITIONS.get(config)).unwrap_or(1);
        let state = self.view.image.state();
        if state.partition_limit_refusal(count, config.replication_factor_default()).is_none() {
            begin_auto_creation(self.broker, self.call, missing);
            return rows;
        }
        let refused: BTreeSet<&str> = missing.iter().map(TopicName::as_str).collect_tree();
        for row in &mut rows {
            if row.name.as_deref().is_some_and(|name| refused.contains(name)) {
                row.error_code = ErrorCode::PolicyViolation;
            }
        }
        rows
    }

    /// Whether the entry has neither a name nor an id, or has an id in a version without topic ids.
    fn is_malformed(&self, topic: &MetadataRequestTopic) -> bool {
        if self.version < TOPIC_IDS_SINCE {
            topic.name.is_none() || !topic.topic_id.is_zero()
        } else {
            topic.name.is_none() && topic.topic_id.is_zero()
        }
    }

    /// Builds the row of one requested topic. If the topic should be created, its name is added to
    /// `missing`.
    fn lookup_topic(
        &self,
        topic: &MetadataRequestTopic,
        may_create: bool,
        missing: &mut Vec<TopicName>,
    ) -> MetadataResponseTopic {
        let access = &self.call.access;
        let may_describe = |name: &str| access.may(Operation::Describe, Resource::topic(name));
        if !topic.topic_id.is_zero() {
            let error_code = match self.view.image.topic_by_id(topic.topic_id) {
                Some(existing) if may_describe(existing.name.as_str()) => {
                    return self.topic_row(existing);
                }
                Some(_) => ErrorCode::TopicAuthorizationFailed,
                None => ErrorCode::UnknownTopicId,
            };
            let topic_id = topic.topic_id;
            return MetadataResponseTopic {
                error_code,
                name: None,
                topic_id,
                ..Default::default()
            };
        }
        let name = topic.name.as_deref().unwrap_or_default();
        if !may_describe(name) {
            let denied = failed_topic_row(topic, ErrorCode::TopicAuthorizationFailed);
            return MetadataResponseTopic { is_internal: false, ..denied };
        }
        if let Some(existing) = self.view.image.topic_by_name(name) {
            return self.topic_row(existing);
        }
        // Internal topics are never created here, because their coordinators create them with
        // configs of their own.
        let creates =
            may_create && !topics::is_internal(name) && name != topics::CLUSTER_METADATA_TOPIC;
        if creates && !access.may_create_topic(name) {
            return failed_topic_row(topic, ErrorCode::TopicAuthorizationFailed);
        }
        let Ok(valid) = TopicName::new(name) else {
            return failed_topic_row(topic, ErrorCode::InvalidTopicException);
        };
        if creates && !self.broker.context.metadata.image().state().is_topic_name_reserved(name) {
            missing.push(valid);
        }
        match self.mode.is_some_and(ReadOnlyMode::has_outdated_metadata) {
            true => failed_topic_row(topic, ErrorCode::LeaderNotAvailable),
            false => failed_topic_row(topic, ErrorCode::UnknownTopicOrPartition),
        }
    }

    fn topic_row(&self, topic: &Topic) -> MetadataResponseTopic {
        let rows = topic.partitions().map(|(index, state)| {
            let mut row = partition_row(self.view, self.version, index, state);
            if let Some(mode) = self.mode
                && let replica = self.broker.context.partitions.by_id(topic.id, index)
                && let Some(stand_in) =
                    mode.stand_in_leader(state, replica.as_deref(), self.rotation)
            {
                (row.error_code, row.leader_id) = (ErrorCode::None, stand_in);
                row.offline_replicas = mode.offline(state, stand_in);
            }
            row
        });
        MetadataResponseTopic {
            name: Some(Str::from(topic.name.as_str())),
            topic_id: topic.id,
            is_internal: topics::is_internal(topic.name.as_str()),
            partitions: rows.collect(),
            ..Default::default()
        }
    }
}

fn partition_row(
    view: View<'_>,
    version: i16,
    index: PartitionIndex,
    state: &Partition,
) -> MetadataResponsePartition {
    let (error_code, leader_id) = match view.reachable_leader(state) {
        Ok(leader) => (ErrorCode::None, leader),
        Err(ErrorCode::ListenerNotFound) if version < LISTENER_ERROR_SINCE => {
            (ErrorCode::LeaderNotAvailable, NodeId::NONE)
        }
        Err(code) => (code, NodeId::NONE),
    };
    MetadataResponsePartition {
        error_code,
        partition_index: index,
        leader_id,
        leader_epoch: state.leader_epoch,
        replica_nodes: state.replicas.clone(),
        isr_nodes: state.isr.clone(),
        offline_replicas: view.offline(state),
        ..Default::default()
    }
}

/// The row of a requested topic that gets an error instead of partitions.
fn failed_topic_row(topic: &MetadataRequestTopic, error_code: ErrorCode) -> MetadataResponseTopic {
    MetadataResponseTopic {
        error_code,
        name: Some(topic.name.clone().unwrap_or_default()),
        topic_id: topic.topic_id,
        is_internal: topic.name.as_deref().is_some_and(topics::is_internal),
        ..Default::default()
    }
}

/// Creates the topics in the background, except those that are being created already or exceed
/// the mutation quota or `AUTO_CREATIONS_IN_FLIGHT_MAX`. The client is told that they are unknown,
/// and soon asks again.
fn begin_auto_creation(broker: &Arc<Broker>, call: &Call, wanted: Vec<TopicName>) {
    let partitions = usize::try_from(NUM_PARTITIONS.get(&broker.context.config)).unwrap_or(1);
    let fresh: Vec<TopicName> = {
        let mut running = broker.auto_creations.lock();
        wanted
            .into_iter()
            .filter(|name| {
                running.len() < AUTO_CREATIONS_IN_FLIGHT_MAX
                    && !running.contains(name)
                    && mutations::admit(call, 0, partitions)
                    && running.insert(name.clone())
            })
            .collect()
    };
    if fresh.is_empty() {
        return;
    }
    let pending = PendingCreation { broker: Arc::clone(broker), names: fresh };
    let session = Arc::clone(&call.session);
    let client_id = call.client_id.clone();
    spawn::spawn("topic creation", async move {
        auto_create_topics(&pending.broker, &pending.names, &session, client_id.as_deref()).await;
    });
}

/// Removes its names from `Broker::auto_creations` on drop, however the creation ends.
struct PendingCreation {
    broker: Arc<Broker>,
    names: Vec<TopicName>,
}

impl Drop for PendingCreation {
    fn drop(&mut self) {
        let mut running = self.broker.auto_creations.lock();
        for name in &self.names {
            running.remove(name);
        }
    }
}

async fn auto_create_topics(
    broker: &Broker,
    names: &[TopicName],
    session: &Session,
    client_id: Option<&str>,
) {
    let context = &broker.context;
    let topics = names.iter().map(|name| NewTopic {
        name: name.as_str().to_owned(),
        id: TopicId(rng::id_bytes()),
        partitions: -1,
        replication_factor: -1,
        assignments: Vec::new(),
        configs: Vec::new(),
    });
    let command = Command::CreateTopics(CreateTopics {
        topics: topics.collect(),
        partitions_default: NUM_PARTITIONS.get(&context.config),
        replication_factor_default: context.config.replication_factor_default(),
        validate_only: false,
        now: context.clock.now(),
    });
    let cause =
        Cause::user(session, client_id).because("the client used a topic that did not exist");
    match cause.scope(context.metadata.propose(command)).await {
        Ok(Response::CreateTopics(results)) => {
            for result in results {
                match result.outcome {
                    Ok(_) => {
                        let subject = format!("topic {}, created on first use", result.name);
                        audit::attempted(session, client_id, "Metadata", &subject, "ok");
                    }
                    Err(refusal) => {
                        purlin_base::warn!(topic = result.name, %refusal, "topic not created on first use");
                    }
                }
            }
        }
        Ok(other) => purlin_base::error!(?other, "CreateTopics returned an unexpected result"),
        Err(error) => purlin_base::warn!(%error, "topics not created on first use"),
    }
}
