//! The queues of the torture workload `share`, and the counters that their clients share. Each
//! queue is a topic with a share group. The run's seed chooses the queue's features at random.

use crate::check::share::events::Queue;
use purlin_base::env::rng::Seeded;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::time::Instant;

/// The number of queues.
pub(super) const QUEUES: u8 = 3;

/// What the processes of the workload share.
#[derive(Debug)]
pub(crate) struct Share {
    pub(super) queues: Vec<Queue>,
    /// The start of the clock on which the workload's events are timed.
    pub(super) begun: Instant,
    /// The id of the next record that is written.
    pub(super) ids: AtomicU64,
    /// Whether the broker has confirmed a member's acceptance of any record.
    pub(super) has_accepted: AtomicBool,
    /// Whether the cluster supports delayed delivery and the resending of dead letters, which older
    /// releases lack.
    pub(super) has_waiting_jobs: AtomicBool,
}

impl Share {
    /// Draws the features of the queues. The first always has key order, and the second never.
    /// Neither of these two is compacted, because in a compacted queue the checker cannot tell a
    /// lost record from one that compaction removed.
    pub(crate) fn draw(seed: u64) -> Arc<Self> {
        let mut rng = Seeded::new(seed.rotate_left(17));
        let queue = |number| Queue {
            number,
            lock_ms: 2_000 << rng.below(2),
            delivery_limit: 3 + i16::from(rng.chance(50)),
            backoff_ms: if rng.chance(60) { 100 << rng.below(3) } else { 0 },
            is_ordered: number == 0 || number > 1 && rng.chance(50),
            is_compacted: number > 1 && rng.chance(75),
            has_transactions: rng.chance(60),
            copies_records: rng.chance(50),
            has_waiting_jobs: true,
        };
        Arc::new(Self {
            queues: (0..QUEUES).map(queue).collect(),
            begun: Instant::now(),
            ids: AtomicU64::new(1),
            has_accepted: AtomicBool::new(false),
            has_waiting_jobs: AtomicBool::new(false),
        })
    }

    /// Describes each queue in a line of progress output.
    pub(crate) fn describe(&self) -> impl Iterator<Item = String> {
        self.queues.iter().map(|queue| format!("share: {queue:?}"))
    }

    pub(in crate::workload) fn has_accepted(&self) -> bool {
        self.has_accepted.load(Ordering::Relaxed)
    }
}
