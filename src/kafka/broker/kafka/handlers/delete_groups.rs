//! DeleteGroups: deletes groups that have no members, and their offsets (KIP-229).

use super::groups;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::events;
use purlin_admin_api::events::{SubjectKind, kind};
use purlin_base::protocol::messages::delete_groups::{
    DeleteGroupsRequest, DeleteGroupsResponse, DeletedGroup,
};
use purlin_coordinator::{Request, Response};
use purlin_metadata::Draft;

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
    for deleted in results.iter().filter(|result| result.error_code.is_ok()) {
        let draft = Draft::new(kind::GROUP_DELETED, SubjectKind::Group, &deleted.group_id);
        events::record(broker, call, draft);
    }
    DeleteGroupsResponse { results, ..Default::default() }
}
