//! What a node says about a config beyond Kafka's fields, for the commands and the console.

use serde::{Deserialize, Serialize};

/// Explains the value of one config.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Explanation {
    /// The flag, variable or file that gave the value, or what its default depends on. The words
    /// are those of `purlin config show`.
    pub origin: Option<String>,
    /// The value that applies, if it is not the config's own. It has the config's unit, unless it
    /// is no whole number of those; it then ends in `ms`.
    pub in_force: Option<String>,
    /// Why the value that applies differs from what was set, or between the nodes.
    pub note: Option<String>,
    /// What the value that applies stands for, if it is a number such as -1 that is no amount.
    pub meaning: Option<String>,
}
