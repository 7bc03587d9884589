//! DeleteTopics: remove topics by name, or by id from version 6 (KIP-516).

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use crate::types::TopicId;

request!(DeleteTopicsRequest => DeleteTopicsResponse, DeleteTopics, 1..=6, flexible 4);

schema! {
    /// Deletes topics.
    struct DeleteTopicsRequest {
        /// The topics.
        topics: Vec<DeleteTopicState>, 6..;
        /// The names.
        topic_names: Vec<Str>, 0..=5;
        /// Milliseconds that the client is ready to wait.
        timeout_ms: i32, 0..;
    }

    /// A topic by name or by id.
    struct DeleteTopicState {
        /// The name.
        name: Option<Str>, 6.., nullable 6..;
        /// The topic's id, or zero where it goes by name.
        topic_id: TopicId, 6..;
    }

    /// The result for each topic.
    struct DeleteTopicsResponse {
        /// How long a quota throttles the client, in milliseconds; 0 for no throttling.
        throttle_time_ms: i32, 1..;
        /// The results, in the order of the request.
        responses: Vec<DeletableTopicResult>, 0..;
    }

    /// The result for one topic.
    struct DeletableTopicResult {
        /// The name.
        name: Option<Str>, 0.., nullable 6..;
        /// The topic's id, or zero where it goes by name.
        topic_id: TopicId, 6..;
        /// What went wrong, if anything.
        error_code: ErrorCode, 0..;
        /// The error message, if any.
        error_message: Option<Str>, 5.., nullable 5..;
    }
}
