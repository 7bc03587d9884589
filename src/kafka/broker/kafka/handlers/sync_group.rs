//! SyncGroup: answered once the leader has assigned.

use super::groups;
use crate::coordinator::{Request, Response};
use crate::kafka::dispatch::{Broker, Call};
use crate::protocol::messages::sync_group::{SyncGroupRequest, SyncGroupResponse};

/// Answers the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: SyncGroupRequest,
) -> SyncGroupResponse {
    let group = request.group_id.clone();
    let answer =
        groups::ask(broker, call, &group, Request::SyncGroup(request), |response| match response {
            Response::SyncGroup(response) => Some(response),
            _ => None,
        });
    answer.await.unwrap_or_else(|error_code| SyncGroupResponse { error_code, ..Default::default() })
}
