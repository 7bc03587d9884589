//! DeleteShareGroupOffsets: removes an empty share group's state for some topics (KIP-932).

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use crate::types::TopicId;

request!(
    DeleteShareGroupOffsetsRequest => DeleteShareGroupOffsetsResponse,
    DeleteShareGroupOffsets, 0..=0, flexible 0
);

schema! {
    /// The state to remove.
    struct DeleteShareGroupOffsetsRequest {
        /// The group.
        group_id: Str, 0..;
        /// The topics.
        topics: Vec<DeleteShareTopic>, 0..;
    }

    /// One topic of a request.
    struct DeleteShareTopic {
        /// The topic's name.
        topic_name: Str, 0..;
    }

    /// The outcomes.
    struct DeleteShareGroupOffsetsResponse {
        /// The delay that a quota imposes, in milliseconds.
        throttle_time_ms: i32, 0..;
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// Its explanation.
        error_message: Option<Str>, 0.., nullable 0..;
        /// The topics.
        responses: Vec<DeletedShareTopic>, 0..;
    }

    /// One topic of a response.
    struct DeletedShareTopic {
        /// The topic's name.
        topic_name: Str, 0..;
        /// The topic.
        topic_id: TopicId, 0..;
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// Its explanation.
        error_message: Option<Str>, 0.., nullable 0..;
    }
}
