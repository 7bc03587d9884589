//! Streams: logs that are flushed so often and so heavily that their bytes should be written once,
//! to their segments, and not to the write-ahead log first (decision 046).
//!
//! [`policy`] decides when a node treats flushes so. [`gathering`] forms their commit groups,
//! and a [`barrier`] lets the syncs of one group share a commit of the file system's journal.
//!
//! Both routes are durable, so a wrong guess only costs time.

mod barrier;
mod gathering;
mod lane;
mod policy;

pub(super) use barrier::Seat;
pub(super) use lane::{Lane, Next, Turn};
