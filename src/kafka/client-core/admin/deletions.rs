//! Deletes topics, and reports which of their records the bucket lacks.

use super::{Admin, check, left_out, moved};
use crate::Error;
use purlin_admin_api::tags::UNSAVED_TAG;
use purlin_base::protocol::Str;
use purlin_base::protocol::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};

impl Admin {
    /// Deletes a topic, and also returns a description of the records that the bucket lacks. With
    /// `keeps_unsaved`, the deletion is refused if there are any.
    #[doc(hidden)]
    pub async fn delete_saved_topic(
        &self,
        name: &str,
        keeps_unsaved: bool,
    ) -> (Result<(), Error>, Option<String>) {
        let mut request = DeleteTopicsRequest {
            topics: vec![DeleteTopicState {
                name: Some(Str::from(name)),
                ..DeleteTopicState::default()
            }],
            topic_names: vec![Str::from(name)],
            timeout_ms: self.timeout_ms(),
            ..DeleteTopicsRequest::default()
        };
        if keeps_unsaved {
            request.unknown_tagged_fields.push(UNSAVED_TAG, Default::default());
        }
        let call = self.to_controller(&request, |response| {
            response.responses.iter().any(|topic| moved(topic.error_code))
        });
        let what = format!("deleting topic '{name}'");
        match call.await.map(|response| response.responses.into_iter().next()) {
            Ok(Some(row)) => (
                check(what, row.error_code, row.error_message.as_deref()),
                row.unknown_tagged_fields
                    .get(UNSAVED_TAG)
                    .map(|bytes| String::from_utf8_lossy(bytes).into_owned()),
            ),
            Ok(None) => (Err(left_out(what)), None),
            Err(error) => (Err(error), None),
        }
    }
}
