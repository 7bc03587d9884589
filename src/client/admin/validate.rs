//! Checking that many topics fit into a cluster together.

use super::{Admin, NewTopic, check, moved};
use crate::client::Error;
use purlin_base::protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use purlin_base::protocol::{ErrorCode, Str};

impl Admin {
    /// Fails if creating all `topics` would exceed a limit of the cluster. Creates none, and
    /// ignores their configs and other faults.
    #[doc(hidden)]
    pub async fn check_capacity(&self, topics: &[NewTopic]) -> Result<(), Error> {
        let creatable = |topic: &NewTopic| CreatableTopic {
            name: Str::from(topic.name.as_str()),
            num_partitions: topic.partitions.unwrap_or(-1),
            replication_factor: topic.replication_factor.unwrap_or(-1),
            ..CreatableTopic::default()
        };
        let request = CreateTopicsRequest {
            topics: topics.iter().map(creatable).collect(),
            timeout_ms: self.timeout_ms(),
            validate_only: true,
            ..CreateTopicsRequest::default()
        };
        let response = self
            .to_controller(&request, |it| it.topics.iter().any(|topic| moved(topic.error_code)))
            .await?;
        match response.topics.iter().find(|it| it.error_code == ErrorCode::PolicyViolation) {
            Some(refused) => {
                let what = format!("creating {} topics", topics.len());
                check(what, refused.error_code, refused.error_message.as_deref())
            }
            None => Ok(()),
        }
    }
}
