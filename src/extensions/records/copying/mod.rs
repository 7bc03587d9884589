//! The work that backups, restores and mirrors do for each batch. Pure.
//!
//! It is in this crate because a release build does not optimise `backup`.

mod rewrite;
mod select;

pub use rewrite::Rewriter;
pub use select::{Selection, check, overlapping, select};
