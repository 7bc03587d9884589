//! Unloads idle *queues*, the share-partitions that this node has loaded as their leader.
//!
//! A queue that nobody reads stays loaded for its metrics, but only while there is capacity. The
//! share coordinator has its state, so the next fetch loads it as it would after a change of
//! leader.

use super::queue::Queue;
use super::{Delivery, Error};
use crate::limits::delivery::SHARE_PARTITIONS_MAX;
use purlin_admin_api::receipts::MEMBER_SESSION_MS;
use purlin_base::ordered::SortDyn as _;

/// The memory budget for each share-partition that stays loaded although nobody reads it.
const BUDGET_BYTES_PER_IDLE_QUEUE: u64 = 128 * 1024;

impl Delivery {
    /// The number of loaded queues beyond which idle ones are unloaded.
    pub(super) fn idle_unload_threshold(&self) -> usize {
        let count = self.handles.config.memory_budget().bytes() / BUDGET_BYTES_PER_IDLE_QUEUE;
        count.min(SHARE_PARTITIONS_MAX as u64 / 2) as usize
    }

    /// Unloads idle queues while more queues are loaded than the threshold. The first to go are
    /// those whose unread records retention is not about to delete, and those with the least
    /// backlog, since their metrics matter least.
    pub(super) fn unload_idle(&self) {
        let queues = self.loaded_queues();
        let surplus = queues.len().saturating_sub(self.idle_unload_threshold());
        if surplus == 0 {
            return;
        }
        let importance = |queue: &Queue| {
            let is_read = self.sessions.lock().has_group(&queue.key.group);
            if is_read { None } else { queue.keep_priority_if_idle() }
        };
        let mut idle =
            Vec::from_iter(queues.iter().filter_map(|queue| Some((importance(queue)?, queue))));
        idle.sort_dyn_by_key(|(importance, _)| *importance);
        // Each queue is checked again, because a consumer may have arrived since it was ranked.
        let still_idle = idle.iter().filter(|(_, queue)| importance(queue).is_some());
        still_idle.take(surplus).for_each(|(_, queue)| queue.close(Error::NotLeader));
    }
}

impl Queue {
    /// Ranks an idle queue by whether retention threatens its records, and then by its backlog. The
    /// lowest is unloaded first. Returns `None` while the queue has readers, locks, dead letters,
    /// pending acknowledgements or unwritten state.
    fn keep_priority_if_idle(&self) -> Option<(bool, u64)> {
        let inner = self.lock();
        if inner
            .polled_at
            .is_some_and(|at| at.elapsed().as_millis() < u128::from(MEMBER_SESSION_MS))
        {
            return None;
        }
        let counts = inner.state.counts(inner.offsets.high_watermark);
        let is_stored = inner.tickets.is_empty() && !inner.state.needs_write();
        (counts.acquired == 0 && counts.archiving == 0 && is_stored)
            .then_some((inner.risks.is_at_risk(), counts.backlog))
    }
}
