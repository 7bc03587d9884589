//! The background task of a *queue* (a loaded share-partition). The task writes the queue's state
//! to the *store* (the share coordinator). It also wakes up when a record's acquisition lock or
//! delivery delay ends.
//!
//! One call is in flight at a time. It carries all changes since the last one, so that the members
//! of a busy partition share their writes. Each request that waits for the call has a *ticket*,
//! through which it learns the outcome.

use super::pages::{self, PageMetadata};
use super::queue::{Queue, Ticket};
use super::state::{Page, Stored};
use super::{Delivery, Error, stored};
use crate::limits::delivery::{CHECK_MS, RETRY_MS};
use purlin_coordinator::share::ExpiredCount;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// What one write sends to the store.
struct Changes {
    /// The changes to the delivery state of records.
    stored: Stored,
    /// The count of unfinished offsets that retention, compaction or DeleteRecords has removed.
    expired: ExpiredCount,
    /// The pages of the job index that this write stores. That index has the keys and due times of
    /// waiting records.
    pages: Vec<Page>,
    page_metadata: PageMetadata,
}

/// What the task does next.
enum Step {
    /// A write of `changes`. Without changes, the call only checks that the queue's fencing token
    /// is still valid.
    Call { changes: Option<Box<Changes>>, tickets: Vec<Ticket> },
    /// Nothing is to be written. The task sleeps this long, or until it is woken.
    Sleep(Duration),
}

impl Queue {
    /// Runs until the queue has to close, and returns why.
    pub(super) async fn run_store_writer(&self, delivery: &Delivery) -> Error {
        // Sequence number 1 is reserved for the write that the load may have made.
        let mut sequence = 1;
        let mut called_at = Instant::now();
        loop {
            let now = Instant::now();
            let (changes, tickets) = match self.next_step(now - called_at) {
                Ok(Step::Call { changes, tickets }) => (changes, tickets),
                Ok(Step::Sleep(duration)) => {
                    let _ = timeout(duration, self.store_wakeup.notified()).await;
                    continue;
                }
                Err(error) => return error,
            };
            called_at = Instant::now();
            let key = self.key.clone();
            let result = match &changes {
                Some(changes) => {
                    sequence += 1;
                    let write = stored::to_write(&changes.stored, key, self.token, sequence);
                    let pages = Vec::from_iter(
                        changes
                            .pages
                            .iter()
                            .map(|page| pages::encode(page, &changes.page_metadata)),
                    );
                    let had_space = self.shares.write(write, changes.expired, pages).await;
                    if had_space == Ok(false) {
                        self.lock().state.index.note_store_full();
                        *delivery.index_full_at_ms.lock() = Some(self.clock.monotonic_ms());
                    }
                    had_space.map(drop)
                }
                None => self.shares.check(key, self.token).await,
            };
            let result = result.map_err(Error::from);
            delivery.record_store_error(result.as_ref().err());
            self.end_call(changes.is_some(), &result, called_at);
            for ticket in tickets {
                drop(ticket.send(result.clone()));
            }
            if result.is_err() && !self.is_closed() {
                sleep(Duration::from_millis(RETRY_MS)).await;
            }
        }
    }

    /// Decides what to do next. `quiet_for` is the time since the last call to the store began.
    fn next_step(&self, quiet_for: Duration) -> Result<Step, Error> {
        let mut inner = self.lock_refreshed()?;
        // Expired records are counted in the write that finishes them, and so exactly once.
        let expired = inner.state.totals().expired;
        let changes = inner.state.begin_write().map(|stored| {
            let leader_epoch = inner.offsets.leader_epoch;
            let longest_delay = inner.risks.longest_delay();
            Box::new(Changes {
                stored,
                expired: inner.risks.record_expired(expired, self.clock.now()),
                pages: inner.state.take_pages(),
                page_metadata: PageMetadata { leader_epoch, seed: self.seed, longest_delay },
            })
        });
        // Even an idle queue calls the store every `CHECK_MS`, to learn whether the group's offsets
        // were reset or deleted.
        let check_in = Duration::from_millis(CHECK_MS).saturating_sub(quiet_for);
        if check_in.is_zero() {
            // This forces the group's settings to be read again, because a reload of the node's
            // settings does not show in the metadata.
            inner.applied_count = None;
        }
        if changes.is_some() || !inner.tickets.is_empty() || check_in.is_zero() {
            return Ok(Step::Call { changes, tickets: std::mem::take(&mut inner.tickets) });
        }
        let due_in = inner.state.due_at_ms().map_or(check_in, |due_at_ms| {
            let wait_ms = due_at_ms.saturating_sub(self.clock.monotonic_ms());
            Duration::from_millis(wait_ms.max(1).unsigned_abs())
        });
        Ok(Step::Sleep(due_in.min(check_in)))
    }

    /// Applies the result of a call that started at `began`. It closes the queue if the store has
    /// fenced it or no longer has its state.
    fn end_call(&self, is_write: bool, result: &Result<(), Error>, began: Instant) {
        if let Err(error @ (Error::Fenced | Error::NoState)) = result {
            return self.close(error.clone());
        }
        let mut inner = self.lock();
        if result.is_ok() {
            inner.last_store_call_began_at = began;
        }
        if is_write {
            inner.state.end_write(result.is_ok());
            self.waiters.wake_one();
            if inner.problem.is_some() || inner.state.dead_letters().next().is_some() {
                self.dead_letters_wakeup.notify_one();
            }
        }
    }
}
