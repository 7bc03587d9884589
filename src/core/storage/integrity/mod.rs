//! Finds and repairs corruption, in an open log or offline.
//!
//! Corruption of flushed batches costs only those that it touches, and their offsets are never
//! assigned again.

pub(crate) mod corruption;
pub(crate) mod index_check;
pub(crate) mod offline;
pub(crate) mod repair;
pub(crate) mod repairer;
pub(crate) mod scrub;
pub(crate) mod txn_rebuild;
