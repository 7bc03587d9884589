//! Connections to another node, direct or through a relay.
//!
//! These modules use each other, because a relay's ticket is fetched by a call.

pub(crate) mod dial;
pub(crate) mod peer;
pub(crate) mod relay;
