//! The limit on relaying, which ends a connection that routes send round in a loop.

/// Nodes that one connection may pass through.
pub const RELAYS_MAX: u8 = 4;
