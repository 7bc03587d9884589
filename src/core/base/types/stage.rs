//! The stages into which the time of a client's request is divided.

use serde::{Deserialize, Serialize};

/// A part of a request's time. A wait that the client asked for, such as a long poll, is in none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// The wait for a reservation in the node's memory budget.
    Memory,
    /// The handler of any request but a produce.
    Handling,
    /// Checking and appending a produce's batches.
    Append,
    /// The wait for this node's own sync.
    Sync,
    /// The wait for the followers, beyond this node's own sync.
    Followers,
    /// The delay that a quota imposed because of this request.
    Throttle,
    /// The wait for earlier responses of the connection, and the write to its socket.
    Send,
}

impl Stage {
    pub const ALL: [Self; 7] = [
        Self::Memory,
        Self::Handling,
        Self::Append,
        Self::Sync,
        Self::Followers,
        Self::Throttle,
        Self::Send,
    ];

    /// The stage's name in JSON, metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Handling => "handling",
            Self::Append => "append",
            Self::Sync => "sync",
            Self::Followers => "followers",
            Self::Throttle => "throttle",
            Self::Send => "send",
        }
    }
}
