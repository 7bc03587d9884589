//! Converts a share-partition's stored state between the types of the leader's state machine and
//! those of the share coordinator. A *mark* is the position from which a new leader searches the
//! dead-letter topic for records that were already copied there.

use super::state::{Mark, Stored, StoredRange, StoredState};
use purlin_admin_api::receipts::Holder;
use purlin_base::types::Offset;
use purlin_coordinator::share::{
    ClaimedState, DeadLetterMark, Key, Range, RecordState, Token, Write,
};

/// Converts the state that the coordinator returned when this leader took over the share-partition.
pub(super) fn from_claim(
    claimed: &ClaimedState,
    start: Offset,
) -> Stored<impl Iterator<Item = StoredRange>> {
    let range = |range: Range| StoredRange {
        offsets: range.first..Offset(range.last.0.saturating_add(1)),
        state: match range.state {
            RecordState::Available => StoredState::Available,
            RecordState::Archiving => StoredState::Archiving,
            RecordState::Removed => StoredState::Removed,
            RecordState::Acquired(id) => StoredState::Acquired { member: u64::from_be_bytes(id) },
            RecordState::Held(id) => StoredState::Held(Holder(u64::from_be_bytes(id))),
            RecordState::Acknowledged | RecordState::Archived => StoredState::Finished,
        },
        deliveries: range.deliveries,
    };
    let mark = |DeadLetterMark { topic, partition, offset, is_sealed }| Mark {
        topic,
        partition,
        offset,
        is_sealed,
    };
    Stored { start, ranges: claimed.ranges.iter().map(range), mark: claimed.mark.map(mark) }
}

/// Converts the leader's state into a write to the coordinator. `token` is the leader's right to
/// write the share-partition `key`, and `sequence` numbers the writes under that token from 1.
pub(super) fn to_write(stored: &Stored, key: Key, token: Token, sequence: u64) -> Write {
    let range = |range: &StoredRange| Range {
        first: range.offsets.start,
        last: range.offsets.end.plus(-1),
        state: match range.state {
            StoredState::Available => RecordState::Available,
            StoredState::Archiving => RecordState::Archiving,
            StoredState::Removed => RecordState::Removed,
            StoredState::Acquired { member } => RecordState::Acquired(member.to_be_bytes()),
            StoredState::Held(holder) => RecordState::Held(holder.0.to_be_bytes()),
            StoredState::Finished => RecordState::Acknowledged,
        },
        deliveries: range.deliveries,
    };
    let mark = |Mark { topic, partition, offset, is_sealed }| DeadLetterMark {
        topic,
        partition,
        offset,
        is_sealed,
    };
    let ranges = stored.ranges.iter().map(range).collect();
    Write { key, token, sequence, start: stored.start, ranges, mark: stored.mark.map(mark) }
}
