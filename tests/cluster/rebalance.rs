//! Growth and rebalancing.
