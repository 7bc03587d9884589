//! Copies a mirror's records into the partitions that this node leads, and compares them with those
//! of the source cluster.

pub(crate) mod batches;
pub(crate) mod compare;
pub(crate) mod copier;
pub(crate) mod fetch_session;
pub(crate) mod fetcher;
pub(crate) mod follower;
pub(crate) mod rate_limit;
pub(crate) mod slot;
pub(crate) mod verify;
