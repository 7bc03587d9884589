//! One node of `purlin dev`, in a process of its own so that it can be killed.
//!
//! It reads an [`Order`] from stdin, and prints [`Report`]s. Another line stops it cleanly. The end of stdin
//! means that its parent was killed.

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

/// The usual ports. The client ports of further nodes follow the first.
const KAFKA_PORT: u16 = 9092;
const ADMIN_PORT: u16 = 9644;
const REGISTRY_PORT: u16 = 8081;
const HTTP_PORT: u16 = 8082;

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

const REMOVAL_ATTEMPTS_MAX: usize = 100;
const REMOVAL_PAUSE: Duration = Duration::from_millis(50);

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
    pub(super) fn reachable(self) -> Self {
        let reach = |at: SocketAddr| {
            if at.ip().is_unspecified() { SocketAddr::new(LOOPBACK, at.port()) } else { at }
        };
        Self {
            kafka: reach(self.kafka),
            rpc: self.rpc,
            admin: reach(self.admin),
            registry: self.registry.map(reach),
            http: self.http.map(reach),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) enum Start {
    Init,
    Join(SocketAddr),
    Again(Addresses),
}

#[derive(Serialize, Deserialize)]
pub(super) struct Order {
    pub(super) cluster: String,
    pub(super) index: usize,
    pub(super) start: Start,
    /// The node's broker settings, each as `KEY=VALUE`.
    pub(super) settings: Vec<String>,
    /// The password of `--secure`. It is passed on stdin, because other users can read arguments.
    pub(super) password: Option<String>,
    /// The seed of `--chaos`.
    pub(super) seed: Option<u64>,
    /// The APIs of which `--chaos` has lost a response so far.
    pub(super) lost: Vec<String>,
    /// The value of `group.coordinator.rebalance.protocols`.
    pub(super) protocols: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Started {
    pub(super) addresses: Addresses,
    pub(super) ready_line: String,
}

pub(super) type Reply = Result<Started, Failure>;

/// One line of a node's output.
#[derive(Serialize, Deserialize)]
pub(super) enum Report {
    Ready(Reply),
    Seen(Event),
}

impl Report {
    /// Writes the report at once, so that a kill loses no report of something that a client has
    /// seen.
    pub(super) fn print(&self) {
        let _ = io::stdout().write_all(format!("{}\n", serde_json::json!(self)).as_bytes());
    }
}

pub(super) fn directory(cluster: &str) -> PathBuf {
    let path = std::env::temp_dir().join(format!("purlin-dev-{cluster}"));
    // The path is absolute, because the command may change its working directory before it reads
    // the client settings.
    std::path::absolute(&path).unwrap_or(path)
}

pub(super) fn data_dir(cluster: &str, index: usize) -> PathBuf {
    directory(cluster).join(format!("node-{}", index + 1))
}

/// Whether the ports stay reserved while a node is down: with `--chaos`, on Linux. Only Linux lets
/// a listener share its port with a socket that gets no connections.
pub(super) fn has_reserved_ports(seed: Option<u64>) -> bool {
    seed.is_some() && purlin_base::env::platform::is_linux()
}

pub(super) fn run(args: &DevArgs) -> Result<u8, Failure> {
    let mut lines = io::stdin().lines();
    let order: Order = serde_json::from_str(&lines.next().transpose()?.unwrap_or_default())
        .map_err(io::Error::from)?;
    let (node, reply): (_, Reply) = match start(args, &order) {
        Ok(node) => {
            let addresses = Addresses {
                kafka: node.kafka_address(),
                rpc: node.rpc_address(),
                admin: node.admin_address(),
                registry: node.registry_address(),
                http: node.http_address(),
            };
            let ready_line = node.basic_ready_line();
            (Some(node), Ok(Started { addresses, ready_line }))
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
        remove(&directory(&order.cluster));
    }
    Ok(0)
}

/// Removes the cluster's directory. It retries, because threads of the abandoned nodes may still be
/// writing files.
fn remove(directory: &Path) {
    for _ in 0..REMOVAL_ATTEMPTS_MAX {
        std::thread::sleep(REMOVAL_PAUSE);
        if RealDisk.remove_dir_all(directory).is_ok() || !directory.exists() {
            return;
        }
    }
}

fn start(args: &DevArgs, order: &Order) -> Result<RunningNode, Failure> {
    // A published port does not lead to a container's loopback address.
    let is_published = purlin_node::image::is_inside() && args.command.is_empty();
    let ip =
        args.listen.unwrap_or(if is_published { Ipv4Addr::UNSPECIFIED.into() } else { LOOPBACK });
    let advertise = match &args.advertise {
        Some(first) => Some(HostPort {
            host: first.host.clone(),
            port: first.port.saturating_add(order.index as u16),
        }),
        None => ip.is_unspecified().then(|| HostPort { host: LOOPBACK.to_string(), port: 0 }),
    };
    // A `--chaos` fixture avoids the usual ports. If they are not reserved, the next fixture would
    // take them while a node is down.
    let is_chaotic_fixture = args.chaos && args.output.format != Format::Table;
    let usual = |port| {
        SocketAddr::new(ip, if args.command.is_empty() && !is_chaotic_fixture { port } else { 0 })
    };
    let first = |port| usual(if order.index == 0 { port } else { 0 });
    let new = Addresses {
        kafka: usual(KAFKA_PORT + order.index as u16),
        rpc: SocketAddr::new(LOOPBACK, 0),
        admin: first(ADMIN_PORT),
        registry: Some(first(REGISTRY_PORT)),
        http: Some(first(HTTP_PORT)),
    };
    let (mode, seed, mut at) = match order.start {
        Start::Init => (StartMode::Init, None, new),
        Start::Join(seed) => (StartMode::Join, Some(seed.to_string()), new),
        Start::Again(old) => (StartMode::Start, None, old),
    };
    let is_new = !matches!(order.start, Start::Again(_));
    loop {
        let flags = NodeFlags {
            seed: seed.clone(),
            data_dir: Some(data_dir(&order.cluster, order.index)),
            kafka: Some(at.kafka.to_string()),
            rpc: Some(at.rpc.to_string()),
            admin: Some(at.admin.to_string()),
            set: order.settings.clone(),
            ..NodeFlags::default()
        };
        let mut config = purlin_node::load_config(mode, &flags)?;
        config.advertise = if args.advertise.is_some() {
            advertise.clone()
        } else {
            config.advertise.or(advertise.clone())
        };
        // Showing records remotely exposes nothing new: whoever reaches the console reaches the
        // Kafka port too.
        if !ip.is_loopback() && CONSOLE_REMOTE_RECORDS_ENABLE.given(&config.broker).is_none() {
            config.broker.set(CONSOLE_REMOTE_RECORDS_ENABLE.name, "true");
        }
        if CONSOLE_ACTIONS_ENABLE.get(&config.broker).is_none() {
            config.broker.set(CONSOLE_ACTIONS_ENABLE.name, "true");
        }
        if let Some(protocols) = &order.protocols {
            config.broker.set(GROUP_COORDINATOR_REBALANCE_PROTOCOLS.name, protocols);
        }
        for (setting, flag, otherwise) in [
            (SCHEMA_REGISTRY_LISTENER.name, &args.schema_registry, at.registry),
            (HTTP_LISTENER.name, &args.http, at.http),
        ] {
            let given = flag.as_deref().or(config.broker.get(setting));
            let given = given
                .filter(|address| address.is_empty() || (is_new && order.index == 0))
                .map(str::to_owned);
            config.broker.set(
                setting,
                &given.or(otherwise.map(|address| address.to_string())).unwrap_or_default(),
            );
        }
        let result = throwaway::start(config, options(order, is_new)?);
        let mut movable = [&mut at.kafka, &mut at.admin]
            .into_iter()
            .chain(&mut at.registry)
            .chain(&mut at.http)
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

fn options(order: &Order, is_new: bool) -> Result<throwaway::Options, Failure> {
    // Only the first start needs the password, because a secure directory stays secure.
    let password = order.password.as_deref().filter(|_| is_new);
    let tap = |seed: u64| Arc::new(NodeTap::new(seed ^ order.index as u64, &order.lost)) as _;
    Ok(throwaway::Options {
        security: password.map(secure::node_options).transpose()?.unwrap_or_default(),
        tap: order.seed.map(tap),
        ports: match has_reserved_ports(order.seed) {
            false => Ports::Exclusive,
            true if is_new => Ports::Reservable,
            true => Ports::Reserved,
        },
    })
}
