//! Validates a position against the leader's log, with OffsetForLeaderEpoch (KIP-320). This module
//! does no I/O.
//!
//! A reader remembers the leader epoch of what it has read, and asks each new leader where that
//! epoch ends. If the epoch ends below the reader's position, the log was truncated, and no longer
//! has the last records that the reader saw.

use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
    OffsetForLeaderTopic,
};
use purlin_base::types::{LeaderEpoch, NodeId, Offset, PartitionIndex};

/// Whether a position from `epoch` predates the `current` leader, which may have truncated it.
pub fn needs_validation(epoch: LeaderEpoch, current: LeaderEpoch) -> bool {
    epoch.is_known() && epoch < current
}

/// One partition of an [`epoch_end_request`]. The leader of `current` is asked where `epoch` ends.
pub fn epoch_row(index: i32, current: LeaderEpoch, epoch: LeaderEpoch) -> OffsetForLeaderPartition {
    OffsetForLeaderPartition {
        partition: PartitionIndex(index),
        current_leader_epoch: current,
        leader_epoch: epoch,
        ..Default::default()
    }
}

/// Builds a client's request for the ends of leader epochs.
pub fn epoch_end_request<'a>(
    topics: impl IntoIterator<Item = (&'a str, Vec<OffsetForLeaderPartition>)>,
) -> OffsetForLeaderEpochRequest {
    let topics = topics.into_iter().map(|(name, partitions)| OffsetForLeaderTopic {
        topic: name.into(),
        partitions,
        ..Default::default()
    });
    let topics = topics.collect();
    OffsetForLeaderEpochRequest { replica_id: NodeId::NONE, topics, ..Default::default() }
}

/// The topic, the partition and the result of each row in a response.
pub fn epoch_ends(
    response: &OffsetForLeaderEpochResponse,
) -> impl Iterator<Item = (&str, i32, Result<EpochEnd, ErrorCode>)> {
    response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(move |row| {
            let end = EpochEnd { epoch: row.leader_epoch, offset: row.end_offset };
            let result = if row.error_code.is_ok() { Ok(end) } else { Err(row.error_code) };
            (&*topic.topic, row.partition.0, result)
        })
    })
}

/// The leader's latest epoch that does not exceed the requested one, and the offset after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EpochEnd {
    epoch: LeaderEpoch,
    offset: Offset,
}

impl EpochEnd {
    /// The offset after the epoch, or `None` if the leader knows no such epoch.
    pub fn offset(self) -> Option<Offset> {
        (self.offset >= Offset::ZERO).then_some(self.offset)
    }

    /// Where the log was truncated, if that is known to be below `position`.
    pub fn truncation_below(self, position: Offset) -> Option<Offset> {
        self.offset().filter(|end| *end < position)
    }

    /// Whether the log is known to have exactly this `epoch` up to `position`. This is stricter
    /// than the absence of a truncation, because an unknown epoch proves nothing.
    pub fn confirms(self, epoch: LeaderEpoch, position: Offset) -> bool {
        self.epoch == epoch && self.offset >= position
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::protocol::messages::offset_for_leader_epoch::{
        EpochEndOffset, OffsetForLeaderTopicResult,
    };

    #[test]
    fn an_unknown_epoch_neither_shows_a_truncation_nor_confirms_a_position() {
        for (epoch, offset, truncation, is_confirmed) in [
            (3, 11, None, true),
            (3, 10, None, true),
            (3, 9, Some(9), false),
            (3, 0, Some(0), false),
            (2, 10, None, false),
            (-1, -1, None, false),
        ] {
            let end = EpochEnd { epoch: LeaderEpoch(epoch), offset: Offset(offset) };
            assert_eq!(end.truncation_below(Offset(10)), truncation.map(Offset), "{end:?}");
            assert_eq!(end.confirms(LeaderEpoch(3), Offset(10)), is_confirmed, "{end:?}");
        }
    }

    #[test]
    fn only_a_known_earlier_epoch_needs_validation() {
        let needs = [-1, 3, 4, 5].map(|epoch| needs_validation(LeaderEpoch(epoch), LeaderEpoch(4)));
        assert_eq!(needs, [false, true, false, false]);
    }

    #[test]
    fn a_row_with_an_error_has_no_end() {
        let row = |index, error_code| EpochEndOffset {
            error_code,
            partition: PartitionIndex(index),
            leader_epoch: LeaderEpoch(3),
            end_offset: Offset(10),
            ..Default::default()
        };
        let topic = OffsetForLeaderTopicResult {
            topic: "orders".into(),
            partitions: vec![row(0, ErrorCode::None), row(1, ErrorCode::FencedLeaderEpoch)],
            ..Default::default()
        };
        let response = OffsetForLeaderEpochResponse { topics: vec![topic], ..Default::default() };
        let end = EpochEnd { epoch: LeaderEpoch(3), offset: Offset(10) };
        assert_eq!(
            Vec::from_iter(epoch_ends(&response)),
            [("orders", 0, Ok(end)), ("orders", 1, Err(ErrorCode::FencedLeaderEpoch))]
        );
    }
}
