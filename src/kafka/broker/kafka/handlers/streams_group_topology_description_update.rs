//! StreamsGroupTopologyDescriptionUpdate: keeps an application's processor graph with its group
//! (KIP-1331).

use super::groups;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::messages::streams_group_topology_description_update::{
    StreamsGroupTopologyDescriptionUpdateRequest as Request,
    StreamsGroupTopologyDescriptionUpdateResponse as Response,
};
use purlin_coordinator::streams;

pub(in crate::kafka) async fn handle(broker: &Broker, call: &Call, request: Request) -> Response {
    let update = async {
        // This refuses the request if the coordinator's memory is short and the caller has already
        // added much state. For that check, storing the graph is treated like adding a member whose
        // state is as large as the request.
        groups::admit(broker, call, &request.group_id, groups::member_addition(call, true))?;
        streams::set_graph(&broker.context.coordinators, request).await
    };
    // The update fails if this node is or becomes cut off from the metadata quorum.
    match groups::with_quorum(broker, update).await {
        Ok(()) => Response::default(),
        Err(error) => Response {
            error_code: error.code,
            error_message: Some(error.message),
            ..Default::default()
        },
    }
}
