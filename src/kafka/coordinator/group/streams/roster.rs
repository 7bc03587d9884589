//! A streams group's members and their input partitions, for the explanation of its lag.

use super::StreamsGroup;
use super::tasks::{Role, to_stored};
use crate::group::Topics;
use crate::group::activity::roster::{MemberView, Owned, select};
use purlin_base::types::TimestampMs;

impl StreamsGroup {
    pub(in crate::group) fn member_views(&self, only: Option<&str>) -> Vec<MemberView<'_>> {
        let members = select(&self.members, only).into_iter();
        let views = members.map(|(id, member)| MemberView {
            id,
            client_id: &member.metadata.client_id,
            host: &member.metadata.client_host,
            rebalance_timeout_ms: member.metadata.rebalance_timeout_ms,
            session_timeout_ms: Some(member.metadata.session_timeout_ms),
            is_awaited: !member.current.revoking.is_empty(),
            is_waiting: false,
        });
        views.collect()
    }

    /// A member owns the inputs of its active tasks.
    pub(in crate::group) fn owned(&self, topics: &dyn Topics) -> Vec<Owned<'_>> {
        let mut all = Vec::new();
        for (id, member) in &self.members {
            let held = [&member.current.assigned, &member.current.revoking];
            for row in held.into_iter().flat_map(|tasks| to_stored(tasks, Role::Active)) {
                let Some(subtopology) = self.subtopology(&row.subtopology) else { continue };
                for topic in subtopology.inputs().filter_map(|name| topics.by_name(name)) {
                    all.push(Owned { member: id, topic, partitions: row.partitions.clone() });
                }
            }
        }
        all
    }

    /// When the target assignment was made, or the group was left empty.
    pub(in crate::group) fn target_time(&self) -> TimestampMs {
        self.target.time
    }
}
