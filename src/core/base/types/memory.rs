//! A node's memory budget, and its division among the pools.
//!
//! The shares add up to 63/64. The rest is for replication, the quorum, partitions and connections.
//! That sum leaves out `HTTP_BODIES` and `HTTP_RESPONSES`. A node that opens the HTTP port makes
//! room for these two pools by dividing its budget into 70 parts instead of 64.

/// The smallest budget.
pub const BYTES_MIN: u64 = 128 * MIB;

const MIB: u64 = 1024 * 1024;
/// The number of equal parts into which a budget without the HTTP pools is divided.
const PARTS: u64 = 64;

/// One use of memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pool {
    /// Its label in metrics.
    pub name: &'static str,
    /// The pool's share of the budget, in 64ths.
    parts: u64,
    /// The pool's largest size, beyond which more memory would gain nothing.
    mib_max: u64,
}

impl Pool {
    /// Requests of Kafka clients.
    pub const REQUESTS: Self = Self::new("requests", 8, 256);
    /// Responses to Kafka clients.
    pub const RESPONSES: Self = Self::new("responses", 8, 256);
    pub const HTTP_BODIES: Self = Self::new("http_bodies", 3, 256);
    pub const HTTP_RESPONSES: Self = Self::new("http_responses", 3, 64);
    /// Responses of the admin port and the schema registry, and those responses of the HTTP port
    /// that carry no records.
    pub const LISTINGS: Self = Self::new("listings", 1, 192);
    /// Record batches that are being decompressed and decoded.
    pub const DECODING: Self = Self::new("decoding", 12, 768);
    /// The newest batches of the logs, which are read without going to the disk.
    pub const TAIL_CACHE: Self = Self::new("tail_cache", 3, 64);
    /// Appended bytes that wait in memory for a background writer to put them into their files.
    pub const WRITE_STAGE: Self = Self::new("write_stage", 3, 48);
    /// Buffers for reading logs from the disk, including what is read ahead.
    pub const DISK_READS: Self = Self::new("disk_reads", 2, 32);
    /// Data that was downloaded from the remote tier.
    pub const REMOTE_CACHE: Self = Self::new("remote_cache", 5, 256);
    /// Objects that are being uploaded to the remote tier.
    pub const UPLOADS: Self = Self::new("uploads", 3, 128);
    /// The table of keys that log compaction builds.
    pub const COMPACTION: Self = Self::new("compaction", 2, 128);
    /// The audits that compare a partition's replicas.
    pub const AUDIT: Self = Self::new("audit", 1, 80);
    /// The state that the coordinators keep in memory, such as groups and their offsets.
    pub const COORDINATORS: Self = Self::new("coordinators", 4, u64::MAX);
    /// The state that the logs keep about idempotent producers.
    pub const PRODUCERS: Self = Self::new("producers", 3, u64::MAX);
    /// The keys by which retries of HTTP writes are recognised.
    pub const IDEMPOTENCY_KEYS: Self = Self::new("idempotency_keys", 1, u64::MAX);
    /// The state of share groups about records that wait for a later delivery.
    pub const WAITING_JOBS: Self = Self::new("waiting_jobs", 4, u64::MAX);
    /// Record batches that are held in memory for delivery to share groups.
    pub const JOB_BATCHES: Self = Self::new("job_batches", 1, 64);
    /// The responses to fetches from other clusters, whose topics this one copies.
    pub const SOURCE_FETCHES: Self = Self::new("mirrors", 1, 128);
    /// The recent load, the clients that have left, and the slow requests.
    pub const ACTIVITY: Self = Self::new("activity", 1, 32);

    const fn new(name: &'static str, parts: u64, mib_max: u64) -> Self {
        Self { name, parts, mib_max }
    }
}

/// The memory that a node may use. The default limits nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryBudget {
    bytes: u64,
    /// The number of equal parts into which `bytes` is divided: 64, or more with the HTTP pools.
    parts: u64,
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self::new(u64::MAX)
    }
}

impl MemoryBudget {
    pub fn new(bytes: u64) -> Self {
        Self { bytes: bytes.max(BYTES_MIN), parts: PARTS }
    }

    /// Adds the two HTTP pools, which shrinks the other shares.
    #[must_use]
    pub fn with_http(self) -> Self {
        Self { parts: PARTS + Pool::HTTP_BODIES.parts + Pool::HTTP_RESPONSES.parts, ..self }
    }

    /// The budget of a process whose memory is limited to `limit` bytes. A quarter is left to the
    /// page cache and to sockets.
    pub fn within(limit: u64) -> Self {
        Self::new(limit / 4 * 3)
    }

    pub fn bytes(self) -> u64 {
        self.bytes
    }

    /// The bytes that `pool` may use.
    pub fn share(self, pool: Pool) -> usize {
        let bytes = (self.bytes / self.parts * pool.parts).min(pool.mib_max.saturating_mul(MIB));
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }
}
