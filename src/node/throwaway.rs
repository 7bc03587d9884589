//! Starts a node of `purlin dev`, which takes options beyond its settings.

pub use super::lifecycle::start::Options;
pub use super::network::ports::Ports;
pub use purlin_broker::kafka::{Interest, Tap, TappedConnection};

use super::{Error, RunningNode};
use purlin_settings::config::NodeConfig;

/// As [`super::start`].
///
/// # Errors
/// As [`super::start`].
pub fn start(config: NodeConfig, options: Options) -> Result<RunningNode, Error> {
    super::lifecycle::start::start_with(config, options)
}
