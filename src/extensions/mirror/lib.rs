//! Keeps topics as copies of those of another cluster, at the same offsets.
//!
//! On each node, a `copier` fetches for the partitions that it leads, by the rules of `follower`. On
//! the controller, a `director` copies everything else, and takes topics through a cut-over. Both
//! start from the metadata, so any node can take over at any step (decision 090).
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
//! | [`commands`], [`peers`], `supervisor` | The entry points |
//!
//! Invariants:
//! - Records are appended, and the log start is raised, only while the source continues the copy.
//! - A planned step succeeds only if each of the `items` is equal, noted or waived.
//! - A source's login leaves the metadata only towards that source.

pub mod api;
pub mod commands;
mod control;
mod error;
pub mod fence;
pub mod history;
mod limits;
mod node;
pub mod peers;
mod readiness;
mod records;
pub mod site;
mod source;
pub mod status;
mod supervisor;
mod sync;

pub use node::Node;
