//! JoinGroup: answered once the others have joined, too.

use super::groups;
use crate::coordinator::{Request, Response};
use crate::kafka::dispatch::{Broker, Call};
use crate::protocol::messages::join_group::{JoinGroupRequest, JoinGroupResponse};

/// Answers the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: JoinGroupRequest,
) -> JoinGroupResponse {
    let group = request.group_id.clone();
    let answer =
        groups::ask(broker, call, &group, Request::JoinGroup(request), |response| match response {
            Response::JoinGroup(response) => Some(response),
            _ => None,
        });
    answer.await.unwrap_or_else(|error_code| JoinGroupResponse { error_code, ..Default::default() })
}
