//! StreamsGroupDescribe: streams groups and their members (KIP-1071).

use super::groups;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::Str;
use purlin_base::protocol::messages::streams_group_describe::{
    DescribedStreamsGroup, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};
use purlin_coordinator::share::Refusal;

pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: StreamsGroupDescribeRequest,
) -> StreamsGroupDescribeResponse {
    let authorized_operations =
        groups::authorized_operation_bits(request.include_authorized_operations);
    let describe = |name: Str| async move {
        let group = purlin_coordinator::streams::describe(
            &broker.context.coordinators,
            &name,
            request.include_topology_description,
        )
        .await?;
        Ok(DescribedStreamsGroup { authorized_operations, ..group })
    };
    let refused = |group_id, refusal: Refusal| DescribedStreamsGroup {
        group_id,
        error_code: refusal.code,
        error_message: Some(refusal.message),
        ..Default::default()
    };
    let groups = groups::describe_each(broker, call, request.group_ids, describe, refused).await;
    StreamsGroupDescribeResponse { groups, ..Default::default() }
}
