//! AlterShareGroupOffsets: sets the start offsets of an empty share group (KIP-932).

use super::groups;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::events::{self, OffsetChange, Position};
use purlin_admin_api::tags::KEEPS_FINISHED_TAG;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, AlteredSharePartition,
    AlteredShareTopic,
};
use purlin_base::types::{PartitionId, TopicId};
use purlin_coordinator::admission::Addition;
use purlin_coordinator::share::{Refusal, Reset};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a change waits to learn the start offsets from before it, which only its event needs.
const EARLIER_STARTS_WAIT: Duration = Duration::from_millis(500);

pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let image = broker.context.metadata.image();
    let mut responses = Vec::new();
    let mut resets = Vec::new();
    for requested in request.topics {
        let topic = image.topic_by_name(&requested.topic_name);
        let topic_id = topic.map_or(TopicId::ZERO, |topic| topic.id);
        let mut partitions = Vec::new();
        for change in requested.partitions {
            let partition = change.partition_index;
            let mut row =
                AlteredSharePartition { partition_index: partition, ..Default::default() };
            if topic.is_some_and(|topic| topic.partition(partition).is_some()) {
                // Purlin's extension: ranges of offsets that count as already processed, and are
                // not delivered to the group.
                let finished =
                    change.finished.iter().map(|range| (range.first_offset, range.last_offset));
                let start = change.start_offset;
                let finished = finished.collect();
                resets.push(Reset {
                    topic: topic_id,
                    partition,
                    start,
                    finished,
                    keeps_finished: change.unknown_tagged_fields.get(KEEPS_FINISHED_TAG).is_some(),
                });
            } else {
                refuse(&mut row, ErrorCode::UnknownTopicOrPartition.into());
            }
            partitions.push(row);
        }
        let topic_name = requested.topic_name;
        responses.push(AlteredShareTopic {
            topic_name,
            topic_id,
            partitions,
            ..Default::default()
        });
    }
    let earlier = earlier_starts(broker, &request.group_id).await;
    let starts: BTreeMap<_, _> = (resets.iter())
        .map(|reset| (PartitionId::new(reset.topic, reset.partition), reset.start))
        .collect_tree();
    let reset = async {
        // `Queues` is the number of share-partitions whose state the request may add.
        groups::admit(broker, call, &request.group_id, Addition::Queues(resets.len()))?;
        broker.context.coordinators.shares().reset(&request.group_id, resets).await
    };
    match groups::with_quorum(broker, reset).await {
        Ok(results) => {
            let rows = responses.iter_mut().flat_map(|topic| &mut topic.partitions);
            for (row, result) in rows.filter(|row| row.error_code.is_ok()).zip(results) {
                result.unwrap_or_else(|refusal| refuse(row, refusal));
            }
            for topic in &responses {
                let altered = topic.partitions.iter().filter(|row| row.error_code.is_ok());
                let changes = altered.map(|row| {
                    let id = PartitionId::new(topic.topic_id, row.partition_index);
                    let from = earlier.as_ref().map_or(Position::Unknown, |earlier| {
                        earlier.get(&id).copied().unwrap_or(Position::Absent)
                    });
                    OffsetChange {
                        partition: id.partition,
                        from,
                        to: starts.get(&id).copied().into(),
                    }
                });
                let subject = (request.group_id.as_str(), topic.topic_name.as_str());
                events::record_group_offsets(broker, call, subject, changes.collect());
            }
            AlterShareGroupOffsetsResponse { responses, ..Default::default() }
        }
        Err(refusal) => AlterShareGroupOffsetsResponse {
            error_code: refusal.code,
            error_message: Some(refusal.message),
            ..Default::default()
        },
    }
}

/// A share group's start offsets, or `None` if they cannot be read in time.
pub(super) async fn earlier_starts(
    broker: &Broker,
    group: &str,
) -> Option<BTreeMap<PartitionId, Position>> {
    let reading =
        groups::with_quorum(broker, broker.context.coordinators.shares().progress(group, false));
    let rows = tokio::time::timeout(EARLIER_STARTS_WAIT, reading).await.ok()?.ok()?;
    let starts = rows.into_iter().map(|(progress, _)| {
        (PartitionId::new(progress.topic, progress.partition), Position::from(progress.start))
    });
    Some(starts.collect_tree())
}

fn refuse(row: &mut AlteredSharePartition, refusal: Refusal) {
    (row.error_code, row.error_message) = (refusal.code, Some(refusal.message));
}
