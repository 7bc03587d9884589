//! Tracks the waiting records of a share-partition, which are called *jobs*. A job may wait for its
//! delivery time, for the end of a back-off, for an earlier record of its key, or for its dead
//! letter to be written.
//!
//! The share coordinator has their state, and nobody has a lock on them. They are kept in sorted
//! *blocks*, each with a summary. An operation reads at most all summaries, and the jobs of only
//! those blocks that it concerns.
//!
//! A *run* is a range of consecutive records that have the same delivery state. A *dead letter* (or
//! *letter*) is written to another topic for a record that the group gives up on.

use super::blocks::{Blocks, Entry};
use super::keys::KeyHash;
use super::runs::{Cause, NO_BACKOFF, Readiness, Run, State};
use purlin_base::types::{Offset, TimestampMs};
use std::ops::Range;

/// How long the next record of a key waits for its predecessor's dead letter.
pub(crate) const LETTER_KEY_WAIT_MS: i64 = 1_000;

/// The deadline that a job waits for, if any.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    None,
    /// The job waits until `due_ms` on the wall clock.
    Delay,
    /// The job waits until `due_ms` on the monotonic clock.
    Backoff,
    /// The job waits for its dead letter, and blocks its key until `due_ms` on the monotonic clock.
    Letter(Cause),
}

/// One waiting record, packed to save memory.
#[derive(Debug, Clone, Copy)]
#[repr(C, packed(2))]
pub(super) struct Job {
    pub(super) offset: Offset,
    pub(super) key: Option<KeyHash>,
    /// The deadline of `wait`, whose variant says which clock applies.
    pub(super) due_ms: i64,
    /// How often the record has been delivered.
    pub(super) deliveries: u16,
    /// The number of records in the delivery that last included this one, or 0 if unknown.
    last_delivery_size: u16,
    pub(super) wait: Wait,
    /// Whether the record has been read from the log, and whether its key lets it be delivered.
    pub(super) readiness: Readiness,
}

const _: () = assert!(size_of::<Job>() == 30);

/// What a job waits for first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WaitClass {
    /// The job's dead letter has yet to be written.
    Letter,
    /// The log no longer has the record, and the job is about to be given up.
    Gone,
    /// The job's delivery time has not come yet.
    Delay,
    /// The back-off before the job's next delivery has not ended yet.
    Backoff,
    /// The job's key and delivery time have not been read from the log yet.
    Scan,
    /// An earlier record of the job's key is unfinished.
    Key,
    /// The job waits only for a fetch, and counts as a [repeat](Readiness::is_retry_or_next_of_key).
    Repeat,
    /// The job waits only for a fetch. Unlike a `Repeat`, it is not a retry, and did not wait for
    /// the previous record of its key.
    Fetch,
}

impl Job {
    /// Creates the job for the record at `offset` in `run`. The run must be neither locked nor
    /// finished.
    pub(super) fn of(run: &Run, offset: Offset, now_ms: i64) -> Self {
        let (wait, due_ms) = match run.state {
            State::Archiving(cause) => (Wait::Letter(cause), now_ms + LETTER_KEY_WAIT_MS),
            State::Delayed { at } => (Wait::Delay, at.0),
            State::Available { at_ms } if at_ms != NO_BACKOFF => (Wait::Backoff, at_ms),
            _ => (Wait::None, NO_BACKOFF),
        };
        let Run { key, deliveries, last_delivery_size, readiness, .. } = *run;
        Self { offset, key, due_ms, deliveries, last_delivery_size, wait, readiness }
    }

    pub(super) fn into_run(self) -> Run {
        let Self { offset, key, due_ms, deliveries, last_delivery_size, wait, readiness } = self;
        let state = match wait {
            Wait::None => State::Available { at_ms: NO_BACKOFF },
            Wait::Delay => State::Delayed { at: TimestampMs(due_ms) },
            Wait::Backoff => State::Available { at_ms: due_ms },
            Wait::Letter(cause) => State::Archiving(cause),
        };
        Run {
            state,
            key,
            deliveries,
            last_delivery_size,
            readiness,
            ..Run::fresh(offset..offset.next())
        }
    }

    pub(super) fn class(&self) -> WaitClass {
        match (self.wait, self.readiness) {
            (Wait::Letter(_), _) => WaitClass::Letter,
            (_, Readiness::Gone | Readiness::Removed) => WaitClass::Gone,
            (Wait::Delay, _) => WaitClass::Delay,
            (Wait::Backoff, _) => WaitClass::Backoff,
            (_, Readiness::Unread) => WaitClass::Scan,
            (_, Readiness::Behind) => WaitClass::Key,
            (_, readiness) if readiness.is_retry_or_next_of_key(self.deliveries) => {
                WaitClass::Repeat
            }
            (_, Readiness::Free | Readiness::Next) => WaitClass::Fetch,
        }
    }

    /// The deadline at which the job's wait ends, or at which it stops blocking its key.
    fn due(&self) -> Time {
        match self.wait {
            Wait::Delay => Time { wall_ms: self.due_ms, ..Time::default() },
            Wait::Letter(_) if { self.key }.is_none() => Time::default(),
            Wait::Backoff | Wait::Letter(_) => {
                Time { monotonic_ms: self.due_ms, ..Time::default() }
            }
            Wait::None => Time::default(),
        }
    }
}

/// A reading of both clocks, or a deadline on either. The default is a deadline that is never
/// reached.
#[derive(Debug, Clone, Copy)]
pub(super) struct Time {
    pub(super) monotonic_ms: i64,
    pub(super) wall_ms: i64,
}

impl Default for Time {
    fn default() -> Self {
        Self { monotonic_ms: i64::MAX, wall_ms: i64::MAX }
    }
}

impl Time {
    fn min(self, other: Self) -> Self {
        Self {
            monotonic_ms: self.monotonic_ms.min(other.monotonic_ms),
            wall_ms: self.wall_ms.min(other.wall_ms),
        }
    }

    fn is_reached(self, now: Self) -> bool {
        self.monotonic_ms <= now.monotonic_ms || self.wall_ms <= now.wall_ms
    }
}

/// The earliest deadline of a block's jobs, and a bit for each of their classes.
#[derive(Debug, Default)]
pub(super) struct Summary {
    due: Time,
    classes: u8,
}

impl Summary {
    fn has(&self, class: WaitClass) -> bool {
        self.classes & 1 << class as u8 != 0
    }
}

impl Entry for Job {
    type Key = Offset;
    type Summary = Summary;

    fn sort_key(&self) -> Offset {
        self.offset
    }

    fn add_to(&self, summary: &mut Summary) {
        summary.due = summary.due.min(self.due());
        summary.classes |= 1 << self.class() as u8;
    }
}

/// Totals over all waiting jobs.
#[derive(Debug, Default)]
struct JobTotals {
    /// The number of jobs, indexed by `WaitClass`.
    by_class: [i64; 8],
    /// The jobs whose key and delivery time have not been read yet, whatever their class.
    unread: i64,
    /// A time at or before the first deadline of any job.
    due: Time,
}

impl JobTotals {
    /// Counts `job` in if `count` is 1, or out if it is -1.
    fn add(&mut self, job: &Job, count: i64) {
        self.by_class[job.class() as usize] += count;
        self.unread += count * i64::from(job.readiness == Readiness::Unread);
        self.due = self.due.min(job.due());
    }

    /// Applies `change` to `job`, and keeps the totals correct.
    fn change(&mut self, job: &mut Job, change: impl FnOnce(&mut Job)) {
        self.add(job, -1);
        change(job);
        self.add(job, 1);
    }
}

/// The waiting jobs of one share-partition, in order of offset.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    jobs: Blocks<Job>,
    totals: JobTotals,
}

impl Waiting {
    pub(super) fn len(&self) -> i64 {
        self.totals.by_class.iter().sum()
    }

    pub(super) fn count(&self, class: WaitClass) -> i64 {
        self.totals.by_class[class as usize]
    }

    pub(super) fn total(&self, classes: &[WaitClass]) -> i64 {
        classes.iter().map(|class| self.count(*class)).sum()
    }

    /// The number of jobs whose key and delivery time have not been read from the log yet.
    pub(super) fn unread(&self) -> i64 {
        self.totals.unread
    }

    pub(super) fn offsets(&self, from: Offset) -> impl Iterator<Item = Offset> {
        self.jobs.from(from).map(|job| job.offset)
    }

    pub(super) fn get(&self, offset: Offset) -> Option<Job> {
        self.jobs.from(offset).next().copied().filter(|job| job.sort_key() == offset)
    }

    pub(super) fn within(&self, offsets: Range<Offset>) -> impl Iterator<Item = &Job> {
        self.jobs.from(offsets.start).take_while(move |job| job.sort_key() < offsets.end)
    }

    /// Replaces or appends ascending jobs, in one pass.
    pub(super) fn put_sorted(&mut self, jobs: Vec<Job>) {
        let Some(offsets) =
            jobs.first().zip(jobs.last()).map(|(first, last)| first.offset..last.sort_key().next())
        else {
            return;
        };
        let mut jobs = jobs.into_iter().peekable();
        self.update(&offsets, |old| {
            *old = jobs.next_if(|new| new.sort_key() == old.sort_key()).unwrap_or(*old)
        });
        jobs.for_each(|job| self.put(job));
    }

    pub(super) fn of_class(&self, class: WaitClass) -> impl Iterator<Item = &Job> {
        let blocks = self.jobs.summaries().filter(move |(summary, _)| summary.has(class));
        blocks
            .flat_map(|(_, jobs)| jobs)
            .filter(move |job| job.class() == class)
            .take(self.count(class) as usize)
    }

    /// Adds a job, or replaces it.
    pub(super) fn put(&mut self, job: Job) {
        self.totals.add(&job, 1);
        if let Some(old) = self.jobs.insert(job) {
            self.totals.add(&old, -1);
        }
    }

    /// Adds or replaces a job for each record of `run`.
    pub(super) fn put_run(&mut self, run: &Run, now_ms: i64) {
        (run.offsets.start.0..run.offsets.end.0)
            .for_each(|at| self.put(Job::of(run, Offset(at), now_ms)));
    }

    pub(super) fn remove(&mut self, offset: Offset) -> Option<Run> {
        self.jobs.remove(offset).inspect(|job| self.totals.add(job, -1)).map(Job::into_run)
    }

    /// Removes the first `count` jobs of these classes, from an offset on.
    pub(super) fn take(&mut self, classes: &[WaitClass], from: Offset, count: i64) -> Vec<Run> {
        let count = usize::try_from(count.min(self.total(classes))).unwrap_or(0);
        let mut removed = Vec::with_capacity(count);
        if count > 0 {
            self.jobs.modify_blocks(
                from,
                |summary| classes.iter().any(|class| summary.has(*class)),
                |jobs| {
                    for job in jobs
                        .extract_if(.., |job| {
                            job.sort_key() >= from && classes.contains(&job.class())
                        })
                        .take(count - removed.len())
                    {
                        self.totals.add(&job, -1);
                        removed.push(job.into_run());
                    }
                    removed.len() < count
                },
            );
        }
        removed
    }

    /// Applies `change` to each job within `offsets`.
    pub(super) fn update(&mut self, offsets: &Range<Offset>, mut change: impl FnMut(&mut Job)) {
        if self.offsets(offsets.start).next().is_none_or(|first| first >= offsets.end) {
            return;
        }
        self.jobs.modify_blocks(
            offsets.start,
            |_| true,
            |jobs| {
                let within = jobs.iter_mut().filter(|job| offsets.contains(&job.sort_key()));
                within.for_each(|job| self.totals.change(job, &mut change));
                jobs.last().is_some_and(|job| job.sort_key() < offsets.end)
            },
        );
    }

    /// Ends the waits that are over. Returns the key and offset of each job that still waits for
    /// its dead letter, but has blocked its key for long enough.
    pub(super) fn expire(&mut self, now: Time) -> Vec<(KeyHash, Offset)> {
        let mut released = Vec::new();
        if self.totals.due.is_reached(now) {
            self.jobs.modify_blocks(
                Offset::ZERO,
                |summary| summary.due.is_reached(now),
                |jobs| {
                    for job in jobs.iter_mut().filter(|job| job.due().is_reached(now)) {
                        if job.class() == WaitClass::Letter {
                            released.extend(job.key.zip(Some(job.offset)));
                            job.key = None;
                        } else {
                            self.totals.change(job, |job| job.wait = Wait::None);
                        }
                    }
                    true
                },
            );
            self.totals.due =
                self.jobs.summaries().fold(Time::default(), |due, summary| due.min(summary.0.due));
        }
        released
    }

    /// When [`Self::expire`] may next have work, on the monotonic clock.
    pub(super) fn due_at_ms(&self, now: Time) -> Option<i64> {
        let Time { monotonic_ms, wall_ms } = self.totals.due;
        let delay = (wall_ms < i64::MAX)
            .then(|| wall_ms.saturating_sub(now.wall_ms).saturating_add(now.monotonic_ms));
        delay.into_iter().chain((monotonic_ms < i64::MAX).then_some(monotonic_ms)).min()
    }
}
