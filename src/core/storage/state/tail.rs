//! The tail cache: recent batches as they were appended, so that followers and consumers at the
//! end of a log never touch a file.
//!
//! Each log has its own queue; one budget spans all logs of a data directory, and the oldest batch
//! is evicted first. Batches also expire with age: on a quiet node, small ones would otherwise pile
//! up for days, each keeping a page of the heap resident.
//!
//! Invariant: a queue holds a gapless run of batches up to the end of its log, or nothing.

use bytes::Bytes;
use purlin_base::env::sync::Mutex;
use purlin_base::types::Offset;
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};

/// A read checks this many of the newest batches before it falls back to a binary search.
const LINEAR_SEARCH_MAX: usize = 4;

/// The batches of one read. A single batch needs no allocation, because most reads at the end of a
/// log find only one.
pub(crate) type Batches = SmallVec<Bytes, 1>;

/// One cached batch, with its first and last offset.
#[derive(Debug)]
struct CachedBatch {
    base: Offset,
    last: Offset,
    bytes: Bytes,
}

/// The recent batches of one log.
#[derive(Debug, Default)]
pub(crate) struct Tail(Mutex<VecDeque<CachedBatch>>);

impl Tail {
    /// The batches from the one that holds `from`, while they end before `upto` and fit into
    /// `bytes_max`; the first is taken whatever its size if `at_least_one`. `None` when the cache
    /// does not reach back to `from`.
    pub(crate) fn read(
        &self,
        from: Offset,
        upto: Offset,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Option<Batches> {
        let chunks = self.0.lock();
        let last = chunks.back()?;
        if last.base == from && last.last < upto && last.bytes.len() <= bytes_max {
            return Some(Batches::from([last.bytes.clone()]));
        }
        if chunks.front()?.base > from {
            return None;
        }
        // Most reads want the last few batches, and a binary search would miss the CPU cache each
        // step.
        let newest =
            chunks.iter().rev().take(LINEAR_SEARCH_MAX).position(|chunk| chunk.last < from);
        let at = match newest {
            Some(after) => chunks.len() - after,
            None => chunks.partition_point(|chunk| chunk.last < from),
        };
        let mut batches = Batches::new();
        let mut bytes = 0;
        for chunk in chunks.range(at..) {
            bytes += chunk.bytes.len();
            let forced = batches.is_empty() && at_least_one;
            if chunk.last >= upto || (bytes > bytes_max && !forced) {
                break;
            }
            batches.push(chunk.bytes.clone());
        }
        Some(batches)
    }

    /// Drops the batches that hold an offset at or above `end`.
    pub(crate) fn truncate(&self, end: Offset) {
        let mut chunks = self.0.lock();
        while chunks.back().is_some_and(|chunk| chunk.last >= end) {
            chunks.pop_back();
        }
    }

    /// Drops what ends before `start`.
    pub(crate) fn drop_before(&self, start: Offset) {
        let mut chunks = self.0.lock();
        while chunks.front().is_some_and(|chunk| chunk.last < start) {
            chunks.pop_front();
        }
    }

    fn push(&self, chunk: CachedBatch) {
        self.0.lock().push_back(chunk);
    }

    /// Drops the batches that end at or before `last`.
    fn evict(&self, last: Offset) {
        let mut chunks = self.0.lock();
        while chunks.front().is_some_and(|chunk| chunk.last <= last) {
            chunks.pop_front();
        }
        shrink(&mut chunks);
    }
}

/// Frees the space that a burst has left in a queue.
fn shrink<T>(queue: &mut VecDeque<T>) {
    if queue.capacity() > 4 * queue.len().max(4) {
        queue.shrink_to(2 * queue.len());
    }
}

/// One batch in the eviction order, and the bytes that it is charged.
#[derive(Debug)]
struct QueuedBatch {
    log: Weak<Tail>,
    last: Offset,
    bytes: usize,
}

impl QueuedBatch {
    fn evict(self) {
        if let Some(log) = self.log.upgrade() {
            log.evict(self.last);
        }
    }
}

/// The cached batches of all logs, in the order of their eviction.
#[derive(Debug, Default)]
struct Queue {
    queued: VecDeque<QueuedBatch>,
    bytes: usize,
    /// How many entries at the front were already queued at the last [`TailBudget::evict_aged`]. The next
    /// call evicts them.
    due_to_expire: usize,
}

impl Queue {
    fn pop(&mut self) -> Option<QueuedBatch> {
        let oldest = self.queued.pop_front()?;
        self.bytes -= oldest.bytes;
        self.due_to_expire = self.due_to_expire.saturating_sub(1);
        Some(oldest)
    }
}

/// The memory budget that all tail caches of a data directory share.
#[derive(Debug)]
pub(crate) struct TailBudget {
    queue: Mutex<Queue>,
    bytes_max: usize,
}

/// The bookkeeping that each batch is charged for. Without it, tiny batches would cost many times
/// the budget.
const OVERHEAD_BYTES: usize = 128;

impl TailBudget {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { queue: Mutex::default(), bytes_max }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.queue.lock().bytes
    }

    /// Adds one appended batch to its log's tail, and drops the oldest of all logs if the budget is
    /// exceeded.
    pub(crate) fn push(&self, log: &Arc<Tail>, base: Offset, last: Offset, bytes: Bytes) {
        let cost = bytes.len() + OVERHEAD_BYTES;
        if cost > self.bytes_max {
            // The batch is too large to cache, so the tail is emptied to keep it gapless.
            log.truncate(Offset::ZERO);
            return;
        }
        log.push(CachedBatch { base, last, bytes });
        self.enqueue(QueuedBatch { log: Arc::downgrade(log), last, bytes: cost });
    }

    /// Charges the budget for the rest of a request's buffer, which stays allocated while batches
    /// that are slices of it are cached. The charge is queued behind those batches, so it is
    /// evicted after them.
    pub(crate) fn charge(&self, bytes: usize) {
        self.enqueue(QueuedBatch {
            log: Weak::new(),
            last: Offset::NONE,
            bytes: bytes + OVERHEAD_BYTES,
        });
    }

    fn enqueue(&self, queued: QueuedBatch) {
        let mut evicted = SmallVec::<_, 4>::new();
        {
            let mut queue = self.queue.lock();
            queue.bytes += queued.bytes;
            queue.queued.push_back(queued);
            while queue.bytes > self.bytes_max
                && let Some(oldest) = queue.pop()
            {
                evicted.push(oldest);
            }
        }
        evicted.into_iter().for_each(QueuedBatch::evict);
    }

    /// Evicts the batches that were already cached at the previous call.
    pub(crate) fn evict_aged(&self) {
        loop {
            // The lock is taken for one batch at a time, since every append needs it.
            let mut queue = self.queue.lock();
            let Some(oldest) = (queue.due_to_expire > 0).then(|| queue.pop()).flatten() else {
                queue.due_to_expire = queue.queued.len();
                return shrink(&mut queue.queued);
            };
            drop(queue);
            oldest.evict();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(count: usize) -> Bytes {
        Bytes::from(vec![0; count])
    }

    #[test]
    fn old_batches_leave_with_their_bookkeeping_and_recent_ones_stay() {
        let budget = TailBudget::new(1 << 20);
        let tail = Arc::<Tail>::default();
        let push = |at| budget.push(&tail, Offset(at), Offset(at), bytes(1));
        let has = |at| tail.read(Offset(at), Offset(at + 1), 9, true).is_some();
        (0..1000).for_each(push);
        budget.evict_aged();
        assert!(has(0));
        push(1000);
        budget.evict_aged();
        assert_eq!((has(999), has(1000), budget.bytes()), (false, true, 1 + OVERHEAD_BYTES));
        assert!(tail.0.lock().capacity() <= 16);
    }

    #[test]
    fn memory_that_batches_only_hold_evicts_them_too() {
        let budget = TailBudget::new(1_000);
        let tail = Arc::<Tail>::default();
        budget.push(&tail, Offset(0), Offset(0), Bytes::from_static(b"batch"));
        for is_cached in [true, false] {
            budget.charge(500);
            assert_eq!(tail.read(Offset(0), Offset(1), 9, true).is_some(), is_cached);
        }
    }

    #[test]
    fn a_tail_serves_whole_batches_and_the_budget_spans_logs() {
        let budget = TailBudget::new(4 * (100 + OVERHEAD_BYTES));
        let one = Arc::new(Tail::default());
        let two = Arc::new(Tail::default());
        budget.push(&one, Offset(10), Offset(14), bytes(100));
        budget.push(&one, Offset(15), Offset(19), bytes(100));
        let read = |from, upto, max, forced| {
            one.read(Offset(from), Offset(upto), max, forced).map(|chunks| chunks.len())
        };
        assert_eq!(read(9, 99, 1000, true), None);
        assert_eq!(read(12, 99, 1000, true), Some(2), "the batch around the offset");
        assert_eq!(read(10, 19, 1000, true), Some(1), "only what ends before the bound");
        assert_eq!(read(10, 99, 150, true), Some(1));
        assert_eq!(read(10, 99, 50, false), Some(0));
        assert_eq!(read(10, 99, 50, true), Some(1));
        assert_eq!(read(20, 99, 50, true), Some(0), "at the end");
        for base in [0, 5, 10] {
            budget.push(&two, Offset(base), Offset(base + 4), bytes(100));
        }
        assert_eq!(read(10, 99, 1000, true), None, "the oldest of both logs left");
        assert_eq!(read(15, 99, 1000, true), Some(1));
        two.truncate(Offset(10));
        let left = two.read(Offset(0), Offset(99), 1000, true);
        assert_eq!(left.map(|chunks| chunks.len()), Some(2));
    }
}
