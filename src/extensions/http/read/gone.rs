//! The causes of a 410 Gone response to an HTTP read: the position in the client's cursor no longer
//! exists, so the read cannot continue without missing records.

use super::ReadPosition;
use crate::Error;
use axum::http::StatusCode;
use purlin_base::types::{LeaderEpoch, Offset, TopicId};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GoneCause {
    /// The partition now starts at this offset.
    RecordsDeleted(Offset),
    /// The records from this offset on were lost or replaced.
    Truncated(Offset),
    TopicDeleted,
    /// The topic of this name has another id than the cursor's.
    TopicReplaced,
    /// The cursor has a partition or a leader epoch that the cluster has not reached, as after a
    /// restore from an older backup.
    RolledBack,
}

impl GoneCause {
    /// Returns why a position is gone, if the metadata shows that it is. `topic` has the topic's id
    /// and each partition's leader epoch, or is `None` if the topic does not exist. `topic` must be
    /// up to date with the metadata quorum, because outdated metadata would make a valid cursor
    /// look gone.
    pub(super) fn by_metadata(
        read_position: &ReadPosition,
        topic: Option<&(TopicId, Vec<LeaderEpoch>)>,
    ) -> Option<Self> {
        let Some((id, epochs)) = topic else { return Some(Self::TopicDeleted) };
        if *id != read_position.topic_id {
            return Some(Self::TopicReplaced);
        }
        let epoch = epochs.get(read_position.at.partition as usize);
        epoch.is_none_or(|epoch| *epoch < read_position.at.epoch).then_some(Self::RolledBack)
    }

    pub(super) fn error(self, topic: &str, partition: i32, offset: Offset) -> Error {
        let (cause, message) = match self {
            Self::RecordsDeleted(start) => (
                "records_deleted",
                format!(
                    "the next offset of {topic}-{partition} is {offset}, but retention or a command \
                     has deleted the records before {start}"
                ),
            ),
            Self::Truncated(end) => (
                "truncated",
                format!(
                    "the next offset of {topic}-{partition} is {offset}, but its log was truncated \
                     to {end} by a restore or an unclean election"
                ),
            ),
            Self::TopicDeleted => ("topic_deleted", format!("topic '{topic}' was deleted")),
            Self::TopicReplaced => (
                "topic_replaced",
                format!("the cursor is of another topic, or '{topic}' was re-created or restored"),
            ),
            Self::RolledBack => (
                "rolled_back",
                format!(
                    "the cursor is newer than {topic}-{partition}: the cluster was restored from \
                     an older copy"
                ),
            ),
        };
        let advice = "Start again without the cursor, at offset=earliest, latest or @TIME.";
        Error::new(StatusCode::GONE, "gone", message, advice).with("cause", cause.into())
    }
}
