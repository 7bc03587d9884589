//! Moves the records of tiered topics to the bucket, and expires them there (decision 080).
//!
//! A *manifest* lists a partition's objects. The metadata has a *pointer* to it, and a *head*
//! repeats that pointer in the bucket, for restores. Each partition that this node leads has one
//! task. A change takes five steps, and a crash may follow any of them: upload the objects, write a
//! manifest, commit its pointer, write a head, and only then delete what is no longer needed,
//! locally or in the bucket.
//!
//! Another *copy* of the cluster, such as one started from cloned disks, may use the same bucket.
//! The bucket is *ahead* if it has writes that this cluster's metadata lacks. A copy that finds the
//! bucket taken over by another copy is fenced, and stops uploading. It then writes a *dispute*, an
//! object that keeps the other copy from deleting records in the bucket.
//!
//! [`start`] is the entry point.
//!
//! Invariants:
//! - Only records below the last stable offset are uploaded.
//! - Local records are evicted (deleted from the disk) only if the newest head in the bucket covers
//!   them.
//! - While the bucket is ahead of the metadata, only a dispute is written, and nothing is evicted
//!   or deleted.
//! - No records are deleted in the bucket while another copy of the cluster disputes it.
//! - Requests to the bucket run on threads of their own, and nothing but remote reads waits for
//!   them.

mod adopt;
mod change;
mod collect;
mod commit;
mod competitors;
mod dispute;
mod error;
mod fence;
mod handle;
mod health;
mod jobs;
mod leader;
pub mod limits;
mod point;
mod point_state;
mod policy;
mod proof;
mod quorum;
mod removal;
mod requests;
mod service;
mod snapshot;
mod status;
mod supervise;
mod sweep;
mod truncate;
mod turns;
mod upload;
mod verify;

pub use error::Error;
pub use fence::resolve;
pub use jobs::{Outcome, UploadResult};
pub use point::{PolledOffsets, UploadOrder};
pub use point_state::{LedPartition, RestorePoints};
pub use quorum::{Proposal, Quorum};
pub use removal::SaveProgress;
pub use service::Tiering;
pub use status::{PartitionStatus, Status, name_credentials_setting};
pub use supervise::start;
