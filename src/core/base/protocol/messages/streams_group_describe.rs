//! StreamsGroupDescribe: streams groups, their topologies and their members (KIP-1071).

use super::streams_group_heartbeat::{InternalTopic, KeyValue, TaskIds, TaskOffset, UserEndpoint};
use super::streams_group_topology_description_update::Graph;
use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};

request!(
    StreamsGroupDescribeRequest => StreamsGroupDescribeResponse,
    StreamsGroupDescribe, 0..=1, flexible 0
);

schema! {
    /// Groups to describe.
    struct StreamsGroupDescribeRequest {
        /// Their ids.
        group_ids: Vec<Str>, 0..;
        /// Whether to list the caller's rights.
        include_authorized_operations: bool, 0..;
        /// Whether to add the processor graph.
        include_topology_description: bool, 1..;
    }

    /// The descriptions.
    struct StreamsGroupDescribeResponse {
        /// The delay that a quota imposes, in milliseconds.
        throttle_time_ms: i32, 0..;
        /// One for each id.
        groups: Vec<DescribedStreamsGroup>, 0..;
    }

    /// One group.
    struct DescribedStreamsGroup {
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// Its explanation.
        error_message: Option<Str>, 0.., nullable 0..;
        /// Its id.
        group_id: Str, 0..;
        /// Its state.
        group_state: Str, 0..;
        /// Its epoch.
        group_epoch: i32, 0..;
        /// The epoch of its targets.
        assignment_epoch: i32, 0..;
        /// Its topics.
        topology: Option<DescribedTopology>, 0.., nullable 0..;
        /// Its members.
        members: Vec<DescribedStreamsMember>, 0..;
        /// The caller's rights, as bits.
        authorized_operations: i32, 0.., default i32::MIN;
        /// Its processors.
        topology_description: Option<Graph>, 1.., nullable 1..;
        /// 0 not requested, 1 not stored, 2 failed, 3 present.
        topology_description_status: i8, 1..;
        /// Its assignor.
        assignor_name: Option<Str>, 1.., nullable 1..;
    }

    /// A topology, with the partition counts that are known.
    struct DescribedTopology {
        /// Its version.
        epoch: i32, 0..;
        /// Its parts.
        subtopologies: Option<Vec<DescribedSubtopology>>, 0.., nullable 0..;
    }

    /// One part.
    struct DescribedSubtopology {
        /// Its id.
        subtopology_id: Str, 0..;
        /// Inputs that users create.
        source_topics: Vec<Str>, 0..;
        /// Outputs to other parts.
        repartition_sink_topics: Vec<Str>, 0..;
        /// The logs of its stores.
        state_changelog_topics: Vec<InternalTopic>, 0..;
        /// Inputs from other parts.
        repartition_source_topics: Vec<InternalTopic>, 0..;
    }

    /// One thread.
    struct DescribedStreamsMember {
        /// Its id.
        member_id: Str, 0..;
        /// Its epoch.
        member_epoch: i32, 0..;
        /// Its static name.
        instance_id: Option<Str>, 0.., nullable 0..;
        /// Its rack.
        rack_id: Option<Str>, 0.., nullable 0..;
        /// Its client id.
        client_id: Str, 0..;
        /// Its address.
        client_host: Str, 0..;
        /// The version that it runs.
        topology_epoch: i32, 0..;
        /// Its instance.
        process_id: Str, 0..;
        /// Where it serves interactive queries.
        user_endpoint: Option<UserEndpoint>, 0.., nullable 0..;
        /// Its failure domains.
        client_tags: Vec<KeyValue>, 0..;
        /// The changelog offsets that its tasks have restored.
        task_offsets: Vec<TaskOffset>, 0..;
        /// The end offsets of those changelogs.
        task_end_offsets: Vec<TaskOffset>, 0..;
        /// Its tasks.
        assignment: TaskAssignment, 0..;
        /// The tasks that it should have.
        target_assignment: TaskAssignment, 0..;
        /// Always false.
        is_classic: bool, 0..;
    }

    /// Tasks by role.
    struct TaskAssignment {
        /// The tasks that process records.
        active_tasks: Vec<TaskIds>, 0..;
        /// The tasks that keep a copy of the state.
        standby_tasks: Vec<TaskIds>, 0..;
        /// The tasks that restore state before they become active.
        warmup_tasks: Vec<TaskIds>, 0..;
    }
}

impl DescribedSubtopology {
    /// The topics that it reads.
    pub fn inputs(&self) -> impl Iterator<Item = &Str> {
        self.source_topics
            .iter()
            .chain(self.repartition_source_topics.iter().map(|topic| &topic.name))
    }
}

impl DescribedStreamsGroup {
    /// The parts of its topology.
    pub fn subtopologies(&self) -> impl Iterator<Item = &DescribedSubtopology> {
        self.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten())
    }
}
