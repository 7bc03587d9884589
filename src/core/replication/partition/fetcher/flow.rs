//! Which fetch responses a follower applies to one partition of its fetch session. Several fetches
//! may be in flight, so the leader sends further records without waiting for the follower's next
//! fetch offset (its *position*).
//!
//! A response does not say which position it refers to, and compaction allows gaps between offsets.
//! So records that were sent ahead are accepted only if they begin exactly at the log end. Anything
//! else is requested again.

use purlin_base::protocol::records::BatchHeader;
use purlin_base::types::Offset;
use purlin_rpc::replica::{Fetched, FetchedPartition};

/// Which position a partition's next response has to refer to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flow {
    /// The next response refers to the position that was last requested.
    Requested,
    /// The replica is in sync and has no corrupt records, and the next response must continue its
    /// log at this offset.
    Streaming(Offset),
    /// Responses are ignored until the partition is requested again from its log end.
    Interrupted,
}

impl Flow {
    /// Returns the offset at which the response continues the follower's log, or `None` if the
    /// response must be ignored.
    pub(super) fn admit(
        self,
        requested: Offset,
        partition_response: &FetchedPartition,
        records: &[u8],
    ) -> Option<Offset> {
        let begins_at = |end| {
            records.is_empty()
                || BatchHeader::parse(records).is_ok_and(|header| header.base_offset == end)
        };
        match self {
            Self::Requested => Some(requested),
            Self::Streaming(end) => {
                (is_regular_response(partition_response) && begins_at(end)).then_some(end)
            }
            Self::Interrupted => None,
        }
    }
}

/// Whether the response has no error and no divergence, and does not permit this replica to
/// truncate corrupt records (`unneeded_above`).
pub(super) fn is_regular_response(partition_response: &FetchedPartition) -> bool {
    matches!(partition_response.outcome, Ok(Fetched { diverging: None, unneeded_above: None, .. }))
}
