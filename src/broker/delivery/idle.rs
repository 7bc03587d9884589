//! Queues that nobody reads stay loaded for their figures, but only while there is room. The store has their state,
//! so the next fetch loads them as it would after a change of leader.

use super::queue::Queue;
use super::{Delivery, Error, lock};
use crate::limits::delivery::{BUDGET_BYTES_PER_IDLE_QUEUE, SHARE_PARTITIONS_MAX};

impl Delivery {
    /// The number of loaded queues from which idle ones make way.
    pub(super) fn kept_queues_max(&self) -> usize {
        let count = self.host.config.memory_budget().bytes() / BUDGET_BYTES_PER_IDLE_QUEUE;
        count.min(SHARE_PARTITIONS_MAX as u64 / 2) as usize
    }

    /// Those with the least backlog go first, since their figures matter least.
    pub(super) fn unload_idle(&self) {
        let mut queues = self.all();
        let surplus = queues.len().saturating_sub(self.kept_queues_max());
        if surplus == 0 {
            return;
        }
        queues.retain(|queue| !lock(&self.sessions).has_group(&queue.key.group));
        let mut idle =
            Vec::from_iter(queues.iter().filter_map(|it| Some((it.idle_backlog()?, it))));
        idle.sort_unstable_by_key(|(backlog, _)| *backlog);
        idle.iter().take(surplus).for_each(|(_, queue)| queue.close(Error::NotLeader));
    }
}

impl Queue {
    /// `None` while it has locks, dead letters or acknowledgements to see to.
    fn idle_backlog(&self) -> Option<u64> {
        let inner = self.lock();
        let counts = inner.state.counts(inner.offsets.high_watermark);
        (counts.acquired == 0 && counts.archiving == 0 && inner.receipts.is_empty())
            .then_some(counts.backlog)
    }
}
