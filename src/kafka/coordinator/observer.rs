//! The way in which the node tells its group coordinators about the logs that their groups read.
//! Coordinators need that to count partitions without a commit, and to time a group that stands
//! still, but only the partitions' leaders have it.

use crate::group::Groups;
use crate::runtime::Runtime;
use purlin_base::types::{Offset, PartitionId};
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::Notify;

/// The groups whose assignments are examined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Only those whose assignments have changed since the last examination.
    Reassigned,
    /// All groups. What is no longer needed is also dropped.
    All,
}

/// Passes observations of logs to the shards of groups on this node.
#[derive(Debug, Clone, Copy)]
pub struct Observer<'a> {
    groups: &'a Runtime<Groups>,
    reassigned: &'a Notify,
}

impl<'a> Observer<'a> {
    pub(super) fn new(groups: &'a Runtime<Groups>, reassigned: &'a Notify) -> Self {
        Self { groups, reassigned }
    }

    /// Waits until an assignment may have changed since the last wait. One task may call this.
    pub async fn reassigned(self) {
        self.reassigned.notified().await;
    }

    /// Notes the assigned partitions without a commit, up to `count_max` on this node. Returns
    /// those whose offsets [`Self::set_origins`] should be given.
    pub fn track_assignments(self, scope: Scope, count_max: usize) -> BTreeSet<PartitionId> {
        let shards = self.groups.all();
        let tracked: usize =
            shards.iter().filter_map(|shard| shard.inspect(Groups::tracked_count)).sum();
        let mut room = count_max.saturating_sub(tracked);
        let mut wanted = BTreeSet::new();
        for shard in shards {
            shard.annotate(|groups, now, topics| {
                groups.track_assignments(now, topics, scope == Scope::All, &mut room, &mut wanted);
            });
        }
        wanted
    }

    /// Gives an origin to each tracked partition that lacks one. `range_of` returns the current
    /// start and end of a log.
    pub fn set_origins(self, range_of: &dyn Fn(PartitionId) -> Option<(Offset, Offset)>) {
        for shard in self.groups.all() {
            shard.annotate(|groups, _, _| groups.set_origins(range_of));
        }
    }

    /// Reports every offset at which a record waits for a group, and whether an open transaction
    /// holds that record back. At most `count_max` waits are timed.
    pub fn set_waiting(
        self,
        waiting: &BTreeMap<(PartitionId, Offset), bool>,
        mut count_max: usize,
    ) {
        for shard in self.groups.all() {
            shard.annotate(|groups, now, topics| {
                groups.set_waiting(now, topics, waiting, &mut count_max);
            });
        }
    }
}
