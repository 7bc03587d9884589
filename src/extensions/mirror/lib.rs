//! Keeps topics as copies of those of another cluster, at the same offsets.
//!
//! On each node, a `copier` fetches records for the partitions that the node leads, and the module
//! `follower` decides what the copier fetches and appends. On the controller, a `director` copies
//! everything else in periodic rounds, and takes topics through a cut-over. The copier and the
//! director both resume from what the metadata records, so any node can take over at any step.
//!
//! A cut-over ends the copy and makes the topic writable: a promotion is a planned one, and a
//! failover an unplanned one. The offset at which a partition's copy ended is its fork. An item is
//! one thing to carry over, such as a topic, a group or an ACL, and a gap is an item that is left
//! out or behind.
//!
//! | Module | Job |
//! |---|---|
//! | [`api`], [`site`] | Requests and their replies |
//! | `node` | The state of one node, and its calls to the others |
//! | `source` | The connection to the other cluster |
//! | `readiness`, [`status`] | What is copied so far, and what is missing |
//! | `records` | The copy of the records |
//! | `sync` | The copy of everything else |
//! | `control`, [`fence`], [`history`] | Rounds, cut-overs and their safeguards |
//! | [`commands`], `peers`, `health` | Requests, calls between nodes, findings and metrics |
//! | `supervisor` | The entry point, [`start`] |
//!
//! Invariants:
//! - Records are appended, and the log start is raised, only while the source's log is known not to
//!   have diverged from the copy.
//! - A promotion succeeds only if each item equals the source's, differs on purpose, or is a gap
//!   that the operator has accepted (waived).
//! - The stored login for a source is sent only to that source.

pub mod api;
pub mod commands;
mod control;
mod error;
pub mod fence;
mod health;
pub mod history;
mod limits;
mod node;
mod peers;
mod readiness;
mod records;
pub mod site;
mod source;
pub mod status;
mod supervisor;
mod sync;

pub use node::Node;
pub use supervisor::start;
