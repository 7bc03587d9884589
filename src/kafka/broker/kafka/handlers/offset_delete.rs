//! OffsetDelete: deletes committed offsets of a group (KIP-496).

use super::groups;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::messages::offset_delete::{OffsetDeleteRequest, OffsetDeleteResponse};
use purlin_coordinator::{Request, Response};

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    let group = request.group_id.clone();
    let result =
        groups::send_request(broker, call, &group, Request::OffsetDelete(request), |response| {
            match response {
                Response::OffsetDelete(response) => Some(response),
                _ => None,
            }
        });
    result
        .await
        .unwrap_or_else(|error_code| OffsetDeleteResponse { error_code, ..Default::default() })
}
