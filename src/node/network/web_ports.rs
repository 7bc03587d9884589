//! The optional ports on which applications speak HTTP: the schema registry and the HTTP API.
//!
//! They have no security settings of their own. Each is as strict as the strictest Kafka listener,
//! and takes the logins that the listeners take.

use super::listeners::Listeners;
use super::ports::{self, Ports};
use crate::Error;
use crate::limits::CERTIFICATE_CHECK_MS;
use purlin_base::env::spawn;
use purlin_broker::kafka::Delegated;
use purlin_http_server::Guard;
use purlin_security::login::{BasicLogins, Mechanism};
use purlin_security::tls::{Acceptor, ClientAuth, ServerFiles};
use purlin_security::trust::{Trust, store};
use purlin_settings::config::{self, HostPort, ListenerConfig, NodeConfig};
use purlin_settings::{Key, ReadOnly, broker};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Describes one of the two ports.
pub(crate) struct WebPort {
    /// Its name in sessions, logs and metrics.
    name: &'static str,
    /// Its name in warnings for people.
    title: &'static str,
    /// The name of the command-line flag that sets its address.
    flag: &'static str,
    /// The broker setting that holds its address.
    setting: Key<Option<String>, ReadOnly>,
}

pub(crate) const REGISTRY: WebPort = WebPort {
    name: "registry",
    title: "the schema registry",
    flag: "schema-registry",
    setting: broker::SCHEMA_REGISTRY_LISTENER,
};

pub(crate) const HTTP: WebPort = WebPort {
    name: Delegated::LISTENER,
    title: "the HTTP port",
    flag: "http",
    setting: broker::HTTP_LISTENER,
};

/// The hosts to which the enabled ports bind.
pub(crate) fn hosts(config: &NodeConfig) -> Result<Vec<String>, config::Error> {
    let addresses = [REGISTRY.configured_address(config)?, HTTP.configured_address(config)?];
    Ok(addresses.into_iter().flatten().map(|address| address.host).collect())
}

impl WebPort {
    /// The address that the port is to bind; `None` if it is off.
    pub(crate) fn configured_address(
        &self,
        config: &NodeConfig,
    ) -> Result<Option<HostPort>, config::Error> {
        let text = self.setting.get(&config.broker).filter(|text| !text.is_empty());
        let invalid = |text| bad_setting(self.setting.name, text, "write it as HOST:PORT");
        text.as_deref().map(|text| HostPort::parse(text).ok_or_else(|| invalid(text))).transpose()
    }

    pub(crate) async fn bind(
        &self,
        config: &NodeConfig,
        ports: Ports,
    ) -> Result<Option<ports::Listener>, Error> {
        let Some(address) = self.configured_address(config)? else { return Ok(None) };
        ports::listen(&address, self.flag, ports).await.map(Some)
    }

    /// Builds the port's TLS and login requirements. If `address` is not a loopback address, it
    /// warns when the port needs no login or has no TLS.
    pub(crate) fn guard(
        &self,
        config: &NodeConfig,
        listeners: &Listeners,
        trust: Option<&Trust>,
        address: SocketAddr,
    ) -> Result<Guard, Error> {
        let guard = guard(self.name, config, listeners, trust)?;
        let title = self.title;
        let is_remote = !address.ip().to_canonical().is_loopback();
        if is_remote && !guard.needs_login {
            purlin_base::warn!(%address, "{title} needs no login; on a shared network, use --secure");
        } else if is_remote && guard.tls.is_none() {
            purlin_base::warn!(%address, "{title} takes logins without TLS; add a SASL_SSL listener");
        }
        Ok(guard)
    }
}

fn bad_setting(key: &str, value: &str, reason: impl ToString) -> config::Error {
    config::Error::BadValue {
        key: key.to_owned(),
        value: value.to_owned(),
        source_name: "the node's settings".to_owned(),
        reason: reason.to_string(),
    }
}

/// Periodically reloads the port's TLS certificate, so that a renewed one is used. It never
/// returns.
pub(crate) async fn refresh(acceptor: Option<Arc<Acceptor>>) {
    let Some(acceptor) = acceptor else { return std::future::pending().await };
    loop {
        tokio::time::sleep(Duration::from_millis(CERTIFICATE_CHECK_MS)).await;
        let acceptor = Arc::clone(&acceptor);
        spawn::blocking("certificates", move || acceptor.refresh()).await;
    }
}

fn guard(
    name: &'static str,
    config: &NodeConfig,
    listeners: &Listeners,
    trust: Option<&Trust>,
) -> Result<Guard, Error> {
    // The port's TLS and logins are derived from the Kafka listeners, and from `trust`, which only
    // a secure node has.
    let kafka_listeners: Vec<&ListenerConfig> = listeners.configs().collect();
    let client_auth_of =
        |listener: &ListenerConfig| listener.security.tls.as_ref().map(|tls| tls.files.client_auth);
    let requires_certificate =
        |listener: &&ListenerConfig| client_auth_of(listener) == Some(ClientAuth::Required);
    // As on the Kafka port, a certificate is a login only on a listener without SASL.
    let identifying = kafka_listeners.iter().find(|listener| {
        listener.security.sasl.is_none()
            && client_auth_of(listener).is_some_and(|auth| auth != ClientAuth::None)
    });
    let identifying = identifying.and_then(|listener| listener.security.tls.as_ref());
    let chosen = identifying
        .or_else(|| kafka_listeners.iter().find_map(|listener| listener.security.tls.as_ref()));
    let client_auth = match identifying {
        _ if kafka_listeners.iter().all(requires_certificate) => ClientAuth::Required,
        Some(_) => ClientAuth::Requested,
        None => ClientAuth::None,
    };
    let files = chosen.map(|tls| ServerFiles { client_auth, ..tls.files.clone() });
    let files = files.or_else(|| trust.map(|_| node_certificate_files(config)));
    let load = |files: ServerFiles| {
        let path = files.certificate.display().to_string();
        let loaded = Acceptor::load(name, files);
        loaded
            .map(Arc::new)
            .map_err(|error| bad_setting(broker::SSL_KEYSTORE_LOCATION.name, &path, error))
    };
    let sasl = kafka_listeners.iter().filter_map(|listener| listener.security.sasl.as_ref());
    let mut mechanisms = sasl.flat_map(|sasl| &sasl.mechanisms);
    let has_passwords =
        trust.is_some() || mechanisms.any(|mechanism| *mechanism != Mechanism::OAuthBearer);
    let allows_plaintext = trust.is_some_and(Trust::allows_plaintext);
    let has_logins = trust.is_some()
        || kafka_listeners
            .iter()
            .any(|listener| listener.security.sasl.is_some() || requires_certificate(listener));
    Ok(Guard {
        name,
        tls: files.map(load).transpose()?,
        mapping: identifying.map(|tls| tls.mapping.clone()),
        passwords: has_passwords.then(|| BasicLogins::new(name)),
        tokens: listeners.token_validator(),
        needs_login: has_logins && !allows_plaintext,
        allows_plaintext,
    })
}

/// The certificate of a secure node whose Kafka listeners have no TLS.
fn node_certificate_files(config: &NodeConfig) -> ServerFiles {
    let certificate = broker::SSL_KEYSTORE_LOCATION.get(&config.broker);
    let certificate = certificate.unwrap_or_else(|| config.data_dir.join(store::NODE_FILE));
    let key = broker::SSL_KEY_LOCATION.get(&config.broker).unwrap_or_else(|| certificate.clone());
    ServerFiles { certificate, key, ca: None, client_auth: ClientAuth::None }
}
