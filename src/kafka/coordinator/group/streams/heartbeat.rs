//! Validates and handles StreamsGroupHeartbeat (KIP-1071). All checks precede the first change to
//! the group.

use super::editor::GroupEditor;
use super::group::{StreamsGroup, order};
use super::limits::{
    ID_BYTES_MAX, MEMBER_BYTES_MAX, MEMBERS_MAX, QUICK_HEARTBEAT_MS, STANDBYS_MAX, TASKS_MAX,
    TOPOLOGY_BYTES_MAX,
};
use super::member::{EPOCH_JOIN, EPOCH_STATIC_LEAVE};
use super::tasks::{Role, Tasks, from_wire, to_wire};
use super::topology::{self, new_status};
use super::{StreamsResponse, describe};
use crate::error::Refusal;
use crate::group::Caller;
use crate::group::record::streams::{MemberValue, StreamsRecord, TopologyValue};
use purlin_base::ordered::SortDyn as _;
use purlin_base::protocol::messages::streams_group_heartbeat::{
    Status, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, status,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_metadata::state::configs::streams::StreamsSettings;

/// The first request version whose response may report missing client tags.
const MISSING_TAGS_VERSION_MIN: i16 = 1;

/// A heartbeat that has passed the checks that need no group.
#[derive(Debug)]
pub struct Heartbeat {
    caller: Caller,
    request: StreamsGroupHeartbeatRequest,
    /// The configs that apply to this group.
    settings: StreamsSettings,
    /// The checked topology in its stored form. Only a join has one.
    topology: Option<TopologyValue>,
    /// The tasks that the member reports to have, or `None` if the request does not list them.
    owned: Option<Tasks>,
}

fn invalid(why: impl Into<Str>) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, why)
}

/// The encoded size of the record's value.
fn value_bytes(record: &StreamsRecord) -> usize {
    record.encode(&Str::EMPTY).value.map_or(0, |value| value.len())
}

/// The first rule of the protocol that the request breaks, if any.
fn validation_error(request: &StreamsGroupHeartbeatRequest) -> Option<&'static str> {
    let lists = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    let names = [
        Some(&request.group_id),
        Some(&request.member_id),
        request.instance_id.as_ref(),
        request.rack_id.as_ref(),
    ];
    let joins = request.member_epoch == EPOCH_JOIN;
    let violations = [
        (
            names.into_iter().flatten().any(|name| name.trim().is_empty()),
            "the id of a group, member, instance or rack is empty",
        ),
        (request.member_id.len() > ID_BYTES_MAX, "the member id is too long"),
        (request.member_epoch < EPOCH_STATIC_LEAVE, "the member epoch must be at least -2"),
        (
            request.member_epoch == EPOCH_STATIC_LEAVE && request.instance_id.is_none(),
            "only a static member leaves with epoch -2",
        ),
        (joins && request.rebalance_timeout_ms == -1, "a join needs a rebalance timeout"),
        (
            joins && !lists.iter().all(|list| list.as_ref().is_some_and(Vec::is_empty)),
            "a join has three empty lists of tasks",
        ),
        (joins != request.topology.is_some(), "a join has a topology, and no other heartbeat"),
        (
            lists.iter().any(|list| list.is_some() != lists[0].is_some()),
            "send all three lists of tasks, or none",
        ),
        (
            lists
                .into_iter()
                .flatten()
                .flatten()
                .map(|tasks| tasks.partitions.len())
                .sum::<usize>()
                > TASKS_MAX + STANDBYS_MAX,
            "the member has too many tasks",
        ),
        (
            request
                .topology
                .iter()
                .flat_map(|topology| &topology.subtopologies)
                .any(|subtopology| !subtopology.source_topic_regex.is_empty()),
            "a source cannot be a pattern; use group.protocol=classic",
        ),
    ];
    violations.into_iter().find(|violation| violation.0).map(|violation| violation.1)
}

impl Heartbeat {
    pub(crate) fn new(
        caller: Caller,
        mut request: StreamsGroupHeartbeatRequest,
        settings: StreamsSettings,
    ) -> Result<Self, Refusal> {
        validation_error(&request).map_or(Ok(()), |why| Err(invalid(why)))?;
        let topology = request.topology.take().map(|mut topology| {
            topology::check(&topology)?;
            topology
                .subtopologies
                .sort_dyn_by(|a, b| order(&a.subtopology_id).cmp(&order(&b.subtopology_id)));
            let value = TopologyValue {
                epoch: topology.epoch,
                subtopologies: topology.subtopologies,
                ..Default::default()
            };
            if value_bytes(&StreamsRecord::Topology(Some(value.clone()))) > TOPOLOGY_BYTES_MAX {
                return Err(format!("a topology has at most {TOPOLOGY_BYTES_MAX} bytes"));
            }
            Ok(value)
        });
        let topology = topology
            .transpose()
            .map_err(|why| Refusal::new(ErrorCode::StreamsInvalidTopology, why))?;
        let owned = request
            .active_tasks
            .as_ref()
            .zip(request.standby_tasks.as_ref())
            .map(|(active, standby)| from_wire(active, standby));
        let this = Self { caller, request, settings, topology, owned };
        if value_bytes(&StreamsRecord::Member(
            Str::EMPTY,
            Some(this.metadata(&MemberValue::default())),
        )) > MEMBER_BYTES_MAX
        {
            return Err(invalid(format!(
                "a member's ids and tags have at most {MEMBER_BYTES_MAX} bytes"
            )));
        }
        Ok(this)
    }

    pub(super) fn joins(&self) -> bool {
        self.request.member_epoch == EPOCH_JOIN
    }

    /// Merges the heartbeat into the member's `old` metadata.
    fn metadata(&self, old: &MemberValue) -> MemberValue {
        let request = &self.request;
        MemberValue {
            instance: request.instance_id.as_ref().or(old.instance.as_ref()).cloned(),
            rack: request.rack_id.as_ref().or(old.rack.as_ref()).cloned(),
            client_id: self.caller.client_id.clone(),
            client_host: self.caller.client_host.clone(),
            rebalance_timeout_ms: if request.rebalance_timeout_ms == -1 {
                old.rebalance_timeout_ms
            } else {
                request.rebalance_timeout_ms
            },
            topology_epoch: self
                .topology
                .as_ref()
                .map_or(old.topology_epoch, |topology| topology.epoch),
            process: request.process_id.as_ref().unwrap_or(&old.process).clone(),
            endpoint: request
                .user_endpoint
                .as_ref()
                .or(old.endpoint.as_ref().filter(|_| !self.joins()))
                .cloned(),
            tags: request.client_tags.as_ref().unwrap_or(&old.tags).clone(),
            session_timeout_ms: self.settings.session_timeout_ms,
            ..Default::default()
        }
    }

    /// Returns the id under which the group knows the sender, if it does.
    fn identify_member(&self, group: &StreamsGroup) -> Result<Option<Str>, Refusal> {
        let StreamsGroupHeartbeatRequest {
            member_id: id, member_epoch: epoch, instance_id, ..
        } = &self.request;
        let known = match instance_id {
            Some(_) => {
                group.members.iter().find(|member| member.1.metadata.instance == *instance_id)
            }
            None => group.members.get_key_value(id),
        };
        let Some((known_id, member)) = known else {
            return if self.joins() { Ok(None) } else { Err(ErrorCode::UnknownMemberId.into()) };
        };
        let current = &member.current;
        let missed_response = *epoch == current.previous_epoch
            && *epoch < current.epoch
            && self
                .owned
                .as_ref()
                .is_some_and(|owned| owned.keys().all(|task| current.covers(task)));
        if known_id != id && !self.joins() {
            Err(ErrorCode::FencedInstanceId.into())
        } else if known_id != id
            && (current.epoch != EPOCH_STATIC_LEAVE || group.members.contains_key(id))
        {
            Err(ErrorCode::UnreleasedInstanceId.into())
        } else if *epoch > 0 && *epoch != current.epoch && !missed_response {
            Err(Refusal::new(
                ErrorCode::FencedMemberEpoch,
                format!("the member's epoch is {}, not {epoch}; rejoin", current.epoch),
            ))
        } else {
            Ok(Some(known_id.clone()))
        }
    }

    /// Whether the heartbeat's topology has a higher epoch than the group's, or the same epoch and
    /// other subtopologies.
    fn changes_topology(&self, StreamsGroup { topology: old, .. }: &StreamsGroup) -> bool {
        self.topology.as_ref().is_some_and(|new| {
            new.epoch > old.epoch
                || (new.epoch == old.epoch && new.subtopologies != old.subtopologies)
        })
    }

    /// Fails if the heartbeat changes the topology while the group has members, or if it reports a
    /// task that the topology lacks.
    fn check_topology(&self, group: &StreamsGroup) -> Result<(), Refusal> {
        if self.changes_topology(group) && !group.is_empty() {
            return Err(invalid(
                "the group has other topics or topic configs; stop its instances, and wait until it is empty",
            ));
        }
        let member = group.members.get(&self.request.member_id);
        // Only reported tasks that the member was not assigned are checked against the topology. An
        // assigned task stays valid even if its topic has fewer partitions now.
        let mut others = self
            .owned
            .iter()
            .flat_map(Tasks::keys)
            .filter(|task| member.is_none_or(|member| !member.current.covers(task)));
        if group.layout.problem().is_none()
            && others
                .any(|((id, partition), _)| !(0..group.layout.tasks(id)).contains(&partition.0))
        {
            return Err(invalid("the member has a task that the topology lacks"));
        }
        Ok(())
    }

    /// Writes the first records of a new group, with this heartbeat's topology.
    pub(super) fn create(&self, editor: &mut GroupEditor<'_, '_>) {
        editor.write_group_value(|group_value| group_value.epoch = 1);
        editor.write_target_epoch();
        editor.write(&StreamsRecord::Topology(self.topology.clone()));
    }

    /// Applies the heartbeat to its group. If the coordinator `is_full`, new members are refused.
    pub(super) fn apply(
        &self,
        editor: &mut GroupEditor<'_, '_>,
        is_full: bool,
    ) -> Result<StreamsResponse, Refusal> {
        let request = &self.request;
        let id = &self.request.member_id;
        let known = self.identify_member(editor.group)?;
        if request.member_epoch >= EPOCH_JOIN {
            self.check_topology(editor.group)?;
        }
        if known.is_none()
            && (is_full || editor.group.members.len() >= self.settings.members_max.min(MEMBERS_MAX))
        {
            return Err(Refusal::new(
                ErrorCode::GroupMaxSizeReached,
                "the group (group.streams.max.size) or its coordinator is full",
            ));
        }
        if request.shutdown_application && editor.group.group_value.stopped_by.is_empty() {
            editor.write_group_value(|group_value| group_value.stopped_by = id.clone());
        }
        if request.member_epoch < EPOCH_JOIN {
            if request.member_epoch == EPOCH_STATIC_LEAVE {
                editor.leave_temporarily(id);
            } else {
                editor.remove(id);
            }
            let response = StreamsGroupHeartbeatResponse {
                member_id: id.clone(),
                member_epoch: request.member_epoch,
                status: Some(Vec::new()),
                ..Default::default()
            };
            return Ok(StreamsResponse::Heartbeat(response, Vec::new()));
        }
        if editor.group.is_empty() {
            if self.changes_topology(editor.group) {
                editor.write(&StreamsRecord::Topology(self.topology.clone()));
                editor.write(&StreamsRecord::Graph(None));
            }
            editor.group.next_assignment_at_ms = editor.now_ms() + self.settings.initial_delay_ms;
        }
        if let Some(old) = known.filter(|known| known != id) {
            editor.replace(&old, id);
        }
        let metadata = self.metadata(
            editor.group.members.get(id).map_or(&MemberValue::default(), |member| &member.metadata),
        );
        editor.update(id, metadata, &self.settings);
        editor.start_session_timer(id);
        if !is_full {
            editor.group.store_task_offsets(
                id,
                [request.task_offsets.as_deref(), request.task_end_offsets.as_deref()],
            );
        }
        editor.check_balance(&self.settings);
        let delay_ms = editor.assign(&self.settings);
        let is_reassigned = editor.reconcile(id, self.owned.as_ref());
        Ok(StreamsResponse::Heartbeat(
            self.respond(editor.group, is_reassigned, delay_ms),
            editor.group.layout.missing().to_vec(),
        ))
    }

    /// Builds the response. `delay_ms` is how long the group's next assignment is still put off, if
    /// it is.
    fn respond(
        &self,
        group: &mut StreamsGroup,
        is_reassigned: bool,
        delay_ms: Option<i64>,
    ) -> StreamsGroupHeartbeatResponse {
        let request = &self.request;
        let settings = &self.settings;
        let endpoints = group.endpoints.take().unwrap_or_else(|| describe::endpoints(group));
        let member = &group.members[&request.member_id];
        let current = &member.current;
        // The assignment is also sent again if the member reports other tasks than it was assigned,
        // because the response that carried the assignment may have been lost.
        let sends_assignment = is_reassigned
            || self.joins()
            || self.owned.as_ref().is_some_and(|owned| owned.keys().ne(current.assigned.keys()));
        let early_interval_ms = delay_ms
            .and_then(|delay_ms| i32::try_from(delay_ms).ok())
            .or(current.is_waiting.then_some(QUICK_HEARTBEAT_MS));
        // The heartbeat interval is not shortened while the group's topics are not ready, because a
        // client waits only two intervals for a missing source topic, and a shorter interval would
        // make it give up sooner.
        let early_interval_ms =
            early_interval_ms.filter(|_| group.layout.problem().is_none()).unwrap_or(i32::MAX);
        // While an assignment is delayed, the member's own endpoint epoch is echoed, so that it is
        // sent no new endpoint list. That list would lack the tasks of members that have left.
        let endpoints_epoch =
            if delay_ms.is_some() { request.endpoint_information_epoch } else { endpoints.0 };
        let response = StreamsGroupHeartbeatResponse {
            member_id: request.member_id.clone(),
            member_epoch: current.epoch,
            heartbeat_interval_ms: settings
                .heartbeat_interval_ms
                .min(early_interval_ms.max(QUICK_HEARTBEAT_MS)),
            task_offset_interval_ms: settings.task_offset_interval_ms,
            acceptable_recovery_lag: settings.recovery_lag,
            status: Some(self.statuses(group, &member.metadata, delay_ms.is_some())),
            active_tasks: sends_assignment.then(|| to_wire(&current.assigned, Role::Active)),
            standby_tasks: sends_assignment.then(|| to_wire(&current.assigned, Role::Standby)),
            warmup_tasks: sends_assignment.then(Vec::new),
            // Each joining member is asked for the topology description, because the application's
            // processors can change while its topics stay the same.
            topology_description_required: self.joins()
                && member.metadata.topology_epoch == group.topology.epoch,
            endpoint_information_epoch: endpoints_epoch,
            partitions_by_user_endpoint: (endpoints_epoch != request.endpoint_information_epoch)
                .then(|| endpoints.1.clone()),
            ..Default::default()
        };
        group.endpoints = Some(endpoints);
        response
    }

    /// The conditions of the group that the response reports to the member.
    fn statuses(
        &self,
        group: &StreamsGroup,
        member: &MemberValue,
        is_delayed: bool,
    ) -> Vec<Status> {
        let stopped_by = &group.group_value.stopped_by;
        let missing_tag = self.settings.tags.iter().find(|key| {
            self.caller.version >= MISSING_TAGS_VERSION_MIN
                && member.tags.iter().all(|tag| tag.key.as_str() != *key)
        });
        let all = [
            (member.topology_epoch < group.topology.epoch)
                .then(|| new_status(status::STALE_TOPOLOGY, "the group has a newer topology")),
            is_delayed
                .then(|| new_status(status::DELAYED, "the assignment waits for more members")),
            group.layout.problem().cloned(),
            (!stopped_by.is_empty()).then(|| {
                new_status(
                    status::SHUTDOWN,
                    format!("member {stopped_by} has asked the application to stop"),
                )
            }),
            missing_tag
                .map(|key| new_status(status::MISSING_TAGS, format!("set client.tag.{key}"))),
        ];
        all.into_iter().flatten().collect()
    }
}
