//! ConsumerGroupHeartbeat: a member of a consumer group joins, stays or leaves (KIP-848).

use super::groups;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use purlin_coordinator::{Request, Response};

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    if let Err(refusal) = groups::check_protocol(broker, "consumer") {
        return ConsumerGroupHeartbeatResponse {
            error_code: refusal.code,
            error_message: Some(refusal.message),
            ..Default::default()
        };
    }
    let group = request.group_id.clone();
    let result = groups::send_request(
        broker,
        call,
        &group,
        Request::ConsumerGroupHeartbeat(request),
        |response| match response {
            Response::ConsumerGroupHeartbeat(response) => Some(response),
            _ => None,
        },
    );
    result.await.unwrap_or_else(|error_code| ConsumerGroupHeartbeatResponse {
        error_code,
        error_message: groups::message(error_code),
        ..Default::default()
    })
}
