//! ConsumerGroupDescribe: consumer groups and their members (KIP-848).

use super::groups;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::messages::consumer_group_describe::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedConsumerGroup,
};
use purlin_coordinator::{Request, Response};

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let extract = |response| match response {
        Response::DescribeConsumerGroup(group) => Some(group),
        _ => None,
    };
    let error_row = |group_id, error_code| DescribedConsumerGroup {
        group_id,
        error_code,
        ..Default::default()
    };
    let mut groups = groups::request_each(
        broker,
        call,
        request.group_ids,
        Request::DescribeConsumerGroup,
        extract,
        error_row,
    )
    .await;
    for group in groups.iter_mut().filter(|group| group.error_code.is_ok()) {
        group.authorized_operations =
            groups::authorized_operation_bits(request.include_authorized_operations);
    }
    ConsumerGroupDescribeResponse { groups, ..Default::default() }
}
