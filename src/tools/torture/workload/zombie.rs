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

/// How long the zombie is silent, which is longer than its session lasts.
const AWAY: Duration = Duration::from_secs(8);

/// How often it checks whether the run is over.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Waits, and commits what the member had, under its old name and epoch.
pub(super) async fn commit(world: &World, process: Process, held: Membership) {
    let back = Instant::now() + AWAY;
    while Instant::now() < back {
        if world.is_over() {
            return;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    let partition_offsets =
        held.positions.iter().map(|(topic_partition, offset)| (topic_partition.clone(), offset.0));
    let offsets: BTreeMap<Key, LogOffset> = by_key(world, partition_offsets);
    let Ok(cluster) = world.cluster("torture-zombie").await else { return };
    let action = Action::Commit(Offsets { group: world.group(), offsets });
    world.recorder.note(process, Kind::Invoke, action.clone(), None);
    let (kind, error) = match query(world, &cluster, &held).await {
        Ok(ErrorCode::None) => (Kind::Ok, None),
        Ok(code) => (Kind::Fail, Some(code.name().to_owned())),
        Err(error) => (Kind::Info, Some(error.to_string())),
    };
    world.recorder.note(process, kind, action, error);
}

async fn query(world: &World, cluster: &Cluster, held: &Membership) -> Result<ErrorCode, Error> {
    let group = Str::from(world.group());
    let found = cluster.call_any(&requests::find_coordinator(&group, requests::GROUP_KEY)).await?;
    let node = found.coordinators.first().map_or(found.node_id, |one| one.node_id);
    let mut topics: Vec<OffsetCommitTopic> = Vec::new();
    for ((topic, partition), offset) in &held.positions {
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
        generation_id_or_member_epoch: held.epoch,
        member_id: Str::from(&held.member),
        topics,
        ..Default::default()
    };
    let response = cluster.broker(node).await?.call(&request).await?;
    let mut codes = response.topics.iter().flat_map(|topic| &topic.partitions);
    Ok(codes.find(|one| one.error_code.is_err()).map_or(ErrorCode::None, |one| one.error_code))
}
