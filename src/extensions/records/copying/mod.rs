//! Selects and rewrites record batches for backups, restores and mirrors. It does no I/O.
//!
//! It is in this crate rather than in the `backup` crate, for speed. It handles every batch, and a
//! release build does not optimise the `backup` crate.

mod rewrite;
mod select;

pub use rewrite::Rewriter;
pub use select::{Selection, check, overlapping, select};
