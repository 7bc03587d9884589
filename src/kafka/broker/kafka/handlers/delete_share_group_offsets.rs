//! DeleteShareGroupOffsets: removes an empty share group's state for some topics (KIP-932).

use super::alter_share_group_offsets::earlier_starts;
use super::groups;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::events::{self, OffsetChange, Position};
use purlin_admin_api::events::{SubjectKind, kind};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, DeletedShareTopic,
};
use purlin_base::types::TopicId;
use purlin_coordinator::share::Refusal;
use purlin_metadata::Draft;

pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    if request.topics.is_empty() && !request.group_id.is_empty() {
        return DeleteShareGroupOffsetsResponse::default();
    }
    let image = broker.context.metadata.image();
    let mut responses = Vec::new();
    let mut known = Vec::new();
    for requested in request.topics {
        let id = image.topic_by_name(&requested.topic_name).map(|topic| topic.id);
        let mut row = DeletedShareTopic { topic_name: requested.topic_name, ..Default::default() };
        match id {
            Some(id) => {
                row.topic_id = id;
                known.push(id);
            }
            None => refuse(&mut row, ErrorCode::UnknownTopicOrPartition.into()),
        }
        responses.push(row);
    }
    let earlier = earlier_starts(broker, &request.group_id).await.unwrap_or_default();
    let delete = broker.context.coordinators.shares().delete_offsets(&request.group_id, known);
    let results = match groups::with_quorum(broker, delete).await {
        Ok(results) => results,
        Err(refusal) => {
            return DeleteShareGroupOffsetsResponse {
                error_code: refusal.code,
                error_message: Some(refusal.message),
                ..Default::default()
            };
        }
    };
    for (row, result) in responses.iter_mut().filter(|row| row.error_code.is_ok()).zip(results) {
        match result {
            Ok(true) => {
                let starts = earlier.iter().filter(|(id, _)| id.topic_id == row.topic_id);
                let changes = starts.map(|(id, from)| OffsetChange {
                    partition: id.partition,
                    from: *from,
                    to: Position::Absent,
                });
                let draft =
                    Draft::new(kind::OFFSETS_DELETED, SubjectKind::Group, &request.group_id)
                        .in_topic(&row.topic_name)
                        .detail(format!("topic {}", row.topic_name));
                let detailed = events::with_offsets(draft.clone(), changes.collect());
                events::record(broker, call, detailed.unwrap_or(draft));
            }
            Ok(false) => {
                let message = "the group has no offsets for this topic";
                row.topic_id = TopicId::ZERO;
                refuse(row, Refusal::new(ErrorCode::UnknownTopicOrPartition, message));
            }
            Err(error) => refuse(row, error.into()),
        }
    }
    DeleteShareGroupOffsetsResponse { responses, ..Default::default() }
}

fn refuse(row: &mut DeletedShareTopic, refusal: Refusal) {
    (row.error_code, row.error_message) = (refusal.code, Some(refusal.message));
}
