//! Mirrors, with the lag of their topics.

use super::{Call, Error, to_json};
use crate::security::access::{Operation, Resource};
use serde_json::json;

pub(super) async fn list(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&["search", "skip", "limit"])?;
    call.may.require(Operation::Describe, Resource::CLUSTER, "see mirrors")?;
    let (mut mirrors, mut topics, matches) =
        (call.console.host.mirrors().await, Vec::new(), params.search());
    for mirror in &mut mirrors {
        for row in
            mirror.topics.drain(..).filter(|it| matches(&it.topic) && call.may.see_topic(&it.topic))
        {
            let mut row = json!(row);
            row["mirror"] = json!(mirror.name);
            topics.push(row);
        }
    }
    to_json(&json!({ "mirrors": mirrors, "topics": params.page(topics)? }))
}
