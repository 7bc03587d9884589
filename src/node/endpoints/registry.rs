//! Connects the schema registry to this node.

use crate::Error;
use crate::network::listeners::Listeners;
use crate::network::web_ports::{REGISTRY, refresh};
use crate::tasks::Task;
use purlin_broker::handles::Handles;
use purlin_http_server::Guard;
use purlin_registry::{Port, Registry, Url};
use purlin_security::trust::Trust;
use purlin_settings::broker;
use purlin_settings::config::{HostPort, NodeConfig};
use std::net::SocketAddr;
use std::sync::Arc;

/// The registry of a running node.
#[derive(Debug)]
pub(crate) struct Running {
    pub(crate) registry: Arc<Registry>,
    /// The address of the registry's HTTP port, if it has one.
    pub(crate) address: Option<SocketAddr>,
}

/// Starts the registry on the current runtime. Its task ends with the shutdown.
pub(crate) fn launch(
    handles: &Arc<Handles>,
    config: &NodeConfig,
    trust: Option<Arc<Trust>>,
    listeners: &mut Listeners,
) -> Result<(Running, Task), Error> {
    let port = match listeners.registry.take() {
        Some(port) => {
            let guard = REGISTRY.guard(config, listeners, trust.as_deref(), port.address)?;
            Some((port, guard))
        }
        None => None,
    };
    let address = port.as_ref().map(|(port, _)| port.address);
    let port = port.map(|(listener, guard)| Port {
        url: url(config, listener.address, &guard),
        refresh: Box::pin(refresh(guard.tls.clone())),
        socket: listener.socket,
        guard,
    });
    let (registry, task) = purlin_registry::start(handles, port);
    Ok((Running { registry, address }, task))
}

/// The URL at which clients are told to reach the registry. If the port listens on every interface
/// and no URL is configured, the host is left to be filled in for each caller.
fn url(config: &NodeConfig, address: SocketAddr, guard: &Guard) -> Url {
    let scheme = if guard.tls.is_some() { "https" } else { "http" };
    let port = address.port();
    let advertised = config.broker.get(broker::SCHEMA_REGISTRY_ADVERTISED_URL.name);
    match (advertised.filter(|url| !url.is_empty()), REGISTRY.configured_address(config)) {
        (Some(url), _) => Url::Fixed(url.to_owned()),
        (None, Ok(Some(HostPort { host, .. }))) if !address.ip().is_unspecified() => {
            Url::Fixed(format!("{scheme}://{}", HostPort { host, port }))
        }
        _ => Url::AnyHost { scheme, port },
    }
}
