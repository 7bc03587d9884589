//! Bounds of tiered storage.

const MIB: u64 = 1024 * 1024;

/// Record bytes at which an object is complete.
pub(crate) const OBJECT_BYTES: u64 = 16 * MIB;

/// Record bytes at which a block is complete: the unit of downloads, checksums and expiry.
pub(crate) const BLOCK_BYTES: u64 = 4 * MIB;

/// Blocks in one object. It matters only with tiny segments.
pub(crate) const OBJECT_BLOCKS_MAX: usize = 64;

/// Bytes that an upload reads from the log at a time.
pub(crate) const READ_BYTES: u64 = MIB;

/// Memory for a node's uploads.
pub(crate) const UPLOAD_BYTES_MAX: u64 = 128 * MIB;

/// Objects that one partition uploads at once.
pub(crate) const PARTITION_UPLOADS_MAX: usize = 4;

/// Objects that one manifest adds.
pub(crate) const ROUND_OBJECTS_MAX: usize = 32;

/// Index pages that one manifest expires.
pub(crate) const ROUND_PAGES_MAX: usize = 16;

/// Partitions of a node that change their tier at once.
pub(crate) const ROUNDS_MAX: usize = 64;

/// Entries of an index page.
pub(crate) const PAGE_ENTRIES: usize = 128;

/// Leader epochs that a manifest remembers.
pub(crate) const EPOCHS_MAX: usize = 256;

/// Largest head that is read.
pub(crate) const HEAD_BYTES_MAX: u64 = 4 * MIB;

/// Heads that a restore reads at once.
pub(crate) const HEAD_READS_MAX: usize = 32;

/// Objects that one request deletes.
pub(crate) const DELETE_BATCH: usize = 1_000;

/// Other clusters' URLs to which connections are kept.
pub(crate) const ATTACHED_URLS_MAX: usize = 16;

/// Downloads in flight, for each of the two caches.
pub(crate) const DOWNLOADS_MAX: usize = 64;

/// Downloads in flight or waiting, for each of the two caches.
pub(crate) const LOADS_MAX: usize = 16 * 1024;

/// Blocks that are downloaded ahead of a sequential reader.
pub(crate) const READ_AHEAD_BLOCKS_MAX: usize = 16;

/// Blocks without records that one read skips.
pub(crate) const EMPTY_BLOCKS_MAX: usize = 8;

/// What a cached item counts for at least.
pub(crate) const CACHED_BYTES_MIN: u64 = 1024;

/// Smallest cache of index pages.
pub(crate) const INDEX_CACHE_BYTES_MIN: u64 = 2 * MIB;

/// How long a downloaded block waits for its reader before another may replace it.
pub(crate) const CACHE_HOLD_MS: u64 = 5_000;

/// How long an unused block stays cached.
pub(crate) const CACHE_IDLE_MS: u64 = 30_000;

/// How long a failed download is reported before it is tried again.
pub(crate) const FAILURE_MS: u64 = 1_000;

/// How long a look-up waits for a download, and a download for its turn.
pub(crate) const LOAD_WAIT_MS: u64 = 30_000;

/// How long a fetch without any records waits for a download, if it asked for less.
pub(crate) const FETCH_WAIT_MS: u64 = 500;

/// Partitions of one request that are looked up at once.
pub(crate) const LOOKUPS_MAX: usize = 32;

/// How long a request may take, besides the time for its bytes.
pub(crate) const REQUEST_MS: u64 = 10_000;

/// The slowest transfer that does not time out.
pub(crate) const REQUEST_BYTES_PER_MS_MIN: u64 = 100;

/// How long the store's client retries a request.
pub(crate) const RETRY_MS: u64 = 2_000;

/// Shortest time between two looks at a partition without a backlog.
pub(crate) const LOOK_MS: u64 = 500;

/// Longest pause after a failure.
pub(crate) const BACKOFF_MS_MAX: u64 = 5_000;

/// Time from an election, a failure or a topic's deletion to the search for what it left behind.
pub(crate) const SWEEP_SOON_MS: u64 = 60_000;

/// Batches of earlier producers that a leader describes to a new replica.
pub(crate) const SEED_BATCHES_MAX: usize = 20_000;

/// Threads that upload and download.
pub(crate) const THREADS_MAX: usize = 4;

const _: () = assert!(READ_BYTES <= BLOCK_BYTES && BLOCK_BYTES <= OBJECT_BYTES);
const _: () = assert!(OBJECT_BYTES <= UPLOAD_BYTES_MAX);
