//! ListOffsets: finds offsets by timestamp, or special ones such as earliest and latest (KIP-79,
//! KIP-734).

use std::collections::HashMap;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::time::{Instant, timeout_at};

use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::read_only::{self, ReadOnlyMode};
use crate::kafka::tiered_storage::LOOKUPS_MAX;
use crate::kafka::{errors, topics};
use purlin_admin_api::tags::{HORIZON_TAG, TOMBSTONES_TAG};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse,
};
use purlin_base::remote_tier::LOAD_WAIT_MS;
use purlin_base::types::{NodeId, PartitionIndex};
use purlin_coordinator::roles::Role;
use purlin_metadata::Image;
use purlin_replication::partition::{Isolation, ListedOffset, OffsetSpec};

/// The replica id of tools that compare replicas. Any replica responds, from its whole log.
const DEBUGGING_REPLICA: NodeId = NodeId(-2);

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    // The request waits while this node may have been fenced, or is about to become the leader of
    // one of the partitions.
    read_only::wait_for_session_outcome(broker).await;
    let roles = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|row| Role::by_name(&topic.name, row.partition_index))
    });
    broker.context.roles().hold(roles).await;
    let image = broker.context.metadata.image();
    let isolation = (request.replica_id != DEBUGGING_REPLICA)
        .then(|| Isolation::from_wire(request.isolation_level));
    let mut times_requested: HashMap<(&str, PartitionIndex), usize> = HashMap::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            *times_requested.entry((&topic.name, partition.partition_index)).or_default() += 1;
        }
    }
    let wants_horizon = request.unknown_tagged_fields.get(HORIZON_TAG).is_some();
    let wait_ms = u64::try_from(request.timeout_ms).ok().filter(|ms| *ms > 0);
    let deadline = Instant::now() + Duration::from_millis(wait_ms.unwrap_or(LOAD_WAIT_MS));
    let requested = request
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(move |entry| (topic, entry)));
    let image = &*image;
    let times_requested = &times_requested;
    let look_ups = stream::iter(requested).map(|(topic, requested)| async move {
        if times_requested.get(&(&*topic.name, requested.partition_index)) > Some(&1) {
            return Err(ErrorCode::InvalidRequest);
        }
        let listing = look_up(broker, call, image, &topic.name, requested, isolation);
        if !is_tiered(image, &topic.name, requested) {
            return listing.await;
        }
        timeout_at(deadline, listing).await.unwrap_or(Err(ErrorCode::RequestTimedOut))
    });
    // Lookups run concurrently only if a partition has tiered storage, because only requests to the
    // object store gain from that.
    let has_tiers = (request.topics.iter())
        .any(|topic| topic.partitions.iter().any(|entry| is_tiered(image, &topic.name, entry)));
    let mut look_ups = look_ups.buffered(if has_tiers { LOOKUPS_MAX } else { 1 }).boxed();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in &topic.partitions {
            let listed = look_ups.next().await.expect("invariant: one result for each partition");
            let mut row = partition_response(partition.partition_index, listed);
            if wants_horizon && listed.is_ok() {
                add_horizon(broker, image, &topic.name, &mut row);
            }
            partitions.push(row);
        }
        let name = topic.name.clone();
        topics.push(ListOffsetsTopicResponse { name, partitions, ..Default::default() });
    }
    ListOffsetsResponse { topics, ..Default::default() }
}

fn is_tiered(image: &Image, name: &str, requested: &ListOffsetsPartition) -> bool {
    image
        .topic_by_name(name)
        .is_some_and(|topic| topic.bounds(requested.partition_index).pointer().is_some())
}

/// Adds two tagged fields. One is the compaction horizon: below it, compaction may have removed
/// tombstones and markers. The other says which tombstones the leader has removed. They tell a
/// reader with its own copy of the partition, such as a backup, whether it may have missed
/// deletions.
fn add_horizon(broker: &Broker, image: &Image, name: &str, row: &mut ListOffsetsPartitionResponse) {
    let hosted =
        topics::local_replica_by_name(&broker.context, image, name, row.partition_index).ok();
    let Some(partition) = hosted.filter(|partition| partition.is_leader()) else { return };
    if let Some((horizon, tombstones)) =
        partition.history().horizon().zip(partition.history().tombstones())
    {
        row.unknown_tagged_fields.push(HORIZON_TAG, horizon.encode().into());
        row.unknown_tagged_fields.push(TOMBSTONES_TAG, tombstones.encode().into());
    }
}

fn partition_response(
    partition_index: PartitionIndex,
    listed: Result<ListedOffset, ErrorCode>,
) -> ListOffsetsPartitionResponse {
    let (error_code, listed) = match listed {
        Ok(listed) => (ErrorCode::None, listed),
        Err(code) => (code, ListedOffset::NOTHING),
    };
    ListOffsetsPartitionResponse {
        partition_index,
        error_code,
        timestamp: listed.timestamp.0,
        offset: listed.offset,
        leader_epoch: listed.leader_epoch,
        ..Default::default()
    }
}

/// Finds the requested offset in one partition. `isolation` is `None` for `DEBUGGING_REPLICA`,
/// which is answered from this replica's whole log.
async fn look_up(
    broker: &Broker,
    call: &Call,
    image: &Image,
    name: &str,
    requested: &ListOffsetsPartition,
    isolation: Option<Isolation>,
) -> Result<ListedOffset, ErrorCode> {
    let version = call.version;
    let spec = OffsetSpec::from_wire(requested.timestamp)
        .filter(|spec| version >= version_min_for(*spec))
        .ok_or(ErrorCode::UnsupportedVersion)?;
    let partition =
        topics::local_replica_by_name(&broker.context, image, name, requested.partition_index)?;
    let pools = &broker.hooks.pools;
    // Searches by timestamp wait for a turn, which limits how many run at once.
    let _turn = match spec {
        OffsetSpec::Timestamp(_) | OffsetSpec::MaxTimestamp => {
            let turns = if is_tiered(image, name, requested) {
                &pools.tiered_lookups
            } else {
                &pools.local_lookups
            };
            Some(turns.take(call.owner(name)).await)
        }
        _ => None,
    };
    let Some(isolation) = isolation else {
        let listed =
            partition.lookups().list_local_offset(spec, requested.current_leader_epoch).await;
        return listed.map_err(|error| errors::list_offsets_code(&error, version));
    };
    // In read-only mode, the replica answers from what it knows. If it cannot, `refer` sends the
    // client to another replica.
    if let Some(mode) = ReadOnlyMode::of(broker, call).filter(|mode| mode.covers(&partition)) {
        mode.check_epoch(image, &partition, requested.current_leader_epoch)?;
        return partition.lookups().list_known_offset(spec, isolation).await.map_err(|error| {
            mode.refer(partition.topic_partition());
            errors::list_offsets_code(&error, version)
        });
    }
    if broker.context.metadata.may_be_fenced() {
        // The request is refused, because another node may lead by now and be ahead. An old offset
        // from this node would move the client's position back.
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    partition
        .lookups()
        .list_offset(spec, isolation, requested.current_leader_epoch)
        .await
        .map_err(|error| errors::list_offsets_code(&error, version))
}

/// The first ListOffsets version that may ask for `spec`.
fn version_min_for(spec: OffsetSpec) -> i16 {
    match spec {
        OffsetSpec::Timestamp(_) | OffsetSpec::Latest | OffsetSpec::Earliest => 0,
        OffsetSpec::MaxTimestamp => 7,
        OffsetSpec::EarliestLocal => 8,
        OffsetSpec::LatestTiered => 9,
        OffsetSpec::EarliestPendingUpload => 11,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_replication::partition;

    #[test]
    fn trap_6_special_meaning_and_version() {
        let first = |timestamp| OffsetSpec::from_wire(timestamp).map(version_min_for);
        assert_eq!([-1, -2, 0, 5].map(first), [Some(0); 4]);
        assert_eq!([-3, -4, -5, -6].map(first), [Some(7), Some(8), Some(9), Some(11)]);
        assert_eq!(first(-7), None);
    }

    #[test]
    fn trap_6_time_nothing_found() {
        let row = partition_response(PartitionIndex(0), Ok(ListedOffset::NOTHING));
        assert_eq!(row.error_code, ErrorCode::None);
        assert_eq!((row.offset.0, row.timestamp, row.leader_epoch.0), (-1, -1, -1));
    }

    #[test]
    fn trap_6_linear_deposed_leader_answers() {
        let unknown = partition::Error::OffsetNotAvailable;
        assert_eq!(errors::list_offsets_code(&unknown, 5), ErrorCode::OffsetNotAvailable);
        assert_eq!(errors::list_offsets_code(&unknown, 4), ErrorCode::LeaderNotAvailable);
    }
}
