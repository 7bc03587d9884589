//! Describes streams groups (KIP-1071).

use super::Admin;
use super::errors::{check, omitted_error};
use super::groups::{GroupInfo, GroupMember, host};
use crate::Error;
use crate::coordinator::Coordinator;
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::streams_group_describe::{
    DescribedStreamsGroup, StreamsGroupDescribeRequest, TaskAssignment,
};
use purlin_base::protocol::messages::streams_group_heartbeat::TaskIds;
use serde::Serialize;
use std::collections::BTreeMap;

/// The type of a streams group, in listings and descriptions.
pub const STREAMS: &str = "streams";

/// A member's tasks, named as Kafka Streams logs them: `SUBTOPOLOGY_PARTITION`.
#[derive(Debug, Clone, Serialize)]
pub struct MemberTasks {
    /// The id of the Kafka Streams process that the member runs in.
    pub process: String,
    pub active_tasks: Vec<String>,
    pub standby_tasks: Vec<String>,
}

async fn describe(coordinator: &Coordinator) -> Result<DescribedStreamsGroup, Error> {
    let request = StreamsGroupDescribeRequest {
        group_ids: vec![coordinator.group.clone()],
        ..Default::default()
    };
    let mut response = coordinator
        .call("the description", &request, 0..=i16::MAX, |response| {
            response.groups.first().map_or(ErrorCode::None, |group| group.error_code)
        })
        .await?;
    let what = format!("group '{}'", coordinator.group);
    let Some(group) = response.groups.pop() else { return Err(omitted_error(what)) };
    check(what, group.error_code, group.error_message.as_deref())?;
    Ok(group)
}

/// Returns the tasks of each member by its id, or nothing if the group is not a streams group.
pub async fn tasks(
    admin: &Admin,
    group: &GroupInfo,
) -> Result<BTreeMap<String, MemberTasks>, Error> {
    if group.kind != STREAMS {
        return Ok(BTreeMap::new());
    }
    let names = |rows: &[TaskIds]| {
        rows.iter()
            .flat_map(|row| {
                row.partitions.iter().map(|partition| format!("{}_{partition}", row.subtopology_id))
            })
            .collect()
    };
    let members = describe(&Coordinator::new(admin.cluster.clone(), &group.group)).await?.members;
    Ok(members
        .iter()
        .map(|member| {
            (
                member.member_id.to_string(),
                MemberTasks {
                    process: member.process_id.to_string(),
                    active_tasks: names(&member.assignment.active_tasks),
                    standby_tasks: names(&member.assignment.standby_tasks),
                },
            )
        })
        .collect_tree())
}

/// Describes a streams group. A member's partitions are the inputs of its active tasks.
pub(super) async fn info(admin: &Admin, coordinator: &Coordinator) -> Result<GroupInfo, Error> {
    let group = describe(coordinator).await?;
    let mut inputs: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for subtopology in group.subtopologies() {
        inputs.insert(
            &subtopology.subtopology_id,
            subtopology.inputs().map(|topic| topic.as_str()).collect(),
        );
    }
    let topics: Vec<&str> = inputs.values().flatten().copied().collect();
    admin.cluster.refresh(Some(&topics)).await?;
    let partitions = |tasks: &TaskAssignment| {
        let mut all = Vec::new();
        for row in &tasks.active_tasks {
            for topic in inputs
                .get(row.subtopology_id.as_str())
                .into_iter()
                .flatten()
                .filter_map(|name| admin.cluster.topic(name))
            {
                all.extend(
                    row.partitions
                        .iter()
                        .filter(|partition| topic.partition(partition.0).is_some())
                        .map(|partition| (topic.name.clone(), partition.0)),
                );
            }
        }
        all.sort_dyn();
        all
    };
    let members = group
        .members
        .iter()
        .map(|member| {
            let current = partitions(&member.assignment);
            let target = partitions(&member.target_assignment);
            GroupMember {
                id: member.member_id.to_string(),
                instance_id: member.instance_id.as_ref().map(ToString::to_string),
                client_id: member.client_id.to_string(),
                host: host(&member.client_host),
                target: (current != target).then_some(target),
                partitions: current,
            }
        })
        .collect();
    Ok(GroupInfo {
        group: group.group_id.to_string(),
        kind: STREAMS,
        state: group.group_state.to_string(),
        assignor: group.assignor_name.as_deref().unwrap_or_default().to_owned(),
        coordinator: coordinator.node().await?,
        members,
    })
}

/// Why a streams group is not ready, if its broker says so.
pub async fn not_ready_reason(admin: &Admin, group: &GroupInfo) -> Option<String> {
    if group.kind != STREAMS || group.state != "NotReady" {
        return None;
    }
    Some(
        describe(&Coordinator::new(admin.cluster.clone(), &group.group))
            .await
            .ok()?
            .error_message?
            .to_string(),
    )
}
