//! A group member for callers that fetch and commit by themselves.

use super::{GroupConsumer, GroupOptions, PollGuard, await_lookup};
use crate::{Cluster, Error};
use futures::future::BoxFuture;
use purlin_base::protocol::Str;
use purlin_base::types::{Offset, TopicId};
use std::sync::Arc;

/// A group member that only tracks its assignment, which changes only within [`Self::reassigned`].
#[derive(Debug)]
pub struct Assignee(GroupConsumer);

impl Assignee {
    /// As [`GroupConsumer::join`].
    pub fn join(
        cluster: Arc<Cluster>,
        options: GroupOptions,
    ) -> BoxFuture<'static, Result<Self, Error>> {
        let options = GroupOptions { commit_interval_ms: None, ..options };
        Box::pin(async { GroupConsumer::join(cluster, options).await.map(Self) })
    }

    /// The member's id and epoch, while it is in the group and knows its partitions.
    pub fn identity(&self) -> Option<(Str, i32)> {
        self.0
            .membership()
            .map(|membership| (Str::from(membership.member.as_str()), membership.epoch))
    }

    /// The topic name, topic id and index of each assigned partition, with its start offset. That
    /// offset is looked up when the member gets the partition, and does not follow the caller's
    /// fetches.
    pub fn partitions(&self) -> Vec<(Arc<str>, TopicId, i32, Offset)> {
        let held = self.0.held.iter().filter_map(|(id, topic)| {
            let partition = id.partition.0;
            let (offset, _) = self.0.consumer.position(topic, partition)?;
            Some((topic.clone(), id.topic_id, partition, offset))
        });
        held.collect()
    }

    /// Waits until partitions are assigned or revoked. The future may be dropped and the call
    /// repeated.
    pub fn reassigned(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        let member = &mut self.0;
        Box::pin(async move {
            let _poll_guard = PollGuard::begin(&member.shared);
            // Each change of the assignment either only adds partitions or only removes them. The
            // number of assigned (`held`) partitions therefore shows any change.
            let count = member.held.len();
            while member.held.len() == count {
                if member.reconcile()? || member.held.len() != count {
                    continue;
                }
                // `start_lookup` finds the offsets at which new partitions start. Its result is not
                // applied while a heartbeat is in flight, because the coordinator may give away any
                // partition that the heartbeat does not list.
                let may_begin = !member.shared.lock().member.has_heartbeat_in_flight();
                tokio::select! {
                    biased;
                    () = member.shared.changed.notified() => {}
                    starts = await_lookup(&mut member.start_lookup), if may_begin => member.start_reading(starts)?,
                }
            }
            Ok(())
        })
    }

    /// Leaves the group.
    pub fn leave(self) -> BoxFuture<'static, ()> {
        // The result is ignored, because only a commit can make `close` fail, and this member
        // commits nothing.
        Box::pin(async { drop(self.0.close().await) })
    }
}
