//! A zombie group member, which commits its old positions long after its session has expired. The
//! commit must be rejected once another member owns its partitions.

use super::World;
use super::world::by_key;
use crate::history::{Action, Key, Kind, LogOffset, Offsets, Process};
use purlin_base::protocol::messages::offset_commit::{
    OffsetCommitPartition, OffsetCommitRequest, OffsetCommitTopic,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::PartitionIndex;
use purlin_client_core::group::Membership;
use purlin_client_core::{Cluster, Error, requests};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long the zombie waits before it commits, which is longer than its group session lasts.
const SILENCE: Duration = Duration::from_secs(8);

/// How often the zombie checks whether the run is over.
const POLL_EVERY: Duration = Duration::from_millis(200);

/// Waits, and commits the member's last positions under its old member id and epoch, all of which
/// are in `membership_state`. The run's history records the commit as an operation of `process`.
pub(super) async fn commit(world: &World, process: Process, membership_state: Membership) {
    let wake_at = Instant::now() + SILENCE;
    while Instant::now() < wake_at {
        if world.is_over() {
            return;
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
    let partition_offsets = membership_state
        .positions
        .iter()
        .map(|(topic_partition, offset)| (topic_partition.clone(), offset.0));
    let offsets: BTreeMap<Key, LogOffset> = by_key(world, partition_offsets);
    let Ok(cluster) = world.cluster("torture-zombie").await else { return };
    let action = Action::Commit(Offsets { group: world.group(), offsets });
    world.recorder.record_entry(process, Kind::Invoke, action.clone(), None);
    let (kind, error) = match send_commit(world, &cluster, &membership_state).await {
        Ok(ErrorCode::None) => (Kind::Ok, None),
        Ok(code) => (Kind::Fail, Some(code.name().to_owned())),
        Err(error) => (Kind::Info, Some(error.to_string())),
    };
    world.recorder.record_entry(process, kind, action, error);
}

/// Sends the commit to the group's coordinator, and returns the first error code of a partition.
async fn send_commit(
    world: &World,
    cluster: &Cluster,
    membership_state: &Membership,
) -> Result<ErrorCode, Error> {
    let group = Str::from(world.group());
    let coordinator_response =
        cluster.ask_any(&requests::find_coordinator(&group, requests::GROUP_KEY)).await?;
    let node = coordinator_response
        .coordinators
        .first()
        .map_or(coordinator_response.node_id, |coordinator| coordinator.node_id);
    let mut topics: Vec<OffsetCommitTopic> = Vec::new();
    for ((topic, partition), offset) in &membership_state.positions {
        let partition = OffsetCommitPartition {
            partition_index: PartitionIndex(*partition),
            committed_offset: *offset,
            ..Default::default()
        };
        match topics.last_mut() {
            Some(last) if *last.name == **topic => last.partitions.push(partition),
            _ => topics.push(OffsetCommitTopic {
                name: Str::from(topic),
                topic_id: cluster.require_topic(topic).await?.id,
                partitions: vec![partition],
                ..Default::default()
            }),
        }
    }
    let request = OffsetCommitRequest {
        group_id: group,
        generation_id_or_member_epoch: membership_state.epoch,
        member_id: Str::from(&membership_state.member),
        topics,
        ..Default::default()
    };
    let response = cluster.broker(node).await?.call(&request).await?;
    let mut codes = response.topics.iter().flat_map(|topic| &topic.partitions);
    Ok(codes
        .find(|partition_result| partition_result.error_code.is_err())
        .map_or(ErrorCode::None, |partition_result| partition_result.error_code))
}
