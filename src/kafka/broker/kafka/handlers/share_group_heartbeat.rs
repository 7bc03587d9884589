//! ShareGroupHeartbeat: a member of a share group joins, stays or leaves (KIP-932).

use super::groups;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::messages::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};

pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    call.trace.for_group(&request.group_id);
    // A member epoch of 0 asks to join. `admit` refuses a new member if the coordinator's memory is
    // short and this caller has already added much state.
    let heartbeat = async {
        groups::admit(
            broker,
            call,
            &request.group_id,
            groups::member_addition(call, request.member_epoch == 0),
        )?;
        broker.context.coordinators.shares().heartbeat(groups::caller(call), request).await
    };
    groups::with_quorum(broker, heartbeat).await.unwrap_or_else(|refusal| {
        ShareGroupHeartbeatResponse {
            error_code: refusal.code,
            error_message: Some(refusal.message),
            ..Default::default()
        }
    })
}
