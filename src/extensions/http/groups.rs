//! Serves the committed offsets and the lag of a consumer group.

use crate::listing::{render, with_partitions};
use crate::{Call, Error, Response, json};
use futures::FutureExt as _;
use purlin_client_core::Admin;
use purlin_client_core::admin::TopicPartition;
use purlin_client_core::admin::positions::{PartitionPosition, PositionReader};
use purlin_security::access::{Operation, Resource};
use serde_json::json;
use std::sync::Arc;

/// `GET /v1/groups/G`
pub(crate) async fn get(call: Call) -> Result<Response, Error> {
    call.params(&[])?;
    let group = crate::queues::group_of(&call)?;
    call.caller().require(Operation::Describe, Resource::group(group))?;
    let admin = Admin::new(Arc::clone(&call.session().await?.cluster));
    let group_positions = PositionReader::new(&admin).of(group, None).boxed().await?;
    if group_positions.partitions.is_empty() {
        let error = Error::not_found(
            "there is no consumer group of this name with committed offsets or assigned partitions",
        );
        return Err(error.with_advice("purlin group list shows the groups."));
    }
    let row = |((topic, partition), partition_position): (&TopicPartition, &PartitionPosition)| {
        let mut row = json!(partition_position.position());
        row["topic"] = json!(topic);
        row["partition"] = json!(partition);
        row["committed"] = json!(partition_position.committed.map(|offset| offset.0));
        row["log_start_offset"] = json!(partition_position.range.map(|(start, _)| start.0));
        row["log_end_offset"] = json!(partition_position.range.map(|(_, end)| end.0));
        row
    };
    let mut body = json!(group_positions.total());
    body["group"] = json!(group);
    Ok(json(
        render(move || with_partitions(&body, group_positions.partitions.iter().map(row))).await?,
    ))
}
