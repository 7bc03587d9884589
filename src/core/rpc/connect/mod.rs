//! Connections to another node, direct or through a relay.
//!
//! These modules use each other, because a connection through a relaying node needs a one-time
//! ticket from that node, which is fetched by an ordinary call.

pub(crate) mod dial;
pub(crate) mod peer;
pub(crate) mod relay;
