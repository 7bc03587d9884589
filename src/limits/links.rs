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

/// Nodes that one connection may pass through.
pub(crate) const RELAYS_MAX: u8 = 4;

/// Tickets for relayed connections that were issued and not used yet.
pub(crate) const TICKETS_MAX: usize = 1_024;

/// Milliseconds for which a ticket is valid.
pub(crate) const TICKET_MS: u64 = 3_000;

/// Bytes that a relayed connection buffers in each direction.
pub(crate) const RELAY_BUFFER_BYTES: usize = 64 * 1024;

/// Milliseconds without progress after which a relayed connection is closed. Both ends ping.
pub(crate) const RELAY_SILENCE_MS: u64 = 10_000;

/// Milliseconds for which the broken links must be unchanged before leaders move.
pub(crate) const SETTLE_MS: u64 = 500;

/// Milliseconds for which a controller that misses most voters' heartbeats fences nobody by timeout.
/// It learns within that time whether they can connect to it.
pub(crate) const FENCING_HOLD_MS_MAX: u64 = 6_000;

/// Milliseconds that a write may wait before health reports its partition.
pub(crate) const WRITE_WAIT_MS_MAX: i64 = 3_000;

/// Milliseconds that a write may wait for followers once the node's lease has ended.
pub(crate) const LEASELESS_WAIT_MS_MAX: i64 = 300;

const _: () = assert!(DOUBTED_PINGS < BROKEN_PINGS && BROKEN_PINGS < UNREACHABLE_PINGS);
