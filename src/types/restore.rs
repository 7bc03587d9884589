//! What `purlin cluster restore` and the brokers agree on (docs/BACKUP.md).

use super::ProducerId;

/// The topic config that marks a topic as being restored. Its value names the snapshot.
pub(crate) const RESTORE_CONFIG: &str = "purlin.restore";

/// The tagged field that makes a Produce request a restore. It repeats the config's value.
pub(crate) const RESTORE_TAG: u32 = 10_001;

/// Restored transactions have producer ids from here up, which no cluster allocates.
pub(crate) const RESTORED_PRODUCER_MIN: ProducerId = ProducerId(1 << 62);
