//! ListGroups: the groups that this node coordinates. Clients ask every node.

use super::groups;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::errors;
use purlin_base::protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponse};
use purlin_coordinator::{Request, Response};

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: ListGroupsRequest,
) -> ListGroupsResponse {
    let request = Request::ListGroups(request);
    let result = broker.context.coordinators.call_all(&groups::caller(call), &request).await;
    match result {
        Ok(responses) => {
            let listed = responses.into_iter().flat_map(|response| match response {
                Response::ListGroups(groups) => groups,
                _ => Vec::new(),
            });
            ListGroupsResponse { groups: listed.collect(), ..Default::default() }
        }
        Err(error) => ListGroupsResponse {
            error_code: errors::coordinator_code(&error),
            ..Default::default()
        },
    }
}
