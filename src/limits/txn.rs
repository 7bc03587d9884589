//! Bounds of transactions.
