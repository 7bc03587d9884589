//! A classic group's members and assignments, for the explanation of its lag.

use super::{ClassicGroup, State};
use crate::group::Topics;
use crate::group::activity::roster::{MemberView, Owned, select};
use crate::group::subscription::{Assignment, CONSUMER};

impl ClassicGroup {
    pub(in crate::group) fn member_views(&self, only: Option<&str>) -> Vec<MemberView<'_>> {
        let members = select(self.members(), only).into_iter();
        let views = members.map(|(id, member)| MemberView {
            id,
            client_id: &member.client_id,
            host: &member.client_host,
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: Some(member.session_timeout_ms),
            is_awaited: match self.state {
                State::PreparingRebalance => member.join.is_none(),
                State::CompletingRebalance | State::Stable => self.pending_sync.contains(id),
                State::Empty => false,
            },
            is_waiting: member.is_waiting(),
        });
        views.collect()
    }

    /// Only the assignments of consumers can be parsed. Other groups own nothing.
    pub(in crate::group) fn owned(&self, topics: &dyn Topics) -> Vec<Owned<'_>> {
        let mut all = Vec::new();
        if self.protocol_type.as_deref() != Some(CONSUMER) {
            return all;
        }
        for (id, member) in self.members() {
            let Some((_, assignment)) = Assignment::parse(&member.assignment) else { continue };
            for row in assignment.assigned {
                if let Some(topic) = topics.by_name(&row.topic) {
                    all.push(Owned { member: id, topic, partitions: row.partitions });
                }
            }
        }
        all
    }
}
