//! Health findings about broken network links between this node and other nodes.

use crate::membership::broker::Broker;
use crate::network::links::Monitor;
use purlin_admin_api::findings::{self as codes, listing};
use purlin_admin_api::health::Finding;
use purlin_base::types::NodeId;

/// Reports broken links in both directions. One finding lists the nodes that this node reaches only
/// through a third node (a relay), or not at all. The other lists the nodes that cannot connect to
/// this node.
pub(super) fn findings(
    monitor: &Monitor,
    broker: &Broker,
    metadata: &purlin_metadata::Handle,
) -> impl Iterator<Item = Finding> + use<> {
    let image = metadata.image();
    let links = metadata.links();
    let own = broker.node_id();
    let name = |node: NodeId| {
        let address = image.state().node(node).map_or("", |node| &node.rpc);
        format!("node {own} to node {node} at {address}")
    };
    let mut broken = Vec::new();
    for (node, via) in monitor.detours() {
        broken.push(format!("{} (relayed through node {via})", name(node)));
    }
    // An unreachable node is listed only if the controller still counts it as alive. A dead node
    // has a finding of its own. If this node may be fenced, its metadata may be too old to tell, so
    // it lists none.
    let is_current = !metadata.may_be_fenced();
    for node in links.unreachable.iter().filter(|node| is_current && image.is_alive(**node)) {
        broken.push(format!("{} (no relay)", name(*node)));
    }
    let locked_out = links.locked_out.iter().map(|node| format!("node {node}")).collect();
    let advertised = &broker.registration.rpc;
    let findings = [
        listing(codes::LINK_BROKEN, "broken links", broken, "check the network and firewalls"),
        listing(
            codes::RPC_UNREACHABLE,
            "nodes that respond to this one cannot connect to it",
            locked_out,
            &format!("check that {advertised} is its address, and that no firewall blocks it"),
        ),
    ];
    findings.into_iter().flatten()
}
