//! Bounds of link monitoring and relaying. Spans are counted in pings, so that a paused process
//! does not take its own pause for a broken link.

/// Milliseconds between two pings of a peer, at least.
pub(crate) const PING_MS_MIN: u64 = 250;

/// Pings that a node sends per second, at most. Large clusters ping less often.
pub(crate) const PINGS_PER_S_MAX: u64 = 160;

/// Milliseconds that one ping may take, connecting included.
pub(crate) const PING_MS_MAX: u64 = 4_000;

/// Pings without a response after which a peer is no longer offered to others.
pub(crate) const DOUBTED_PINGS: u32 = 3;

/// Pings without a response after which a link is broken.
pub(crate) const BROKEN_PINGS: u32 = 4;

/// Pings without any response, direct or relayed, after which a peer is unreachable.
pub(crate) const UNREACHABLE_PINGS: u32 = 8;

/// Pings without a response after which a relay is given up although it is still offered.
pub(crate) const RELAY_TRIAL_PINGS: u32 = 16;

/// Responses in a row before a link is offered to others.
pub(crate) const STEADY_PINGS: u32 = 4;

/// Responses in a row before traffic returns to a link that was broken.
pub(crate) const RETURN_PINGS: u32 = 20;

/// Milliseconds that a write may wait before health reports its partition.
pub(crate) const WRITE_WAIT_MS_MAX: i64 = 3_000;

/// Milliseconds that a write may wait for followers once the node's lease has ended.
pub(crate) const LEASELESS_WAIT_MS_MAX: i64 = 300;

const _: () = assert!(DOUBTED_PINGS < BROKEN_PINGS && BROKEN_PINGS < UNREACHABLE_PINGS);
