//! Starts a node of `purlin dev`, which takes options beyond its settings. A `Tap` observes the
//! node's client connections, a `TappedConnection` observes one of them, and an `Interest` says
//! what a tap wants to see of one response.

pub use super::lifecycle::start::Options;
pub use super::network::ports::Ports;
pub use purlin_broker::kafka::{Interest, Tap, TappedConnection};

use super::{Error, RunningNode};
use purlin_settings::config::NodeConfig;

/// Starts a node as [`super::start`] does, with these further options.
///
/// # Errors
/// As [`super::start`].
pub fn start(config: NodeConfig, options: Options) -> Result<RunningNode, Error> {
    super::lifecycle::start::start_with(config, options)
}
