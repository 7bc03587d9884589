//! The limit on relaying, in which nodes forward a connection between two nodes that cannot reach
//! each other. The limit ends a connection whose route forms a loop.

/// The most nodes that one connection may pass through.
pub const RELAYS_MAX: u8 = 4;
