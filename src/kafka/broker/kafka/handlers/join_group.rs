//! JoinGroup: a member joins a classic group. The response is sent once the group's other members
//! have joined, too.

use super::groups;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::messages::join_group::{JoinGroupRequest, JoinGroupResponse};
use purlin_coordinator::{Request, Response};

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: JoinGroupRequest,
) -> JoinGroupResponse {
    let group = request.group_id.clone();
    let result =
        groups::send_request(broker, call, &group, Request::JoinGroup(request), |response| {
            match response {
                Response::JoinGroup(response) => Some(response),
                _ => None,
            }
        });
    result.await.unwrap_or_else(|error_code| JoinGroupResponse { error_code, ..Default::default() })
}
