//! Bounds of quorum fault handling and of connection budgets.

/// Connections to the admin port.
pub(crate) const ADMIN_CONNECTIONS_MAX: usize = 64;

/// Descriptors kept for the metadata, segment rolls, checkpoints and new partitions.
pub(crate) const WORKING_DESCRIPTORS_MAX: usize = 1_024;
