//! Bounds of listeners, TLS and SASL.

/// Client listeners of one node.
pub(crate) const LISTENERS_MAX: usize = 16;
