//! DeleteGroups: deletes groups that have no members, and their offsets (KIP-229).

use super::groups;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::messages::delete_groups::{
    DeleteGroupsRequest, DeleteGroupsResponse, DeletedGroup,
};
use purlin_coordinator::{Request, Response};

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let extract = |response| match response {
        Response::DeleteGroup(group) => Some(group),
        _ => None,
    };
    let names = request.groups_names;
    let error_row = DeletedGroup::new;
    let results =
        groups::request_each(broker, call, names, Request::DeleteGroup, extract, error_row).await;
    DeleteGroupsResponse { results, ..Default::default() }
}
