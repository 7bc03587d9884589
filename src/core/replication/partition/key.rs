//! The key by which the table, fetch sessions and fetchers find a partition.

use purlin_base::types::{PartitionIndex, TopicId};

/// A partition by its topic's id.
pub(crate) type Key = (TopicId, PartitionIndex);
