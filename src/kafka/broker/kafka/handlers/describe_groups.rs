//! DescribeGroups: classic groups and their members.

use super::groups;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::messages::describe_groups::{
    DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup,
};
use purlin_coordinator::{Request, Response};

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    let extract = |response| match response {
        Response::DescribeGroup(group) => Some(group),
        _ => None,
    };
    let error_row =
        |group_id, error_code| DescribedGroup { group_id, error_code, ..Default::default() };
    let mut groups = groups::request_each(
        broker,
        call,
        request.groups,
        Request::DescribeGroup,
        extract,
        error_row,
    )
    .await;
    for group in groups.iter_mut().filter(|group| group.error_code.is_ok()) {
        group.authorized_operations =
            groups::authorized_operation_bits(request.include_authorized_operations);
    }
    DescribeGroupsResponse { groups, ..Default::default() }
}
