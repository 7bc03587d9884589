//! LeaveGroup: members of a classic group leave.

use super::groups;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::messages::leave_group::{LeaveGroupRequest, LeaveGroupResponse};
use purlin_coordinator::{Request, Response};

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: LeaveGroupRequest,
) -> LeaveGroupResponse {
    let group = request.group_id.clone();
    let result =
        groups::send_request(broker, call, &group, Request::LeaveGroup(request), |response| {
            match response {
                Response::LeaveGroup(response) => Some(response),
                _ => None,
            }
        });
    result
        .await
        .unwrap_or_else(|error_code| LeaveGroupResponse { error_code, ..Default::default() })
}
