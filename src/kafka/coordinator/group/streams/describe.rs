//! Describes a streams group for tools, and lists its members' endpoints for interactive queries.

use super::group::StreamsGroup;
use super::member::Member;
use super::tasks::{Role, Tasks, to_wire};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::messages::streams_group_describe::{
    DescribedStreamsGroup, DescribedStreamsMember, DescribedSubtopology, DescribedTopology,
    TaskAssignment,
};
use purlin_base::protocol::messages::streams_group_heartbeat::{
    EndpointPartitions, NamedPartitions, Subtopology,
};
use purlin_base::protocol::messages::streams_group_topology_description_update::Graph;
use purlin_base::protocol::schema::{Layout, Wire as _};
use purlin_base::protocol::{Message as _, Reader, Str, Writer};
use purlin_base::types::hash::fnv1a;
use purlin_metadata::state::configs::streams::ASSIGNOR;
use std::collections::BTreeSet;

// The values of `topology_description_status`. The *graph* is the description of a topology's
// processors, which a member uploads.
const GRAPH_NOT_REQUESTED: i8 = 0;
const GRAPH_NOT_STORED: i8 = 1;
const GRAPH_AVAILABLE: i8 = 3;

/// Builds a group's entry in a StreamsGroupDescribe response. `with_graph` asks for the description
/// of its processors too, if a member has uploaded one.
pub(super) fn describe(
    name: &Str,
    group: &StreamsGroup,
    with_graph: bool,
) -> DescribedStreamsGroup {
    let part = |subtopology: &Subtopology| DescribedSubtopology {
        subtopology_id: subtopology.subtopology_id.clone(),
        source_topics: subtopology.source_topics.clone(),
        repartition_sink_topics: subtopology.repartition_sink_topics.clone(),
        state_changelog_topics: subtopology
            .state_changelog_topics
            .iter()
            .map(|topic| group.layout.with_partition_count(topic))
            .collect(),
        repartition_source_topics: subtopology
            .repartition_source_topics
            .iter()
            .map(|topic| group.layout.with_partition_count(topic))
            .collect(),
        ..Default::default()
    };
    let graph = group
        .graph
        .clone()
        .filter(|_| with_graph)
        .and_then(|bytes| Graph::decode(&mut Reader::new(bytes), 0).ok());
    DescribedStreamsGroup {
        group_id: name.clone(),
        // The message says why the group is not ready. It comes without an error code, so only
        // Purlin's tools read it.
        error_message: group
            .layout
            .problem()
            .filter(|_| !group.is_empty())
            .map(|status| status.status_detail.clone()),
        group_state: Str::from_static(group.state_name()),
        group_epoch: group.group_value.epoch,
        assignment_epoch: group.target.epoch,
        topology: Some(DescribedTopology {
            epoch: group.topology.epoch,
            subtopologies: Some(group.topology.subtopologies.iter().map(part).collect()),
            ..Default::default()
        }),
        members: group.members.iter().map(describe_member).collect(),
        topology_description_status: match graph {
            Some(_) => GRAPH_AVAILABLE,
            None if with_graph => GRAPH_NOT_STORED,
            None => GRAPH_NOT_REQUESTED,
        },
        topology_description: graph,
        assignor_name: Some(Str::from_static(ASSIGNOR)),
        ..Default::default()
    }
}

fn describe_member((id, member): (&Str, &Member)) -> DescribedStreamsMember {
    let by_role = |tasks| TaskAssignment {
        active_tasks: to_wire(tasks, Role::Active),
        standby_tasks: to_wire(tasks, Role::Standby),
        ..Default::default()
    };
    let metadata = member.metadata.clone();
    let [task_offsets, task_end_offsets] = member.offsets.clone();
    DescribedStreamsMember {
        member_id: id.clone(),
        member_epoch: member.current.epoch,
        instance_id: metadata.instance,
        rack_id: metadata.rack,
        client_id: metadata.client_id,
        client_host: metadata.client_host,
        topology_epoch: metadata.topology_epoch,
        process_id: metadata.process,
        user_endpoint: metadata.endpoint,
        client_tags: metadata.tags,
        task_offsets,
        task_end_offsets,
        assignment: by_role(&member.current.assigned),
        target_assignment: by_role(&member.target),
        ..Default::default()
    }
}

/// Lists the input partitions of each endpoint, with an epoch. The epoch is a hash of the list, so
/// that all coordinators agree on it.
pub(super) fn endpoints(group: &StreamsGroup) -> (i32, Vec<EndpointPartitions>) {
    // An active task that nobody runs at the moment is listed under its target member. It must not
    // be missing, because a client counts the listed partitions to find a key's partition.
    let running: BTreeSet<_> =
        group.members.values().flat_map(|member| member.current.assigned.keys()).collect_tree();
    let listed = |member: &Member| {
        let mut tasks = member.target.clone();
        tasks.retain(|task, _| !running.contains(task));
        tasks.extend(member.current.assigned.clone());
        tasks
    };
    let entry = |member: &Member| {
        Some(EndpointPartitions {
            user_endpoint: member.metadata.endpoint.clone()?,
            active_partitions: input_partitions(group, &listed(member), Role::Active),
            standby_partitions: input_partitions(group, &member.current.assigned, Role::Standby),
            ..Default::default()
        })
    };
    let entries: Vec<_> = group.members.values().filter_map(entry).collect();
    let mut writer = Writer::new();
    entries.write(&mut writer, Layout { version: 0, flexible: true, nullable: false });
    let epoch = if entries.is_empty() {
        0
    } else {
        ((fnv1a(writer.into_bytes().iter().copied()) >> 33) as i32).max(1)
    };
    (epoch, entries)
}

/// The input partitions, by topic, of those `tasks` that have this `role`.
fn input_partitions(group: &StreamsGroup, tasks: &Tasks, role: Role) -> Vec<NamedPartitions> {
    let mut rows = Vec::new();
    for ids in to_wire(tasks, role) {
        for topic in
            group.subtopology(&ids.subtopology_id).into_iter().flat_map(Subtopology::inputs)
        {
            let count = group.layout.partitions(topic);
            rows.push(NamedPartitions {
                topic: topic.clone(),
                partitions: ids
                    .partitions
                    .iter()
                    .copied()
                    .filter(|partition| partition.0 < count)
                    .collect(),
                ..Default::default()
            });
        }
    }
    rows.retain(|row| !row.partitions.is_empty());
    rows
}
