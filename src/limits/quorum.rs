//! Bounds of quorum fault handling and of connection budgets.

/// Leases after which a metadata write is overdue, and a heartbeat or survey is abandoned.
pub(crate) const OVERDUE_LEASES: u32 = 5;

/// On a disk that is always slow, a write is overdue after this many times the previous one's time.
pub(crate) const OVERDUE_WRITES: u32 = 8;

/// Cap on the write time that timeouts adapt to.
pub(crate) const WRITE_TIME_MS_MAX: u64 = 1_000;

/// Leases that a restarted voter waits for the other voters before it trusts its own files.
pub(crate) const RESTART_LEASES: u32 = 8;

/// Leases for which a follower believes a leader that responds to surveys but sends nothing.
pub(crate) const BUSY_LEADER_LEASES: u32 = 12;

/// How often an election timeout doubles.
pub(crate) const ELECTION_DOUBLINGS_MAX: u32 = 4;

/// Surveys in which a voter leaves the election to one with a longer log.
pub(crate) const DEFERRALS_MAX: u32 = 3;

/// Pause between two surveys, and the first wait for late responses to one.
pub(crate) const SURVEY_PAUSE_MS: u64 = 40;

/// Pause between two checks for the snapshot that a purge waits for.
pub(crate) const SNAPSHOT_POLL_MS: u64 = 5;

/// Retries of a metadata flush that found no free descriptor; about a minute's worth.
pub(crate) const FLUSH_RETRIES_MAX: u32 = 300;

/// Corrupt metadata logs that are kept for inspection.
pub(crate) const QUARANTINED_LOGS_MAX: usize = 3;

/// Bytes of a corrupt entry in which repair searches for one flipped bit.
pub(crate) const BIT_SEARCH_BYTES_MAX: usize = 16 * 1024;

/// Free space below which a node runs without sled, which handles a full disk badly.
pub(crate) const STATE_STORE_FREE_BYTES_MIN: u64 = 8 * 1024 * 1024;

/// Disk space that a node holds back, to free it for the metadata when the disk is full.
pub(crate) const RESERVE_FILE_BYTES: u64 = 4 * 1024 * 1024;

/// Free space below which part of that reserve is released.
pub(crate) const RESERVE_RELEASE_BYTES: u64 = 256 * 1024;

/// Pause between two checks of the reserve.
pub(crate) const RESERVE_CHECK_MS: u64 = 1_000;

/// Bytes of a request that are budgeted ahead of their arrival.
pub(crate) const FRAME_STEP_BYTES: usize = 256 * 1024;

/// Time for one such step while other requests wait for memory.
pub(crate) const FRAME_STEP_MS_MAX: u64 = 1_000;

/// First capacity of a large request's buffer; typical produce requests never outgrow it.
pub(crate) const FRAME_CAPACITY_BYTES_MIN: usize = 2 * 1024 * 1024;

/// Bytes of incomplete requests on a node. The rest of the request budget covers one request that
/// finishes regardless, and 8 MiB of complete ones.
pub(crate) const INCOMPLETE_REQUEST_BYTES_MAX: usize =
    super::REQUEST_BYTES_IN_FLIGHT_MAX - super::REQUEST_BYTES_MAX - 8 * 1024 * 1024;

/// Idle time of a client socket before the first TCP keepalive probe.
pub(crate) const KEEPALIVE_IDLE_S: u64 = 60;

/// Time between two keepalive probes.
pub(crate) const KEEPALIVE_INTERVAL_S: u64 = 10;

/// Connections to the admin port.
pub(crate) const ADMIN_CONNECTIONS_MAX: usize = 64;

/// Descriptors kept for the metadata, segment rolls, checkpoints and new partitions.
pub(crate) const WORKING_DESCRIPTORS_MAX: usize = 1_024;

/// Milliseconds by which the controller's own session is shorter than the others, at most.
pub(crate) const CONTROLLER_SESSION_CUT_MS_MAX: u64 = 300;
