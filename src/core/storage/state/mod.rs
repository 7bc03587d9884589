//! What a log keeps in memory beside its segments: leader epochs, producers, caches and progress.
//!
//! Each part owns its invariant and cannot reach the log, which keeps the parts in step.

pub(crate) mod checkpoints;
pub(crate) mod compaction;
pub(crate) mod delete_horizons;
pub(crate) mod divergence;
pub(crate) mod epochs;
pub(crate) mod observed_times;
pub(crate) mod page_window;
pub(crate) mod producers;
pub(crate) mod replacement;
pub(crate) mod rewrite_counter;
pub(crate) mod tail;
pub(crate) mod txn_provenance;
pub(crate) mod unsynced;
