//! The client listeners of a running node: binding them, and keeping certificates and keys current.

use super::ports::{self, Ports};
use super::{advertise, web_ports};
use crate::Error;
use crate::limits::CERTIFICATE_CHECK_MS;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use purlin_broker::kafka::{Listener, Sasl, Tls};
use purlin_metadata::state::Endpoint;
use purlin_metadata::state::configs::advertised::endpoints as advertised_endpoints;
use purlin_security::login::TokenValidator;
use purlin_security::tls::{Acceptor, ClientAuth};
use purlin_settings::broker::{LISTENERS, SSL_KEYSTORE_LOCATION};
use purlin_settings::config::{self, HostPort, ListenerConfig, NodeConfig};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;

/// How often certificates, token keys and other nodes' listeners are checked for changes.
const CHECK_INTERVAL: Duration = Duration::from_millis(CERTIFICATE_CHECK_MS);

/// The bound listeners; there is at least one.
#[derive(Debug)]
pub(crate) struct Listeners {
    kafka: Vec<BoundListener>,
    /// The schema registry's port, until the registry takes it.
    pub(crate) registry: Option<ports::Listener>,
    /// The HTTP port, until it is opened.
    pub(crate) http: Option<ports::Listener>,
    /// The hosts to which the schema registry's port and the HTTP port bind.
    web_hosts: Vec<String>,
}

#[derive(Debug)]
struct BoundListener {
    config: ListenerConfig,
    /// The socket, until the server for Kafka clients takes it.
    socket: Option<TcpListener>,
    address: SocketAddr,
    advertised: HostPort,
    /// The TLS acceptor, or `None` without TLS or until the certificate is loaded.
    acceptor: Option<Arc<Acceptor>>,
    /// Validates OAuth tokens, if the listener takes them.
    tokens: Option<Arc<TokenValidator>>,
}

/// Loads the certificate of a TLS listener. With `built_in`, only a certificate from the cluster's
/// built-in CA is loaded, and otherwise only one that the operator supplied.
fn load_acceptor(
    listener: &ListenerConfig,
    built_in: bool,
) -> Result<Option<Arc<Acceptor>>, config::Error> {
    let Some(tls) = listener.security.tls.as_ref().filter(|tls| tls.is_built_in == built_in) else {
        return Ok(None);
    };
    let path = &tls.files.certificate;
    let invalid = |reason| config::Error::BadValue {
        key: SSL_KEYSTORE_LOCATION.name.to_owned(),
        value: if built_in { String::new() } else { path.display().to_string() },
        source_name: format!("the settings of listener {}", listener.name),
        reason,
    };
    let acceptor = Acceptor::load(&listener.name, tls.files.clone()).map_err(|error| {
        invalid(if built_in {
            format!("TLS needs a PEM file here, or the built-in CA of --secure ({error})")
        } else {
            error.to_string()
        })
    })?;
    Ok(Some(Arc::new(acceptor)))
}

/// Checks the operator's certificate files, and the addresses of the schema registry's port and the
/// HTTP port, as a start would.
pub fn check_certificates(config: &NodeConfig) -> Result<(), config::Error> {
    web_ports::hosts(config)?;
    let listeners = config.listeners().unwrap_or_default();
    listeners.iter().try_for_each(|listener| load_acceptor(listener, false).map(drop))
}

impl Listeners {
    /// Binds every listener, and loads the operator's certificates.
    pub(crate) async fn bind(config: &NodeConfig, ports: Ports) -> Result<Self, Error> {
        let flag =
            if config.broker.get(LISTENERS.name).is_some() { "set listeners" } else { "kafka" };
        let mut bound_listeners = Vec::new();
        for config in config.listeners()? {
            let ports::Listener { socket, address } =
                ports::listen(&config.bind, flag, ports).await?;
            let tokens = config.security.sasl.as_ref().and_then(|sasl| sasl.tokens.clone());
            bound_listeners.push(BoundListener {
                socket: Some(socket),
                address,
                advertised: advertise::advertised(&config.bind, config.advertise.as_ref(), address),
                acceptor: load_acceptor(&config, false)?,
                tokens: tokens.map(TokenValidator::new),
                config,
            });
        }
        Ok(Self {
            kafka: bound_listeners,
            web_hosts: web_ports::hosts(config)?,
            registry: web_ports::REGISTRY.bind(config, ports).await?,
            http: web_ports::HTTP.bind(config, ports).await?,
        })
    }

    /// Loads the certificate that the cluster's built-in CA issued to this node. The node has it
    /// once it is a member of the cluster.
    pub(crate) fn load_built_in_certificate(&mut self) -> Result<(), Error> {
        for bound in self.kafka.iter_mut().filter(|bound| bound.acceptor.is_none()) {
            bound.acceptor = load_acceptor(&bound.config, true)?;
        }
        Ok(())
    }

    /// The bound address of the first listener.
    pub(crate) fn address(&self) -> SocketAddr {
        self.kafka[0].address
    }

    pub(crate) fn first_advertised(&self) -> &HostPort {
        &self.kafka[0].advertised
    }

    fn advertised(&self) -> impl Iterator<Item = &HostPort> {
        self.kafka.iter().map(|bound| &bound.advertised)
    }

    /// The hosts that the node's certificate must name.
    pub(crate) fn advertised_hosts(&self) -> Vec<String> {
        let hosts = self.advertised().map(|address| address.host.clone());
        hosts.chain(self.web_hosts.clone()).collect()
    }

    pub(crate) fn configs(&self) -> impl Iterator<Item = &ListenerConfig> {
        self.kafka.iter().map(|bound| &bound.config)
    }

    /// The validator of the first listener that takes OAuth tokens.
    pub(crate) fn token_validator(&self) -> Option<Arc<TokenValidator>> {
        self.kafka.iter().find_map(|bound| bound.tokens.clone())
    }

    pub(crate) fn endpoints(&self) -> Vec<Endpoint> {
        let endpoint = |bound: &BoundListener| Endpoint {
            listener: bound.config.name.clone(),
            host: bound.advertised.host.clone(),
            port: bound.advertised.port,
            security_protocol: bound.config.protocol as i16,
        };
        self.kafka.iter().map(endpoint).collect()
    }

    /// The values of `listeners` and `advertised.listeners`.
    pub(crate) fn describe(&self) -> [String; 2] {
        let list = |address: fn(&BoundListener) -> &HostPort| {
            let items = self
                .kafka
                .iter()
                .map(|bound| format!("{}://{}", bound.config.name, address(bound)));
            items.collect::<Vec<_>>().join(",")
        };
        [list(|bound| &bound.config.bind), list(|bound| &bound.advertised)]
    }

    /// Hands each socket and its security settings to the server for Kafka clients.
    pub(crate) fn take(&mut self) -> Vec<(TcpListener, Listener)> {
        let open = |bound: &mut BoundListener| {
            let security = bound.config.security.clone();
            let tls = security.tls.map(|settings| Tls {
                acceptor: bound.acceptor.clone().expect("invariant: every certificate is loaded"),
                mapping: settings.mapping,
            });
            let sasl =
                security.sasl.map(|settings| Sasl { settings, tokens: bound.tokens.clone() });
            let listener = Listener { name: bound.config.name.as_str().into(), tls, sasl };
            Some((bound.socket.take()?, listener))
        };
        self.kafka.iter_mut().filter_map(open).collect()
    }

    /// Logs settings that expose the node, or that clients will fail on. `rpc` is the address that
    /// other nodes use.
    pub(crate) fn warn(&self, rpc: Option<HostPort>) {
        let is_remote = |ip: IpAddr| !ip.is_loopback() && !ip.is_unspecified();
        for BoundListener { config, address, advertised, acceptor, .. } in &self.kafka {
            let name = &config.name;
            let security = &config.security;
            let demands_certificate = security
                .tls
                .as_ref()
                .is_some_and(|tls| tls.files.client_auth == ClientAuth::Required);
            if !address.ip().is_loopback() && security.sasl.is_none() && !demands_certificate {
                purlin_base::warn!(
                    "listener {name} on {address} accepts clients without authentication; on a \
                     shared network, use --secure or a SASL_SSL listener"
                );
            }
            if address.ip().is_loopback() && advertised.host.parse::<IpAddr>().is_ok_and(is_remote)
            {
                purlin_base::warn!(
                    "listener {name} advertises {advertised}, but is bound to {address}; without \
                     a proxy, bind it to 0.0.0.0"
                );
            }
            if advertised.is_wildcard() {
                purlin_base::warn!(
                    "listener {name} advertises {advertised}, which only clients on this machine \
                     reach; set --advertise HOST:PORT"
                );
            }
            if acceptor.as_ref().is_some_and(|tls| !tls.is_valid_for(&advertised.host)) {
                purlin_base::warn!(
                    "the certificate of listener {name} is not valid for its advertised host {}, so \
                     clients will reject it; add the host to its subjectAltName",
                    advertised.host
                );
            }
            let tokens = security.sasl.as_ref().and_then(|sasl| sasl.tokens.as_ref());
            if let Some(tokens) = tokens.filter(|tokens| tokens.jwks.is_exposed()) {
                purlin_base::warn!(
                    "anyone who can alter {} can log in as anyone; use https",
                    tokens.jwks
                );
            }
        }
        if let Some(rpc) = rpc.filter(|rpc| !rpc.is_loopback())
            && self.advertised().all(HostPort::is_loopback)
        {
            purlin_base::warn!(
                "other nodes reach this one at {rpc}, but clients are sent to {}, which fails on \
                 other machines; set --kafka or --advertise",
                self.kafka[0].advertised
            );
        }
    }

    /// Reloads changed certificates and token keys, and compares listeners with the other nodes,
    /// until the shutdown.
    pub(crate) fn maintain(
        &self,
        (node_id, metadata): (NodeId, purlin_metadata::Handle),
        mut shutdown: Shutdown,
    ) -> impl Future<Output = ()> + use<> {
        let acceptors: Vec<_> =
            self.kafka.iter().filter_map(|bound| bound.acceptor.clone()).collect();
        let validators: Vec<_> =
            self.kafka.iter().filter_map(|bound| bound.tokens.clone()).collect();
        let certificates = async move {
            while !acceptors.is_empty() {
                tokio::time::sleep(CHECK_INTERVAL).await;
                let acceptors = acceptors.clone();
                let refresh = move || acceptors.iter().for_each(|acceptor| acceptor.refresh());
                spawn::blocking("certificates", refresh).await;
            }
        };
        let keys = futures::future::join_all(validators.into_iter().map(|tokens| async move {
            loop {
                tokens.maintain().await;
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        }));
        let comparison = async move {
            let mut reported = BTreeSet::new();
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                let image = metadata.image();
                let Some(own) = image.broker(node_id) else { continue };
                let ours = advertised_endpoints(image.state(), own);
                let others = image.brokers_alive().filter(|other| other.id != node_id);
                let conflicts: BTreeSet<String> = others
                    .flat_map(|other| {
                        advertise::conflicts(
                            &ours,
                            other.id,
                            &advertised_endpoints(image.state(), other),
                        )
                    })
                    .collect_tree();
                conflicts
                    .difference(&reported)
                    .for_each(|conflict| purlin_base::warn!("{conflict}"));
                reported = conflicts;
            }
        };
        async move {
            tokio::select! {
                () = shutdown.wait() => {}
                _ = futures::future::join3(certificates, keys, comparison) => {}
            }
        }
    }
}
