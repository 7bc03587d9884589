//! SyncGroup: gives a member of a classic group its assignment, once the group's leader has sent
//! the assignments.

use super::groups;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::messages::sync_group::{SyncGroupRequest, SyncGroupResponse};
use purlin_coordinator::{Request, Response};

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: SyncGroupRequest,
) -> SyncGroupResponse {
    let group = request.group_id.clone();
    let result =
        groups::send_request(broker, call, &group, Request::SyncGroup(request), |response| {
            match response {
                Response::SyncGroup(response) => Some(response),
                _ => None,
            }
        });
    result.await.unwrap_or_else(|error_code| SyncGroupResponse { error_code, ..Default::default() })
}
