//! Connects the schema registry to this node.
//!
//! Its port has no security settings of its own. It is as strict as the strictest Kafka listener,
//! and takes the logins that the listeners take.

use super::lifecycle::Task;
use super::listeners::Listeners;
use super::{Error, start};
use crate::config::{self, HostPort, ListenerConfig, NodeConfig};
use crate::env::spawn;
use crate::handles::Handles;
use crate::limits::login::CERTIFICATE_CHECK_MS;
use crate::registry::http::{self, Guard};
use crate::registry::{Registry, Url};
use crate::security::login::{BasicLogins, Mechanism};
use crate::security::tls::{Acceptor, ClientAuth, ServerFiles};
use crate::security::trust::{Trust, store};
use crate::settings::broker;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The flag that [`Error::PortTaken`] names.
pub const FLAG: &str = "schema-registry";

/// The registry of a running node.
#[derive(Debug)]
pub(super) struct Running {
    pub(super) registry: Arc<Registry>,
    /// Of its HTTP port.
    pub(super) address: Option<SocketAddr>,
}

fn bad_setting(key: &str, value: &str, reason: impl ToString) -> config::Error {
    config::Error::BadValue {
        key: key.to_owned(),
        value: value.to_owned(),
        source_name: "the node's settings".to_owned(),
        reason: reason.to_string(),
    }
}

/// The address that the port is to bind; `None` if it is off.
pub(super) fn wanted(config: &NodeConfig) -> Result<Option<HostPort>, config::Error> {
    let text = broker::SCHEMA_REGISTRY_LISTENER.get(&config.broker).filter(|text| !text.is_empty());
    let invalid =
        |text| bad_setting(broker::SCHEMA_REGISTRY_LISTENER.name, text, "write it as HOST:PORT");
    text.as_deref().map(|text| HostPort::parse(text).ok_or_else(|| invalid(text))).transpose()
}

pub(super) async fn bind(
    config: &NodeConfig,
    ports: super::throwaway::Ports,
) -> Result<Option<start::Listener>, Error> {
    let Some(address) = wanted(config)? else { return Ok(None) };
    start::listen(&address, FLAG, ports).await.map(Some)
}

/// Starts the registry on the current runtime. Its task ends with the shutdown.
pub(super) fn launch(
    handles: &Arc<Handles>,
    config: &NodeConfig,
    trust: Option<Arc<Trust>>,
    listeners: &mut Listeners,
) -> Result<(Running, Task), Error> {
    let shutdown = handles.stop.clone();
    let port = match listeners.registry.take() {
        Some(port) => Some((port, guard(config, listeners, trust.as_deref())?)),
        None => None,
    };
    let address = port.as_ref().map(|(port, _)| port.address);
    let url = port.as_ref().map(|(port, guard)| announce(config, port.address, guard));
    let registry = Arc::new(Registry::new(Arc::clone(handles), url));
    let own = Arc::clone(&registry);
    let task = spawn::spawn("schema registry", async move {
        let serving = async {
            let Some((port, guard)) = port else { return };
            let (acceptor, mut shutdown) = (guard.tls.clone(), shutdown.clone());
            tokio::select! {
                () = http::serve(Arc::clone(&own), port.socket, guard) => {}
                () = shutdown.wait() => {}
                () = refresh(acceptor) => {}
            }
        };
        tokio::join!(own.oversee(shutdown.clone()), serving);
    });
    Ok((Running { registry, address }, task))
}

/// Adopts renewed certificates. Never ends.
async fn refresh(acceptor: Option<Arc<Acceptor>>) {
    let Some(acceptor) = acceptor else { return std::future::pending().await };
    loop {
        tokio::time::sleep(Duration::from_millis(CERTIFICATE_CHECK_MS)).await;
        let acceptor = Arc::clone(&acceptor);
        spawn::blocking("certificates", move || acceptor.refresh()).await;
    }
}

/// Warns if the port is exposed, and returns its URL.
fn announce(config: &NodeConfig, address: SocketAddr, guard: &Guard) -> Url {
    let is_remote = !address.ip().to_canonical().is_loopback();
    if is_remote && !guard.needs_login {
        purlin_base::warn!(%address, "the schema registry needs no login; on a shared network, use --secure");
    } else if is_remote && guard.tls.is_none() {
        purlin_base::warn!(%address, "the schema registry takes logins without TLS; add a SASL_SSL listener");
    }
    let (scheme, port) = (if guard.tls.is_some() { "https" } else { "http" }, address.port());
    let advertised = config.broker.get(broker::SCHEMA_REGISTRY_ADVERTISED_URL.name);
    match (advertised.filter(|url| !url.is_empty()), wanted(config)) {
        (Some(url), _) => Url::Fixed(url.to_owned()),
        (None, Ok(Some(HostPort { host, .. }))) if !address.ip().is_unspecified() => {
            Url::Fixed(format!("{scheme}://{}", HostPort { host, port }))
        }
        _ => Url::AnyHost { scheme, port },
    }
}

fn guard(
    config: &NodeConfig,
    listeners: &Listeners,
    trust: Option<&Trust>,
) -> Result<Guard, Error> {
    let all: Vec<&ListenerConfig> = listeners.configs().collect();
    let asks = |it: &ListenerConfig| it.security.tls.as_ref().map(|tls| tls.files.client_auth);
    let demands = |it: &&ListenerConfig| asks(it) == Some(ClientAuth::Required);
    // As on the Kafka port, a certificate is a login only on a listener without SASL.
    let identifying = all.iter().find(|it| {
        it.security.sasl.is_none() && asks(it).is_some_and(|auth| auth != ClientAuth::None)
    });
    let identifying = identifying.and_then(|it| it.security.tls.as_ref());
    let chosen = identifying.or_else(|| all.iter().find_map(|it| it.security.tls.as_ref()));
    let client_auth = match identifying {
        _ if all.iter().all(demands) => ClientAuth::Required,
        Some(_) => ClientAuth::Requested,
        None => ClientAuth::None,
    };
    let files = chosen.map(|tls| ServerFiles { client_auth, ..tls.files.clone() });
    let files = files.or_else(|| trust.map(|_| own_files(config)));
    let load = |files: ServerFiles| {
        let path = files.certificate.display().to_string();
        let loaded = Acceptor::load(Guard::NAME, files);
        loaded
            .map(Arc::new)
            .map_err(|error| bad_setting(broker::SSL_KEYSTORE_LOCATION.name, &path, error))
    };
    let sasl = all.iter().filter_map(|it| it.security.sasl.as_ref());
    let mut mechanisms = sasl.flat_map(|sasl| &sasl.mechanisms);
    let has_passwords = trust.is_some() || mechanisms.any(|it| *it != Mechanism::OAuthBearer);
    let allows_plaintext = trust.is_some_and(Trust::allows_plaintext);
    let has_logins =
        trust.is_some() || all.iter().any(|it| it.security.sasl.is_some() || demands(it));
    Ok(Guard {
        tls: files.map(load).transpose()?,
        mapping: identifying.map(|tls| tls.mapping.clone()),
        passwords: has_passwords.then(|| BasicLogins::new(Guard::NAME)),
        tokens: listeners.token_validator(),
        needs_login: has_logins && !allows_plaintext,
        allows_plaintext,
    })
}

/// The certificate of a secure node whose Kafka listeners have no TLS.
fn own_files(config: &NodeConfig) -> ServerFiles {
    let certificate = broker::SSL_KEYSTORE_LOCATION.get(&config.broker);
    let certificate = certificate.unwrap_or_else(|| config.data_dir.join(store::NODE_FILE));
    let key = broker::SSL_KEY_LOCATION.get(&config.broker).unwrap_or_else(|| certificate.clone());
    ServerFiles { certificate, key, ca: None, client_auth: ClientAuth::None }
}
