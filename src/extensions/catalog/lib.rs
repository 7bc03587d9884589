//! Keeps the cluster's catalog and restore point in the bucket.
//!
//! The *catalog* has all that a restore from tiered storage needs besides records: topics, configs,
//! groups, users and schemas. The *bucket* is the cluster's object storage, and a partition is
//! *saved* if its records are uploaded there. The catalog's *restore point* has the offsets of all
//! groups and of all saved partitions as of one moment. One node, the *keeper*, writes both the
//! catalog and the restore point. The keeper is the controller, unless the controller cannot reach
//! the bucket.
//!
//! [`start`] is the entry point.
//!
//! Invariants:
//! - While nothing changes, the keeper sends no request to the bucket.
//! - A part of the catalog that cannot be read from the cluster keeps its last known value, also
//!   across a change of keeper.

mod bucket_access;
mod consistent_cut;
mod describe;
mod ends;
mod failure;
mod health;
mod keeper;
mod lagging_topics;
mod limits;
mod peers;
mod point;
mod saving;
mod service;
mod slow;
mod sweep;
mod ties;
mod writer;

pub use keeper::start;
pub use saving::SavedEnds;
pub use service::CatalogService;
