//! The follower's fetch loops. One fetcher copies all partitions that one other node leads.
//!
//! [`Core`] is synchronous and reads no clock: the simulator drives the very code that runs in
//! production. [`Manager`] gives each core a task that makes its calls.
//!
//! Invariants:
//! - A response is applied only for the leader epoch and the log end of its request, or if
//!   it continues the log exactly.
//! - After a call whose result is unknown the session begins anew and names every partition, so
//!   none is ever skipped (KIP-227).
//! - Request sizes, buffered bytes and waits are bounded.
//!
//! A fetcher never chooses a leader: it follows the one that the partition was assigned.

mod backlog;
mod core;
mod flow;
mod manager;
mod pairing;
mod throttle;

pub use self::core::{Core, Options, Sent};
pub use manager::{Manager, ManagerOptions};
pub use throttle::ListedReplicas;
pub use throttle::Throttle;

#[cfg(test)]
mod tests;
