//! Keeps restorable copies of a running cluster.
//!
//! Both backup and restore work as ordinary clients (docs/operating/BACKUP.md).
//!
//! A directory or bucket holds snapshots. A snapshot is a manifest that lists immutable chunk
//! files. Consecutive snapshots share most of those files.
//!
//! Invariants:
//! - A snapshot exists only once all of its files are durable.
//! - A restore changes nothing before it has verified the whole snapshot and checked the target.
//! - Memory holds the manifest and a bounded number of requests.

mod access;
mod capture;
mod chunk;
mod copy;
mod directory;
mod error;
mod format;
mod gaps;
mod identity;
pub mod inventory;
mod kept;
mod key_bytes;
mod key_setting;
pub(crate) mod limits;
mod lineage;
mod load;
mod meter;
mod missing;
mod options;
mod origin;
mod plan;
mod remote;
mod report;
mod restore;
mod retention;
mod schemas;
mod selection;
mod session;
mod source;
mod store;
mod subjects;
mod take;
pub mod tier;
mod transactions;
mod verify;

pub use error::Error;
pub use format::Summary;
pub use meter::{Meter, Progress};
pub use options::{Later, RestoreOptions};
pub use report::RestoreReport;
pub use restore::restore;
pub use selection::TopicFilter;
pub use session::Session;
pub use store::Store;
pub use take::{BackupOptions, backup};
pub use verify::verify;

#[cfg(test)]
mod tests;
