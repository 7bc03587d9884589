//! Starts the registry of a node.

use super::{Registry, Url, http};
use futures::future::BoxFuture;
use purlin_base::env::spawn;
use purlin_broker::handles::Handles;
use purlin_http_server::Guard;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

/// The registry's HTTP port, which the node has bound.
pub struct Port {
    pub socket: TcpListener,
    /// The port's authentication settings, which decide who sent a request.
    pub guard: Guard,
    pub url: Url,
    /// Reloads the port's certificate for as long as the port is served.
    pub refresh: BoxFuture<'static, ()>,
}

/// Starts the registry on the current runtime. Its task ends with the node's shutdown.
///
/// A node without a port still needs a registry, to validate records and to lead the registry's
/// topic.
pub fn start(host: &Arc<Handles>, port: Option<Port>) -> (Arc<Registry>, JoinHandle<Option<()>>) {
    let shutdown = host.stop.clone();
    let url = port.as_ref().map(|port| port.url.clone());
    let registry = Arc::new(Registry::new(Arc::clone(host), url));
    let task_registry = Arc::clone(&registry);
    let task = spawn::spawn("schema registry", async move {
        let serving = async {
            let Some(port) = port else { return };
            let mut shutdown = shutdown.clone();
            tokio::select! {
                () = http::serve(Arc::clone(&task_registry), port.socket, port.guard) => {}
                () = shutdown.wait() => {}
                () = port.refresh => {}
            }
        };
        tokio::join!(task_registry.schemas.run(shutdown.clone()), serving);
    });
    (registry, task)
}
