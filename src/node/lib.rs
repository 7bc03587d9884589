//! A process of the cluster: start, lifecycle, reconciliation, admin port.
//!
//! Floor 6. The one place that joins the rooms: metadata decides which partitions this node
//! holds, `reconcile` makes them so, and the listeners serve them.
//!
//! Invariant: the line `ready …` is printed only when clients are served, and the clean-shutdown
//! mark is written only when every log was flushed and closed.
//!
//! Must never: decide about replication or metadata itself.

mod admin;
mod advertise;
mod audit;
mod broker;
mod catalog;
mod changes;
mod cleaner;
mod clock;
mod commits;
mod console;
mod controller_requests;
mod counts;
mod data_dir;
mod defaults;
mod delegation;
mod discovery;
mod error;
mod evidence;
mod founding;
pub mod fuzz;
mod handover;
mod health;
mod history;
mod http;
mod http_topics;
mod idempotency;
pub mod image;
mod join;
mod lag;
mod lifecycle;
pub mod limits;
mod links;
mod listeners;
mod losses;
mod maintenance;
mod memory;
mod metrics;
mod migration;
mod outage;
mod ownership;
mod peers;
mod pod;
mod provisioning;
mod rebalance;
mod reconcile;
pub mod recover;
mod registry;
pub mod release;
mod replenish;
mod running;
pub mod saving;
pub mod secure;
mod seeds;
mod services;
pub mod settings;
pub mod simulated;
mod start;
pub mod throwaway;
mod version;
mod web_ports;

pub use error::Error;
pub use join::Seeding;
pub use lifecycle::{RunningNode, Signals};
pub use listeners::check_certificates;
pub use start::start;

use purlin_settings::config::{self, NodeConfig, NodeFlags, StartMode};

/// Puts the settings of a node together from flags, the process's environment and files.
///
/// # Errors
/// The first key or value that does not fit, with a suggestion.
pub fn load_config(mode: StartMode, flags: &NodeFlags) -> Result<NodeConfig, config::Error> {
    load_within(settings::variables(), mode, flags)
}

/// Looks at broker settings, each as `KEY=VALUE`, for nodes that are to be started elsewhere.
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

/// Starts a node, says `ready …` on stdout once it serves, and blocks until SIGTERM or SIGINT; then
/// stops cleanly, also while it still waits for its quorum. What `purlin node init` and `purlin node start` do.
/// Calls `launched` within the control runtime, before the node waits for its quorum.
///
/// # Errors
/// As [`start`] and [`RunningNode::wait`].
fn run(
    config: NodeConfig,
    security: secure::Options,
    seeding: Seeding,
    launched: impl FnOnce(&lifecycle::Parts),
) -> Result<(), Error> {
    let Some((node, signals)) = start::start_unless_signalled(config, security, seeding, launched)?
    else {
        return Ok(());
    };
    purlin_base::development::warn_of_speed();
    // Whoever waits for this line may be gone; the node serves all the same.
    let mut stdout = std::io::stdout().lock();
    let _ = std::io::Write::write_all(&mut stdout, format!("{}\n", node.ready_line()).as_bytes());
    let _ = std::io::Write::flush(&mut stdout);
    drop(stdout);
    node.wait(signals)
}
