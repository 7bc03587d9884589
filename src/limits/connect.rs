//! Limits of connectors.
