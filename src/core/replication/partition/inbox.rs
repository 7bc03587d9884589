//! A buffer through which flush jobs, flush results and followers' acknowledgements pass without
//! the partition's lock.
//!
//! An append leaves its flush job here for the flusher task. The result of that flush and the
//! followers' acknowledgements wait here until one of them completes a commit (see
//! `replica::fast_path`). A leader collects them in a `Tally`, which tells when a commit is
//! complete. A follower acknowledges by fetching, so a *fetch* here is an acknowledgement. A *step*
//! is one transition of the replica's state machine.
//!
//! Invariants:
//! - The holder of the partition's lock empties the inbox before or along with its own step, so it
//!   sees all that has arrived. It also cancels a flush job that the flusher has not taken yet, so
//!   that one later sync covers both that job's append and the holder's own.
//! - The inbox describes the partition as of the last release of that lock.
//!
//! The inbox's lock is taken after the partition's, and is never held during I/O.

use super::Inner;
use super::position::FollowerStatus;
use super::timeline::LEADER;
use crate::replica::FlushReport;
use crate::replica::fast_path::{self, CommitInput, Tally, TallyOutcome};
use purlin_base::env::sync::Mutex;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{NodeId, Offset};
use purlin_storage::{FlushJob, LoggedFlush};
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::time::Instant;

/// The flush and the acknowledgements that wait for the next holder of the partition's lock.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    /// This flag lets the holder of the partition's lock skip the inbox's lock when nothing waits.
    has_pending: AtomicBool,
    contents: Mutex<Contents>,
}

#[derive(Debug, Default)]
struct Contents {
    /// `None` while the partition is not in sync: every flush result and acknowledgement is then
    /// applied under the partition's lock.
    role: Option<Role>,
    /// The offset that the running flush makes durable. A result for any other offset is refused,
    /// because the log may have been truncated meanwhile.
    in_flight: Option<Offset>,
    flush: Option<Flush>,
    /// The latest advance of each replica among the inputs that a leader's tally holds.
    arrivals: Vec<Arrival>,
}

/// Since the time `at`, the replica `node` has had the writes below `reached`.
#[derive(Debug)]
struct Arrival {
    node: NodeId,
    reached: Offset,
    at: Instant,
}

/// What the inbox knows of the replica, which lets it handle a result without the partition's lock.
#[derive(Debug)]
enum Role {
    Leader(Tally),
    Follower(FollowerStatus),
}

#[derive(Debug)]
enum Flush {
    /// A flush job that the flusher has not taken yet.
    Prepared(FlushJob),
    /// The result of a flush through the write-ahead log, which the replica has not seen yet.
    Ended(LoggedFlush),
}

/// What the inbox did with the result of a flush.
pub(super) enum FlushDisposition {
    /// The inbox keeps the result, because the leader's commit still waits for its followers.
    Held,
    /// A follower has to send this report to its leader.
    Reported(FlushReport),
    /// The caller has to apply the result under the partition's lock.
    Refused,
}

impl Inbox {
    fn with_contents<T>(&self, work: impl FnOnce(&mut Contents) -> T) -> T {
        let mut contents = self.contents.lock();
        let output = work(&mut contents);
        let has_fetches = contents.tally().is_some_and(|tally| tally.has_fetches());
        self.has_pending.store(has_fetches || contents.flush.is_some(), Ordering::Release);
        output
    }

    pub(super) fn has_pending(&self) -> bool {
        self.has_pending.load(Ordering::Acquire)
    }

    /// Takes the flush job that an append has left, for the flusher to run.
    pub(super) fn take_job(&self) -> Option<FlushJob> {
        let is_prepared = |flush: &mut Flush| matches!(flush, Flush::Prepared(_));
        match self.with_contents(|contents| contents.flush.take_if(is_prepared)) {
            Some(Flush::Prepared(job)) => Some(job),
            _ => None,
        }
    }

    /// Offers the result of a finished flush to the inbox.
    pub(super) fn post_flush(&self, flush: LoggedFlush) -> FlushDisposition {
        self.with_contents(|contents| {
            let upto = flush.upto();
            if contents.in_flight != Some(upto) && !Mutant::TruncatedFlushReported.is_active() {
                return FlushDisposition::Refused;
            }
            let disposition = match &mut contents.role {
                Some(Role::Leader(_)) => match contents.hold(CommitInput::Flushed(upto)) {
                    TallyOutcome::Held => FlushDisposition::Held,
                    TallyOutcome::Due | TallyOutcome::NeedsSlowPath => {
                        return FlushDisposition::Refused;
                    }
                },
                Some(Role::Follower(follower_status)) => {
                    FlushDisposition::Reported(follower_status.note_flushed(upto))
                }
                None => return FlushDisposition::Refused,
            };
            contents.flush = Some(Flush::Ended(flush));
            disposition
        })
    }

    /// Offers a follower's acknowledgement to the inbox, which keeps it if it completes no commit.
    pub(super) fn post_fetch(&self, fetch: CommitInput) -> TallyOutcome {
        self.with_contents(|contents| contents.hold(fetch))
    }

    /// The follower's fetch position, if it is in sync and has no corruption.
    pub(super) fn follower_status(&self) -> Option<FollowerStatus> {
        match self.contents.lock().role {
            Some(Role::Follower(follower_status)) => Some(follower_status),
            _ => None,
        }
    }

    /// Applies the inbox's contents to the replica. If a flush has just ended, `flushed` is its
    /// offset, and is applied in the same step.
    pub(super) fn deliver(&self, inner: &mut Inner, flushed: Option<Offset>) {
        self.with_contents(|contents| contents.deliver(inner, flushed));
    }

    /// As [`Self::deliver`], with a fetch that may complete a commit. Returns false if the fetch
    /// could no longer be counted on the fast path.
    pub(super) fn deliver_with_fetch(&self, inner: &mut Inner, fetch: CommitInput) -> bool {
        self.with_contents(|contents| {
            let is_regular = contents.tally().is_some_and(|tally| tally.add(fetch));
            contents.deliver(inner, None);
            is_regular
        })
    }

    /// Empties a follower's inbox. If a flush has ended, returns its offset, which the caller must
    /// pass to the replica's next step.
    pub(super) fn take_flushed(&self, inner: &mut Inner) -> Option<Offset> {
        self.has_pending().then(|| self.with_contents(|contents| contents.end_flush(inner)))?
    }

    /// Runs before the partition's lock is released after a change. It delivers what has arrived
    /// meanwhile, and notes the partition's role. If only the latest append is unflushed, it also
    /// prepares the flush job. Returns whether the replica leads on the fast path of
    /// `replica::fast_path`.
    pub(super) fn refresh(&self, inner: &mut Inner, node: NodeId) -> bool {
        self.with_contents(|contents| {
            contents.deliver(inner, None);
            let epoch = inner.replica.leader_epoch();
            let deferred = &inner.deferred;
            let is_only_unflushed_append =
                deferred.flush && deferred.appended_bytes == deferred.flush_bytes;
            let Some(log) = inner.log.as_mut().filter(|_| inner.condition.is_usable()) else {
                *contents = Contents::default();
                return false;
            };
            if is_only_unflushed_append && let Some(job) = log.flushing().start_small_flush() {
                contents.flush = Some(Flush::Prepared(job));
            }
            contents.in_flight = log.durability().flush_in_flight();
            contents.role = match inner.replica.leader() {
                Some(_) if log.epochs().latest() > Some(epoch) => None,
                Some(_) => Tally::of(&inner.replica).map(Role::Leader),
                None => inner
                    .follower_status(node)
                    .filter(|status| status.is_verified)
                    .map(Role::Follower),
            };
            contents.tally().is_some()
        })
    }
}

impl Contents {
    fn tally(&mut self) -> Option<&mut Tally> {
        match &mut self.role {
            Some(Role::Leader(tally)) => Some(tally),
            _ => None,
        }
    }

    /// Offers `input` to the tally. If the tally holds it, its time is kept for the waiting writes.
    fn hold(&mut self, input: CommitInput) -> TallyOutcome {
        let Some(tally) = self.tally() else { return TallyOutcome::NeedsSlowPath };
        let advance = tally.advance_of(input);
        let outcome = tally.hold(input);
        if let Some(reached) = advance.filter(|_| outcome == TallyOutcome::Held) {
            let node = match input {
                CommitInput::Flushed(_) => LEADER,
                CommitInput::Fetched { claim, .. } => claim.follower,
            };
            self.arrivals.retain(|earlier| earlier.node != node);
            self.arrivals.push(Arrival { node, reached, at: Instant::now() });
        }
        outcome
    }

    /// Hands the flush back to the log. Returns the flushed offset if the flush has ended, and
    /// cancels one that has not begun.
    fn end_flush(&mut self, inner: &mut Inner) -> Option<Offset> {
        let flush = self.flush.take()?;
        let log = inner.log.as_mut()?;
        self.in_flight = None;
        match flush {
            Flush::Prepared(job) => {
                log.flushing().abandon_small_flush(job);
                None
            }
            Flush::Ended(flush) => log
                .flushing()
                .finish_logged_flush(flush)
                .map_err(|error| inner.fail(&error.to_string()))
                .ok(),
        }
    }

    fn deliver(&mut self, inner: &mut Inner, flushed: Option<Offset>) {
        for Arrival { node, reached, at } in self.arrivals.drain(..) {
            inner.waiters.note_arrival(node, reached, || at);
        }
        let flushed = self.end_flush(inner).or(flushed);
        let tally = self.tally().filter(|tally| tally.has_fetches());
        if flushed.is_some() || tally.is_some() {
            inner
                .step_with_rule(|state, effects| fast_path::settle(state, tally, flushed, effects));
        }
    }
}
