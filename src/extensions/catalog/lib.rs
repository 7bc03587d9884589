//! Keeps the cluster's catalog and restore point in the bucket.
//!
//! A node does so while it is the *keeper*:
//! the controller, unless that is cut off from the bucket.
//!
//! Invariants:
//! - Without a change, it sends no request to the bucket.
//! - What cannot be read keeps its last known value, also across a change of keeper.

mod bucket_access;
mod consistent_cut;
mod describe;
mod ends;
mod failure;
mod health;
mod keeper;
mod lagging_topics;
pub mod limits;
mod peers;
mod point;
pub mod saving;
mod service;
mod slow;
mod sweep;
mod ties;
mod writer;

pub use keeper::{flush, start};
pub use service::{CatalogService, OngoingProblem, Shared};
