//! OffsetDelete: deletes committed offsets of a group (KIP-496).

use super::groups;
use super::offset_commit::resets::EarlierOffsets;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::events::{self, OffsetChange, Position};
use purlin_base::protocol::messages::offset_delete::{OffsetDeleteRequest, OffsetDeleteResponse};
use purlin_base::types::TopicId;
use purlin_coordinator::{Request, Response};

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    let group = request.group_id.clone();
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|row| row.partition_index);
        (topic.name.clone(), TopicId::ZERO, partitions.collect())
    });
    let topics = topics.collect();
    let earlier = EarlierOffsets::read(broker, call, &group, topics).await;
    let result =
        groups::send_request(broker, call, &group, Request::OffsetDelete(request), |response| {
            match response {
                Response::OffsetDelete(response) => Some(response),
                _ => None,
            }
        });
    let response = result
        .await
        .unwrap_or_else(|error_code| OffsetDeleteResponse { error_code, ..Default::default() });
    for (topic_place, topic) in response.topics.iter().enumerate() {
        let deleted = topic.partitions.iter().enumerate().filter(|(_, row)| row.error_code.is_ok());
        let changes = deleted.map(|(place, row)| OffsetChange {
            partition: row.partition_index,
            from: earlier.get(topic_place, place),
            to: Position::Absent,
        });
        events::record_group_offsets(broker, call, (&group, &topic.name), changes.collect());
    }
    response
}
