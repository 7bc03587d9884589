//! Limits of the PostgreSQL connectors. The *source* reads a database's changes through logical
//! replication, and its *position* says how far it has read. The *sink* writes records to tables.

use std::time::Duration;

/// The most tables of one source or sink. It is limited because a source's stored position lists
/// all its tables.
pub(crate) const TABLES_MAX: usize = 1_000;

/// The number of remembered tables above which a source forgets those whose changes it no longer
/// reads.
pub(crate) const KNOWN_TABLES_MAX: usize = 2 * TABLES_MAX;

/// How long the source waits before it reads the system catalog again, if a transaction that the
/// replication stream has reported as committed is not visible there yet.
pub(crate) const CATALOG_PAUSE: Duration = Duration::from_millis(50);

/// The most dimensions of an array in PostgreSQL.
pub(crate) const ARRAY_DIMENSIONS_MAX: usize = 6;

/// Time to connect and log in.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// Time after which a connection to an unreachable server is closed.
pub(crate) const TCP_TIMEOUT: Duration = Duration::from_secs(60);

/// Idle time before, and time between, TCP keepalive probes.
pub(crate) const TCP_KEEPALIVE: Duration = Duration::from_secs(10);

/// Time that a statement waits for a lock.
pub(crate) const LOCK_TIMEOUT: Duration = Duration::from_secs(30);

/// The most transactions that the source remembers as writers for a new partition of a table. The
/// source assumes that no server runs this many transactions at once, so that the last of them must
/// have begun after the first had ended.
pub(crate) const PARTITION_WRITERS_MAX: usize = 1_024;

/// Time within which the server flushes an asynchronous commit: three times its default
/// `wal_writer_delay`.
pub(crate) const ASYNC_COMMIT_DELAY: Duration = Duration::from_millis(600);

/// How long the source waits for a lock when it queries whether a table's partition was truncated.
/// After a timeout, it tries again later.
pub(crate) const PROBE_LOCK_TIMEOUT: Duration = Duration::from_millis(100);

/// Time after which the server ends the open transaction of a sink that has stopped sending
/// statements, and frees its locks.
pub(crate) const SINK_IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Time between status messages on a replication connection. `wal_sender_timeout` must be longer.
pub(crate) const STATUS_INTERVAL: Duration = Duration::from_millis(500);

/// Time between commits of a position that advanced without records.
pub(crate) const IDLE_COMMIT_INTERVAL: Duration = Duration::from_secs(2);

/// Time between measurements of lag and retained WAL, and between checks for tables that were
/// dropped, renamed or unpublished.
pub(crate) const MONITOR_INTERVAL: Duration = Duration::from_secs(2);

/// Time to wait for another session to release the replication slot.
pub(crate) const SLOT_RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// Time between polls of a replication slot that is in use.
pub(crate) const SLOT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Bytes of replication messages that are handed to the decoder at once.
pub(crate) const CHUNK_BYTES: usize = 64 * 1024;

/// The largest size of a replication message.
pub(crate) const MESSAGE_BYTES_MAX: usize = 128 * 1024 * 1024;
