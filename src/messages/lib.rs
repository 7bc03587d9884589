//! The messages of features, between nodes and tools.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

pub mod types;
