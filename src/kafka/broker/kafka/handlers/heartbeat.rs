//! Heartbeat: a member of a classic group is alive.

use super::groups;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use purlin_coordinator::{Request, Response};

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: HeartbeatRequest,
) -> HeartbeatResponse {
    let group = request.group_id.clone();
    let result =
        groups::send_request(broker, call, &group, Request::Heartbeat(request), |response| {
            match response {
                Response::Heartbeat(response) => Some(response),
                _ => None,
            }
        });
    result.await.unwrap_or_else(|error_code| HeartbeatResponse { error_code, ..Default::default() })
}
