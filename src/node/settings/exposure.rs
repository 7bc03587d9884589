//! Refuses a node whose clients must log in, if its rpc port lets anyone bypass the login.

use purlin_security::tls::ClientAuth;
use purlin_settings::broker::{AUTHORIZER_CLASS_NAME, RPC_WITHOUT_LOGIN_ENABLE};
use purlin_settings::config::{Error, ListenerConfig, NodeConfig};

fn needs_login(listener: &ListenerConfig) -> bool {
    let tls = listener.security.tls.as_ref();
    listener.security.sasl.is_some()
        || tls.is_some_and(|tls| tls.files.client_auth == ClientAuth::Required)
}

/// The error for a node that is not secure, meaning that it does not authenticate other nodes, if
/// its rpc port is the only way around its logins or ACLs.
pub(super) fn open_rpc_port(config: &NodeConfig) -> Option<Error> {
    if config.rpc.is_loopback() || RPC_WITHOUT_LOGIN_ENABLE.get(&config.broker) {
        return None;
    }
    let listeners = config.listeners().ok()?;
    let has_acls = !AUTHORIZER_CLASS_NAME.get(&config.broker).is_empty();
    let is_open =
        |listener: &ListenerConfig| !needs_login(listener) && !listener.bind.is_loopback();
    let has_only_logins = listeners.iter().any(needs_login) && !listeners.iter().any(is_open);
    (has_acls || has_only_logins).then(|| Error::BadValue {
        key: "rpc".to_owned(),
        value: config.rpc.to_string(),
        source_name: "the node's settings".to_owned(),
        reason: format!(
            "clients need a login or an ACL, but whoever reaches this port can join the cluster \
             without either, and read every record; secure the node as in docs/securing/SECURITY.md, \
             give a single node --rpc 127.0.0.1:{}, or set {RPC_WITHOUT_LOGIN_ENABLE}=true if only \
             the other nodes can reach the port",
            config.rpc.port
        ),
    })
}
