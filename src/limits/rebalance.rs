//! Bounds of rebalancing.
