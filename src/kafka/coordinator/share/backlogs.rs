//! The share-partitions whose members do not keep up, as their leaders have lately reported. The
//! group coordinator assigns further members to these partitions.

use crate::limits::share::SHARED_PARTITIONS_MAX;
use crate::share_state::api::Key;
use purlin_base::env::sync::Mutex;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{PartitionId, PartitionIndex, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long a leader's report of a backlog stays valid. Leaders repeat their reports every second.
const BACKLOG_REPORT_MS: u64 = 2_000;

/// The share-partitions that have a backlog, each with the time at which its report expires.
#[derive(Debug, Default)]
pub(super) struct Backlogs(Mutex<BTreeMap<Key, Instant>>);

impl Backlogs {
    /// Records a leader's report that these share-partitions have a backlog, and drops the reports
    /// that have expired.
    pub(super) fn note(&self, keys: Vec<Key>) {
        let mut all = self.0.lock();
        let now = Instant::now();
        all.retain(|_, until| now < *until);
        all.extend(
            keys.into_iter().map(|key| (key, now + Duration::from_millis(BACKLOG_REPORT_MS))),
        );
    }

    /// The partitions in which the group has a backlog now, up to `SHARED_PARTITIONS_MAX`.
    pub(super) fn of(&self, group: &str) -> BTreeSet<PartitionId> {
        let all = self.0.lock();
        let now = Instant::now();
        let first = Key { group: group.into(), topic: TopicId::ZERO, partition: PartitionIndex(0) };
        let of_group = all.range(first..).take_while(|(key, _)| *key.group == *group);
        of_group
            .filter(|(_, until)| now < **until)
            .map(|(key, _)| PartitionId::new(key.topic, key.partition))
            .take(SHARED_PARTITIONS_MAX)
            .collect_tree()
    }
}
