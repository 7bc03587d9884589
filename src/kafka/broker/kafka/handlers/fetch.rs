//! Handles a consumer's Fetch: returns records at once, or as soon as there are enough (KIP-227,
//! KIP-320, KIP-392, KIP-951).
//!
//! A fetch that finds too little watches its partitions and is woken by them. Only partitions that
//! changed are read again, also by the next request of a session.
//!
//! A *copier* is a mirror or a backup, which copies the log and marks its fetches with
//! `COPIER_TAG`.
//!
//! Invariants:
//! - A waiting fetch holds no records, so long polls take none of the node's memory for responses.
//! - No fetch here moves the high watermark. Followers replicate over the internal RPC port.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::kafka::activity::Counts;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::fetch_session::{
    FetchPlan, PartitionKey, PartitionRequest, ResponseSummary, SessionRequest, SessionResponse,
    TopicRef,
};
use crate::kafka::fetch_watch::DuePartitions;
use crate::kafka::metrics::Metrics;
use crate::kafka::outcome::Outcome;
use crate::kafka::view::NodeAddress;
use crate::kafka::{errors, read_only, tiered_storage, topics};
use crate::limits;
use purlin_admin_api::tags::{COPIER_TAG, KNOWN_PARTITIONS_TAG};
use purlin_base::env::budget::Lease;
use purlin_base::protocol::messages::fetch::{
    EpochEndOffset, FetchRequest, FetchResponse, FetchableTopicResponse, NodeEndpoint,
    PartitionData,
};
use purlin_base::protocol::{ErrorCode, Str, messages};
use purlin_base::types::{NodeId, Offset};
use purlin_coordinator::roles::Role;
use purlin_replication::partition::{ChangeCount, Isolation, Partition};
use purlin_security::access::QuotaKind;
use purlin_storage::Part;
use purlin_storage::compact::empty_batches::ReaderKind;

mod pass;
mod preferred_replica;
mod read;

use pass::FetchPass;
use read::{Limits, Reader};

/// First version that names topics by id.
const TOPIC_IDS_SINCE: i16 = 13;
/// First version whose replica id is in the replica state.
const REPLICA_STATE_SINCE: i16 = 15;
/// Time that a fetch waits for memory when it asked for no wait itself.
const MEMORY_WAIT_MIN: Duration = Duration::from_secs(1);
/// Time after which a waiting fetch with a rack checks for changes that no partition signals, such
/// as that this follower has left the ISR.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Kafka's replica id for a tool that inspects one replica, however far behind that is.
const DEBUGGING_CONSUMER: NodeId = NodeId(-2);

/// Serves one fetch. The connection's next request waits until this one has its response.
pub(in crate::kafka) async fn handle(
    broker: &Arc<Broker>,
    call: &Call,
    request: FetchRequest,
) -> Outcome {
    let roles = request.topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|row| Role::by_either(&topic.topic, topic.topic_id, row.partition))
    });
    // The request waits while this node is about to become the leader of one of its partitions.
    broker.context.roles().hold(roles).await;
    let session = session_request(call, &request);
    let plan_result = broker.sessions.begin(session);
    Metrics::set(&broker.context.metrics.fetch_sessions, broker.sessions.len() as u64);
    let mut plan = match plan_result {
        Ok(plan) => plan,
        Err(error) => {
            let error_code = errors::session_code(error);
            let response = FetchResponse { error_code, ..Default::default() };
            return Outcome::ResponseFrame(call.response::<FetchRequest>(&response));
        }
    };
    if call.version >= TOPIC_IDS_SINCE && plan.has_session() {
        record_topic_names(broker, &request, &plan);
    }
    let (mut rows, lease) = if claims_to_be_replica(call.version, &request) {
        (refuse_replica(broker, &mut plan), None)
    } else {
        fetch(broker, call, &request, &mut plan).await
    };
    if request.unknown_tagged_fields.get(COPIER_TAG).is_some() {
        add_partition_counts(broker, &mut rows);
    }
    let (response, remaining_parts) = respond(broker, call, plan, rows);
    Outcome::ResponseFrame(call.response_in_parts::<FetchRequest>(
        &response,
        lease,
        remaining_parts,
    ))
}

/// Tells a copier each topic's partition count. A mirror holds back batches with idempotency keys
/// until its own topic has that many partitions. The count must be read after the records. If the
/// topic grew in between, it would otherwise be lower than the count under which a returned record
/// was written.
fn add_partition_counts(broker: &Broker, rows: &mut [(PartitionKey, Row)]) {
    let image = broker.context.metadata.image();
    for ((topic, _), row) in rows.iter_mut().filter(|(_, row)| row.record_bytes() > 0) {
        let topic = match topic {
            TopicRef::Id(id) => image.topic_by_id(*id),
            TopicRef::Name(name) => image.topic_by_name(name),
        };
        if let Some(count) = topic.map(|topic| topic.partition_count()) {
            row.data.unknown_tagged_fields.push_count(KNOWN_PARTITIONS_TAG, count);
        }
    }
}

/// Remembers the topics' names, so that the session can distinguish a deleted topic from one that
/// it never knew, as Kafka's does.
fn record_topic_names(broker: &Broker, request: &FetchRequest, plan: &FetchPlan) {
    let image = broker.context.metadata.image();
    for topic in &request.topics {
        let Some(known) = image.topic_by_id(topic.topic_id) else { continue };
        for partition in &topic.partitions {
            plan.watch.record_topic_name(
                (TopicRef::Id(topic.topic_id), partition.partition),
                &known.name,
            );
        }
    }
    // Forgotten partitions are dropped last, because an incremental request may add and forget the
    // same partition. A full request (session epoch 0 or -1) forgets nothing.
    for topic in request.forgotten_topics_data.iter().filter(|_| request.session_epoch > 0) {
        for index in &topic.partitions {
            plan.watch.forget(&(TopicRef::Id(topic.topic_id), *index));
        }
    }
}

/// One partition of a response.
struct Row {
    data: PartitionData,
    /// The records that follow those in `data`.
    rest: Vec<Part>,
    /// The total size of the records in `data` and `rest`.
    record_bytes: usize,
    /// The number of offsets that those records span, from the fetch offset on.
    offset_count: u64,
    /// The address of the current leader, if the row's error names one (KIP-951).
    endpoint: Option<NodeAddress>,
    /// Set if the partition has more readable records than were returned. The value is the
    /// request's byte limit for the partition, which stands in for the size of that backlog.
    backlog: Option<usize>,
    /// Whether the partition's records are still being downloaded from tiered storage.
    is_loading: bool,
    /// The replica that was read, and its change count before the read. Both are needed to watch it
    /// for changes.
    source: Option<(Arc<Partition>, ChangeCount)>,
}

impl Row {
    fn failed(key: &PartitionKey, error_code: ErrorCode) -> Self {
        // As in Kafka, the list of aborted transactions is empty for these errors, which precede
        // any attempt to read, and null for all others.
        let is_unread = matches!(
            error_code,
            ErrorCode::TopicAuthorizationFailed
                | ErrorCode::UnknownTopicOrPartition
                | ErrorCode::UnknownTopicId
        );
        // The records are empty, never null, because librdkafka and Sarama fail on null.
        let data = PartitionData {
            partition_index: key.1,
            error_code,
            high_watermark: Offset::NONE,
            aborted_transactions: is_unread.then(Vec::new),
            ..Default::default()
        };
        Self::new(data, Vec::new())
    }

    /// Sends the client to the leader. The offsets stay unknown, because the local ones may be old.
    fn redirect_to_leader(key: &PartitionKey, leader: NodeId) -> Self {
        let mut row = Self::failed(key, ErrorCode::None);
        row.data.preferred_read_replica = leader;
        row
    }

    fn new(data: PartitionData, rest: Vec<Part>) -> Self {
        let first_bytes = data.records.as_ref().map_or(0, bytes::Bytes::len);
        let record_bytes = first_bytes + rest.iter().map(Part::bytes).sum::<usize>();
        Self {
            data,
            rest,
            record_bytes,
            offset_count: 0,
            endpoint: None,
            backlog: None,
            is_loading: false,
            source: None,
        }
    }

    fn record_bytes(&self) -> usize {
        self.record_bytes
    }

    /// Whether the row tells the client that its log has diverged from this replica's.
    fn diverges(&self) -> bool {
        self.data.diverging_epoch != EpochEndOffset::default()
    }

    /// Whether the client is sent to another replica.
    fn is_redirect(&self) -> bool {
        self.data.preferred_read_replica != NodeId::NONE
    }

    /// Whether the client must get this row without delay.
    fn is_urgent(&self) -> bool {
        self.data.error_code.is_err() || self.diverges() || self.is_redirect()
    }

    /// Whether the row stays the same until its partition changes.
    fn is_idle(&self) -> bool {
        self.record_bytes() == 0 && self.backlog.is_none() && !self.is_urgent()
    }

    fn counts(&self) -> Counts {
        Counts {
            bytes_out: self.record_bytes as u64,
            records_out: self.offset_count,
            errors: self.data.error_code.is_err().into(),
            ..Counts::default()
        }
    }

    fn summary(&self) -> ResponseSummary {
        ResponseSummary {
            high_watermark: self.data.high_watermark,
            log_start_offset: self.data.log_start_offset,
            has_records: self.record_bytes() > 0,
            has_error: self.data.error_code.is_err(),
            has_divergence_or_redirect: self.diverges() || self.is_redirect(),
        }
    }
}

fn session_request(call: &Call, request: &FetchRequest) -> SessionRequest {
    let uses_topic_ids = call.version >= TOPIC_IDS_SINCE;
    let topic_ref = |name: &Str, id| {
        if uses_topic_ids { TopicRef::Id(id) } else { TopicRef::Name(Arc::from(name.as_str())) }
    };
    let mut wanted = Vec::new();
    for topic in &request.topics {
        let topic_ref = topic_ref(&topic.topic, topic.topic_id);
        wanted.reserve(topic.partitions.len());
        for partition in &topic.partitions {
            wanted.push((
                (topic_ref.clone(), partition.partition),
                PartitionRequest {
                    fetch_offset: partition.fetch_offset,
                    bytes_max: partition.partition_max_bytes,
                    current_leader_epoch: partition.current_leader_epoch,
                    last_fetched_epoch: partition.last_fetched_epoch,
                },
            ));
        }
    }
    let mut forgotten = Vec::new();
    for topic in &request.forgotten_topics_data {
        let topic_ref = topic_ref(&topic.topic, topic.topic_id);
        forgotten.extend(topic.partitions.iter().map(|index| (topic_ref.clone(), *index)));
    }
    SessionRequest {
        principal: call.session.principal.clone(),
        session_id: request.session_id,
        session_epoch: request.session_epoch,
        uses_topic_ids,
        wanted,
        forgotten,
    }
}

/// Whether the request claims to come from a replica. Replicas fetch from the node port, never
/// from here: a consumer that pretends to be one must not move the high watermark (CVE-2018-1288).
fn claims_to_be_replica(version: i16, request: &FetchRequest) -> bool {
    replica_id(version, request).0 >= 0
}

fn replica_id(version: i16, request: &FetchRequest) -> NodeId {
    if version >= REPLICA_STATE_SINCE {
        request.replica_state.replica_id
    } else {
        request.replica_id
    }
}

/// Fails every partition of a fetch that claims to come from a replica.
fn refuse_replica(broker: &Broker, plan: &mut FetchPlan) -> Vec<(PartitionKey, Row)> {
    plan.watch.take_due(None);
    plan.wanted.extend(broker.sessions.select(plan, &DuePartitions::All));
    let refuse = |(key, _): &(PartitionKey, PartitionRequest)| {
        // Kafka gives the same error to a replica that is not authorised to be one.
        (key.clone(), Row::failed(key, ErrorCode::TopicAuthorizationFailed))
    };
    plan.wanted.iter().map(refuse).collect()
}

/// Reads until there is enough, the time is up, or something happened that the client must know.
async fn fetch(
    broker: &Broker,
    call: &Call,
    request: &FetchRequest,
    plan: &mut FetchPlan,
) -> (Vec<(PartitionKey, Row)>, Option<Lease>) {
    let config = &broker.context.config;
    let bytes_max = usize::try_from(request.max_bytes).unwrap_or(0).min(config.fetch_bytes_max());
    let quota_bytes = call.quotas.fetch_bytes_max();
    let bytes_max = bytes_max.min(quota_bytes);
    let bytes_min = usize::try_from(request.min_bytes).unwrap_or(0).min(bytes_max);
    let wait_ms = request.max_wait_ms.clamp(0, limits::FETCH_WAIT_MS_MAX).unsigned_abs();
    let deadline = Instant::now() + Duration::from_millis(u64::from(wait_ms));
    let isolation = Isolation::from_wire(request.isolation_level);
    let rack = &*request.rack_id;
    let watch = Arc::clone(&plan.watch);
    let reader = Reader {
        broker,
        call,
        version: call.version,
        isolation,
        audience: match request.unknown_tagged_fields.get(COPIER_TAG) {
            Some(_) => ReaderKind::Copier,
            None => ReaderKind::Consumer,
        },
        rack,
        wants_this_replica: replica_id(call.version, request) == DEBUGGING_CONSUMER,
        watch: &watch,
        batch_limit: Arc::default(),
    };
    let memory_deadline = deadline.max(Instant::now() + MEMORY_WAIT_MIN);
    let limits = Limits { bytes_max, is_over_quota: quota_bytes == 0, memory_deadline };

    let mut pass = FetchPass::new(plan);
    pass.read(&reader, &limits).await;
    // Without a metadata quorum, a node serves reads only. A client that has waited at the end of
    // its log for `END_LINGER_MS` is then sent to another replica. A longer wait ends as soon as
    // the quorum is lost.
    pass.redirect_idle_partitions(&reader);
    let is_long = u64::from(wait_ms) > limits::read_only::END_LINGER_MS;
    let ends_without_quorum = is_long && !read_only::is_without_quorum(broker);
    let load_deadline = Instant::now() + Duration::from_millis(tiered_storage::FETCH_WAIT_MS);
    loop {
        // While records are being downloaded, the wait is extended. A client that asks for no wait
        // would otherwise spin until the download ends.
        let is_loading = !limits.is_over_quota && pass.has_only_downloads();
        let deadline = if is_loading { deadline.max(load_deadline) } else { deadline };
        if pass.is_enough(bytes_min.max(is_loading.into())) || Instant::now() >= deadline {
            break;
        }
        let until = match pass.watch() {
            true if rack.is_empty() => deadline,
            true => deadline.min(Instant::now() + RECHECK_INTERVAL),
            false => deadline.min(Instant::now() + topics::UNWATCHED_POLL_INTERVAL),
        };
        // A wait for a download is not one that the client has asked for.
        let idle = (!is_loading).then(|| call.trace.idle());
        tokio::select! {
            biased;
            _ = timeout_at(until, pass.changed()) => {}
            () = read_only::quorum_lost(broker), if ends_without_quorum => break,
        }
        drop(idle);
        pass.read(&reader, &limits).await;
    }
    let (rows, lease) = pass.finish();
    // Each redirect is recorded, so that this client is not offered a follower again too soon. This
    // is done once the reading has ended, because a partition may be read several times for one
    // response.
    for (key, _) in rows.iter().filter(|(_, row)| row.is_redirect()) {
        call.referrals.offers.note(key, Instant::now());
    }
    (rows, lease)
}

/// Builds the response. If any partition has records in `Row::rest`, this also returns the `rest`
/// of every partition, in the response's order.
fn respond(
    broker: &Broker,
    call: &Call,
    plan: FetchPlan,
    rows: Vec<(PartitionKey, Row)>,
) -> (FetchResponse, Vec<Vec<Part>>) {
    let SessionResponse { session_id, error, partitions } =
        broker.sessions.finish(plan, rows, Row::summary);
    let mut responses: Vec<FetchableTopicResponse> = Vec::new();
    let mut node_endpoints: Vec<NodeEndpoint> = Vec::new();
    let record_bytes: usize = partitions.iter().map(|(_, row)| row.record_bytes()).sum();
    call.quotas.charge(QuotaKind::Fetch, record_bytes);
    let has_remaining_parts = partitions.iter().any(|(_, row)| !row.rest.is_empty());
    let mut remaining_parts = Vec::new();
    let mut rows = partitions.into_iter();
    while let Some(((topic, _), _)) = rows.as_slice().first() {
        let topic_rows = rows.as_slice().iter().take_while(|(key, _)| key.0 == *topic);
        let count = topic_rows.count();
        count_fetched(broker, call, topic, &rows.as_slice()[..count], record_bytes);
        let mut response = new_topic(topic);
        response.partitions.reserve_exact(count);
        for (_, row) in rows.by_ref().take(count) {
            if let Some(address) = row.endpoint
                && !node_endpoints.iter().any(|known| known.node_id == address.node_id)
            {
                node_endpoints.push(messages::fetch::NodeEndpoint {
                    node_id: address.node_id,
                    host: address.host,
                    port: address.port,
                    rack: address.rack,
                    ..Default::default()
                });
            }
            response.partitions.push(row.data);
            if has_remaining_parts {
                remaining_parts.push(row.rest);
            }
        }
        responses.push(response);
    }
    Metrics::add(&broker.context.metrics.fetch_bytes, record_bytes as u64);
    Metrics::set(&broker.context.metrics.fetch_sessions, broker.sessions.len() as u64);
    let response = FetchResponse {
        throttle_time_ms: call.quotas.throttle_time_ms(),
        error_code: error.map_or(ErrorCode::None, errors::session_code),
        session_id,
        responses,
        node_endpoints,
        ..Default::default()
    };
    (response, remaining_parts)
}

/// Counts one topic's rows, of a response with `response_bytes` of records.
fn count_fetched(
    broker: &Broker,
    call: &Call,
    topic: &TopicRef,
    rows: &[(PartitionKey, Row)],
    response_bytes: usize,
) {
    let bytes: usize = rows.iter().map(|(_, row)| row.record_bytes()).sum();
    if bytes == 0 && rows.iter().all(|(_, row)| row.data.error_code.is_ok()) {
        return;
    }
    let image = broker.context.metadata.image();
    let known = match topic {
        TopicRef::Id(id) => image.topic_by_id(*id),
        TopicRef::Name(name) => image.topic_by_name(name),
    };
    let Some(topic) = known else { return };
    purlin_base::metrics::fetched(topic.name.as_str(), bytes as u64);
    let partitions = rows.iter().map(|((_, index), row)| (*index, row.counts()));
    call.trace.traffic(topic.id, response_bytes as u64, partitions);
}

fn new_topic(topic: &TopicRef) -> FetchableTopicResponse {
    let mut response = FetchableTopicResponse::default();
    match topic {
        TopicRef::Id(id) => response.topic_id = *id,
        TopicRef::Name(name) => response.topic = Str::from(&**name),
    }
    response
}
