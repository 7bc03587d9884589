//! Limits of mirrors.

use std::time::Duration;

pub(crate) const NAME_BYTES_MAX: usize = 100;
pub(crate) const SETTINGS_BYTES_MAX: usize = 1024 * 1024;
/// Bytes of a fetch response, unless its first batch is larger.
pub(crate) const FETCH_BYTES_MAX: usize = 8 * 1024 * 1024;
pub(crate) const PARTITION_BYTES_MAX: usize = 2 * 1024 * 1024;
pub(crate) const FETCH_WAIT_MS: i32 = 500;
/// Rows of a metadata entry or a coordinator's step.
pub(crate) const ROWS_MAX: usize = 200;
pub(crate) const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10);
/// The same for a partition in which only the time has moved.
pub(crate) const IDLE_CHECKPOINT_INTERVAL: Duration = Duration::from_secs(60);
/// The least pause between two copies of topics, groups, ACLs or schemas.
pub(crate) const ROUND_INTERVAL: Duration = Duration::from_secs(2);
/// How long a failing request to the source is repeated.
pub(crate) const RETRY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the source's ends must not move before a promotion.
pub(crate) const STILLNESS: Duration = Duration::from_secs(1);
/// How long a promotion or a comparison waits for a copy that does not advance.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(20);
pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);
/// Commands that connect to a source, and verifications, on a node at a time.
pub(crate) const JOBS_MAX: usize = 4;
/// The lag from which health reports a failing copy, and a working one.
pub(crate) const FAILING_MS: i64 = 10_000;
