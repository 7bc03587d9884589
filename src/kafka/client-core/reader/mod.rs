//! Reads record batches from partition leaders, one request at a time.
//!
//! [`Consumer`](crate::Consumer) is built on this module. So are the readers that cannot use a
//! consumer, because they need whole batches or account for their own memory.
//!
//! ```text
//! the leader epoch has changed --> epoch_end_request --> EpochEnd: was the log truncated?
//!
//! fetch_request --> send --> Response --> PartitionStatus, for each partition
//!                                           Batches, Diverged, OutOfRange, or Failed --> Failure
//! ```
//!
//! This module has the rules of the Fetch protocol. Each caller chooses its connection, how much it
//! buffers, when it retries, and what it tells its user. Records are not copied out of the buffer
//! of their response.

mod epochs;
mod failure;
mod quota;
mod request;
mod response;

pub use epochs::{EpochEnd, epoch_end_request, epoch_ends, epoch_row, needs_validation};
pub use failure::{Failure, is_transient};
pub use quota::{Quota, THROTTLED_MAX};
pub use request::{FETCH_BY_NAME, TopicNaming, copier_fetch_request, fetch_request, fetch_row};
pub use response::{PartitionStatus, Response, send};
