//! One node of `purlin dev`, in a process of its own so that it can be killed.
//!
//! It reads a [`NodeSpec`] from stdin, and prints [`Report`]s. A second line on stdin stops it
//! cleanly. The end of stdin means that its parent was killed, so the node removes the cluster's
//! directory and exits.

use super::chaos::{Event, NodeTap};
use super::{DevArgs, secure};
use purlin_base::env::disk::{Disk as _, RealDisk};
use purlin_base::env::loggers;
use purlin_node::RunningNode;
use purlin_node::throwaway::{self, Ports};
use purlin_settings::broker::{
    CONSOLE_ACTIONS_ENABLE, CONSOLE_REMOTE_RECORDS_ENABLE, GROUP_COORDINATOR_REBALANCE_PROTOCOLS,
    HTTP_LISTENER, SCHEMA_REGISTRY_LISTENER,
};
use purlin_settings::config::{HostPort, NodeFlags, StartMode};
use purlin_terminal::failure::Failure;
use purlin_terminal::output::Format;
use serde::{Deserialize, Serialize};
use std::io::{self, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The default Kafka port of the first node. Each further node takes the next port.
const KAFKA_PORT: u16 = 9092;
const ADMIN_PORT: u16 = 9644;
const REGISTRY_PORT: u16 = 8081;
const HTTP_PORT: u16 = 8082;

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// How often the removal of the cluster's directory is tried.
const REMOVAL_ATTEMPTS_MAX: usize = 100;
const REMOVAL_PAUSE: Duration = Duration::from_millis(50);

/// The addresses on which one node listens.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Addresses {
    pub(super) kafka: SocketAddr,
    pub(super) rpc: SocketAddr,
    pub(super) admin: SocketAddr,
    pub(super) registry: Option<SocketAddr>,
    pub(super) http: Option<SocketAddr>,
}

impl Addresses {
    /// Replaces each wildcard address with the loopback address, so that a client can connect.
    pub(super) fn with_loopback_for_wildcards(self) -> Self {
        let to_reachable = |address: SocketAddr| {
            if address.ip().is_unspecified() {
                SocketAddr::new(LOOPBACK, address.port())
            } else {
                address
            }
        };
        Self {
            kafka: to_reachable(self.kafka),
            rpc: self.rpc,
            admin: to_reachable(self.admin),
            registry: self.registry.map(to_reachable),
            http: self.http.map(to_reachable),
        }
    }
}

/// How a node starts: as the first of a cluster, by joining the node at this address, or on its
/// earlier addresses.
#[derive(Serialize, Deserialize)]
pub(super) enum Start {
    Init,
    Join(SocketAddr),
    Again(Addresses),
}

/// What the parent process sends to a node to start it.
#[derive(Serialize, Deserialize)]
pub(super) struct NodeSpec {
    /// The name of the cluster, which is part of its directory's name.
    pub(super) cluster: String,
    /// The node's position in the cluster, from 0.
    pub(super) index: usize,
    pub(super) start: Start,
    /// The node's broker settings, each as `KEY=VALUE`.
    pub(super) settings: Vec<String>,
    /// The password of `--secure`. It is passed on stdin, because other users can read arguments.
    pub(super) password: Option<String>,
    /// The random seed of `--chaos`, or `None` without that flag.
    pub(super) seed: Option<u64>,
    /// The Kafka APIs for which `--chaos` has already dropped a response.
    pub(super) lost: Vec<String>,
    /// The value of `group.coordinator.rebalance.protocols`.
    pub(super) protocols: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StartedNode {
    pub(super) addresses: Addresses,
    /// The line with which the node tells the user that it is ready.
    pub(super) ready_line: String,
}

pub(super) type StartResult = Result<StartedNode, Failure>;

/// One line of a node's output.
#[derive(Serialize, Deserialize)]
pub(super) enum Report {
    /// The node has started, or failed to. It is reported once.
    Ready(StartResult),
    /// Something that `--chaos` observed on a connection of the application under test.
    Seen(Event),
}

impl Report {
    /// Writes the report to stdout at once. The parent thus learns of everything that a client has
    /// seen, even if this node is then killed.
    pub(super) fn print(&self) {
        let _ = io::stdout().write_all(format!("{}\n", serde_json::json!(self)).as_bytes());
    }
}

pub(super) fn directory(cluster: &str) -> PathBuf {
    let path = std::env::temp_dir().join(format!("purlin-dev-{cluster}"));
    // The path is absolute, because the user's command that `purlin dev` runs may change its
    // working directory before it reads the client settings from this directory.
    std::path::absolute(&path).unwrap_or(path)
}

pub(super) fn data_dir(cluster: &str, index: usize) -> PathBuf {
    directory(cluster).join(format!("node-{}", index + 1))
}

/// Whether the ports stay reserved while a node is down: with `--chaos`, on Linux. The parent
/// process reserves each port by binding a socket that gets no connections, and only Linux lets the
/// node's listener share the port with such a socket.
pub(super) fn has_reserved_ports(seed: Option<u64>) -> bool {
    seed.is_some() && purlin_base::env::platform::is_linux()
}

pub(super) fn run(args: &DevArgs) -> Result<u8, Failure> {
    let mut lines = io::stdin().lines();
    let spec: NodeSpec = serde_json::from_str(&lines.next().transpose()?.unwrap_or_default())
        .map_err(io::Error::from)?;
    let (node, reply): (_, StartResult) = match start(args, &spec) {
        Ok(node) => {
            let addresses = Addresses {
                kafka: node.kafka_address(),
                rpc: node.rpc_address(),
                admin: node.admin_address(),
                registry: node.registry_address(),
                http: node.http_address(),
            };
            let ready_line = node.basic_ready_line();
            (Some(node), Ok(StartedNode { addresses, ready_line }))
        }
        Err(failure) => (None, Err(failure)),
    };
    Report::Ready(reply).print();
    if lines.next().is_some() {
        node.map(RunningNode::stop).transpose()?;
    } else {
        // Logging is turned off, or the node would report its vanishing peers and files as faults.
        loggers::set(loggers::levels().into_keys().map(|name| (name, Some("OFF"))).collect());
        node.into_iter().for_each(RunningNode::abandon);
        remove_cluster_directory(&directory(&spec.cluster));
    }
    Ok(0)
}

/// Removes the cluster's directory. It retries, because threads of the abandoned nodes may still be
/// writing files.
fn remove_cluster_directory(directory: &Path) {
    for _ in 0..REMOVAL_ATTEMPTS_MAX {
        std::thread::sleep(REMOVAL_PAUSE);
        if RealDisk.remove_dir_all(directory).is_ok() || !directory.exists() {
            return;
        }
    }
}

fn start(args: &DevArgs, spec: &NodeSpec) -> Result<RunningNode, Failure> {
    // In the container image, the node listens on all addresses unless `dev` runs a command,
    // because a published port does not lead to a container's loopback address.
    let is_published = purlin_node::image::is_inside() && args.command.is_empty();
    let ip =
        args.listen.unwrap_or(if is_published { Ipv4Addr::UNSPECIFIED.into() } else { LOOPBACK });
    let advertise = match &args.advertise {
        Some(first) => Some(HostPort {
            host: first.host.clone(),
            port: first.port.saturating_add(spec.index as u16),
        }),
        None => ip.is_unspecified().then(|| HostPort { host: LOOPBACK.to_string(), port: 0 }),
    };
    // A `--chaos` cluster that a test runner starts as a fixture (with JSON output) avoids the
    // usual ports. On a system that cannot reserve ports, another fixture could otherwise take the
    // usual ones while a node of this cluster is down, and the node could not restart.
    let is_chaos_fixture = args.chaos && args.output.format != Format::Table;
    let default_address = |port| {
        SocketAddr::new(ip, if args.command.is_empty() && !is_chaos_fixture { port } else { 0 })
    };
    let first_node_address = |port| default_address(if spec.index == 0 { port } else { 0 });
    let new = Addresses {
        kafka: default_address(KAFKA_PORT + spec.index as u16),
        rpc: SocketAddr::new(LOOPBACK, 0),
        admin: first_node_address(ADMIN_PORT),
        registry: Some(first_node_address(REGISTRY_PORT)),
        http: Some(first_node_address(HTTP_PORT)),
    };
    let (mode, seed, mut addresses) = match spec.start {
        Start::Init => (StartMode::Init, None, new),
        Start::Join(seed) => (StartMode::Join, Some(seed.to_string()), new),
        Start::Again(old) => (StartMode::Start, None, old),
    };
    let is_new = !matches!(spec.start, Start::Again(_));
    loop {
        let flags = NodeFlags {
            seed: seed.clone(),
            data_dir: Some(data_dir(&spec.cluster, spec.index)),
            kafka: Some(addresses.kafka.to_string()),
            rpc: Some(addresses.rpc.to_string()),
            admin: Some(addresses.admin.to_string()),
            set: spec.settings.clone(),
            ..NodeFlags::default()
        };
        let mut config = purlin_node::load_config(mode, &flags)?;
        config.advertise = if args.advertise.is_some() {
            advertise.clone()
        } else {
            config.advertise.or(advertise.clone())
        };
        // Letting the web console show records to remote browsers exposes nothing new: whoever
        // reaches the console reaches the Kafka port too.
        if !ip.is_loopback() && CONSOLE_REMOTE_RECORDS_ENABLE.given(&config.broker).is_none() {
            config.broker.set(CONSOLE_REMOTE_RECORDS_ENABLE.name, "true");
        }
        if CONSOLE_ACTIONS_ENABLE.get(&config.broker).is_none() {
            config.broker.set(CONSOLE_ACTIONS_ENABLE.name, "true");
        }
        if let Some(protocols) = &spec.protocols {
            config.broker.set(GROUP_COORDINATOR_REBALANCE_PROTOCOLS.name, protocols);
        }
        for (setting, flag, fallback) in [
            (SCHEMA_REGISTRY_LISTENER.name, &args.schema_registry, addresses.registry),
            (HTTP_LISTENER.name, &args.http, addresses.http),
        ] {
            let configured = flag.as_deref().or(config.broker.get(setting));
            let configured = configured
                .filter(|address| address.is_empty() || (is_new && spec.index == 0))
                .map(str::to_owned);
            config.broker.set(
                setting,
                &configured.or(fallback.map(|address| address.to_string())).unwrap_or_default(),
            );
        }
        let result = throwaway::start(config, throwaway_options(spec, is_new)?);
        let mut movable = [&mut addresses.kafka, &mut addresses.admin]
            .into_iter()
            .chain(&mut addresses.registry)
            .chain(&mut addresses.http)
            .filter(|address| is_new && address.port() > 0);
        if let Err(purlin_node::Error::PortTaken { address, .. }) = &result
            && let Some(taken) = movable.find(|listener| listener.to_string() == *address)
        {
            taken.set_port(0);
        } else {
            return Ok(result?);
        }
    }
}

fn throwaway_options(spec: &NodeSpec, is_new: bool) -> Result<throwaway::Options, Failure> {
    // Only the first start needs the password, because a secure directory stays secure.
    let password = spec.password.as_deref().filter(|_| is_new);
    // With `--chaos`, a tap observes the node's client connections and drops some responses.
    let tap = |seed: u64| Arc::new(NodeTap::new(seed ^ spec.index as u64, &spec.lost)) as _;
    Ok(throwaway::Options {
        security: password.map(secure::node_options).transpose()?.unwrap_or_default(),
        tap: spec.seed.map(tap),
        ports: match has_reserved_ports(spec.seed) {
            false => Ports::Exclusive,
            true if is_new => Ports::Reservable,
            true => Ports::Reserved,
        },
    })
}
