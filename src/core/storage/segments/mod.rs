//! A log's segments, with their indexes and the record of their corrupt ranges.
//!
//! Nothing here changes leader epochs or producer state: the log updates those itself.

pub(crate) mod editor;
pub(crate) mod ledger;
pub(crate) mod list;
pub(crate) mod preallocation;
pub(crate) mod segment;
pub(crate) mod segment_index;
pub(crate) mod tier;
