//! The limits that this crate uses.

use purlin_base::limits::REQUEST_BYTES_MAX;
use purlin_rpc::limits::METADATA_ENTRY_BYTES_MAX;
use purlin_settings::limits::FETCH_BYTES_MAX;
pub mod delivery;
pub(crate) mod login;
pub(crate) mod memory;
pub mod read_only;

/// CPU time for validating or recompressing one batch.
pub const BATCH_CPU_MS_MAX: u64 = 2_000;

/// The most bytes of one request frame of any API but Produce. Such requests carry names and
/// numbers, not records, and take several times their size once they are decoded.
pub const CONTROL_REQUEST_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Bytes of memory that one byte of a request without records is counted as, because decoded
/// structures are larger than their encoding.
pub const CONTROL_REQUEST_WEIGHT: usize = 8;

/// The bytes of a request frame that are read before it needs a reservation from the memory budget
/// for requests.
pub const UNBUDGETED_FRAME_BYTES_MAX: usize = 16 * 1024;

/// Bytes of requests that are being read or answered, over all connections of a node.
pub const REQUEST_BYTES_IN_FLIGHT_MAX: usize = 256 * 1024 * 1024;

/// Bytes of requests that are being read or answered on one connection.
pub const CONNECTION_REQUEST_BYTES_IN_FLIGHT_MAX: usize = 128 * 1024 * 1024;

/// Bytes of fetched records on their way out, over all connections of a node.
pub const RESPONSE_BYTES_IN_FLIGHT_MAX: usize = 256 * 1024 * 1024;

/// Milliseconds that pending responses may take once a connection is to be closed.
pub const DRAIN_MS_MAX: u64 = 5_000;

/// Milliseconds that a fetch waits at most, whatever the client asks for.
pub const FETCH_WAIT_MS_MAX: i32 = 300_000;

/// Milliseconds that a produce waits at most for its commit, whatever the client asks for.
pub const PRODUCE_WAIT_MS_MAX: i32 = 300_000;

/// Partitions in one response of DescribeTopicPartitions (Kafka's
/// `max.request.partition.size.limit`).
pub const DESCRIBE_PARTITIONS_MAX: i32 = 2_000;

/// Milliseconds that a request for a cluster's first consumer group waits for the offsets topic to
/// be created.
pub const GROUP_TOPIC_WAIT_MS: u64 = 5_000;

const _: () = assert!(REQUEST_BYTES_MAX <= CONNECTION_REQUEST_BYTES_IN_FLIGHT_MAX);
const _: () = assert!(CONNECTION_REQUEST_BYTES_IN_FLIGHT_MAX <= REQUEST_BYTES_IN_FLIGHT_MAX);
const _: () = assert!(
    CONTROL_REQUEST_BYTES_MAX * CONTROL_REQUEST_WEIGHT <= CONNECTION_REQUEST_BYTES_IN_FLIGHT_MAX
);
const _: () = assert!(FETCH_BYTES_MAX <= RESPONSE_BYTES_IN_FLIGHT_MAX);
const _: () = assert!(CONTROL_REQUEST_BYTES_MAX <= METADATA_ENTRY_BYTES_MAX / 4);

/// The capacity, in entries, that a connection or session keeps when it empties one of its lists,
/// so that its next request need not allocate.
pub(crate) const CONNECTION_ROWS_KEPT: usize = 64;
