//! The writes of one produce request, from their appends to its response. This is the counterpart
//! of Kafka's delayed produce, and has nothing to do with consumer groups.
//!
//! Each write joins the group under the same lock as its append, so it cannot miss its commit. The
//! request has a single waiter, which is woken once, when its last partition has committed or
//! failed.

use super::waiters::{Outcome, Waiter};
use super::{Acks, Appended, CommitWait, Error, Inner, Offsets, Partition, TxnGuard};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{LeaderEpoch, Offset};
use purlin_storage::{IncomingBatch, KeyError, Origin};
use smallvec::SmallVec;
use std::cell::Cell;
use std::future::poll_fn;
use std::sync::{Arc, Weak};
use tokio::time::{Instant, timeout_at};

/// The writes of one request. Dropping the group ends the wait, but the records may still commit.
#[derive(Debug, Default)]
pub struct Group {
    /// `None` until a write has to wait.
    waiter: Option<Arc<Waiter>>,
    /// The partition of each waiting write, and the high watermark that commits it. The waiter has
    /// one row (a place for an outcome) for each, in the same order.
    waiting_writes: SmallVec<(Weak<Partition>, Offset), 1>,
}

/// The result of one append through a `Group`, before its commit.
#[derive(Debug, Clone, Copy)]
pub struct Written {
    pub appended: Appended,
    /// Whether the write's result comes from [`Group::commit`]. That is so with `acks=all`, and
    /// during a planned change of leader also with `acks=1`.
    pub waits: bool,
}

/// Tells how the wait of a [`Group`] went, also if that wait was abandoned.
#[derive(Debug)]
pub struct CommitWatch(Arc<Waiter>);

impl CommitWatch {
    /// Describes the wait. It must be called after the group is committed or dropped.
    #[must_use]
    pub fn finish(self) -> Option<CommitWait> {
        self.0.take_wait()
    }
}

tokio::task_local! {
    /// The longest wait so far of the work that [`watch_commits`] runs.
    static LONGEST_WAIT: Cell<Option<Box<CommitWait>>>;
}

/// Runs `work`, and describes its longest wait in [`Partition::committed`]. The waits of tasks that
/// it spawns are left out.
pub async fn watch_commits<T>(work: impl Future<Output = T>) -> (T, Option<Box<CommitWait>>) {
    let watched = async move {
        let result = work.await;
        (result, LONGEST_WAIT.with(Cell::take))
    };
    LONGEST_WAIT.scope(Cell::new(None), watched).await
}

/// Reports a wait that has ended to [`watch_commits`], if that runs the caller.
fn report_wait(watch: CommitWatch) {
    let _ = LONGEST_WAIT.try_with(|longest| {
        let waits = longest.take().into_iter().chain(watch.finish().map(Box::new));
        longest.set(waits.max_by_key(|wait| wait.waited));
    });
}

impl Group {
    /// As [`Partition::append`], for a parsed batch. A transactional batch needs its `guard`, which
    /// holds the partition's state from when the producer's write began.
    pub fn append(
        &mut self,
        partition: &Partition,
        batch: IncomingBatch,
        acks: Acks,
        guard: Option<&TxnGuard>,
    ) -> Result<Written, Error> {
        partition.append_with(batch, Origin::Client, |inner, batch| {
            guard.map_or(Ok(()), |guard| inner.check_guard(guard))?;
            self.write(partition, inner, batch, acks)
        })
    }

    /// As [`Self::append`], for a batch with an idempotency key. `admit_new` decides whether a key
    /// that the log does not know yet is accepted. The outer error means that the key was refused.
    pub fn append_keyed(
        &mut self,
        partition: &Partition,
        batch: IncomingBatch,
        acks: Acks,
        admit_new: impl FnOnce() -> Result<(), KeyError>,
    ) -> Result<Result<Written, Error>, KeyError> {
        partition.append_with(batch, Origin::Client, |inner, batch| {
            if let (Ok(log), Ok(header)) = (inner.leader_log(LeaderEpoch::NONE), batch.header()) {
                log.admit_key(header, admit_new)?;
            }
            Ok(self.write(partition, inner, batch, acks))
        })
    }

    /// Whether any write waits.
    #[must_use]
    pub fn waits(&self) -> bool {
        self.waiter.is_some()
    }

    /// Watches the wait for the commits, if any write waits.
    #[must_use]
    pub fn watch(&self) -> Option<CommitWatch> {
        self.waiter.clone().map(CommitWatch)
    }

    /// Waits for all commits, at most until `deadline`. Gives the outcome of each write that waits,
    /// in the order of the appends. They fail as [`Partition::committed`] does.
    pub async fn commit(self, deadline: Instant) -> impl Iterator<Item = Result<(), Error>> {
        if let Some(waiter) = &self.waiter {
            let _ = timeout_at(deadline, poll_fn(|context| waiter.poll(context))).await;
        }
        let outcomes = self.waiter.as_deref().map(Waiter::outcomes).unwrap_or_default();
        outcomes.into_iter().map(|outcome| outcome.unwrap_or(Outcome::TimedOut).into_result())
    }

    fn write(
        &mut self,
        partition: &Partition,
        inner: &mut Inner,
        batch: IncomingBatch,
        acks: Acks,
    ) -> Result<Written, Error> {
        let acks = inner.effective_acks(acks).unwrap_or(acks);
        let appended = inner.append(batch, acks, Origin::Client)?;
        let waits = acks == Acks::All;
        if waits {
            self.join(partition, inner, &appended);
        }
        Ok(Written { appended, waits })
    }

    /// Adds an append to the writes whose commit the group waits for.
    fn join(&mut self, partition: &Partition, inner: &mut Inner, appended: &Appended) {
        let waiter = self.waiter.get_or_insert_default();
        let row = waiter.add_row();
        let needed = appended.last_offset.next();
        self.waiting_writes.push((partition.weak_self.clone(), needed));
        match inner.outcome_of(appended) {
            Some(outcome) => waiter.finish(row, outcome, None),
            None => inner.waiters.add(needed, waiter, row, &inner.replica),
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let Some(waiter) = &self.waiter else { return };
        if waiter.is_pending() {
            for ((partition, needed), outcome) in self.waiting_writes.iter().zip(waiter.outcomes())
            {
                if let Some(partition) = partition.upgrade().filter(|_| outcome.is_none()) {
                    partition.lock().waiters.remove(*needed, waiter);
                }
            }
        }
        waiter.name_slowest(|row| std::mem::take(&mut self.waiting_writes[row].0));
    }
}

impl Partition {
    /// Waits until the high watermark has passed the append, which means that all in-sync replicas
    /// have it.
    ///
    /// # Errors
    /// [`Error::Timeout`] after `deadline`; [`Error::NotLeader`] when the leadership that took the
    /// append is over; [`Error::Storage`]; [`Error::NotEnoughReplicasAfterAppend`]. What became of
    /// the write is then unknown.
    pub async fn committed(&self, appended: &Appended, deadline: Instant) -> Result<(), Error> {
        let mut group = Group::default();
        {
            let mut inner = self.lock();
            inner.check_leader(LeaderEpoch::NONE)?;
            group.join(self, &mut inner, appended);
        }
        let watch = group.watch();
        let outcomes = group.commit(deadline).await;
        watch.into_iter().for_each(report_wait);
        outcomes.collect()
    }

    /// Waits until every record below `offsets.log_end` is committed.
    pub async fn all_committed(&self, offsets: &Offsets, deadline: Instant) -> Result<(), Error> {
        if offsets.high_watermark >= offsets.log_end {
            return Ok(());
        }
        let tail = Appended {
            base_offset: offsets.high_watermark,
            last_offset: offsets.log_end.plus(-1),
            append_time: None,
            log_start_offset: offsets.log_start,
            duplicate: false,
            leader_epoch: offsets.leader_epoch,
        };
        self.committed(&tail, deadline).await
    }
}

impl Inner {
    /// The outcome of an append, or `None` while it waits for its commit.
    fn outcome_of(&self, appended: &Appended) -> Option<Outcome> {
        // A `Mutant` is a deliberate bug that only tests turn on.
        if Mutant::AcksNotAwaited.is_active() {
            Some(Outcome::Committed)
        } else if self.condition.failure().is_some() {
            Some(Outcome::Failed)
        } else if self.replica.leader_epoch() != appended.leader_epoch {
            Some(Outcome::NotLeader)
        } else {
            let is_committed = self.replica.high_watermark() > appended.last_offset;
            is_committed.then(|| Outcome::of_commit(&self.replica))
        }
    }
}
