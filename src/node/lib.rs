//! This crate assembles the other crates into one running node.
//!
//! The metadata decides which partitions this node holds, `replicas` opens and closes them to
//! match, and the listeners serve them. Each folder uses only those below it in this map:
//!
//! | Folder | Job |
//! |---|---|
//! | `settings` | Loads the settings, runs a node with them, and reloads them |
//! | `lifecycle` | Starts and stops everything below, in order. Begin with its `start.rs` |
//! | `monitoring` | Reports health and metrics, and serves the admin port |
//! | `extensions` | Holds the handles of the schema registry, mirrors, tiering and the catalog |
//! | `endpoints` | Connects HTTP, the schema registry and other nodes' calls to the services |
//! | `background` | Runs compaction, retention, checkpoints and other periodic work |
//! | `replicas` | Reconciles this node's replicas with the metadata |
//! | `secure` | Obtains and renews the node's credentials |
//! | `membership` | Joins the cluster, registers the broker, and sends its heartbeats |
//! | `network` | Binds the ports, and watches the links to other nodes |
//! | `data_dir` | Owns the data directory |
//!
//! Invariant: the line `ready …` is printed only when clients are served, and the clean-shutdown
//! mark is written only when every log was flushed and closed.
//!
//! This crate never decides about replication or metadata itself.

mod background;
mod data_dir;
mod endpoints;
mod error;
mod extensions;
pub mod fuzz;
pub mod image;
mod lifecycle;
pub mod limits;
mod membership;
mod monitoring;
mod network;
pub mod recover;
pub mod release;
mod replicas;
pub mod secure;
pub mod settings;
pub mod simulated;
mod tasks;
pub mod throwaway;
mod vitals;

pub use error::Error;
pub use lifecycle::start::start;
pub use lifecycle::{RunningNode, Signals};
pub use membership::join::SeedPolicy;
pub use network::listeners::check_certificates;

use purlin_settings::config::{self, NodeConfig, NodeFlags, StartMode};

/// Puts the settings of a node together from flags, the process's environment and files.
///
/// # Errors
/// Returns an error for the first unknown key or invalid value, with a suggestion.
pub fn load_config(mode: StartMode, flags: &NodeFlags) -> Result<NodeConfig, config::Error> {
    load_within(settings::variables(), mode, flags)
}

/// Validates broker settings, each as `KEY=VALUE`, for nodes that will be started elsewhere.
///
/// # Errors
/// As [`load_config`].
pub fn check_settings(set: &[String]) -> Result<(), config::Error> {
    let flags = NodeFlags {
        data_dir: Some(std::path::PathBuf::new()),
        set: set.to_vec(),
        ..NodeFlags::default()
    };
    load_within(std::iter::empty(), StartMode::Init, &flags).map(drop)
}

/// As `load_config`, with the given environment variables in place of the process's.
fn load_within(
    environment: impl Iterator<Item = (String, String)>,
    mode: StartMode,
    flags: &NodeFlags,
) -> Result<NodeConfig, config::Error> {
    settings::with_known_keys(|known| NodeConfig::load(mode, flags, environment, known))
}

/// Whether a data directory holds a node that `node start` can start.
///
/// # Errors
/// When the directory cannot be looked at.
pub fn holds_node(data_dir: &std::path::Path) -> Result<bool, Error> {
    data_dir::holds_node(data_dir)
}
