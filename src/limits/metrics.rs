//! Limits of metrics.
