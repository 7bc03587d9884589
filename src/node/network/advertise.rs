//! Chooses the addresses that the node advertises, and checks that they work.

use crate::Error;
use purlin_admin_api::findings::ADDRESS_SHARED;
use purlin_admin_api::health::Finding;
use purlin_base::env::platform;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use purlin_broker::handles::Handles;
use purlin_metadata::state::Endpoint;
use purlin_metadata::state::configs::advertised::endpoints;
use purlin_settings::broker::ADVERTISED_PROXY_ENABLE;
use purlin_settings::config::{HostPort, NodeConfig};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

/// How long the check of the advertised address waits for a connection.
const ADVERTISED_CHECK_MS_MAX: u64 = 3_000;

/// How long a joining node waits for a response from the rpc address that it is about to advertise.
/// A response means that another node has that address.
const TAKEN_ADDRESS_CHECK_MS_MAX: u64 = 1_000;

/// Completes a configured address. Port 0 stands for the bound port, and an empty host for the
/// machine's name.
fn resolve_configured(wanted: &HostPort, bound: SocketAddr) -> HostPort {
    let port = if wanted.port == 0 { bound.port() } else { wanted.port };
    let host = if wanted.host.is_empty() { machine_name() } else { wanted.host.clone() };
    HostPort { host, port }
}

/// The address that is advertised to clients: `wanted` if it is set, and otherwise the bound
/// address. If the listener is bound to a wildcard, the machine's name replaces the host.
pub(crate) fn advertised(
    bind: &HostPort,
    wanted: Option<&HostPort>,
    bound: SocketAddr,
) -> HostPort {
    match wanted {
        Some(wanted) => resolve_configured(wanted, bound),
        None if bound.ip().is_unspecified() => {
            HostPort { host: machine_name(), port: bound.port() }
        }
        // A host name that was given for the listener is advertised as given.
        None => HostPort { host: bind.host.clone(), port: bound.port() },
    }
}

/// The address that is advertised to other nodes: `advertise_rpc` if it is set, and otherwise the
/// bound address. If the port is bound to a wildcard, the host is the one advertised to clients, or
/// else the machine's name.
pub(crate) fn advertised_rpc(config: &NodeConfig, bound: SocketAddr) -> HostPort {
    if let Some(wanted) = &config.advertise_rpc {
        return resolve_configured(wanted, bound);
    }
    let host = match &config.advertise {
        _ if !bound.ip().is_unspecified() => config.rpc.host.clone(),
        Some(wanted) => wanted.host.clone(),
        None => machine_name(),
    };
    HostPort { host, port: bound.port() }
}

/// The machine's host name, or `localhost` if it has none.
pub(crate) fn machine_name() -> String {
    Some(platform::host_name())
        .filter(|name| !name.is_empty())
        .unwrap_or_else(|| "localhost".to_owned())
}

/// Tries to connect to the advertised address, and warns when that fails: clients learn this
/// address from their first Metadata response, and then connect to it.
pub(crate) async fn check(advertised: HostPort) {
    let timeout = Duration::from_millis(ADVERTISED_CHECK_MS_MAX);
    let target = (advertised.host.as_str(), advertised.port);
    let reason = match tokio::time::timeout(timeout, tokio::net::TcpStream::connect(target)).await {
        Ok(Ok(_)) => return,
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no response within {ADVERTISED_CHECK_MS_MAX} ms"),
    };
    purlin_base::warn!(
        "clients are told to connect to {advertised}, which cannot be reached from here ({reason}); \
         if it cannot be reached from the clients' machines either, set --advertise HOST:PORT or advertised.listeners"
    );
}

/// Refuses a new node whose advertised rpc address belongs to a running one, because no peer could
/// reach it. Call it before this node listens: whoever responds is then another node.
pub(crate) async fn refuse_taken_rpc_address(config: &NodeConfig) -> Result<(), Error> {
    let Some(wanted) = config.advertise_rpc.as_ref().filter(|wanted| wanted.port != 0) else {
        return Ok(());
    };
    let address = wanted.to_string();
    let limit = Duration::from_millis(TAKEN_ADDRESS_CHECK_MS_MAX);
    let Ok(Ok(other)) = tokio::time::timeout(limit, purlin_rpc::identify(&address, None)).await
    else {
        return Ok(());
    };
    let reason = format!(
        "--advertise-rpc {address} is the address of node {}; give each node one of its own",
        other.node_id
    );
    Err(Error::NotAdmitted { seed: address, reason })
}

/// Describes each difference from another node's listeners that would break our clients.
pub(crate) fn conflicts(ours: &[Endpoint], other: NodeId, theirs: &[Endpoint]) -> Vec<String> {
    let conflict = |own: &Endpoint| {
        let Endpoint { listener: name, host, port, .. } = own;
        Some(match theirs.iter().find(|their| their.listener == *name) {
            None => format!(
                "node {other} has no listener {name}, so clients of that listener cannot use its \
                 partitions; give every node the same listener names"
            ),
            Some(their) if their.security_protocol != own.security_protocol => format!(
                "listener {name} has another security protocol on node {other}, so no client can \
                 use both nodes; give every node the same listener.security.protocol.map"
            ),
            Some(their) if is_same_address(own, their) => format!(
                "node {other} also advertises {host}:{port} for listener {name}, so clients reach \
                 the wrong node unless a proxy routes them; give each node an address of its own"
            ),
            Some(_) => return None,
        })
    };
    ours.iter().filter_map(conflict).collect()
}

/// Compares names as DNS does. No name is resolved: a client may resolve it differently.
fn is_same_address(first: &Endpoint, second: &Endpoint) -> bool {
    let host = |endpoint: &Endpoint| {
        let host = endpoint.host.trim_end_matches('.').to_ascii_lowercase();
        match host.parse::<std::net::IpAddr>() {
            Ok(address) => address.to_canonical().to_string(),
            Err(_) if host == "localhost" => "127.0.0.1".to_owned(),
            Err(_) => host,
        }
    };
    first.port == second.port && host(first) == host(second)
}

/// Returns a health finding for each address of this node that another live node advertises too. A
/// node that is down does not count, because its replacement may take over its address.
pub(crate) fn findings(handles: &Handles) -> Vec<Finding> {
    let image = handles.metadata.image();
    let node = handles.node;
    let statics = handles.statics();
    let has_proxy = ADVERTISED_PROXY_ENABLE.get(&image.config_layers(None, node, &statics));
    let Some(own) = image.broker(node).filter(|own| !own.fenced && !has_proxy) else {
        return Vec::new();
    };
    let finding = |endpoint: &Endpoint| {
        let sharing = image.brokers_alive().filter(|other| {
            endpoints(image.state(), other).iter().any(|theirs| is_same_address(endpoint, theirs))
        });
        let ids: BTreeSet<NodeId> = sharing.map(|other| other.id).collect_tree();
        let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
        (ids.len() > 1).then(|| ADDRESS_SHARED.finding(format!(
                "nodes {} advertise the same address {}:{}, so clients reach only one of them; give \
                 each its own --advertise, or set {ADVERTISED_PROXY_ENABLE}=true if a proxy there routes \
                 each request to the right node",
                ids.join(", "),
                endpoint.host,
                endpoint.port
            )))
    };
    endpoints(image.state(), own).iter().filter_map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_settings::config::StartMode;

    #[test]
    fn spellings_of_one_address_are_the_same() {
        let at = |host: &str, port| Endpoint {
            listener: "PLAINTEXT".to_owned(),
            host: host.to_owned(),
            port,
            security_protocol: 0,
        };
        for (one, other) in
            [("Kafka.example.", "kafka.example"), ("localhost", "127.0.0.1"), ("::1", "0::1")]
        {
            assert!(is_same_address(&at(one, 9092), &at(other, 9092)), "{one}");
            assert!(!is_same_address(&at(one, 9092), &at(other, 9093)), "{one}");
        }
        assert!(!is_same_address(&at("a.example", 9092), &at("b.example", 9092)));
    }

    #[test]
    fn clients_are_told_an_address_that_they_can_use() {
        let mut config = NodeConfig::new(StartMode::Init, "unused".into());
        let advertised = |config: &NodeConfig, bound| {
            advertised(&config.kafka, config.advertise.as_ref(), bound)
        };
        let bound = |text: &str| text.parse::<SocketAddr>().expect("valid");
        config.kafka = HostPort::parse("localhost:0").expect("valid");
        assert_eq!(advertised(&config, bound("127.0.0.1:5555")).to_string(), "localhost:5555");
        config.kafka = HostPort::parse("0.0.0.0:0").expect("valid");
        let everywhere = advertised(&config, bound("0.0.0.0:5555"));
        assert!(everywhere.host != "0.0.0.0" && everywhere.port == 5555, "{everywhere}");
        config.advertise = HostPort::parse("broker.example.com:0");
        let named = advertised(&config, bound("0.0.0.0:5555"));
        assert_eq!(named.to_string(), "broker.example.com:5555");
        let nodes = advertised_rpc(&config, bound("0.0.0.0:6666"));
        assert_eq!(nodes.to_string(), "broker.example.com:6666");
        config.rpc = HostPort::parse("10.1.2.3:0").expect("valid");
        let nodes = advertised_rpc(&config, bound("10.1.2.3:6666"));
        assert_eq!(nodes.to_string(), "10.1.2.3:6666");
        config.advertise_rpc = HostPort::parse("outside.example.com:7");
        let nodes = advertised_rpc(&config, bound("10.1.2.3:6666"));
        assert_eq!(nodes.to_string(), "outside.example.com:7");
    }
}
