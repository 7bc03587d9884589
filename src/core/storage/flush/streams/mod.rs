//! Streams: logs whose flushes go to their segments, and not to the write-ahead log first, because
//! the device lacks the bandwidth to write their bytes twice (decision 046).
//!
//! [`policy`] decides when a node flushes logs as streams. `GroupBuilder` collects their flushes
//! into *commit groups*, which are synced together. A barrier lets the syncs of one group share a
//! commit of the file system's journal. The [`waiters`] for a group's flushes are woken together.
//!
//! A flush is durable whether it goes to the write-ahead log or to the segment, so a wrong decision
//! only costs time.

mod group_builder;
mod policy;
#[cfg(test)]
mod policy_tests;
mod queue;
mod waiters;

pub(crate) use policy::WalSync;
pub(crate) use queue::{GroupFlush, StreamQueue, StreamStep};
