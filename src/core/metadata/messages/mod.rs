//! What nodes send each other about the metadata: Raft's calls, and requests to the controller.
//!
//! Fields and variants are encoded by position, so their order must not change.

pub(crate) mod consensus;
pub(crate) mod control;
pub(crate) mod types;
