//! The long-polling fetches that one caller's HTTP readers share once they have caught up. There is
//! one poll for each session (the caller's Kafka client) and leader.
//!
//! A poll asks for the lowest position that any reader awaits in each partition. Readers at exactly
//! that position share the fetched records. Readers at other positions, and all readers after an
//! error, are only woken, and then fetch for themselves.

use super::fetcher::{FetchRow, Fetcher};
use super::{Position, ReadPosition};
use crate::Session;
use futures::FutureExt as _;
use purlin_base::env::budget::{Budget, Lease};
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::types::{LeaderEpoch, NodeId, Offset, PartitionId, PartitionIndex};
use purlin_client_core::consumer::Slice;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The byte limit of one poll's fetch.
const POLL_BYTES: usize = 64 * 1024;

/// The maximum wait of the first poll after readers were woken or added. It is short, because woken
/// readers soon return with new positions, which need a new poll.
const INITIAL_WAIT: Duration = Duration::from_millis(10);
const WAIT_MAX: Duration = Duration::from_secs(5);

/// A reader may arrive with a position that the poll in flight does not cover. If that poll's wait
/// is longer than this, it is abandoned, which closes its connection. Otherwise it is left to
/// finish.
const UNINTERRUPTED_WAIT_MAX: Duration = Duration::from_millis(50);

/// The pause after a poll in which every partition failed.
const ERROR_PAUSE: Duration = Duration::from_millis(100);
/// How often the readers that have ended are removed from a poll.
const PRUNE_INTERVAL: Duration = Duration::from_secs(1);

/// One partition's records from a poll, with the memory that is reserved for the whole response.
pub(super) type SharedRecords = Arc<(Slice, Arc<Lease>)>;

/// One reader's notifications: the partitions for which a long poll has brought records or an
/// error. Each is identified by its cursor index, which is its place in the reader's list of
/// partitions, and is listed at most once.
#[derive(Default)]
pub(super) struct PollInbox {
    notifications: Mutex<Notifications>,
    /// Wakes the reader when a notification is added.
    arrived: Notify,
}

#[derive(Default)]
struct Notifications {
    /// The cursor index of each notified partition, with its records if the reader can share them.
    cursors: Vec<(usize, Option<SharedRecords>)>,
    /// Whether a notification may carry records. Otherwise the reader fetches them itself.
    accepts_records: bool,
}

impl PollInbox {
    fn push(&self, cursor_index: usize, records: Option<&SharedRecords>) {
        let mut notifications = self.notifications.lock();
        let records = records.filter(|_| notifications.accepts_records).cloned();
        notifications.cursors.push((cursor_index, records));
        self.arrived.notify_one();
    }

    pub(super) async fn wait(&self) {
        self.notifications.lock().accepts_records = true;
        self.arrived.notified().await;
    }

    pub(super) fn take(&self) -> Vec<(usize, Option<SharedRecords>)> {
        std::mem::take(&mut self.notifications.lock().cursors)
    }

    /// Drops the inbox's records, and accepts none until the next wait.
    pub(super) fn discard_records(&self) {
        let mut notifications = self.notifications.lock();
        notifications.accepts_records = false;
        notifications.cursors.iter_mut().for_each(|(_, records)| *records = None);
    }
}

/// The inbox and cursor index of each reader, by the position that it awaits.
type Waiters = BTreeMap<(LeaderEpoch, Offset), Vec<(Weak<PollInbox>, usize)>>;

/// The readers that wait for the partitions of one leader.
#[derive(Default)]
struct Poll {
    /// The topic's name and the waiting readers of each partition.
    partitions: BTreeMap<PartitionId, (Arc<str>, Waiters)>,
    /// Signals that a reader awaits a position that the request in flight does not cover.
    outdated: Arc<Notify>,
}

impl Poll {
    fn add(
        &mut self,
        (read_position, epoch): FetchRow,
        inbox: &Arc<PollInbox>,
        cursor_index: usize,
    ) {
        let entry = self.partitions.entry(PartitionId::new(
            read_position.topic_id,
            PartitionIndex(read_position.at.partition),
        ));
        let (_, waiters) = entry.or_insert_with(|| (read_position.topic, Waiters::new()));
        let position = (epoch, read_position.at.offset);
        if waiters.keys().next().is_none_or(|lowest| position < *lowest) {
            self.outdated.notify_one();
        }
        waiters.entry(position).or_default().push((Arc::downgrade(inbox), cursor_index));
    }

    /// Forgets the readers that have ended.
    fn prune(&mut self) {
        self.partitions.retain(|_, (_, waiters)| {
            waiters.retain(|_, readers| {
                readers.retain(|(inbox, _)| inbox.strong_count() > 0);
                !readers.is_empty()
            });
            !waiters.is_empty()
        });
    }

    /// Whether all readers of a partition were woken recently, and none is back.
    fn expects_returning_readers(&self) -> bool {
        self.partitions.values().any(|(_, waiters)| waiters.is_empty())
    }

    /// The lowest position that a reader awaits in each partition.
    fn lowest_positions(&self) -> Vec<FetchRow> {
        let rows = self.partitions.iter().filter_map(|(id, (topic, waiters))| {
            let &(epoch, offset) = waiters.keys().next()?;
            let at = Position::new(id.partition.0, offset);
            Some((ReadPosition { topic: Arc::clone(topic), topic_id: id.topic_id, at }, epoch))
        });
        rows.collect()
    }

    /// Wakes the partition's readers whose position is below `end`, or all of them if `end` is
    /// `None`. Returns whether any was woken.
    fn wake(
        &mut self,
        (read_position, epoch): &FetchRow,
        end: Option<Offset>,
        records: Option<&SharedRecords>,
    ) -> bool {
        let key =
            PartitionId::new(read_position.topic_id, PartitionIndex(read_position.at.partition));
        let Some((_, waiters)) = self.partitions.get_mut(&key) else { return false };
        let before = waiters.len();
        waiters.retain(|&(waiter_epoch, offset), readers| {
            if end.is_some_and(|end| offset >= end) {
                return true;
            }
            let records =
                records.filter(|_| (waiter_epoch, offset) == (*epoch, read_position.at.offset));
            for (inbox, cursor_index) in readers {
                if let Some(inbox) = inbox.upgrade() {
                    inbox.push(*cursor_index, records);
                }
            }
            false
        });
        waiters.len() < before
    }
}

/// A session's long polls, by leader. A leader has an entry exactly while its task runs.
#[derive(Default)]
pub(super) struct LongPolls(Mutex<BTreeMap<NodeId, Poll>>);

impl LongPolls {
    /// Notifies `inbox` once, when the partition has more records or an error.
    pub(super) fn watch(
        session: &Session,
        pool: &Budget,
        node: NodeId,
        row: FetchRow,
        inbox: &Arc<PollInbox>,
        cursor_index: usize,
    ) {
        let this = session.state::<Self>();
        let start = || {
            let task = Arc::clone(&this).run(Fetcher::of(session), pool.clone(), node);
            drop(spawn::spawn("http-poll", task.boxed()));
            Poll::default()
        };
        this.0.lock().entry(node).or_insert_with(start).add(row, inbox, cursor_index);
    }

    /// The partitions and positions for the next fetch from `node`, and the signal that fires when
    /// they no longer cover all readers. `None` means that no reader waits, and ends the task.
    fn next_request(
        &self,
        node: NodeId,
        last_pruned: &mut Instant,
    ) -> Option<(Vec<FetchRow>, Arc<Notify>)> {
        let mut polls = self.0.lock();
        let poll = polls.get_mut(&node)?;
        if last_pruned.elapsed() >= PRUNE_INTERVAL {
            poll.prune();
            *last_pruned = Instant::now();
        }
        let rows = poll.lowest_positions();
        if rows.is_empty() {
            polls.remove(&node);
            return None;
        }
        poll.outdated = Arc::default();
        Some((rows, Arc::clone(&poll.outdated)))
    }

    async fn run(self: Arc<Self>, fetcher: Fetcher, pool: Budget, node: NodeId) {
        let mut wait = INITIAL_WAIT;
        let mut last_pruned = Instant::now();
        while let Some((rows, outdated)) = self.next_request(node, &mut last_pruned) {
            fetcher.wait_for_quota().await;
            let fetched = tokio::select! {
                biased;
                fetched = fetcher.fetch(node, &rows, wait, POLL_BYTES) => fetched,
                () = outdated.notified(), if wait > UNINTERRUPTED_WAIT_MAX => {
                    wait = INITIAL_WAIT;
                    continue;
                }
            };
            let slices: Vec<_> = match fetched {
                Ok(slices) => slices.into_iter().map(Result::ok).collect(),
                Err(_) => vec![None; rows.len()],
            };
            if slices.iter().all(Option::is_none) {
                tokio::time::sleep(ERROR_PAUSE).await;
            }
            let has_woken = self.deliver(node, &rows, slices, &pool);
            wait = if has_woken {
                INITIAL_WAIT
            } else if self.0.lock().get(&node).is_some_and(Poll::expects_returning_readers) {
                (wait * 4).min(WAIT_MAX)
            } else {
                WAIT_MAX
            };
        }
    }

    /// Passes a poll's results to the waiting readers, and returns whether any was woken.
    fn deliver(
        &self,
        node: NodeId,
        rows: &[FetchRow],
        slices: Vec<Option<Slice>>,
        pool: &Budget,
    ) -> bool {
        let lease = pool.try_take(slices.iter().flatten().map(Slice::bytes).sum()).map(Arc::new);
        let mut polls = self.0.lock();
        let Some(poll) = polls.get_mut(&node) else { return false };
        let mut has_woken = false;
        for (row, slice) in rows.iter().zip(slices) {
            let end = slice.as_ref().map(Slice::stable_end);
            let records = slice.filter(|slice| slice.bytes() > 0).zip(lease.clone()).map(Arc::new);
            has_woken |= poll.wake(row, end, records.as_ref());
        }
        has_woken
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::types::TopicId;

    fn row(offset: i64) -> FetchRow {
        let at = Position::new(0, Offset(offset));
        (ReadPosition { topic: "t".into(), topic_id: TopicId([1; 16]), at }, LeaderEpoch(2))
    }

    #[test]
    fn a_poll_asks_for_the_lowest_position_and_wakes_only_readers_with_news() {
        let mut poll = Poll::default();
        let inbox = Arc::<PollInbox>::default();
        let woken =
            || inbox.take().into_iter().map(|(cursor_index, _)| cursor_index).collect::<Vec<_>>();
        for (cursor_index, offset, outdates) in
            [(0, 7, true), (1, 7, false), (2, 9, false), (3, 5, true)]
        {
            poll.add(row(offset), &inbox, cursor_index);
            assert_eq!(poll.outdated.notified().now_or_never().is_some(), outdates);
        }
        poll.add(row(1), &Arc::default(), 0);
        poll.prune();
        assert_eq!(poll.lowest_positions(), [row(5)]);
        assert!(!poll.wake(&row(5), Some(Offset(5)), None));
        assert!(poll.wake(&row(5), Some(Offset(9)), None));
        assert_eq!((woken(), poll.lowest_positions()), (vec![3, 0, 1], vec![row(9)]));
        assert!(poll.wake(&row(9), None, None));
        assert_eq!((woken(), poll.lowest_positions()), (vec![2], vec![]));
    }
}
