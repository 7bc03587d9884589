//! A consumer group's members and assignments, for the explanation of its lag.

use super::ConsumerGroup;
use super::partitions::by_topic;
use crate::group::Topics;
use crate::group::activity::roster::{MemberView, Owned, select};
use purlin_base::types::TimestampMs;

impl ConsumerGroup {
    pub(in crate::group) fn member_views(&self, only: Option<&str>) -> Vec<MemberView<'_>> {
        let members = select(&self.members, only).into_iter();
        let views = members.map(|(id, member)| MemberView {
            id,
            client_id: &member.metadata.client_id,
            host: &member.metadata.client_host,
            rebalance_timeout_ms: member.metadata.rebalance_timeout_ms,
            session_timeout_ms: member
                .metadata
                .classic
                .as_ref()
                .map(|classic| classic.session_timeout_ms),
            is_awaited: member.is_revoking(),
            is_waiting: false,
        });
        views.collect()
    }

    pub(in crate::group) fn owned(&self, topics: &dyn Topics) -> Vec<Owned<'_>> {
        let mut all = Vec::new();
        for (id, member) in &self.members {
            let Some(current) = &member.current else { continue };
            let held = by_topic(&current.assigned).into_iter().chain(by_topic(&current.revoking));
            for (topic_id, partitions) in held {
                if let Some(topic) = topics.by_id(topic_id) {
                    all.push(Owned { member: id, topic, partitions });
                }
            }
        }
        all
    }

    /// When the target assignment was made, or the group was left empty.
    pub(in crate::group) fn target_time(&self) -> TimestampMs {
        self.target_time
    }
}
