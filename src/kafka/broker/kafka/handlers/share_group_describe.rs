//! ShareGroupDescribe: share groups and their members (KIP-932).

use super::groups;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::Str;
use purlin_base::protocol::messages::share_group_describe::{
    DescribedShareGroup, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};
use purlin_coordinator::share::Refusal;

pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let authorized_operations =
        groups::authorized_operation_bits(request.include_authorized_operations);
    let describe = |name: Str| async move {
        let group = broker.context.coordinators.shares().describe(&name).await?;
        Ok(DescribedShareGroup { authorized_operations, ..group })
    };
    let refused = |group_id, refusal: Refusal| DescribedShareGroup {
        group_id,
        error_code: refusal.code,
        error_message: Some(refusal.message),
        ..Default::default()
    };
    let groups = groups::describe_each(broker, call, request.group_ids, describe, refused).await;
    ShareGroupDescribeResponse { groups, ..Default::default() }
}
