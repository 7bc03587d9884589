//! OffsetFetch: returns committed offsets, of one group up to version 7, and of several from
//! version 8 (KIP-709). Coordinators know only the newer form.

use super::groups::{self, ResponseBudget};
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_admin_api::lag::Detail;
use purlin_admin_api::tags::POSITION_TAG;
use purlin_base::limits::PARTITIONS_MAX;
use purlin_base::protocol::messages::offset_fetch::{
    OffsetFetchGroup, OffsetFetchGroupResult, OffsetFetchGroupTopic, OffsetFetchGroupTopicResult,
    OffsetFetchPartitionResult, OffsetFetchRequest, OffsetFetchResponse, OffsetFetchTopicResult,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{LeaderEpoch, Offset, PartitionId};
use purlin_coordinator::{FetchOffsets, Request, Response};
use std::sync::Arc;

/// First version with several groups in one request.
pub(in crate::kafka) const BATCHED_SINCE: i16 = 8;

/// First version with an error of the whole group.
pub(in crate::kafka) const GROUP_ERROR_SINCE: i16 = 2;

/// First version that knows UNSTABLE_OFFSET_COMMIT.
const UNSTABLE_SINCE: i16 = 7;

/// The value of librdkafka's `RD_KAFKA_OFFSET_STORED`, which tells it to fetch the committed
/// offset. Other clients read it as "no offset", as they do -1.
const OFFSET_TO_BE_FETCHED: Offset = Offset(-1000);

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    if call.version < BATCHED_SINCE {
        return fetch_single_group(broker, call, request).await;
    }
    let mut results = Vec::with_capacity(request.groups.len());
    let mut budget = ResponseBudget::new(broker);
    for (handled_count, group) in request.groups.into_iter().enumerate() {
        let result = match budget.check() {
            Ok(()) => fetch_from_coordinator(broker, call, group, request.require_stable).await,
            // The response is full, so this group gets an error and no rows.
            Err(error_code) => {
                let group_id = group.group_id;
                OffsetFetchGroupResult { group_id, error_code, ..Default::default() }
            }
        };
        budget.take(&result, call.version);
        results.push(result);
        groups::yield_periodically(handled_count).await;
    }
    add_unread_record_ages(broker, &mut results).await;
    OffsetFetchResponse { groups: results, ..Default::default() }
}

/// Adds the age of the group's next unread record to each partition that has `POSITION_TAG`. That
/// tagged field holds details of the group's lag, and only Purlin's tools ask for it.
async fn add_unread_record_ages(broker: &Broker, groups: &mut [OffsetFetchGroupResult]) {
    let mut offsets = Vec::new();
    let mut rows = Vec::new();
    for topic in groups.iter_mut().flat_map(|group| &mut group.topics) {
        let mut id = None;
        for row in &mut topic.partitions {
            let Some(detail) =
                row.unknown_tagged_fields.get(POSITION_TAG).and_then(|json| Detail::decode(json))
            else {
                continue;
            };
            id =
                id.or_else(|| Some(broker.context.metadata.image().topic_by_name(&topic.name)?.id));
            // A partition without a commit counts from its origin, once that is known.
            let offset = detail.origin.map_or(row.committed_offset, |origin| origin.from);
            if let Some(id) = id.filter(|_| offset >= Offset::ZERO) {
                offsets.push((PartitionId::new(id, row.partition_index), offset));
                rows.push((row, detail));
            }
        }
    }
    let Some(reporter) = broker.hooks.reporter.as_ref().filter(|_| !rows.is_empty()) else {
        return;
    };
    for ((row, detail), age_ms) in rows.into_iter().zip(Arc::clone(reporter).ages_ms(offsets).await)
    {
        row.unknown_tagged_fields = Default::default();
        row.unknown_tagged_fields.push(POSITION_TAG, Detail { age_ms, ..detail }.encode().into());
    }
}

async fn fetch_from_coordinator(
    broker: &Broker,
    call: &Call,
    group: OffsetFetchGroup,
    require_stable: bool,
) -> OffsetFetchGroupResult {
    let request = Request::OffsetFetch(FetchOffsets { group: group.clone(), require_stable });
    let group_result =
        groups::send_request(broker, call, &group.group_id, request, |response| match response {
            Response::OffsetFetch(result) => Some(result),
            _ => None,
        });
    group_result.await.unwrap_or_else(|error_code| {
        // COORDINATOR_NOT_AVAILABLE becomes NOT_COORDINATOR, on which clients look for the
        // coordinator again. Clients before Kafka 3.9 give up on codes that they don't know here.
        let error_code = match error_code {
            ErrorCode::CoordinatorNotAvailable => ErrorCode::NotCoordinator,
            other => other,
        };
        failed_group_result(call.version, group, error_code)
    })
}

/// The result for a group whose coordinator did not respond.
///
/// After a transient error, each partition is also reported as UNSTABLE_OFFSET_COMMIT, which makes
/// librdkafka ask again. On NOT_COORDINATOR alone, librdkafka finds the new coordinator but never
/// asks it for the offsets, and so never reads its partitions. Other clients act on the group's
/// error, and ignore the partitions.
fn failed_group_result(
    version: i16,
    group: OffsetFetchGroup,
    error_code: ErrorCode,
) -> OffsetFetchGroupResult {
    let is_transient =
        matches!(error_code, ErrorCode::NotCoordinator | ErrorCode::CoordinatorLoadInProgress);
    // The rows are bounded by `PARTITIONS_MAX`, as they would be on the coordinator.
    let rows: usize =
        group.topics.iter().flatten().map(|topic| topic.partition_indexes.len()).sum();
    let requested = group
        .topics
        .filter(|_| is_transient && version >= UNSTABLE_SINCE && rows <= PARTITIONS_MAX);
    let row = |partition_index| OffsetFetchPartitionResult {
        partition_index,
        // If the consumer's assignment has changed since it sent the request, librdkafka uses the
        // row's offset despite the error. This value makes it ask for the committed offset again.
        // With -1 it would apply `auto.offset.reset`.
        committed_offset: OFFSET_TO_BE_FETCHED,
        committed_leader_epoch: LeaderEpoch::NONE,
        metadata: Some(Str::EMPTY),
        error_code: ErrorCode::UnstableOffsetCommit,
        ..Default::default()
    };
    let topics = requested.into_iter().flatten().map(|topic| OffsetFetchGroupTopicResult {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic.partition_indexes.into_iter().map(row).collect(),
        ..Default::default()
    });
    let group_id = group.group_id;
    let topics = topics.collect();
    OffsetFetchGroupResult { group_id, topics, error_code, ..Default::default() }
}

/// Serves the versions before 8, which name a single group.
async fn fetch_single_group(
    broker: &Broker,
    call: &Call,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    let requested = request.topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| OffsetFetchGroupTopic {
            name: topic.name,
            partition_indexes: topic.partition_indexes,
            ..Default::default()
        });
        topics.collect::<Vec<_>>()
    });
    let group = OffsetFetchGroup {
        group_id: request.group_id,
        topics: requested.clone(),
        ..Default::default()
    };
    let result = fetch_from_coordinator(broker, call, group, request.require_stable).await;
    let failed = result.error_code != ErrorCode::None;
    let topics = if failed && call.version < GROUP_ERROR_SINCE {
        // These versions have no error field for the group, so each partition gets the error.
        requested
            .into_iter()
            .flatten()
            .map(|topic| failed_topic_result(topic, result.error_code))
            .collect()
    } else {
        let topics = result.topics.into_iter().map(|topic| OffsetFetchTopicResult {
            name: topic.name,
            partitions: topic.partitions,
            ..Default::default()
        });
        topics.collect()
    };
    OffsetFetchResponse { topics, error_code: result.error_code, ..Default::default() }
}

fn failed_topic_result(
    topic: OffsetFetchGroupTopic,
    error_code: ErrorCode,
) -> OffsetFetchTopicResult {
    let partitions =
        topic.partition_indexes.into_iter().map(|partition_index| OffsetFetchPartitionResult {
            partition_index,
            committed_offset: Offset::NONE,
            committed_leader_epoch: LeaderEpoch::NONE,
            error_code,
            ..Default::default()
        });
    OffsetFetchTopicResult {
        name: topic.name,
        partitions: partitions.collect(),
        ..Default::default()
    }
}
