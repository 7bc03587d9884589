//! Counts the records that a deletion or a config change would destroy. Offsets have gaps, so only
//! reading the records gives an exact number.

use super::Assessor;
use crate::StartAt;
use crate::consumer::{Isolation, Lookup, tail};
use purlin_admin_api::losses::Loss;
use purlin_admin_api::tier_usage::TierUsage;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::ordered::{CollectTree as _, Tree as _};
use purlin_base::types::{Offset, TimestampMs};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::time::Duration;
use tokio::time::timeout;

/// Records are counted only in ranges of up to this many offsets, and for at most `READ_TIMEOUT`.
/// An open transaction could otherwise block the count for minutes.
const READ_OFFSETS_MAX: i64 = 100_000;
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// A range of offsets for each partition index.
type Ranges = BTreeMap<i32, Range<Offset>>;

/// A number of records, as far as it is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Count {
    Exact(i64),
    AtMost(i64),
    Unknown,
}

impl Count {
    /// Returns the sum of the counts as an upper bound, or `Unknown` if any count is unknown.
    pub(super) fn sum(counts: Vec<Self>) -> Self {
        let add = |sum: i64, count| match count {
            Self::Exact(number) | Self::AtMost(number) => Some(sum.saturating_add(number)),
            Self::Unknown => None,
        };
        counts.into_iter().try_fold(0, add).map_or(Self::Unknown, Self::AtMost)
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (bound, number) = match *self {
            Self::Unknown => return f.write_str("an unknown number of records"),
            Self::Exact(number) | Self::AtMost(number @ 0) => ("", number),
            Self::AtMost(number) => ("up to ", number),
        };
        write!(f, "{bound}{number} record{}", if number == 1 { "" } else { "s" })
    }
}

fn count_offsets(ranges: &Ranges) -> i64 {
    let lengths = ranges.values().map(|range| range.end.0.saturating_sub(range.start.0).max(0));
    lengths.fold(0, i64::saturating_add)
}

impl Assessor<'_> {
    /// Returns the start and end offsets of every partition, or `None` if any of them is unknown.
    pub(super) async fn offset_ranges(self, topic: &str) -> Option<Ranges> {
        let known = self.admin.known_offsets(topic).await.ok()?;
        let is_complete = known.len() == self.admin.cluster.topic(topic)?.partitions.len();
        is_complete.then(|| {
            known.into_iter().map(|(index, (start, end))| (index, start..end)).collect_tree()
        })
    }

    /// Counts the committed records at these offsets, or returns an upper bound if that fails.
    pub(super) async fn count(self, topic: &str, mut ranges: Ranges) -> Count {
        ranges.retain(|_, range| !range.is_empty());
        let offsets = count_offsets(&ranges);
        if !self.may_read || offsets > READ_OFFSETS_MAX {
            return Count::AtMost(offsets);
        }
        let cluster = &*self.admin.cluster;
        let isolation = Isolation::ReadCommitted;
        let lookup = Lookup { cluster, topic, isolation, accepts_read_only: false };
        match timeout(READ_TIMEOUT, tail::records_in(lookup, ranges)).await {
            Ok(Ok(records)) => Count::Exact(records),
            _ => Count::AtMost(offsets),
        }
    }

    /// Counts the records that `loss`, the destructive effect of a config change, would delete. The
    /// count is an upper bound, because retention deletes whole segments and compaction depends on
    /// the keys.
    pub(super) async fn count_lost(self, topic: &str, loss: Loss) -> Count {
        if !loss.destroys_records() {
            return Count::Exact(0);
        }
        let Some(mut ranges) = self.offset_ranges(topic).await else { return Count::Unknown };
        for (partition, kept) in
            self.first_kept_offsets(topic, &ranges, loss).await.unwrap_or_default()
        {
            ranges.entry(partition).and_modify(|range| range.end = range.end.min(kept));
        }
        Count::AtMost(count_offsets(&ranges))
    }

    /// For each partition where it is known, the offset from which all records survive `loss`.
    async fn first_kept_offsets(
        self,
        topic: &str,
        ranges: &Ranges,
        loss: Loss,
    ) -> Option<BTreeMap<i32, Offset>> {
        let mut kept = BTreeMap::new();
        match loss {
            Loss::Age(ms) => {
                let oldest = TimestampMs(SystemClock.now().0.saturating_sub_unsigned(ms).max(0));
                let partitions = Vec::from_iter(ranges.keys().copied());
                let start = StartAt::Timestamp(oldest);
                kept = self.admin.find_offsets(topic, &partitions, start).await.ok()?;
            }
            Loss::Size(limit) => {
                for (partition, local, tiers) in self.leader_usage(topic).await? {
                    let remote = tiers.and_then(|tiers| tiers.remote_bytes).unwrap_or(0);
                    let fits = remote.saturating_add_signed(local) <= limit;
                    kept.extend(fits.then_some((partition, Offset::ZERO)));
                }
            }
            Loss::RemoteTier => {
                for (partition, _, tiers) in self.leader_usage(topic).await? {
                    let local_start = tiers.and_then(|tiers| tiers.local_start_offset);
                    kept.extend(local_start.map(|start| (partition, Offset(start))));
                }
            }
            _ => {}
        }
        Some(kept)
    }

    /// What each partition's leader stores, as (partition, local bytes, usage of tiered storage).
    /// The request needs Describe on the cluster.
    async fn leader_usage(self, topic: &str) -> Option<Vec<(i32, i64, Option<TierUsage>)>> {
        let info = self.admin.cluster.topic(topic)?;
        let mut all = Vec::new();
        for node in BTreeSet::of(info.partitions.iter().filter_map(|partition| partition.leader)) {
            let leads = |index| {
                info.partition(index).is_some_and(|partition| partition.leader == Some(node))
            };
            let replicas = self.admin.replicas().topic_usage(node, &info).await.ok()?;
            all.extend(replicas.into_iter().filter(|(index, ..)| leads(*index)));
        }
        Some(all)
    }
}
