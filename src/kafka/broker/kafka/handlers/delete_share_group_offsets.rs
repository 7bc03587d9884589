//! DeleteShareGroupOffsets: removes an empty share group's state for some topics (KIP-932).

use super::groups;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, DeletedShareTopic,
};
use purlin_base::types::TopicId;
use purlin_coordinator::share::Refusal;

pub(in crate::kafka) async fn handle(
    broker: &Broker,
    _: &Call,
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
            Ok(true) => {}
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
