//! DescribeShareGroupOffsets: start offsets and lag (KIP-932, KIP-1226).
//!
//! As a Purlin extension, a request can also ask for each partition's *finished ranges*: the
//! offsets above the start offset that are accepted or archived, and so are never delivered again.

use super::groups::{self, ResponseBudget};
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::limits::ARRAY_ENTRIES_MAX;
use purlin_base::ordered::SortDyn as _;
use purlin_base::protocol::Str;
use purlin_base::protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, DescribeShareOffsetsGroup,
    DescribedShareOffsets, DescribedSharePartition, DescribedShareTopic, FinishedRange,
};
use purlin_base::types::{Offset, PartitionIndex, TopicId};
use purlin_coordinator::share::Progress;
use purlin_metadata::Image;
use std::collections::BTreeMap;

pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let shares = broker.context.coordinators.shares();
    let mut response = DescribeShareGroupOffsetsResponse::default();
    let mut budget = ResponseBudget::new(broker);
    for (handled_count, requested) in request.groups.into_iter().enumerate() {
        let progress = match budget.check() {
            Ok(()) => {
                groups::with_quorum(
                    broker,
                    shares.progress(&requested.group_id, requested.include_finished),
                )
                .await
            }
            Err(code) => Err(code.into()),
        };
        let mut row =
            DescribedShareOffsets { group_id: requested.group_id.clone(), ..Default::default() };
        match progress {
            Ok(progress) => {
                row.topics = topics(&broker.context.metadata.image(), requested, progress)
            }
            Err(refusal) => {
                (row.error_code, row.error_message) = (refusal.code, Some(refusal.message))
            }
        }
        budget.take(&row, call.version);
        response.groups.push(row);
        groups::yield_periodically(handled_count).await;
    }
    response
}

/// Builds one group's part of the response. `progress` has each share partition's state and lag.
fn topics(
    image: &Image,
    requested: DescribeShareOffsetsGroup,
    progress: Vec<(Progress, Option<i64>)>,
) -> Vec<DescribedShareTopic> {
    let mut known: BTreeMap<TopicId, BTreeMap<PartitionIndex, DescribedSharePartition>> =
        BTreeMap::new();
    for (progress, lag) in progress {
        let range = |(first_offset, last_offset)| FinishedRange {
            first_offset,
            last_offset,
            ..Default::default()
        };
        let finished =
            progress.finished.into_iter().filter(|_| requested.include_finished).map(range);
        let row = DescribedSharePartition {
            partition_index: progress.partition,
            start_offset: progress.start.unwrap_or(Offset::NONE),
            leader_epoch: progress.leader_epoch,
            lag: lag.unwrap_or(-1),
            finished: finished.collect(),
            ..Default::default()
        };
        known.entry(progress.topic).or_default().insert(progress.partition, row);
    }
    let mut rows = Vec::new();
    let Some(topics) = requested.topics else {
        for (topic_id, partitions) in known {
            let Some(topic) = image.topic_by_id(topic_id) else { continue };
            let topic_name = Str::from(topic.name.as_str());
            let partitions = partitions.into_values().flat_map(split).collect();
            rows.push(DescribedShareTopic {
                topic_name,
                topic_id,
                partitions,
                ..Default::default()
            });
        }
        rows.sort_dyn_by(|left, right| left.topic_name.cmp(&right.topic_name));
        return rows;
    };
    for topic in topics {
        let topic_id =
            image.topic_by_name(&topic.topic_name).map_or(TopicId::ZERO, |topic| topic.id);
        let partition = |partition_index: PartitionIndex| {
            match known.get_mut(&topic_id).and_then(|rows| rows.get_mut(&partition_index)) {
                // The ranges go out once, however often a request names the partition.
                Some(row) => {
                    let finished = std::mem::take(&mut row.finished);
                    DescribedSharePartition { finished, ..row.clone() }
                }
                None => DescribedSharePartition {
                    partition_index,
                    start_offset: Offset::NONE,
                    ..Default::default()
                },
            }
        };
        let partitions = topic.partitions.into_iter().map(partition).flat_map(split).collect();
        let topic_name = topic.topic_name;
        rows.push(DescribedShareTopic { topic_name, topic_id, partitions, ..Default::default() });
    }
    rows
}

/// Splits a partition's response entry into several if its finished ranges exceed
/// `ARRAY_ENTRIES_MAX`, the longest array that a message may have.
fn split(mut row: DescribedSharePartition) -> impl Iterator<Item = DescribedSharePartition> {
    let mut finished = std::mem::take(&mut row.finished).into_iter();
    (0..finished.len().div_ceil(ARRAY_ENTRIES_MAX).max(1)).map(move |_| DescribedSharePartition {
        finished: finished.by_ref().take(ARRAY_ENTRIES_MAX).collect(),
        ..row.clone()
    })
}
