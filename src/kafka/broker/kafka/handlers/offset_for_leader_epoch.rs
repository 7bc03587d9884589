//! OffsetForLeaderEpoch: where an epoch ends, for consumers that look for truncation (KIP-320).

use std::time::Duration;

use tokio::time::Instant;

use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::read_only::ReadOnlyMode;
use crate::kafka::tiered_storage::FETCH_WAIT_MS;
use crate::kafka::{errors, topics};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition, OffsetForLeaderTopicResult,
};
use purlin_base::types::{LeaderEpoch, Offset, PartitionId};
use purlin_coordinator::roles::Role;
use purlin_metadata::Image;

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let roles = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|row| Role::by_name(&topic.topic, row.partition))
    });
    // This waits while the node is about to become the leader of any of these partitions.
    broker.context.roles().hold(roles).await;
    let image = broker.context.metadata.image();
    let deadline = Instant::now() + Duration::from_millis(FETCH_WAIT_MS);
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for requested in &topic.partitions {
            let result = look_up(broker, call, &image, &topic.topic, requested, deadline).await;
            partitions.push(row(requested, result));
        }
        topics.push(OffsetForLeaderTopicResult {
            partitions,
            topic: topic.topic,
            ..Default::default()
        });
    }
    OffsetForLeaderEpochResponse { topics, ..Default::default() }
}

fn row(
    requested: &OffsetForLeaderPartition,
    result: Result<(LeaderEpoch, Offset), ErrorCode>,
) -> EpochEndOffset {
    match result {
        Ok((leader_epoch, end_offset)) => EpochEndOffset {
            partition: requested.partition,
            leader_epoch,
            end_offset,
            ..Default::default()
        },
        Err(error_code) => {
            EpochEndOffset { partition: requested.partition, error_code, ..Default::default() }
        }
    }
}

/// Finds the largest epoch up to the requested one in a partition, and the offset at which it ends.
async fn look_up(
    broker: &Broker,
    call: &Call,
    image: &Image,
    name: &str,
    requested: &OffsetForLeaderPartition,
    deadline: Instant,
) -> Result<(LeaderEpoch, Offset), ErrorCode> {
    let partition =
        topics::local_replica_by_name(&broker.context, image, name, requested.partition)?;
    if let Some(end) = image.state().upstream_epoch_end(
        PartitionId::new(partition.topic_id(), requested.partition),
        requested.leader_epoch,
    ) {
        // This topic is a mirror, and inherited the epoch from the upstream topic that it copies.
        // `end` is `i64::MAX` until the cut-over, when mirroring stops and the epoch gets a fixed
        // end. If the client knows a newer leader epoch than this node does, this node may have
        // missed the cut-over, so it refuses the request.
        let is_behind = image
            .partition(partition.topic_partition())
            .is_some_and(|state| state.leader_epoch < requested.current_leader_epoch);
        return if is_behind {
            Err(ErrorCode::UnknownLeaderEpoch)
        } else {
            Ok((requested.leader_epoch, end))
        };
    }
    // A node without a metadata quorum is read-only: it serves what it knows to be committed.
    if let Some(mode) = ReadOnlyMode::of(broker, call).filter(|mode| mode.covers(&partition)) {
        mode.check_epoch(image, &partition, requested.current_leader_epoch)?;
        let end = partition.lookups().known_epoch_end(requested.leader_epoch);
        // If this read-only node does not know where the epoch ends, it reports it as still open.
        // The local log end would make a client that is further ahead rewind, and an error would
        // keep every client from reading. Clients validate again when the leader changes.
        let still_open = (requested.leader_epoch, Offset(i64::MAX));
        return Ok(end.map_err(|error| errors::partition_code(&error))?.unwrap_or(still_open));
    }
    if broker.context.metadata.may_be_fenced() {
        // Another node may lead by now and have more records. From this node's lower end offset, a
        // client that has read those records would conclude that they were truncated.
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    let local = partition
        .lookups()
        .epoch_end_offset(requested.current_leader_epoch, requested.leader_epoch)
        .map_err(|error| errors::partition_code(&error))?;
    Ok(partition.tiered().epoch_end_in_tiers(requested.leader_epoch, local, deadline).await)
}
