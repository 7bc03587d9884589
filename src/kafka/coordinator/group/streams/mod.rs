//! Streams groups (KIP-1071): the broker assigns the tasks of a Kafka Streams application to its
//! threads.
//!
//! A change of members, topics or configs raises the group's epoch. The next heartbeat computes
//! each member's target assignment, and each member then gives up tasks, and takes those that
//! others have given up.
//!
//! Invariants:
//! - A task is active on at most one member, and held at most once in a process.
//! - A member's offset commit must carry its current epoch. An older epoch is accepted only for
//!   tasks that the member has held since that epoch.
//! - No task is assigned until all topics exist, with the right partition counts.
//!
//! A *shard* is the coordinator of one partition of `__consumer_offsets`. A *step* is its handling
//! of one event, and collects the resulting records and responses (`Effects`).

mod apportion;
mod assignor;
mod describe;
mod editor;
mod group;
mod heartbeat;
mod limits;
mod member;
mod roster;
mod tasks;
#[cfg(test)]
mod tests;
mod topology;

pub(super) use group::StreamsGroup;
pub(crate) use heartbeat::Heartbeat;
pub use limits::QUICK_HEARTBEAT_MS;

use super::offsets::CommitClaim;
use super::record::streams::StreamsRecord;
use super::step::Step;
use super::table::{Group, GroupTable};
use super::timers::Timers;
use super::{Effects, Groups, Now, Topics};
use crate::error::Refusal;
use crate::limits::{GROUP_SHARD_MEMBERS_BYTES_MAX, GROUPS_PER_SHARD_MAX};
use bytes::Bytes;
use editor::GroupEditor;
use purlin_base::protocol::messages::streams_group_describe::DescribedStreamsGroup;
use purlin_base::protocol::messages::streams_group_heartbeat::{
    InternalTopic, StreamsGroupHeartbeatResponse,
};
use purlin_base::protocol::{DecodeError, ErrorCode, Str};

#[derive(Debug)]
pub enum StreamsRequest {
    Heartbeat(Box<Heartbeat>),
    /// Describes the group. `with_graph` also asks for the description that `SetGraph` stored.
    Describe {
        with_graph: bool,
    },
    /// Stores a member's encoded description of the application's processors (the graph).
    SetGraph {
        member: Str,
        topology_epoch: i32,
        graph: Bytes,
    },
}

#[derive(Debug)]
pub enum StreamsResponse {
    /// The response to a heartbeat, and the internal topics that must be created.
    Heartbeat(StreamsGroupHeartbeatResponse, Vec<InternalTopic>),
    /// The response to `Describe`.
    Described(DescribedStreamsGroup),
    /// A `SetGraph` succeeded.
    Done,
}

/// Handles the requests of streams groups. It borrows a shard's state for one step.
pub(super) struct StreamsGroups<'a> {
    table: &'a mut GroupTable,
    timers: &'a mut Timers,
}

impl<'a> StreamsGroups<'a> {
    pub(super) fn new(table: &'a mut GroupTable, timers: &'a mut Timers) -> Self {
        Self { table, timers }
    }

    /// Creates a streams group without a topology, which its first member supplies.
    pub(super) fn add_empty_streams_group(&mut self, step: &mut Step<'_>, name: &Str) {
        self.table.groups.insert(name.detach(), Group::Streams(Box::default()));
        self.edit_streams(step, name, |editor| {
            editor.write_group_value(|group_value| group_value.epoch = 1);
            editor.write_target_epoch();
        });
    }

    /// Runs `edit` on a group, and updates the shard's count of member memory. Returns `None` if no
    /// streams group has this name.
    fn edit_streams<T>(
        &mut self,
        step: &mut Step<'_>,
        name: &Str,
        edit: impl FnOnce(&mut GroupEditor<'_, '_>) -> T,
    ) -> Option<T> {
        let Group::Streams(group) = self.table.groups.get_mut(name)? else { return None };
        self.table.members_bytes -= group.bytes();
        let records_before = step.record_count();
        let result = edit(&mut GroupEditor::new(name, group, step, self.timers));
        self.table.members_bytes += group.bytes();
        if step.record_count() > records_before {
            self.table.activity.note_reassignment(name);
        }
        Some(result)
    }

    pub(super) fn remove_streams_member(&mut self, step: &mut Step<'_>, name: &Str, id: &Str) {
        self.edit_streams(step, name, |editor| editor.remove(id));
    }

    /// A rewind is a commit that moves an offset back. This notes a member's rewinds, so that
    /// delayed commits from its older epochs cannot undo them.
    pub(super) fn record_streams_rewinds(
        &mut self,
        step: &mut Step<'_>,
        name: &Str,
        id: &Str,
        claim: &CommitClaim<'_>,
    ) {
        self.edit_streams(step, name, |editor| editor.record_rewinds(id, claim));
    }

    /// Deletes a streams group, which must be empty. Its offsets stay.
    pub(super) fn delete_streams_group(&mut self, step: &mut Step<'_>, name: &Str) {
        let tombstones = [
            StreamsRecord::Graph(None),
            StreamsRecord::Topology(None),
            StreamsRecord::Target(None),
            StreamsRecord::Group(None),
        ];
        self.edit_streams(step, name, |editor| {
            tombstones.iter().for_each(|tombstone| editor.write(tombstone))
        });
        self.table.drop_group(name);
    }

    /// Starts every member's timers afresh, after this node has become the coordinator.
    pub(super) fn start_streams_groups(&mut self, step: &mut Step<'_>) {
        for (name, group) in &mut self.table.groups {
            let Group::Streams(group) = group else { continue };
            group.refresh(step.topics);
            group.balance_check_at_ms =
                Some(step.now.monotonic_ms + limits::BALANCE_CHECK_DELAY_MS);
            let ids: Vec<Str> = group.members.keys().cloned().collect();
            let mut editor = GroupEditor::new(name, group, step, self.timers);
            for id in &ids {
                editor.start_session_timer(id);
                editor.start_revocation_timer(id);
            }
        }
    }
}

impl Groups {
    pub(crate) fn handle_streams(
        &mut self,
        now: Now,
        topics: &dyn Topics,
        name: &Str,
        request: StreamsRequest,
    ) -> (Effects, Result<StreamsResponse, Refusal>) {
        let mut step = Step::new(now, topics);
        let is_full = self.table.members_bytes >= GROUP_SHARD_MEMBERS_BYTES_MAX;
        // The name is free if no group has it, or only an empty classic group. Such a group may
        // exist just to hold offsets, as after a restore.
        let is_free = self
            .table
            .groups
            .get(name)
            .is_none_or(|group| matches!(group, Group::Classic(group) if group.is_empty()));
        if let StreamsRequest::Heartbeat(heartbeat) = &request
            && heartbeat.joins()
            && is_free
        {
            if is_full
                || (self.table.groups.len() >= GROUPS_PER_SHARD_MAX
                    && !self.table.groups.contains_key(name))
            {
                return (
                    step.into_effects(),
                    Err(Refusal::new(
                        ErrorCode::GroupMaxSizeReached,
                        "the coordinator is full; delete unused groups",
                    )),
                );
            }
            self.write_group_tombstones(&mut step, name);
            self.table.groups.insert(name.detach(), Group::Streams(Box::default()));
            self.streams().edit_streams(&mut step, name, |editor| heartbeat.create(editor));
        }
        let is_heartbeat = matches!(request, StreamsRequest::Heartbeat(_));
        let response = self.streams().edit_streams(&mut step, name, |editor| match request {
            StreamsRequest::Heartbeat(heartbeat) => heartbeat.apply(editor, is_full),
            StreamsRequest::Describe { with_graph } => {
                Ok(StreamsResponse::Described(describe::describe(name, editor.group, with_graph)))
            }
            StreamsRequest::SetGraph { member, topology_epoch, graph } => {
                if !editor.group.members.contains_key(&member) {
                    return Err(ErrorCode::UnknownMemberId.into());
                }
                if topology_epoch != editor.group.topology.epoch
                    || is_full
                    || graph.len() > limits::TOPOLOGY_BYTES_MAX
                {
                    return Err(Refusal::new(
                        ErrorCode::InvalidRequest,
                        "the description is of another topology, or too large",
                    ));
                }
                if editor.group.graph.as_ref() != Some(&graph) {
                    editor.write(&StreamsRecord::Graph(Some(graph)));
                }
                Ok(StreamsResponse::Done)
            }
        });
        let response = response.unwrap_or_else(|| {
            // The member may have joined its group in a mirror's source cluster, and then failed
            // over to this one. UNKNOWN_MEMBER_ID makes it rejoin.
            if is_heartbeat && self.table.may_have_source_members(topics, name) {
                return Err(ErrorCode::UnknownMemberId.into());
            }
            let why = match self.table.groups.get(name) {
                Some(Group::Classic(_)) if is_heartbeat && !is_free => {
                    "is not a streams group; wait until its classic members have left"
                }
                Some(_) => "is not a streams group",
                None => "not found",
            };
            Err(Refusal::new(ErrorCode::GroupIdNotFound, format!("Group {name} {why}.")))
        });
        (step.into_effects(), response)
    }

    /// Applies a record of a streams group, and skips records of other kinds.
    pub(crate) fn replay_streams(
        &mut self,
        key: Bytes,
        value: Option<Bytes>,
    ) -> Result<(), DecodeError> {
        let bytes = value.as_ref().map(Bytes::len);
        let Some((name, record)) = StreamsRecord::decode(key, value)? else { return Ok(()) };
        if bytes.is_some() && !matches!(self.table.groups.get(&name), Some(Group::Streams(_))) {
            self.table.replay_classic_group(name.clone(), None);
            self.table.groups.insert(name.detach(), Group::Streams(Box::default()));
        }
        if let Some(Group::Streams(group)) = self.table.groups.get_mut(&name) {
            self.table.members_bytes -= group.bytes();
            if matches!(record, StreamsRecord::Group(None)) {
                self.table.drop_group(&name);
            } else {
                group.replay(record, bytes.unwrap_or(0));
                self.table.members_bytes += group.bytes();
            }
        }
        Ok(())
    }
}
