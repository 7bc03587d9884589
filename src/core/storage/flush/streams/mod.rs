//! A *stream* is a busy log that is flushed by syncing its own segment. It bypasses the write-ahead
//! log, because the device lacks the bandwidth to write the log's bytes twice (decision 046).
//!
//! [`policy`] decides when a node flushes logs as streams. `GroupBuilder` collects their flushes
//! into *commit groups*, which are synced together. The threads that sync one group wait at a
//! barrier and start together, so that their syncs can share one commit of the file system's
//! journal. The [`waiters`] for a group's flushes are woken together.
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
