//! A group's members and assignments in one form, whichever protocol the group has.

use crate::group::table::Group;
use crate::group::{Topic, Topics};
use purlin_base::protocol::Str;
use purlin_base::types::{PartitionIndex, TimestampMs};
use std::collections::BTreeMap;

/// One member of a group.
#[derive(Debug)]
pub(in crate::group) struct MemberView<'a> {
    pub(in crate::group) id: &'a Str,
    pub(in crate::group) client_id: &'a Str,
    pub(in crate::group) host: &'a Str,
    pub(in crate::group) rebalance_timeout_ms: i32,
    /// The session timeout, or `None` if the group's config sets it.
    pub(in crate::group) session_timeout_ms: Option<i32>,
    /// Whether the current rebalance waits for this member.
    pub(in crate::group) is_awaited: bool,
    /// Whether it waits for a response, and so cannot send heartbeats.
    pub(in crate::group) is_waiting: bool,
}

/// The partitions of one topic that one member owns.
#[derive(Debug)]
pub(in crate::group) struct Owned<'a> {
    pub(in crate::group) member: &'a Str,
    pub(in crate::group) topic: Topic,
    pub(in crate::group) partitions: Vec<PartitionIndex>,
}

/// The member with the id `only`, or all members without it.
pub(in crate::group) fn select<'a, M>(
    members: &'a BTreeMap<Str, M>,
    only: Option<&str>,
) -> Vec<(&'a Str, &'a M)> {
    match only {
        Some(id) => members.get_key_value(id).into_iter().collect(),
        None => members.iter().collect(),
    }
}

impl Group {
    /// The member with the id `only`, or all members without it. A share group lists none.
    pub(super) fn member_views(&self, only: Option<&str>) -> Vec<MemberView<'_>> {
        match self {
            Self::Classic(group) => group.member_views(only),
            Self::Consumer(group) => group.member_views(only),
            Self::Streams(group) => group.member_views(only),
            Self::Share(_) => Vec::new(),
        }
    }

    /// The existing partitions that members own.
    pub(super) fn owned(&self, topics: &dyn Topics) -> Vec<Owned<'_>> {
        let mut all = match self {
            Self::Classic(group) => group.owned(topics),
            Self::Consumer(group) => group.owned(topics),
            Self::Streams(group) => group.owned(topics),
            Self::Share(_) => Vec::new(),
        };
        for Owned { topic, partitions, .. } in &mut all {
            partitions.retain(|partition| topic.has(*partition));
        }
        all
    }

    /// The name of the group's state, and since when the group has been empty or rebalancing. That
    /// time is unknown for a group that never had members.
    pub(super) fn state_since(&self) -> (&'static str, Option<TimestampMs>) {
        let (state, since) = match self {
            Self::Classic(group) => (group.state.name(), group.state_time),
            Self::Consumer(group) => (group.state_name(), group.target_time()),
            Self::Streams(group) => (group.state_name(), group.target_time()),
            Self::Share(group) => (group.state_name(), TimestampMs::NONE),
        };
        (state, (since.0 > 0).then_some(since))
    }
}
