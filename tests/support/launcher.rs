//! The one builder with which tests start nodes. It holds what a test chooses, and its final step
//! says how the nodes run.

use crate::cluster::Cluster;
use crate::link::Links;
use crate::ports::Ports;
use crate::{Node, NodeLocation, binary, command_of};
use purlin_node::RunningNode;
use purlin_settings::config::{HostPort, NodeConfig, StartMode};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tempfile::TempDir;

/// The options of one node or of several. Begin with [`Node::in_dir`], [`Node::at`],
/// [`Cluster::builder`] or [`Cluster::at`].
///
/// A final step panics on an option that it cannot apply, so that no test runs without a setting
/// that it relies on.
#[must_use]
pub struct Launcher {
    /// Where each node runs. The first node of a cluster creates it.
    locations: Vec<NodeLocation>,
    scratch: Option<TempDir>,
    binary: Option<PathBuf>,
    ports: Option<Ports>,
    flags: Vec<String>,
    settings: Vec<(String, String)>,
    rack: Option<String>,
}

impl Launcher {
    /// The started node or cluster takes over `scratch`, which holds the data directories.
    pub(crate) fn new(locations: Vec<NodeLocation>, scratch: Option<TempDir>) -> Self {
        Self {
            locations,
            scratch,
            binary: None,
            ports: None,
            flags: Vec::new(),
            settings: Vec::new(),
            rack: None,
        }
    }

    /// Runs this binary, such as an earlier release, instead of the one under test.
    pub fn binary(mut self, binary: &Path) -> Self {
        self.binary = Some(binary.to_owned());
        self
    }

    /// Gives a single node these ports instead of free ones.
    pub fn ports(mut self, ports: Ports) -> Self {
        self.ports = Some(ports);
        self
    }

    /// Adds arguments for every process, which its restarts get too.
    pub fn flags(mut self, flags: Vec<String>) -> Self {
        self.flags.extend(flags);
        self
    }

    /// As [`Self::flags`], for borrowed arguments.
    pub fn args(self, args: &[&str]) -> Self {
        self.flags(args.iter().map(|word| (*word).to_owned()).collect())
    }

    /// Adds settings for every node, under Kafka's names.
    pub fn settings(mut self, settings: &[(&str, &str)]) -> Self {
        let owned = settings.iter().map(|&(name, value)| (name.to_owned(), value.to_owned()));
        self.settings.extend(owned);
        self
    }

    /// Puts every node in this rack.
    pub fn rack(mut self, rack: String) -> Self {
        self.rack = Some(rack);
        self
    }

    /// Runs `purlin node HOW…`, and waits until the node is ready.
    pub fn start(mut self, how: &[&str]) -> Node {
        let location = self.only_location().clone();
        let ports = self.ports.take().unwrap_or_else(Ports::reserve);
        Node::launch(self.program(), location, ports, self.arguments(), how, self.scratch)
    }

    /// Starts a process at each location, one after the other, with `node init` and `node join`.
    pub fn start_cluster(self) -> Cluster {
        self.start_through(None)
    }

    /// As [`Self::start_cluster`], with node-to-node traffic on links that can be delayed.
    pub fn start_linked(self) -> (Cluster, Links) {
        let mut links = Links::default();
        let cluster = self.start_through(Some(&mut links));
        (cluster, links)
    }

    /// Runs the node in this process, on ports that the kernel chooses, and waits until it serves.
    pub fn start_in_process(self, mode: StartMode, seed: Option<&RunningNode>) -> RunningNode {
        let location = self.only_location();
        assert!(
            self.binary.is_none() && self.flags.is_empty() && location.within.is_empty(),
            "a node in this process has no command line; use `settings` and `rack`"
        );
        assert!(
            self.ports.is_none() && self.scratch.is_none(),
            "a node in this process cannot own ports or a scratch directory"
        );
        let address = |port: u16| HostPort { host: location.ip.clone(), port };
        let mut config = NodeConfig::new(mode, location.data.clone());
        config.kafka = address(0);
        config.rpc = address(0);
        config.admin = address(0);
        config.seeds.extend(seed.map(|seed| address(seed.rpc_address().port())));
        config.rack.clone_from(&self.rack);
        for (name, value) in &self.settings {
            config.broker.set(name, value);
        }
        purlin_node::start(config).expect("the node starts")
    }

    /// `purlin node HOW…`, for a test that runs it itself. Without ports, the kernel chooses them.
    pub fn command(&self, how: &[&str]) -> Command {
        match &self.ports {
            Some(ports) => self.command_on(ports, how),
            None => {
                let any_port = format!("{}:0", self.only_location().ip);
                self.command_at([any_port.as_str(); 3], how)
            }
        }
    }

    /// As [`Self::command`], on ports that the test keeps.
    pub fn command_on(&self, ports: &Ports, how: &[&str]) -> Command {
        let addresses = ports.addresses(&self.only_location().ip);
        self.command_at(addresses.each_ref().map(String::as_str), how)
    }

    /// As [`Self::command`], with these addresses for clients, nodes and operators.
    pub fn command_at(&self, addresses: [&str; 3], how: &[&str]) -> Command {
        let mut command = node_command(&self.program(), self.only_location(), addresses, how);
        command.args(self.arguments());
        command
    }

    fn start_through(self, mut links: Option<&mut Links>) -> Cluster {
        assert!(self.ports.is_none(), "each node of a cluster reserves its own ports");
        let mut nodes = Vec::new();
        let mut seed: Option<String> = None;
        for location in &self.locations {
            let ports = Ports::reserve();
            let [_, rpc, _] = ports.addresses(&location.ip);
            let relay = links.as_mut().map(|links| links.relay_to(&rpc));
            let mut flags = self.arguments();
            if let Some(relay) = &relay {
                flags.extend(["--advertise-rpc".to_owned(), relay.clone()]);
            }
            let how = match seed.as_deref() {
                None => vec!["init"],
                Some(seed) => vec!["join", "--seed", seed],
            };
            let node = Node::launch(self.program(), location.clone(), ports, flags, &how, None);
            // A node that loses its controller tries its seed, so that must not bypass the link.
            seed = seed.or(relay).or_else(|| Some(node.ready().rpc.clone()));
            nodes.push(node);
        }
        let cluster = Cluster::new(nodes, self.scratch);
        cluster.wait_for_voters();
        cluster
    }

    fn only_location(&self) -> &NodeLocation {
        assert_eq!(self.locations.len(), 1, "this step is for one node; use `start_cluster`");
        &self.locations[0]
    }

    fn program(&self) -> PathBuf {
        self.binary.clone().unwrap_or_else(binary)
    }

    /// The options as the arguments of a process.
    fn arguments(&self) -> Vec<String> {
        let settings = self.settings.iter().map(|(name, value)| format!("--set={name}={value}"));
        let rack = self.rack.iter().map(|rack| format!("--rack={rack}"));
        self.flags.iter().cloned().chain(settings).chain(rack).collect()
    }
}

/// `purlin node HOW…` at a location, with its addresses for clients, nodes and operators.
/// An address in `how` replaces the one given here.
pub(crate) fn node_command(
    binary: &Path,
    location: &NodeLocation,
    addresses: [&str; 3],
    how: &[&str],
) -> Command {
    let mut command = command_of(binary, &location.within);
    command.arg("node").args(how).arg("--data-dir").arg(&location.data).stdin(Stdio::null());
    // `--kafka` would move the first listener.
    let has_listeners = how.iter().any(|word| word.starts_with("listeners="));
    for (flag, address) in ["--kafka", "--rpc", "--admin"].into_iter().zip(addresses) {
        if !(how.contains(&flag) || flag == "--kafka" && has_listeners) {
            command.args([flag, address]);
        }
    }
    command
}
