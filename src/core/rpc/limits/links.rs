//! Bounds of link monitoring and relaying. Spans are counted in pings, so that a paused process
//! does not take its own pause for a broken link.

/// Nodes that one connection may pass through.
pub const RELAYS_MAX: u8 = 4;
