//! Loads the settings of a node. In order of precedence, they come from flags, `PURLIN_*`
//! variables, the `KAFKA_*` variables of Kafka's images, a TOML or properties file, `node.toml` in
//! the data directory, and the defaults of Purlin's container image.
//!
//! This module turns text into a [`NodeConfig`]. The settings for the node's addresses and identity
//! have Purlin's own names. All others have Kafka's broker config names, such as `num.partitions`.
//! The caller passes in the list of those names.
//!
//! Invariants:
//! - No unknown key is ignored silently. A misspelled one is an error with a suggestion, in every
//!   source.
//! - `node.toml` saves the config file's values too. If the operator removes a key from the config
//!   file, a start with that file also drops the saved value.
//!
//! Loading never binds a port or creates a file, and reads only the settings files.

mod broker;
pub mod client_file;
mod environment;
mod expansion;
mod file;
mod history;
mod image;
mod kafka_names;
mod kafka_variables;
mod layer;
mod listener_security;
mod listeners;
mod properties;
mod provisions;
mod released;
mod saved;
mod sources;
pub mod units;

pub use broker::BrokerConfig;
pub use client_file::read_client_file;
pub use environment::{IMAGE_VARIABLE, LATER_SEEDS_VARIABLE, POD_VARIABLE};
pub use expansion::expand_home;
pub use image::Image;
pub use kafka_variables::KafkaFiles;
pub use layer::Origin;
pub use layer::Setting;
pub use listener_security::SaslSettings;
pub use listener_security::Scope as ListenerScope;
pub use listener_security::split_listener_key;
pub use listeners::ListenerConfig;
pub use provisions::{ClusterProvisioning, TopicToCreate};
pub use sources::OWN_KEYS;
pub use sources::ResolvedSettings;
pub use sources::Sources;
pub use sources::derived_from;
pub use sources::{KnownBrokerKeys, NodeFlags, optional_listener};

use purlin_base::types::NodeId;
use std::fmt;
use std::path::PathBuf;

/// Where Kafka clients connect unless told otherwise.
pub const KAFKA_ADDRESS_DEFAULT: &str = "127.0.0.1:9092";
/// Where other nodes connect unless told otherwise.
pub const RPC_ADDRESS_DEFAULT: &str = "127.0.0.1:9192";
/// Where probes and metrics are served unless told otherwise.
pub const ADMIN_ADDRESS_DEFAULT: &str = "127.0.0.1:9644";
/// The node id of a cluster's first node unless told otherwise.
pub const NODE_ID_DEFAULT: NodeId = NodeId(1);
/// The name of the settings file that `node init` keeps in the data directory.
pub const SAVED_SETTINGS_FILE: &str = "node.toml";

/// Why settings could not be loaded. Every message names the source and how to fix it.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A key that does not exist.
    #[error("unknown setting '{key}' in {source_name}{}", suggestion_text(.suggestion.as_deref()))]
    UnknownKey {
        /// The key as it was written.
        key: String,
        /// The flag, variable or file.
        source_name: String,
        /// The nearest key that exists.
        suggestion: Option<String>,
    },
    /// A key that exists, with a value that does not fit.
    #[error("setting '{key}' in {source_name} has the value '{value}': {reason}")]
    BadValue {
        /// The key.
        key: String,
        /// The value as it was written.
        value: String,
        /// The flag, variable or file.
        source_name: String,
        /// What was expected.
        reason: String,
    },
    /// The settings file could not be read.
    #[error("settings file {} cannot be read: {error}; check the path given with --config", .path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// What the system said.
        #[source]
        error: std::io::Error,
    },
    /// The settings file is neither TOML nor Java properties.
    #[error("settings file {} cannot be parsed: {reason}", .path.display())]
    Syntax {
        /// The file.
        path: PathBuf,
        /// Line, column and cause.
        reason: String,
    },
    /// No data directory in any source.
    #[error("no data directory given; add --data-dir DIR (or set PURLIN_DATA_DIR)")]
    NoDataDir,
    /// `node join` was given no seed to contact.
    #[error(
        "no seed given; add --seed HOST:PORT (or set PURLIN_SEED) with the rpc address of a node \
         that is in the cluster: its `ready` line names it"
    )]
    NoSeed,
}

fn suggestion_text(suggestion: Option<&str>) -> String {
    suggestion.map_or_else(String::new, |name| format!("; did you mean '{name}'?"))
}

/// What to do with the data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartMode {
    /// Make a new cluster with this node as its first; the directory must hold no node yet.
    Init,
    /// Join the cluster that the seeds belong to. The directory must hold no node yet, or one whose
    /// join did not finish.
    Join,
    /// Start the node that the directory holds.
    Start,
}

/// A host name or address, and a port.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct HostPort {
    /// A DNS name, an IPv4 address, or an IPv6 address without brackets.
    pub host: String,
    /// The port; 0 means "the one that the listener got".
    pub port: u16,
}

impl HostPort {
    /// Reads `host:port`, with brackets around an IPv6 address. Returns `None` for any other text.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (host, port) = text.rsplit_once(':')?;
        let port = port.parse().ok()?;
        let bare = match host.strip_prefix('[') {
            Some(rest) => rest.strip_suffix(']')?,
            None if host.contains(':') => return None,
            None => host,
        };
        if bare.is_empty() || bare.contains(|c: char| c.is_whitespace() || c == '/') {
            return None;
        }
        Some(Self { host: bare.to_owned(), port })
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// All that a node needs to know before it starts.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// Whether the node creates a cluster, joins one or restarts.
    pub mode: StartMode,
    /// The directory that holds all of the node's data.
    pub data_dir: PathBuf,
    /// The requested node id. With `None`, a node keeps its stored id, a new cluster's first node
    /// gets [`NODE_ID_DEFAULT`], and a node that joins gets the next free one.
    pub node_id: Option<NodeId>,
    /// Listener for Kafka clients. Port 0 takes any free one.
    pub kafka: HostPort,
    /// Listener for other nodes.
    pub rpc: HostPort,
    /// Listener for probes and metrics.
    pub admin: HostPort,
    /// What clients are told to connect to. `None`: the bound address of `kafka`.
    pub advertise: Option<HostPort>,
    /// What other nodes are told to connect to. `None`: the bound address of `rpc`.
    pub advertise_rpc: Option<HostPort>,
    /// The failure domain that this node is in.
    pub rack: Option<String>,
    /// The rpc addresses of nodes of the cluster to join.
    ///
    /// For `node init`, they are the other nodes of the new cluster, and none may be in a cluster
    /// yet. This node and the seeds that confirm being in no cluster must form a majority.
    pub seeds: Vec<HostPort>,
    /// Settings under Kafka's broker config names.
    pub broker: BrokerConfig,
}

impl NodeConfig {
    /// A node in `data_dir` with every setting at its default; tests and embedders start here.
    #[must_use]
    pub fn new(mode: StartMode, data_dir: PathBuf) -> Self {
        let address = |text: &str| {
            HostPort::parse(text).expect("invariant: the default addresses are well-formed")
        };
        Self {
            mode,
            data_dir,
            node_id: None,
            kafka: address(KAFKA_ADDRESS_DEFAULT),
            rpc: address(RPC_ADDRESS_DEFAULT),
            admin: address(ADMIN_ADDRESS_DEFAULT),
            advertise: None,
            advertise_rpc: None,
            rack: None,
            seeds: Vec::new(),
            broker: BrokerConfig::default(),
        }
    }
}
