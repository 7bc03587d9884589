//! The follower's fetch loops. One fetcher copies all partitions that one other node leads.
//!
//! [`Core`] builds one fetcher's requests and applies the responses. It is synchronous and reads no
//! clock, so the simulator drives the same code that runs in production. [`Manager`] gives each
//! core a task that sends its requests to the leader.
//!
//! Invariants:
//! - A response is applied only if the partition still has the leader epoch and the log end that
//!   the request named, or if the response begins exactly at the log's end.
//! - After a fetch whose result is unknown, a new session begins and lists every partition with its
//!   position, so none is ever skipped (KIP-227).
//! - Request sizes, buffered bytes and waits are bounded.
//!
//! A fetcher never chooses a leader: it follows the one that the partition was assigned.

mod backlog;
mod core;
mod fetch_delay;
mod flow;
mod manager;
mod throttle;

pub use self::core::{Core, InFlightFetch, Options};
pub use manager::{Manager, ManagerOptions};
pub use throttle::ListedReplicas;
pub use throttle::Throttle;

#[cfg(test)]
mod tests;
