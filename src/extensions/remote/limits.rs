//! Bounds of tiered storage.

const MIB: u64 = 1024 * 1024;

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

/// What a cached item counts for at least.
pub(crate) const CACHED_BYTES_MIN: u64 = 1024;

/// Smallest cache of index pages.
pub(crate) const INDEX_CACHE_BYTES_MIN: u64 = 2 * MIB;

/// How long a downloaded block waits for its reader before another may replace it.
pub(crate) const CACHE_HOLD_MS: u64 = 5_000;

/// How long an unused block stays cached.
pub(crate) const CACHE_IDLE_MS: u64 = 30_000;

/// How long an unread slice stays cached, and a partition's readers are remembered.
pub(crate) const SLICE_IDLE_MS: u64 = 600_000;

/// Smallest part of a block that is downloaded on its own.
pub(crate) const SLICE_BYTES_MIN: u64 = 256 * 1024;

/// Bytes that are downloaded ahead for all slow readers together.
pub(crate) const SLOW_AHEAD_BYTES_MAX: u64 = 24 * MIB;

/// Positions of readers that are remembered for one partition.
pub(crate) const MARKS_MAX: usize = 16;

/// The speed of a partition's readers is measured over one to two such windows.
pub(crate) const SPEED_WINDOW_MS: u64 = 1_000;

/// How long a download waits for memory before its reader has to ask again.
pub(crate) const ROOM_WAIT_MS: u64 = 1_000;

/// How long a failed download is reported before it is tried again.
pub(crate) const FAILURE_MS: u64 = 1_000;

/// How long a look-up waits for a download, and a download for its turn.
pub const LOAD_WAIT_MS: u64 = 30_000;

/// How long a request may take, besides the time for its bytes.
pub(crate) const REQUEST_MS: u64 = 10_000;

/// The slowest transfer that does not time out.
pub(crate) const REQUEST_BYTES_PER_MS_MIN: u64 = 100;

/// Batches of earlier producers that a leader describes to a new replica.
pub(crate) const SEED_BATCHES_MAX: usize = 20_000;

/// Up to this many objects are looked up one by one, and more by a listing.
pub(crate) const SINGLE_LOOKUPS_MAX: usize = 2;

/// Earlier manifests and pages that a rebuild tries as its base.
pub(crate) const REBUILD_BASES_MAX: usize = 8;

/// Largest object that a rebuild reads: a full one, and then a batch of the largest size.
pub(crate) const OBJECT_BYTES_MAX: u64 = 1024 * MIB;
