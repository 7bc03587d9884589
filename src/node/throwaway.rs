//! What a node of `purlin dev` is started with, beside its settings.

pub use super::ports::Ports;
pub use super::start::Options;
pub use purlin_broker::kafka::{Interest, Tap, TappedConnection};

use super::{Error, RunningNode};
use purlin_settings::config::NodeConfig;

/// As [`super::start`].
///
/// # Errors
/// As [`super::start`].
pub fn start(config: NodeConfig, options: Options) -> Result<RunningNode, Error> {
    super::start::start_with(config, options)
}
