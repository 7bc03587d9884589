//! Limits for monitoring the links between nodes, and for relaying traffic through a third node
//! when a direct link is broken. Time spans are counted in pings, so that a paused process does not
//! take its own pause for a broken link.

/// Pings without a response after which this node no longer offers to relay other nodes' traffic to
/// a peer.
pub(crate) const SUSPECT_PINGS: u32 = 3;

/// Pings without a response after which a link is broken.
pub(crate) const BROKEN_PINGS: u32 = 4;

/// Pings without any response, direct or relayed, after which a peer is unreachable.
pub(crate) const UNREACHABLE_PINGS: u32 = 8;

const _: () = assert!(SUSPECT_PINGS < BROKEN_PINGS && BROKEN_PINGS < UNREACHABLE_PINGS);
