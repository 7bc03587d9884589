//! The limits that this crate uses.

pub(crate) mod audit;
pub(crate) mod backup;
pub(crate) mod links;
pub(crate) mod login;
pub(crate) mod recovery;
pub mod trust;

/// How long a start waits for the lock of its data directory, in milliseconds.
pub const DIR_LOCK_MS_MAX: u64 = 2_000;

/// Threads of the data runtime, which serves clients: one per core, up to this.
pub const DATA_THREADS_MAX: usize = 16;

/// Threads of the data runtime that may wait for a disk at once: cold reads, look-ups by time.
pub const DATA_BLOCKING_THREADS_MAX: usize = 16;

/// Threads of the control runtime, which serves metadata, other nodes and probes.
pub const CONTROL_THREADS: usize = 2;

/// Threads of the control runtime that may wait for a disk at once.
pub const CONTROL_BLOCKING_THREADS_MAX: usize = 8;

/// How long such a thread waits for more work. Periodic jobs go to the threads in turn, so with a long
/// wait all those of a burst would stay, each with its stack and its cache of free memory.
pub(crate) const BLOCKING_THREAD_IDLE_MS: u64 = 1_500;

/// Bytes by which a node may grow before it looks for free memory to give back.
pub const MEMORY_GROWTH_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Threads that sync for all logs of the node.
pub const FLUSH_THREADS: usize = 4;

/// Partitions that are opened, closed or deleted at once.
pub const PARTITION_OPENERS_MAX: usize = 8;

/// How long a stopping node waits for its followers, and then for its clients before it closes their
/// connections.
pub const STOP_MS_MAX: u64 = 30_000;

/// How long `node init` waits for its seeds to say that they have a cluster already.
pub const FOUNDING_ANSWER_MS_MAX: u64 = 3_000;

/// How long a stopping node waits until others lead what it led.
pub const LEAVE_MS_MAX: u64 = 10_000;

/// ISR changes and storage failures that go to the controller in one command.
pub const ISR_CHANGES_PER_COMMAND_MAX: usize = 10_000;

/// How long the check of the advertised address waits for a connection.
pub const ADVERTISED_CHECK_MS_MAX: u64 = 3_000;

/// Milliseconds between two looks at how far groups are behind.
pub const GROUP_LAG_LOOK_MS: u64 = 10_000;

/// Committed offsets of a node that are looked at for that.
pub const GROUP_LAG_OFFSETS_MAX: usize = 100_000;
