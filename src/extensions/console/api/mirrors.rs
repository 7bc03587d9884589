//! Lists the mirrors, which copy topics from other clusters, for the web console. Each mirrored
//! topic is shown with its lag.

use super::call::{Call, to_json};
use crate::error::Error;
use purlin_security::access::{Operation, Resource};
use serde_json::json;

pub(super) async fn list(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&["search", "skip", "limit"])?;
    call.permissions.require(Operation::Describe, Resource::CLUSTER, "see mirrors")?;
    let mut mirrors = call.console.host.mirrors().await;
    let mut topics = Vec::new();
    let matches = params.search();
    for mirror in &mut mirrors {
        let rows = mirror["topics"].as_array_mut().map(std::mem::take).unwrap_or_default();
        let is_shown = |topic: &str| matches(topic) && call.permissions.can_see_topic(topic);
        for mut row in rows.into_iter().filter(|row| row["topic"].as_str().is_some_and(is_shown)) {
            row["mirror"] = mirror["name"].clone();
            topics.push(row);
        }
    }
    to_json(&json!({ "mirrors": mirrors, "topics": params.page(topics)? }))
}
