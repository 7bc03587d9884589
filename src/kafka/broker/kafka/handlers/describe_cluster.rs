//! DescribeCluster: brokers or controllers, for admin clients (KIP-700, KIP-919, KIP-1073).
//!
//! Nodes have no separate controller port, so a client that bootstraps from controllers
//! (`bootstrap.controllers`) is served like any other. The controllers are the nodes that vote in
//! the metadata quorum.

use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::read_only::ReadOnlyMode;
use crate::kafka::view::{NodeAddress, View};
use purlin_base::ordered::SortDyn as _;
use purlin_base::protocol::messages::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::NodeId;
use purlin_metadata::state;

use crate::kafka::topics;

/// The endpoint type that asks for the brokers.
const BROKERS: i8 = 1;
/// The endpoint type that asks for the controllers.
const CONTROLLERS: i8 = 2;

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    let image = broker.context.metadata.image();
    let view = View::of(&broker.context, call, &image);
    let mut response = match request.endpoint_type {
        CONTROLLERS => {
            let voters = broker.context.metadata.status().voters;
            describe(view, &request, Some(&voters))
        }
        _ => describe(view, &request, None),
    };
    // A node that has lost the metadata quorum lists all known brokers, because it cannot tell
    // which of them are up.
    if request.endpoint_type == BROKERS
        && let Some(addresses) = ReadOnlyMode::of(broker, call).and_then(|mode| mode.brokers(view))
    {
        let rows = addresses.into_iter().map(|address| {
            let is_fenced = !image.is_alive(address.node_id);
            row(address, is_fenced && request.include_fenced_brokers)
        });
        response.brokers = rows.collect();
    }
    response
}

fn row(address: NodeAddress, is_fenced: bool) -> DescribeClusterBroker {
    DescribeClusterBroker {
        broker_id: address.node_id,
        host: address.host,
        port: address.port,
        rack: address.rack,
        is_fenced,
        ..Default::default()
    }
}

/// Builds the response, with the voters if those were requested.
fn describe(
    view: View<'_>,
    request: &DescribeClusterRequest,
    voters: Option<&[NodeId]>,
) -> DescribeClusterResponse {
    let refuse = |error_code: ErrorCode, message: String| DescribeClusterResponse {
        error_code,
        error_message: Some(Str::from(message)),
        endpoint_type: request.endpoint_type,
        cluster_id: Str::from(view.image.cluster_id().to_string()),
        ..Default::default()
    };
    let (brokers, controller_id) = match (request.endpoint_type, voters) {
        (BROKERS, _) => {
            let mut brokers = view.brokers();
            if request.include_fenced_brokers {
                let known = view.image.brokers().map(|known| &**known);
                let missing: Vec<&state::Broker> =
                    known.filter(|known| brokers.iter().all(|row| row.id != known.id)).collect();
                brokers.extend(missing);
                brokers.sort_dyn_by_key(|known| known.id);
            }
            (brokers, view.controller())
        }
        (CONTROLLERS, Some(voters)) if !voters.contains(&view.local_node) => {
            let names: Vec<String> = voters.iter().map(ToString::to_string).collect();
            return refuse(
                ErrorCode::MismatchedEndpointType,
                format!("node {} does not vote; ask one of {}", view.local_node, names.join(", ")),
            );
        }
        (CONTROLLERS, Some(voters)) => {
            let known = voters.iter().filter_map(|id| view.image.broker(*id));
            let brokers = known.map(|broker| &**broker).collect();
            (brokers, view.image.controller().unwrap_or(NodeId::NONE))
        }
        (other, _) => {
            let message = format!("there is no endpoint type {other}: 1 is brokers, 2 controllers");
            return refuse(ErrorCode::UnsupportedEndpointType, message);
        }
    };
    let rows =
        brokers.into_iter().filter_map(|known| Some(row(view.address(known)?, known.fenced)));
    DescribeClusterResponse {
        endpoint_type: request.endpoint_type,
        brokers: rows.collect(),
        controller_id,
        cluster_authorized_operations: if request.include_cluster_authorized_operations {
            topics::CLUSTER_OPERATIONS
        } else {
            i32::MIN
        },
        cluster_id: Str::from(view.image.cluster_id().to_string()),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::testing::Cluster;

    fn requested(endpoint_type: i8, include_fenced_brokers: bool) -> DescribeClusterRequest {
        DescribeClusterRequest { endpoint_type, include_fenced_brokers, ..Default::default() }
    }

    fn ids(response: &DescribeClusterResponse) -> Vec<(i32, bool)> {
        response.brokers.iter().map(|row| (row.broker_id.0, row.is_fenced)).collect()
    }

    #[test]
    fn trap_9_routing_endpoint_types_and_their_codes() {
        let mut cluster = Cluster::with_brokers(4);
        cluster.set_controller(Some(2));
        let voters = [1, 2, 3].map(NodeId);
        let image = cluster.image();
        let view = cluster.view(&image, 1);
        let brokers = describe(view, &requested(BROKERS, false), None);
        assert_eq!(brokers.brokers.len(), 4);
        let controllers = describe(view, &requested(CONTROLLERS, false), Some(&voters));
        assert_eq!(controllers.error_code, ErrorCode::None);
        assert_eq!(ids(&controllers), [(1, false), (2, false), (3, false)]);
        assert_eq!((controllers.endpoint_type, controllers.controller_id.0), (2, 2));
        // A node that does not vote is no controller.
        let learner = cluster.view(&image, 4);
        let refused = describe(learner, &requested(CONTROLLERS, false), Some(&voters));
        assert_eq!(refused.error_code, ErrorCode::MismatchedEndpointType);
        for unknown in [0, 3, -1] {
            let refused = describe(view, &requested(unknown, false), None);
            assert_eq!(refused.error_code, ErrorCode::UnsupportedEndpointType);
            assert!(refused.brokers.is_empty());
        }
    }

    #[test]
    fn fenced_brokers_are_listed_on_request_and_marked() {
        let mut cluster = Cluster::with_brokers(3);
        cluster.fence(2);
        let image = cluster.image();
        let view = cluster.view(&image, 1);
        assert_eq!(
            ids(&describe(view, &requested(BROKERS, false), None)),
            [(1, false), (3, false)]
        );
        let all = describe(view, &requested(BROKERS, true), None);
        assert_eq!(ids(&all), [(1, false), (2, true), (3, false)]);
        let by_itself = describe(cluster.view(&image, 2), &requested(BROKERS, true), None);
        assert_eq!(ids(&by_itself), ids(&all), "a fenced broker lists itself too");
    }
}
