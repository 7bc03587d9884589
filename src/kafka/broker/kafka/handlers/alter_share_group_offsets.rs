//! AlterShareGroupOffsets: sets the start offsets of an empty share group (KIP-932).

use super::groups;
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_admin_api::tags::KEEPS_FINISHED_TAG;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, AlteredSharePartition,
    AlteredShareTopic,
};
use purlin_base::types::TopicId;
use purlin_coordinator::admission::Addition;
use purlin_coordinator::share::{Refusal, Reset};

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
            AlterShareGroupOffsetsResponse { responses, ..Default::default() }
        }
        Err(refusal) => AlterShareGroupOffsetsResponse {
            error_code: refusal.code,
            error_message: Some(refusal.message),
            ..Default::default()
        },
    }
}

fn refuse(row: &mut AlteredSharePartition, refusal: Refusal) {
    (row.error_code, row.error_message) = (refusal.code, Some(refusal.message));
}
