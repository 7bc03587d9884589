//! Selects and rewrites record batches for backups, restores and mirrors. It does no I/O.
//!
//! It is in this crate because a release build does not optimise `backup`.

mod rewrite;
mod select;

pub use rewrite::Rewriter;
pub use select::{Selection, check, overlapping, select};
