//! Replicates each partition's log from its leader to its followers.
//!
//! [`replica`] has the rules, as a pure state machine: read it first. [`partition`] runs them over
//! a log on disk.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

pub mod limits;
pub mod partition;
pub mod replica;
