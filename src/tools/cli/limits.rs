//! The limits that this crate uses.

pub(crate) use purlin_records::limits::schema_client;
pub(crate) use purlin_schema::limits::schema;

/// Partitions whose move is asked for in one request.
pub const REASSIGNMENTS_PER_REQUEST_MAX: usize = 1_000;
