//! Tracks, on a leader, which partitions of a follower's fetch session have changed, so that a
//! fetch need not visit the rest. A change may come with an `Update`: the new offsets and batch,
//! from which the response can be built without the partition's lock.

use super::Update;
use crate::limits::REPLICA_PARTITION_BYTES_MAX;
use purlin_base::env::sync::Mutex;
use purlin_base::env::wakeups;
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Wake;
use tokio::sync::Notify;

/// How long a new high watermark is held back, so that it can be sent along with the next batches.
pub(crate) const REPLICA_WATERMARK_DELAY_MS: i64 = 10;

/// The partitions of one session that have something for its follower. Each partition is queued at
/// most once, which bounds the queue.
#[derive(Debug, Default)]
pub(crate) struct ReadyQueue {
    queue: Mutex<Queue>,
    /// Wakes the session's waiting fetch requests.
    pub(super) notify: Notify,
}

/// A partition's index in one session. It is reused once the partition has left.
pub(crate) type Index = usize;

/// The most bytes of batches that one session queues. Further batches are read from their logs.
const UPDATE_BYTES_MAX: usize = REPLICA_PARTITION_BYTES_MAX;

/// A changed partition, with its update if the response can be built from that alone.
pub(super) type DuePartition = (Index, Option<Update>);

#[derive(Debug, Default)]
struct Queue {
    /// The partitions whose changes must be sent at once, in the order in which they are served.
    urgent: VecDeque<Index>,
    /// Whether `urgent` has a change to send. A partition that is queued only for the follower's
    /// acknowledgement needs no response.
    is_response_due: bool,
    /// The partitions in which only the high watermark or the log start has moved. Such a change
    /// waits briefly to be sent with another response. Those that have become urgent since are
    /// skipped.
    deferred: Vec<Index>,
    /// When the oldest change in `deferred` was queued.
    deferred_since_ms: Option<i64>,
    /// The pending change of each partition, at the partition's `Index`.
    by_index: Vec<Entry>,
    /// The total size of the batches in `by_index`.
    update_bytes: usize,
}

/// What one partition has pending for the follower.
#[derive(Debug, Default)]
struct Entry {
    urgency: Urgency,
    /// All pending changes as one update. With `None`, they must be read from the partition.
    update: Option<Update>,
}

/// Which list of `Queue` a partition waits in: none, `deferred` or `urgent`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    #[default]
    None,
    Deferred,
    Urgent,
}

impl Queue {
    /// Raises the urgency of a partition's changes to `urgency`. Returns whether it was lower.
    fn raise_urgency(&mut self, index: Index, urgency: Urgency, update: Option<&Update>) -> bool {
        if index >= self.by_index.len() {
            self.by_index.resize_with(index + 1, Entry::default);
        }
        let entry = &mut self.by_index[index];
        let before = entry.urgency;
        let previous = entry.update.take();
        self.update_bytes -= previous.as_ref().map_or(0, Update::bytes);
        let update = match (previous, update) {
            (Some(previous), Some(update)) => previous.merged(update),
            (None, update) if before == Urgency::None => update.cloned(),
            _ => None,
        };
        let update = update.filter(|update| self.update_bytes + update.bytes() <= UPDATE_BYTES_MAX);
        self.update_bytes += update.as_ref().map_or(0, Update::bytes);
        *entry = Entry { urgency: before.max(urgency), update };
        before < urgency
    }
}

impl Wake for ReadyQueue {
    fn wake(self: Arc<Self>) {
        self.notify.notify_waiters();
    }
}

impl ReadyQueue {
    /// Queues a partition that has changed. Unless `at_once` is set, the change waits briefly for
    /// another response to carry it. The clock is read only for the first change that can wait.
    pub(crate) fn push(
        self: &Arc<Self>,
        index: Index,
        at_once: bool,
        update: Option<&Update>,
        now_ms: impl FnOnce() -> i64,
    ) {
        let first = {
            let mut queue = self.queue.lock();
            queue.is_response_due |= at_once;
            if !queue.raise_urgency(
                index,
                if at_once { Urgency::Urgent } else { Urgency::Deferred },
                update,
            ) {
                false
            } else if at_once {
                queue.urgent.push_back(index);
                queue.urgent.len() == 1
            } else {
                queue.deferred.push(index);
                queue.deferred_since_ms.get_or_insert_with(now_ms);
                queue.deferred.len() == 1
            }
        };
        if first {
            wakeups::wake(Arc::clone(self).into());
        }
    }

    /// Queues a partition whose records the follower has acknowledged, so that the leader counts
    /// the new position. The caller must wake the session's requests.
    pub(super) fn push_acknowledged(&self, index: Index) {
        let mut queue = self.queue.lock();
        if queue.raise_urgency(index, Urgency::Urgent, None) {
            queue.urgent.push_back(index);
        }
    }

    /// Returns partitions to the front of the queue, because the last response could not take all
    /// their records.
    pub(super) fn put_back(&self, indexes: Vec<Index>) {
        if indexes.is_empty() {
            return;
        }
        let mut queue = self.queue.lock();
        queue.is_response_due = true;
        for index in indexes.into_iter().rev() {
            if queue.raise_urgency(index, Urgency::Urgent, None) {
                queue.urgent.push_front(index);
            }
        }
    }

    /// Takes the partitions that are due at `now_ms`, in order. Those with only a new watermark are
    /// included if a response is due anyway, if they have waited long enough, or with
    /// `include_deferred`.
    pub(super) fn take(&self, now_ms: i64, include_deferred: bool, taken: &mut Vec<DuePartition>) {
        let mut queue = self.queue.lock();
        let due = queue
            .deferred_since_ms
            .is_some_and(|since| now_ms.saturating_sub(since) >= REPLICA_WATERMARK_DELAY_MS);
        let Queue { urgent, is_response_due, deferred, deferred_since_ms, by_index, update_bytes } =
            &mut *queue;
        let mut take = |at: Index| {
            let Entry { urgency, update } = std::mem::take(&mut by_index[at]);
            *update_bytes -= update.as_ref().map_or(0, Update::bytes);
            (urgency != Urgency::None).then_some((at, update))
        };
        let has_urgent = !urgent.is_empty();
        if has_urgent {
            taken.extend(urgent.drain(..).filter_map(&mut take));
        }
        if std::mem::take(is_response_due) || due || include_deferred {
            taken.extend(deferred.drain(..).filter_map(take));
        } else if has_urgent {
            deferred.retain(|at| by_index[*at].urgency == Urgency::Deferred);
        }
        if deferred.is_empty() {
            *deferred_since_ms = None;
        }
    }

    pub(super) fn has_changes(&self) -> bool {
        let queue = self.queue.lock();
        !queue.urgent.is_empty() || queue.deferred_since_ms.is_some()
    }

    /// The time by which the deferred changes must be sent, if there are any.
    pub(super) fn due_at_ms(&self) -> Option<i64> {
        Some(self.queue.lock().deferred_since_ms?.saturating_add(REPLICA_WATERMARK_DELAY_MS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::serve::Batch;
    use purlin_base::types::{LeaderEpoch, Offset};

    fn take(ready: &ReadyQueue, now_ms: i64, include_deferred: bool) -> Vec<Index> {
        let mut keys = Vec::new();
        ready.take(now_ms, include_deferred, &mut keys);
        keys.into_iter().map(|(index, _)| index).collect()
    }

    #[test]
    fn a_moved_watermark_waits_for_company_or_a_little_while() {
        let ready = Arc::new(ReadyQueue::default());
        ready.push(1, false, None, || 100);
        assert!(take(&ready, 100, false).is_empty());
        assert_eq!(ready.due_at_ms(), Some(100 + REPLICA_WATERMARK_DELAY_MS));
        ready.push(2, true, None, || 101);
        assert_eq!(take(&ready, 101, false), [2, 1]);
        assert_eq!(ready.due_at_ms(), None);
        ready.push(1, false, None, || 200);
        assert_eq!(take(&ready, 200 + REPLICA_WATERMARK_DELAY_MS, false), [1]);
        ready.push(1, false, None, || 300);
        assert_eq!(take(&ready, 300, true), [1], "at the deadline");
    }

    #[test]
    fn an_acknowledgement_neither_sends_nor_delays_the_watermarks_of_others() {
        let ready = Arc::new(ReadyQueue::default());
        ready.push(1, false, None, || 100);
        ready.push(2, false, None, || 100);
        ready.push_acknowledged(2);
        assert_eq!(take(&ready, 101, false), [2]);
        assert_eq!(take(&ready, 100 + REPLICA_WATERMARK_DELAY_MS, false), [1]);

        ready.push(1, false, None, || 200);
        ready.push_acknowledged(2);
        ready.push(2, true, None, || 200);
        assert_eq!(take(&ready, 200, false), [2, 1], "it has records too");
        assert!(!ready.has_changes());
    }

    #[test]
    fn an_update_stands_only_for_all_news_of_its_partition_and_within_the_bound() {
        let update = |high_watermark, bytes: Option<usize>| Update {
            epoch: LeaderEpoch(1),
            high_watermark: Offset(high_watermark),
            log_start: Offset::ZERO,
            batch: bytes.map(|n| Batch {
                base: Offset(5),
                end: Offset(6),
                bytes: vec![0; n].into(),
            }),
        };
        let ready = Arc::new(ReadyQueue::default());
        let mut taken = Vec::new();
        let pushes = [
            (0, Some(update(4, Some(10)))),
            (0, Some(update(5, None))),
            (1, Some(update(4, Some(10)))),
            (1, Some(update(4, Some(10)))),
            (2, None),
            (2, Some(update(4, Some(10)))),
            (3, Some(update(4, Some(UPDATE_BYTES_MAX)))),
        ];
        pushes.iter().for_each(|(index, update)| ready.push(*index, true, update.as_ref(), || 0));
        ready.take(0, false, &mut taken);
        assert_eq!(taken, [(0, Some(update(5, Some(10)))), (1, None), (2, None), (3, None)]);
        assert_eq!(ready.queue.lock().update_bytes, 0);
    }

    #[test]
    fn each_is_in_once_and_what_was_put_back_goes_first() {
        let ready = Arc::new(ReadyQueue::default());
        for _ in 0..3 {
            ready.push(1, true, None, || 0);
            ready.push(2, true, None, || 0);
            ready.push(1, false, None, || 0);
        }
        assert_eq!(take(&ready, 0, true), [1, 2]);
        ready.push(3, true, None, || 0);
        ready.put_back(vec![1, 2]);
        assert_eq!(take(&ready, 0, false), [1, 2, 3]);
    }
}
