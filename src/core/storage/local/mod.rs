//! The log of one replica, like Kafka's `UnifiedLog`, with one module for each operation.
//!
//! Start with `log`, then read `append`, `flushing` and `read`. The caller holds the log's lock, so
//! an operation does no slow work itself. It returns a value that describes the work (a plan or a
//! job), which the caller runs after releasing the lock.

pub(crate) mod append;
pub(crate) mod checkpointer;
pub(crate) mod durability;
pub(crate) mod flushing;
pub(crate) mod log;
pub(crate) mod lookup;
pub(crate) mod producer_expiry;
pub(crate) mod read;
pub(crate) mod read_ahead;
pub(crate) mod rebuild;
pub(crate) mod restore;
pub(crate) mod resume;
pub(crate) mod retain;
pub(crate) mod truncate;
pub(crate) mod txn_index;
