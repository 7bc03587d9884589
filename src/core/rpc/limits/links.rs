//! Bounds of link monitoring and relaying. Spans are counted in pings, so that a paused process
//! does not take its own pause for a broken link.

/// Nodes that one connection may pass through.
pub const RELAYS_MAX: u8 = 4;

/// Tickets for relayed connections that were issued and not used yet.
pub(crate) const TICKETS_MAX: usize = 1_024;

/// Milliseconds for which a ticket is valid.
pub(crate) const TICKET_MS: u64 = 3_000;

/// Bytes that a relayed connection buffers in each direction.
pub(crate) const RELAY_BUFFER_BYTES: usize = 64 * 1024;

/// Milliseconds without progress after which a relayed connection is closed. Both ends ping.
pub(crate) const RELAY_SILENCE_MS: u64 = 10_000;
