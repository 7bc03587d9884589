//! The requests that check whether a node can be stopped safely.

use super::{Admin, check, source_name};
use crate::Error;
use crate::requests::{TOPIC_RESOURCE, command, describe_configs};
use purlin_admin_api::tags::STOP_TAG;
use purlin_base::protocol::ErrorCode;
use std::collections::BTreeMap;

const TOPICS_PER_REQUEST: usize = 500;

#[doc(hidden)]
impl Admin {
    /// Sends a request as JSON, and returns the response. Kafka and older releases give none.
    pub async fn stop_check(
        &self,
        question: &(impl serde::Serialize + Sync),
    ) -> Result<Option<Vec<u8>>, Error> {
        // This moves the client from a node without a quorum to the majority, if there is one.
        self.cluster.refresh(Some(&[])).await?;
        let request = command(STOP_TAG, question);
        let response = self.cluster.call_any(&request).await?;
        let message = response.error_message.as_deref();
        check("the stop check".to_owned(), response.error_code, message)?;
        Ok(response.unknown_tagged_fields.get(STOP_TAG).map(|json| json.to_vec()))
    }

    /// The `min.insync.replicas` of those topics that have one, of their own or from the cluster.
    pub async fn configured_min_isr(
        &self,
        topics: &[&str],
    ) -> Result<BTreeMap<String, i32>, Error> {
        let mut found = BTreeMap::new();
        for names in topics.chunks(TOPICS_PER_REQUEST) {
            let request = describe_configs(TOPIC_RESOURCE, names, Some(&["min.insync.replicas"]));
            let response = self.cluster.call_any(&request).await?;
            for result in &response.results {
                if result.error_code == ErrorCode::UnknownTopicOrPartition {
                    continue;
                }
                let name = result.resource_name.to_string();
                let what = format!("the settings of topic '{name}'");
                check(what, result.error_code, result.error_message.as_deref())?;
                let minimum = (result.configs.first())
                    .filter(|config| {
                        matches!(source_name(config.config_source), "topic" | "cluster")
                    })
                    .and_then(|config| config.value.as_ref()?.parse::<i32>().ok());
                if let Some(minimum) = minimum {
                    found.insert(name, minimum);
                }
            }
        }
        Ok(found)
    }
}
