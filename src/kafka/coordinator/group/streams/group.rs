//! The state of a streams group (KIP-1071). Its stored part changes only by replaying records.

use super::limits::OFFSETS_MAX;
use super::member::{CurrentAssignment, Member};
use super::tasks::{Role, Task, from_stored};
use super::topology::Layout;
use crate::group::memory::free_if_empty;
use crate::group::offsets::CommitClaim;
use crate::group::record::TargetValue;
use crate::group::record::streams::{GroupValue, StreamsRecord};
use crate::group::{Topic, Topics};
use bytes::Bytes;
use purlin_base::protocol::messages::streams_group_heartbeat::{
    EndpointPartitions, Subtopology, TaskOffset, Topology,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::hash::fnv1a;
use purlin_base::types::{PartitionIndex, TimestampMs};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(in crate::group) struct StreamsGroup {
    /// The stored record of the group itself, which has the group epoch.
    pub(super) group_value: GroupValue,
    /// The epoch and time of the target assignment.
    pub(super) target: TargetValue,
    /// The topology, with its subtopologies sorted by [`order`].
    pub(super) topology: Topology,
    /// The encoded description of the application's processors, which a member uploads for tools.
    pub(super) graph: Option<Bytes>,
    pub(super) members: BTreeMap<Str, Member>,
    /// An estimate of the memory that the topology takes.
    topology_bytes: usize,
    members_bytes: usize,

    // The rest is not stored.
    /// The task and partition counts that follow from the topology and the existing topics.
    pub(super) layout: Layout,
    /// The hash of the topic ids and partition counts from which `layout` was derived.
    layout_hash: Option<u64>,
    /// The earliest time at which the next target assignment may be computed.
    pub(super) next_assignment_at_ms: i64,
    /// When to check that the members' target assignments are balanced.
    pub(super) balance_check_at_ms: Option<i64>,
    /// A cache of the members' endpoints, with its epoch.
    pub(super) endpoints: Option<(i32, Vec<EndpointPartitions>)>,
}

/// The sort key of a subtopology id. Kafka Streams numbers its subtopologies in the order in which
/// records flow through them. Comparing the length first sorts "2" before "10".
pub(super) fn order(id: &Str) -> (usize, &str) {
    (id.len(), id)
}

impl StreamsGroup {
    pub(in crate::group) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(in crate::group) fn bytes(&self) -> usize {
        self.topology_bytes + self.members_bytes + self.graph.as_ref().map_or(0, Bytes::len)
    }

    pub(in crate::group) fn state_name(&self) -> &'static str {
        if self.is_empty() {
            "Empty"
        } else if self.layout.problem().is_some() {
            "NotReady"
        } else if self.group_value.epoch > self.target.epoch {
            "Assigning"
        } else if self.members.values().all(|member| member.current.is_settled(self.target.epoch)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// The time from which the retention of the group's offsets counts, or `NONE` while it has
    /// members.
    pub(in crate::group) fn offset_expiry_start(&self) -> TimestampMs {
        if self.is_empty() { self.target.time } else { TimestampMs::NONE }
    }

    pub(in crate::group) fn is_subscribed(&self, topic: &str) -> bool {
        !self.is_empty() && self.subtopology_reading(topic).is_some()
    }

    /// The subtopology that has this topic as an input.
    fn subtopology_reading(&self, topic: &str) -> Option<&Subtopology> {
        self.topology
            .subtopologies
            .iter()
            .find(|part| part.inputs().any(|input| input.as_str() == topic))
    }

    pub(super) fn subtopology(&self, id: &Str) -> Option<&Subtopology> {
        let parts = &self.topology.subtopologies;
        parts.get(
            parts
                .binary_search_by(|subtopology| order(&subtopology.subtopology_id).cmp(&order(id)))
                .ok()?,
        )
    }

    pub(in crate::group) fn check_epoch(&self, id: &str, epoch: i32) -> Result<(), ErrorCode> {
        let member = self.members.get(id).ok_or(ErrorCode::UnknownMemberId)?;
        if member.current.epoch == epoch { Ok(()) } else { Err(ErrorCode::StaleMemberEpoch) }
    }

    /// Checks that the member `id` may commit offsets. `claim` is what its request states, such as
    /// its member epoch.
    pub(in crate::group) fn check_commit(
        &self,
        id: &str,
        claim: &CommitClaim<'_>,
    ) -> Result<(), ErrorCode> {
        if claim.epoch() < 0 && self.is_empty() {
            return Ok(());
        }
        let current = &self.members.get(id).ok_or(ErrorCode::UnknownMemberId)?.current;
        let held_since =
            |topic: &Topic, partition| current.held_since(&self.active_task(topic, partition)?);
        let is_valid = claim.is_valid(current.epoch, !current.revoking.is_empty(), held_since);
        if is_valid { Ok(()) } else { Err(ErrorCode::StaleMemberEpoch) }
    }

    /// The active task that reads this input partition, and so commits its offsets.
    pub(super) fn active_task(
        &self,
        topic: &Topic,
        partition: PartitionIndex,
    ) -> Option<(Task, Role)> {
        Some((
            (self.subtopology_reading(&topic.name)?.subtopology_id.clone(), partition),
            Role::Active,
        ))
    }

    /// Derives the layout again if the topology's topics have changed, and returns their hash.
    pub(super) fn refresh(&mut self, topics: &dyn Topics) -> u64 {
        let known = self.topology.topics().filter_map(|name| topics.by_name(name));
        let hash =
            fnv1a(known.flat_map(|topic| {
                topic.id.0.into_iter().chain(topic.partition_count.to_be_bytes())
            }));
        if self.layout_hash.replace(hash) != Some(hash) {
            (self.layout, self.endpoints) = (Layout::of(&self.topology, topics), None);
        }
        hash
    }

    /// Stores the offsets that a member has reported. `reported` has the task offsets first, and
    /// the task end offsets second.
    pub(super) fn store_task_offsets(&mut self, id: &Str, reported: [Option<&[TaskOffset]>; 2]) {
        for (index, rows) in reported.into_iter().enumerate() {
            let Some(rows) = rows else { continue };
            // The rows use the topology's ids, so that they do not keep the request's buffer alive.
            let kept = rows
                .iter()
                .take(OFFSETS_MAX)
                .filter_map(|row| {
                    Some(TaskOffset {
                        subtopology_id: self
                            .subtopology(&row.subtopology_id)?
                            .subtopology_id
                            .clone(),
                        partition: row.partition,
                        offset: row.offset,
                        ..Default::default()
                    })
                })
                .collect();
            self.change(id, |member| member.offsets[index] = kept);
        }
    }

    /// Applies a record. After compaction, a member's records may come in any order. So each of
    /// them creates the member if it has a value, and removes the member if it is a tombstone.
    pub(super) fn replay(&mut self, record: StreamsRecord, value_bytes: usize) {
        self.endpoints = None;
        match record {
            StreamsRecord::Group(value) => self.group_value = value.unwrap_or_default(),
            StreamsRecord::Target(value) => self.target = value.unwrap_or_default(),
            StreamsRecord::Graph(value) => self.graph = value,
            StreamsRecord::Topology(value) => {
                let value = value.unwrap_or_default();
                self.topology = Topology {
                    epoch: value.epoch,
                    subtopologies: value.subtopologies,
                    ..Default::default()
                };
                // The factor of 4 covers the decoded topology and its partial copy in the layout.
                (self.topology_bytes, self.layout_hash) = (4 * value_bytes, None);
            }
            StreamsRecord::Member(id, Some(value)) => self.change(&id, |member| {
                (member.metadata, member.metadata_bytes) = (value, value_bytes)
            }),
            StreamsRecord::TargetMember(id, Some(value)) => self
                .change(&id, |member| member.target = from_stored(&value.active, &value.standby)),
            StreamsRecord::CurrentMember(id, Some(value)) => {
                self.change(&id, |member| member.current = CurrentAssignment::of(&value))
            }
            StreamsRecord::Member(id, None)
            | StreamsRecord::TargetMember(id, None)
            | StreamsRecord::CurrentMember(id, None) => {
                self.members_bytes -= self.members.remove(&id).map_or(0, |member| member.bytes());
                free_if_empty(&mut self.members);
            }
        }
    }

    /// Changes a member, creating it if necessary, and keeps `members_bytes` up to date.
    fn change(&mut self, id: &Str, change: impl FnOnce(&mut Member)) {
        self.members_bytes -= self.members.get(id).map_or(0, Member::bytes);
        let member = self.members.entry(id.detach()).or_default();
        change(member);
        self.members_bytes += member.bytes();
    }

    #[cfg(test)]
    pub(in crate::group) fn stored(&self) -> String {
        format!(
            "{:?}",
            (
                &self.group_value,
                &self.target,
                &self.topology,
                &self.graph,
                &self.members,
                self.bytes()
            )
        )
    }
}
