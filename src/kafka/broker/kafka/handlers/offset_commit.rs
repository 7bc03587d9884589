//! OffsetCommit: answered once the offsets are on the disks of all in-sync replicas.

pub(super) mod resets;

use super::groups;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::offset_commit::{
    OffsetCommitPartitionResult, OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopic,
    OffsetCommitTopicResult,
};
use purlin_coordinator::{Request, Response};
use resets::PossibleReset;

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let group = request.group_id.clone();
    let topics = request.topics.clone();
    let possible_reset = PossibleReset::of(broker, call, &request).await;
    let request = Request::OffsetCommit(request);
    let result = groups::send_request(broker, call, &group, request, |response| match response {
        Response::OffsetCommit(response) => Some(response),
        _ => None,
    });
    let response = result.await.unwrap_or_else(|error_code| refused(&topics, error_code));
    if let Some(possible_reset) = possible_reset {
        possible_reset.conclude(broker, call, (&group, &topics), &response);
    }
    response
}

/// Builds the response that refuses the whole request. Every partition gets the same error, because
/// the response has no top-level error code.
pub(in crate::kafka) fn refused(
    topics: &[OffsetCommitTopic],
    error_code: ErrorCode,
) -> OffsetCommitResponse {
    let topic = |topic: &OffsetCommitTopic| {
        let partitions = topic.partitions.iter().map(|partition| OffsetCommitPartitionResult {
            partition_index: partition.partition_index,
            error_code,
            ..Default::default()
        });
        OffsetCommitTopicResult {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
            ..Default::default()
        }
    };
    OffsetCommitResponse { topics: topics.iter().map(topic).collect(), ..Default::default() }
}
