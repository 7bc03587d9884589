//! The membership of share groups (KIP-932).
//!
//! An assignment only tells a member where to fetch, and grants nothing. So there is no revocation:
//! a member moves to its target with its next heartbeat. A share group never expires. A *step* is
//! one run of the coordinator's state machine, whose records are written together. A *shard* holds
//! the groups of one partition of `__consumer_offsets`.

mod assignor;
mod heartbeat;
mod helpers;
mod replay;
mod state;
#[cfg(test)]
mod tests;

pub(super) use state::ShareGroup;

use super::record::share::{ShareGroupValue, ShareRecord};
use super::step::Step;
use super::table::{Group, GroupTable};
use super::timers::{Timer, Timers};
use super::{Caller, Effects, Groups, Now, Topics};
use crate::limits::GROUPS_PER_SHARD_MAX;
use purlin_base::protocol::messages::share_group_describe::{
    DescribedShareGroup, DescribedShareMember, ShareAssignedTopic, ShareAssignment,
};
use purlin_base::protocol::messages::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::TopicId;
use state::{Member, by_topic};

/// How long a `ShareRequest::Hold` keeps members from joining, if no `Release` or `Delete` follows.
const HOLD_MS_MAX: i64 = 10_000;

/// A request about one share group.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "the large variant is the common one")]
pub enum ShareRequest {
    Heartbeat {
        caller: Caller,
        request: ShareGroupHeartbeatRequest,
        limits: MemberLimits,
        /// The partitions whose members do not keep up.
        backlogs: assignor::Assignment,
    },
    Describe(Str),
    /// Keeps members from joining an empty group while an admin request changes its offsets, until
    /// `Release` or `Delete`. If `creates` is set, a missing group is created first.
    Hold {
        group: Str,
        creates: bool,
    },
    /// Ends one `Hold` of the named group.
    Release(Str),
    Delete(Str),
}

/// The settings of a group that concern its membership.
#[derive(Debug, Clone, Copy)]
pub struct MemberLimits {
    pub(crate) session_timeout_ms: i32,
    pub(crate) heartbeat_interval_ms: i32,
    /// The shortest time between two computations of the group's assignment.
    pub(crate) assignment_interval_ms: i32,
    pub(crate) members_max: usize,
}

#[derive(Debug)]
pub enum ShareResponse {
    /// The share state of the partitions of `topics` must be initialised before the response is
    /// sent.
    Heartbeat {
        response: ShareGroupHeartbeatResponse,
        topics: Vec<TopicId>,
    },
    Described(DescribedShareGroup),
    /// A `Hold`, `Release` or `Delete` succeeded.
    Done,
    Refused(ErrorCode, Str),
}

type Refusal = (ErrorCode, String);

/// Handles the requests of share groups. It borrows a shard's state for one step.
pub(super) struct ShareGroups<'a> {
    table: &'a mut GroupTable,
    timers: &'a mut Timers,
}

impl<'a> ShareGroups<'a> {
    pub(super) fn new(table: &'a mut GroupTable, timers: &'a mut Timers) -> Self {
        Self { table, timers }
    }

    /// Creates the group unless the name is in use, by a group of any kind.
    fn ensure_share_group(&mut self, step: &mut Step<'_>, name: &Str) -> Result<(), Refusal> {
        if self.table.groups.contains_key(name) {
            return Ok(());
        }
        if self.table.groups.len() >= GROUPS_PER_SHARD_MAX {
            let message = "the coordinator has too many groups; delete unused ones";
            return Err((ErrorCode::GroupMaxSizeReached, message.to_owned()));
        }
        let value = ShareGroupValue { epoch: 1, ..Default::default() };
        self.table.write_share(step, name, &ShareRecord::Group(Some(value)));
        Ok(())
    }

    /// Serves `ShareRequest::Hold`, which keeps members from joining. A group stores the number of
    /// its holds, and one expiry time for all of them.
    fn add_hold(
        &mut self,
        step: &mut Step<'_>,
        name: &Str,
        creates: bool,
    ) -> Result<ShareResponse, Refusal> {
        if creates {
            self.ensure_share_group(step, name)?;
        }
        self.table.check_no_members(name)?;
        let now_ms = step.now.monotonic_ms;
        if let Some(group) = self.table.share_group_mut(name) {
            let others = group.holds.filter(|(_, until_ms)| now_ms < *until_ms);
            group.holds = Some((others.map_or(1, |(count, _)| count + 1), now_ms + HOLD_MS_MAX));
        }
        Ok(ShareResponse::Done)
    }

    fn delete_share_group(
        &mut self,
        step: &mut Step<'_>,
        name: &Str,
    ) -> Result<ShareResponse, Refusal> {
        self.table.check_no_members(name)?;
        // Consumer offsets under this name are deleted too. A share group commits none, but a
        // transaction that began before the group existed may have committed some since.
        if !self.table.delete_group_offsets(step, name) {
            return Err((ErrorCode::CoordinatorLoadInProgress, "try again".to_owned()));
        }
        self.table.write_share(step, name, &ShareRecord::Target(None));
        self.table.write_share(step, name, &ShareRecord::Group(None));
        Ok(ShareResponse::Done)
    }

    /// Gives every member a whole session after a failover.
    pub(super) fn start_share_timers(&mut self, step: &Step<'_>) {
        for (name, group) in &self.table.groups {
            let Group::Share(group) = group else { continue };
            for (id, member) in &group.members {
                let session_ms =
                    member.metadata.as_ref().map_or(0, |metadata| metadata.session_timeout_ms);
                let timer = Timer::Session { group: name.clone(), member: id.clone() };
                self.timers.set(timer, step.now.monotonic_ms + i64::from(session_ms));
            }
        }
    }
}

impl Groups {
    pub(crate) fn handle_share(
        &mut self,
        now: Now,
        topics: &dyn Topics,
        request: ShareRequest,
    ) -> (Effects, ShareResponse) {
        let mut step = Step::new(now, topics);
        let response = match request {
            ShareRequest::Heartbeat { caller, request, limits, backlogs } => {
                self.share().share_heartbeat(&mut step, &caller, &request, limits, &backlogs)
            }
            ShareRequest::Describe(name) => self.table.describe_share_group(&step, &name),
            ShareRequest::Hold { group, creates } => {
                self.share().add_hold(&mut step, &group, creates)
            }
            ShareRequest::Release(name) => {
                if let Some(group) = self.table.share_group_mut(&name) {
                    let others = group.holds.filter(|(count, _)| *count > 1);
                    group.holds = others.map(|(count, until_ms)| (count - 1, until_ms));
                }
                Ok(ShareResponse::Done)
            }
            ShareRequest::Delete(name) => self.share().delete_share_group(&mut step, &name),
        };
        let refused = |(code, message): Refusal| ShareResponse::Refused(code, message.into());
        (step.into_effects(), response.unwrap_or_else(refused))
    }

    pub(crate) fn is_share_group(&self, name: &str) -> bool {
        self.table.share_group(name).is_some()
    }
}

impl GroupTable {
    fn find_share_group(&self, name: &str) -> Result<&ShareGroup, Refusal> {
        self.share_group(name).ok_or_else(|| {
            let is_known = self.groups.contains_key(name);
            let why = if is_known { "is not a share group" } else { "not found" };
            (ErrorCode::GroupIdNotFound, format!("Group {name} {why}."))
        })
    }

    fn check_no_members(&self, name: &str) -> Result<(), Refusal> {
        if self.find_share_group(name)?.members.is_empty() {
            return Ok(());
        }
        Err((ErrorCode::NonEmptyGroup, format!("share group {name} has members; stop them first")))
    }

    fn describe_share_group(&self, step: &Step<'_>, name: &Str) -> Result<ShareResponse, Refusal> {
        let group = self.find_share_group(name)?;
        let members =
            group.members.iter().map(|(id, member)| describe_member(step.topics, id, member));
        Ok(ShareResponse::Described(DescribedShareGroup {
            group_id: name.clone(),
            group_state: Str::from_static(group.state_name()),
            group_epoch: group.epoch,
            assignment_epoch: group.assignment_epoch,
            assignor_name: Str::from_static("simple"),
            members: members.collect(),
            ..Default::default()
        }))
    }
}

fn describe_member(topics: &dyn Topics, id: &Str, member: &Member) -> DescribedShareMember {
    let metadata = member.metadata.clone().unwrap_or_default();
    let topic = |(topic_id, partitions)| {
        let topic_name = topics.by_id(topic_id)?.name;
        Some(ShareAssignedTopic { topic_id, topic_name, partitions, ..Default::default() })
    };
    let topic_partitions = by_topic(&member.assigned).into_iter().filter_map(topic).collect();
    DescribedShareMember {
        member_id: id.clone(),
        rack_id: metadata.rack,
        member_epoch: member.epoch,
        client_id: metadata.client_id,
        client_host: metadata.client_host,
        subscribed_topic_names: metadata.topics,
        assignment: ShareAssignment { topic_partitions, ..Default::default() },
        ..Default::default()
    }
}
