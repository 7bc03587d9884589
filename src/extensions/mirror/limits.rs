//! The limits and timeouts of mirrors, which copy topics from a source cluster.

use std::time::Duration;

/// The longest name of a mirror.
pub(crate) const NAME_BYTES_MAX: usize = 100;
/// The largest size of a mirror's settings.
pub(crate) const SETTINGS_BYTES_MAX: usize = 1024 * 1024;
/// The most bytes in a fetch response, unless its first batch is larger.
pub(crate) const FETCH_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The most bytes that one fetch requests from one partition.
pub(crate) const PARTITION_BYTES_MAX: usize = 2 * 1024 * 1024;
/// How long the source may hold a fetch while it waits for records.
pub(crate) const FETCH_WAIT_MS: i32 = 500;
/// The most changes in one metadata entry, or offsets in one call to a group coordinator.
pub(crate) const ROWS_MAX: usize = 200;
/// How often a leader stores a checkpoint, which is a partition's copy progress, in the metadata.
pub(crate) const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10);
/// The interval between checkpoints of a partition whose offsets have not changed.
pub(crate) const IDLE_CHECKPOINT_INTERVAL: Duration = Duration::from_secs(60);
/// The shortest pause between two rounds, the passes that copy topics, groups, ACLs or schemas.
pub(crate) const ROUND_INTERVAL: Duration = Duration::from_secs(2);
/// How long a failing request to the source is repeated.
pub(crate) const RETRY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the source's high watermarks must stay unchanged before a promotion, which is a planned
/// switch to this cluster.
pub(crate) const QUIET_PERIOD: Duration = Duration::from_secs(1);
/// How long a promotion or a comparison waits for a mirrored partition whose copying makes no
/// progress.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout of a mirror command, such as a promotion.
pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);
/// The most commands that connect to a source, and the most verifications, that a node runs at
/// once.
pub(crate) const JOBS_MAX: usize = 4;
/// If the copying of a partition fails, a health finding reports that once the lag reaches this.
pub(crate) const FAILING_MS: i64 = 10_000;
