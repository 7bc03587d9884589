//! The nodes' disks: what they report, their shares of the replicas, and their usage after moves.
//!
//! A disk's *share* is its weight when replicas are distributed, and follows from its size. An
//! *optional* move is any that does not rebuild a lost replica.
//!
//! Each node sets a *threshold* for its disk's usage, in percent. A disk above it is *crowded*, and
//! may *shed* replicas, which means that they move to other nodes. `state.healing` is the metadata
//! of self-healing, which stores the nodes' last disk reports.

use super::super::State;
use super::sizes::Sizes;
use super::stored::Disk;
use purlin_admin_api::rebalance::DiskWeight;
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::types::NodeId;
use purlin_settings::broker::REBALANCE_DISK_THRESHOLD_PERCENT;
use std::collections::{BTreeMap, BTreeSet};

/// A node reports its disk again once the usage has changed by more than the disk's size divided by
/// this.
const DISK_REPORT_STEP_DIVISOR: u64 = 200;
/// A disk sheds until it is this many percentage points below its threshold, and optional moves
/// fill a disk no further than that. The gap keeps replicas from moving back and forth.
const DISK_MARGIN_PERCENT: u64 = 5;
/// The usage in percent up to which a disk takes a dead node's replicas, if no other has space.
const DISK_REBUILD_PERCENT_MAX: u64 = 95;
/// Disks whose sizes differ by at most this many percent get equal shares.
const DISK_SIZE_TOLERANCE_PERCENT: u64 = 10;

/// The share of the largest disk.
const SHARE_MAX: u64 = 1_000;

impl Disk {
    /// A measurement of the disk of node `id`. `threshold` is its setting in percent, and a
    /// negative one turns shedding off. The caller fills in `log_bytes`, the size of the node's
    /// replicas.
    pub fn measured(
        state: &State,
        id: NodeId,
        used_bytes: u64,
        available_bytes: u64,
        threshold: Option<i64>,
    ) -> Self {
        let percent = threshold.and_then(|percent| u64::try_from(percent).ok());
        let by_default = REBALANCE_DISK_THRESHOLD_PERCENT.default().unsigned_abs();
        let mut disk = Self {
            total_bytes: used_bytes.saturating_add(available_bytes),
            available_bytes,
            log_bytes: 0,
            threshold_percent: percent.unwrap_or(by_default),
            sheds: threshold.map_or(state.healing.on_by_default, |percent| percent >= 0),
            crowded: false,
        };
        disk.crowded = used_bytes > disk.bytes_at_percent(disk.threshold_percent)
            || (state.healing.is_crowded(id) && used_bytes > disk.low_watermark_bytes());
        disk
    }

    /// Whether this differs enough from the node's last report to be worth a metadata entry.
    pub fn needs_report(&self, state: &State, id: NodeId) -> bool {
        let Some(last) = state.healing.disks.get(&id) else { return true };
        let step = self.total_bytes / DISK_REPORT_STEP_DIVISOR;
        let policy = |disk: &Self| (disk.threshold_percent, disk.sheds, disk.crowded);
        policy(self) != policy(last)
            || self.total_bytes.abs_diff(last.total_bytes) > step
            || self.available_bytes.abs_diff(last.available_bytes) > step
    }

    pub(super) fn used_bytes(&self) -> u64 {
        self.total_bytes.saturating_sub(self.available_bytes)
    }

    pub(super) fn bytes_at_percent(&self, percent: u64) -> u64 {
        (self.total_bytes / 100).saturating_mul(percent)
    }

    /// A crowded disk sheds replicas until its usage is down to this. Optional moves fill a disk no
    /// further.
    pub(super) fn low_watermark_bytes(&self) -> u64 {
        self.bytes_at_percent(self.threshold_percent.saturating_sub(DISK_MARGIN_PERCENT))
    }

    /// The disk takes a dead node's replicas only while its usage stays within this.
    fn rebuild_limit_bytes(&self) -> u64 {
        self.bytes_at_percent(self.threshold_percent.max(DISK_REBUILD_PERCENT_MAX))
    }
}

impl State {
    /// Returns each node's share and whether its disk is crowded, for planning where replicas go.
    /// The list is empty if all shares are equal and no disk is crowded.
    pub(super) fn disk_weights(&self) -> Vec<DiskWeight> {
        let ids = || self.brokers().map(|broker| broker.id);
        let shares = shares(ids().map(|id| (id, self.healing.disk_size(id))));
        if shares.is_empty() && !ids().any(|id| self.healing.is_crowded(id)) {
            return Vec::new();
        }
        let share = |id| shares.get(&id).copied().unwrap_or(SHARE_MAX);
        let weight =
            |node| DiskWeight { node, share: share(node), crowded: self.healing.is_crowded(node) };
        ids().map(weight).collect()
    }
}

/// Each node's share of the replicas, in proportion to the size of its disk. Empty if all are
/// equal. A node that has not reported counts as the median.
pub(in crate::state) fn shares(
    sizes: impl Iterator<Item = (NodeId, Option<u64>)>,
) -> BTreeMap<NodeId, u64> {
    let sizes: Vec<_> = sizes.collect();
    let mut known: Vec<u64> = sizes.iter().filter_map(|(_, size)| *size).collect();
    known.sort_dyn();
    let Some(median) = known.get(known.len() / 2).copied() else { return BTreeMap::new() };
    // Sizes within the tolerance form one class, which is represented by its smallest size.
    let mut classes = known;
    classes.dedup_by(|size, class| *size - *class <= *class / 100 * DISK_SIZE_TOLERANCE_PERCENT);
    let [_, .., largest] = classes[..] else { return BTreeMap::new() };
    let share = |size: u64| {
        let class = classes.iter().rfind(|class| **class <= size).unwrap_or(&largest);
        let share = u128::from(*class) * u128::from(SHARE_MAX) / u128::from(largest);
        u64::try_from(share).unwrap_or(SHARE_MAX).max(1)
    };
    sizes.into_iter().map(|(id, size)| (id, share(size.unwrap_or(median)))).collect_tree()
}

/// The usage of each disk once the replicas that are being moved have been copied.
///
/// It is the sum of the replicas' current sizes and of all other files, as the node last reported
/// them. Partly copied replicas count in full, so the result depends neither on how far the copies
/// have got, nor on the report's age.
#[derive(Debug)]
pub(super) struct Usage<'a> {
    state: &'a State,
    /// The total size of the replicas that are assigned to each node.
    replica_bytes: BTreeMap<NodeId, u64>,
}

impl<'a> Usage<'a> {
    pub(super) fn of(state: &'a State, sizes: &Sizes) -> Self {
        let mut usage = Self { state, replica_bytes: BTreeMap::new() };
        for topic in state.topics() {
            for (index, partition) in topic.partitions() {
                let bytes = sizes.get(topic.id, index).unwrap_or(0);
                partition.replicas.iter().for_each(|id| usage.add(*id, bytes));
            }
        }
        usage
    }

    pub(super) fn add(&mut self, id: NodeId, bytes: u64) {
        let held = self.replica_bytes.entry(id).or_default();
        *held = held.saturating_add(bytes);
    }

    /// The disk's usage after the moves, or zero if the disk is not known.
    pub(super) fn used_bytes(&self, id: NodeId) -> u64 {
        let held = self.replica_bytes.get(&id).copied().unwrap_or(0);
        let used =
            |disk: &Disk| disk.used_bytes().saturating_add(held).saturating_sub(disk.log_bytes);
        self.state.healing.disk(id).map_or(0, used)
    }

    pub(super) fn used_permille(&self, id: NodeId) -> u64 {
        let total = self.state.healing.disk_size(id).unwrap_or(u64::MAX);
        self.used_bytes(id) / (total / 1_000).max(1)
    }

    /// The bytes that optional moves may add to the node. `None` if its disk is crowded or above
    /// its low watermark, so that it should not even get empty replicas.
    pub(super) fn spare_bytes(&self, id: NodeId) -> Option<u64> {
        let Some(disk) = self.state.healing.disk(id) else { return Some(u64::MAX) };
        disk.low_watermark_bytes().checked_sub(self.used_bytes(id)).filter(|_| !disk.crowded)
    }

    /// Whether none of the nodes has space for optional moves, as when they share one well-filled
    /// disk.
    pub(super) fn are_all_nearly_full(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let mut disks = nodes.iter().filter_map(|id| Some((*id, self.state.healing.disk(*id)?)));
        disks.all(|(id, disk)| self.spare_bytes(id) < Some(disk.bytes_at_percent(1)))
    }

    /// Whether the node's replicas, with `bytes` more, take at most a quarter of its free space.
    pub(super) fn fits_quarter_of_free(&self, id: NodeId, bytes: u64) -> bool {
        let held = self.replica_bytes.get(&id).copied().unwrap_or(0).saturating_add(bytes);
        self.state.healing.disk(id).is_none_or(|disk| held <= disk.available_bytes / 4)
    }

    /// Whether the node can take a dead node's replica.
    pub(super) fn can_rebuild(&self, id: NodeId, bytes: u64) -> bool {
        let used = self.used_bytes(id).saturating_add(bytes);
        self.state.healing.disk(id).is_none_or(|disk| used <= disk.rebuild_limit_bytes())
    }
}
