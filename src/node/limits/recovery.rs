//! Limits for a node that has lost contact with the controller.

/// Interval at which a node without a controller asks its seeds (the configured addresses of other
/// nodes) for their identities.
pub(crate) const DISCOVERY_MS: u64 = 300;
