//! The pure state machine that stores the delivery state of share groups.
//!
//! `store` decides the operations of `api`, `record` has the stored formats, and `machine` fits the
//! store to the runtime. `share` is the shell around it, and states the invariants.

pub(crate) mod api;
pub(crate) mod index;
pub(crate) mod machine;
pub(crate) mod ranges;
pub(crate) mod record;
pub(crate) mod store;
#[cfg(test)]
pub(crate) mod tests;
