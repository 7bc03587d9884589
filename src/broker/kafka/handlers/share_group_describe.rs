//! ShareGroupDescribe: share groups and their members (KIP-932).

use super::groups::{self, Allowance};
use crate::kafka::dispatch::{Broker, Call};
use crate::protocol::messages::share_group_describe::{
    DescribedShareGroup, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};

pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let shares = broker.context.coordinators.shares();
    let authorized_operations = groups::operations(request.include_authorized_operations);
    let mut response = ShareGroupDescribeResponse::default();
    let mut allowance = Allowance::new();
    for (done, group_id) in request.group_ids.into_iter().enumerate() {
        let described = match allowance.check() {
            Ok(()) => groups::with_quorum(broker, shares.describe(&group_id)).await,
            Err(code) => Err(code.into()),
        };
        let row = match described {
            Ok(group) => DescribedShareGroup { authorized_operations, ..group },
            Err(refusal) => DescribedShareGroup {
                group_id,
                error_code: refusal.code,
                error_message: Some(refusal.message),
                ..Default::default()
            },
        };
        allowance.take(&row, call.version);
        response.groups.push(row);
        groups::rest_after(done).await;
    }
    response
}
