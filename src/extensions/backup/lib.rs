//! Backup and restore of a running cluster, as an ordinary client (docs/operating/BACKUP.md).
//!
//! A directory or bucket holds snapshots. Each is a manifest that names immutable chunk files, most of which
//! it shares with the snapshot before it.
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
pub(crate) mod limits;
mod lineage;
mod load;
mod meter;
mod plan;
mod quota;
mod remote;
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
pub use meter::Meter;
pub use meter::Progress;
pub use quota::{Quota, THROTTLED_MAX};
pub use restore::Later;
pub use restore::RestoreOptions;
pub use restore::RestoreReport;
pub use restore::restore;
pub use selection::TopicFilter;
pub use session::Session;
pub use store::Store;
pub use take::BackupOptions;
pub use take::backup;
pub use verify::verify;

#[cfg(test)]
mod tests;
