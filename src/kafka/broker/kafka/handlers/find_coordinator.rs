//! FindCoordinator: who coordinates a group or a transactional id.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, timeout};

use super::transactions;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::read_only::{self, ReadOnlyMode};
use crate::kafka::topics;
use crate::kafka::view::{NodeAddress, View};
use crate::limits::GROUP_TOPIC_WAIT_MS;
use purlin_base::protocol::messages::find_coordinator::{
    Coordinator, FindCoordinatorRequest, FindCoordinatorResponse,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{NodeId, TopicName, TopicPartition};
use purlin_coordinator::OFFSETS_TOPIC;
use purlin_coordinator::txn::TRANSACTIONS_TOPIC;
use purlin_metadata::limits::METADATA_SUSPICION_MS;

/// The key types that are served: group and transactional id. Type 2, for share state, is not.
const SERVED_KEY_TYPES: std::ops::RangeInclusive<i8> = 0..=1;
/// The key type of a group id.
const GROUP_KEY_TYPE: i8 = 0;
/// The key type of a transactional id.
pub(in crate::kafka) const TRANSACTION: i8 = 1;
/// The port in a response that names no coordinator.
pub(in crate::kafka) const NO_PORT: i32 = -1;
/// First version with several keys in one request.
pub(in crate::kafka) const BATCHED_SINCE: i16 = 4;

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let key_type = request.key_type;
    // `rotation` is set only while this node has no metadata quorum. It makes successive requests
    // name different replicas as the coordinator.
    let rotation = ReadOnlyMode::of(broker, call)
        .filter(ReadOnlyMode::is_without_quorum)
        .map(|mode| mode.next_rotation());
    if key_type == GROUP_KEY_TYPE && rotation.is_none() {
        ensure_offsets_topic(broker).await;
    } else if key_type == TRANSACTION && rotation.is_none() {
        transactions::ensure_topic(broker).await;
    }
    if rotation.is_none() {
        wait_for_coordinator_metadata(broker, call, &request).await;
    }
    if call.version < BATCHED_SINCE {
        let resolved = coordinator_entry(broker, call, key_type, request.key, rotation);
        return FindCoordinatorResponse {
            error_code: resolved.error_code,
            error_message: resolved.error_message,
            node_id: resolved.node_id,
            host: resolved.host,
            port: resolved.port,
            ..Default::default()
        };
    }
    let keys = request.coordinator_keys.into_iter();
    let coordinators =
        keys.map(|key| coordinator_entry(broker, call, key_type, key, rotation)).collect();
    FindCoordinatorResponse { coordinators, ..Default::default() }
}

/// Creates the offsets topic on first use, and waits a little for its leaders, so that the client
/// need not ask again.
async fn ensure_offsets_topic(broker: &Broker) {
    let context = &broker.context;
    if context.metadata.image().topic_by_name(OFFSETS_TOPIC).is_some() {
        return;
    }
    match context.coordinators.ensure_topic().await {
        Ok(()) => {
            let deadline = Instant::now() + Duration::from_millis(GROUP_TOPIC_WAIT_MS);
            topics::wait_until_served(context, &[OFFSETS_TOPIC.to_owned()], deadline).await;
        }
        Err(error) => purlin_base::info!(%error, "the offsets topic could not be made yet"),
    }
}

/// Waits briefly until the nodes that the response will name have caught up with this node's
/// metadata. A node that does not know yet that it is the coordinator would refuse the client's
/// next request, whereas a node that knows makes the request wait until it is ready.
async fn wait_for_coordinator_metadata(
    broker: &Broker,
    call: &Call,
    request: &FindCoordinatorRequest,
) {
    let keys = match call.version {
        BATCHED_SINCE.. => &request.coordinator_keys[..],
        _ => std::slice::from_ref(&request.key),
    };
    let mut others = BTreeSet::new();
    for key in keys {
        others.extend(
            coordinator_address(broker, call, request.key_type, key, None)
                .map(|resolved| resolved.node_id),
        );
    }
    others.remove(&broker.context.node_id);
    let metadata = &broker.context.metadata;
    let applied_count = metadata.image().applied_count();
    let all = join_all(
        others.into_iter().map(|node| metadata.handover().wait_for_successor(node, applied_count)),
    );
    let _ = timeout(Duration::from_millis(METADATA_SUSPICION_MS.unsigned_abs()), all).await;
}

/// The response's entry for one key: the address of its coordinator, or an error.
fn coordinator_entry(
    broker: &Broker,
    call: &Call,
    key_type: i8,
    key: Str,
    rotation: Option<usize>,
) -> Coordinator {
    let refusal = (key_type == TRANSACTION).then(|| transactions::refusal(call.version, &key));
    let resolved = match refusal.flatten() {
        Some((code, message)) => Err((code, Str::from(message))),
        None => coordinator_address(broker, call, key_type, &key, rotation)
            .map_err(|code| (code, Str::from_static(code.message()))),
    };
    match resolved {
        Ok(address) => Coordinator {
            key,
            node_id: address.node_id,
            host: address.host,
            port: address.port,
            error_message: Some(Str::EMPTY),
            ..Default::default()
        },
        Err((error_code, message)) => Coordinator {
            key,
            error_code,
            error_message: Some(message),
            node_id: NodeId::NONE,
            port: NO_PORT,
            ..Default::default()
        },
    }
}

/// The address of the coordinator of `key`. `rotation` counts the connection's requests, and is set
/// only while this node has no metadata quorum. Any other replica may be the coordinator then, so
/// successive requests get each of them in turn.
fn coordinator_address(
    broker: &Broker,
    call: &Call,
    key_type: i8,
    key: &str,
    rotation: Option<usize>,
) -> Result<NodeAddress, ErrorCode> {
    if !SERVED_KEY_TYPES.contains(&key_type) {
        return Err(ErrorCode::InvalidRequest);
    }
    let unavailable = ErrorCode::CoordinatorNotAvailable;
    let context = &broker.context;
    let (topic, index) = match key_type {
        GROUP_KEY_TYPE => (OFFSETS_TOPIC, context.coordinators.partition_of(key)),
        _ => (TRANSACTIONS_TOPIC, context.coordinators.transactions().partition_of(key)),
    };
    let index = index.ok_or(unavailable)?;
    let image = context.metadata.image();
    let view = View::of(context, call, &image);
    let topic = TopicName::new(topic).map_err(|_| unavailable)?;
    let state = image.partition(&TopicPartition::new(topic, index)).ok_or(unavailable)?;
    let leader = match rotation {
        Some(rotation) => read_only::other_replica(state, context.node_id, rotation),
        None => view.reachable_leader(state).ok(),
    };
    let leader = leader.ok_or(unavailable)?;
    let address = image.broker(leader).and_then(|leader| view.address(leader));
    address.ok_or(unavailable)
}
