//! A group member for callers that fetch and commit by themselves.

use super::{GroupConsumer, GroupOptions, Waiting, found};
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

    /// Each partition, with the offset at which this member took it on.
    pub fn partitions(&self) -> Vec<(Arc<str>, TopicId, i32, Offset)> {
        let held = self.0.held.iter().filter_map(|(&(id, partition), topic)| {
            Some((topic.clone(), id, partition, self.0.consumer.position(topic, partition)?.0))
        });
        held.collect()
    }

    /// Waits until partitions are assigned or revoked. The future may be dropped and the call
    /// repeated.
    pub fn reassigned(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        let this = &mut self.0;
        Box::pin(async move {
            let _waiting = Waiting::begin(&this.shared);
            // Each step only adds or only removes partitions, so their count shows any change.
            let count = this.held.len();
            while this.held.len() == count {
                if this.follow()? || this.held.len() != count {
                    continue;
                }
                let may_begin = !this.shared.lock().member.is_reporting();
                tokio::select! {
                    biased;
                    () = this.shared.changed.notified() => {}
                    starts = found(&mut this.starting), if may_begin => this.begin(starts)?,
                }
            }
            Ok(())
        })
    }

    /// Leaves the group.
    pub fn leave(self) -> BoxFuture<'static, ()> {
        // Only a commit can make `close` fail, and this member makes none.
        Box::pin(async { drop(self.0.close().await) })
    }
}
