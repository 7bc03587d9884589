//! The pure state machine that stores the delivery state of share groups.
//!
//! `store` applies the operations that `api` defines, `record` has the stored formats, and
//! `machine` adapts the store to the coordinator runtime, which runs it on a partition's log. The
//! crate's `share` module does the I/O around this state machine, and states the invariants.

pub(crate) mod api;
pub(crate) mod index;
pub(crate) mod machine;
pub(crate) mod ranges;
pub(crate) mod record;
pub(crate) mod store;
#[cfg(test)]
pub(crate) mod tests;
