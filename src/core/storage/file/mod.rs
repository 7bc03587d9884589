//! File formats and file access that do not depend on a log's state.
//!
//! Every access goes through `env::disk`, so that tests can inject faults and power cuts.

pub(crate) mod access;
pub(crate) mod group;
pub(crate) mod index;
pub(crate) mod read_only;
pub(crate) mod slots;
pub(crate) mod unreadable;
