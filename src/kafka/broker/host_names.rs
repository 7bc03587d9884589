//! The host names that this cluster's settings and metadata list, which its HTTP ports accept.

use crate::handles::Handles;
use purlin_base::env::platform;
use purlin_http_server::hosts::{is_listed, leads_to};
use purlin_metadata::state::configs::advertised;
use purlin_settings::broker::{
    HTTP_ADVERTISED_URL, HTTP_ALLOWED_HOSTS, HTTP_LISTENER, SCHEMA_REGISTRY_ADVERTISED_URL,
    SCHEMA_REGISTRY_LISTENER,
};

/// Whether this node's HTTP ports that need no login serve requests addressed to the host `name`,
/// which is in lower case.
///
/// The names of all nodes count, because a proxy may pass a request to any of them.
pub fn is_known(handles: &Handles, name: &str) -> bool {
    let image = handles.metadata.image();
    let statics = handles.statics();
    let layers = image.config_layers(None, handles.node, &statics);
    let config = &*handles.config;
    let mut local_addresses = [
        HTTP_ADVERTISED_URL.get(&layers),
        HTTP_LISTENER.get(config),
        SCHEMA_REGISTRY_ADVERTISED_URL.get(config),
        SCHEMA_REGISTRY_LISTENER.get(config),
    ]
    .into_iter()
    .flatten();
    // `leads_to` tells whether `name` is the host of an address or URL.
    HTTP_ALLOWED_HOSTS.get(&layers).iter().any(|entry| is_listed(name, entry))
        || local_addresses.any(|address| leads_to(name, &address))
        || image.brokers().any(|broker| {
            let endpoints = advertised::endpoints(image.state(), broker);
            leads_to(name, &broker.rpc)
                || endpoints.iter().any(|endpoint| leads_to(name, &endpoint.host))
        })
        || leads_to(name, &platform::host_name())
}
