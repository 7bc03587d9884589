//! Finds and repairs corruption, in an open log or offline.
//!
//! If flushed batches are corrupt, only the damaged batches are lost, and the batches after them
//! stay. The lost offsets are never assigned again.

pub(crate) mod corruption;
pub(crate) mod index_check;
pub(crate) mod offline;
pub(crate) mod repair;
pub(crate) mod repairer;
pub(crate) mod scrub;
pub(crate) mod txn_rebuild;
