//! The threads that flush a node's logs.
//!
//! A flush is small if its bytes fit into one entry of the node's write-ahead log. One thread at a
//! time, the collecting thread, takes the queued requests. It writes all small flushes to the
//! write-ahead log with one sync, and leaves the rest to other threads, which sync segments. It
//! never waits for a log's lock, whose holder may be stuck in a write.
//!
//! [Streams](super::streams) are busy logs that bypass the write-ahead log when the disk is short
//! of bandwidth. They have threads of their own.

use super::delay::FlushDelay;
use super::pipelining::Pipelining;
use super::streams::{GroupFlush, StreamQueue, StreamStep, WalSync};
use super::{DurableUpdate, FlushJob, batching};
use crate::file::group::Group;
use purlin_base::env::batch_waker::BatchWaker;
use purlin_base::env::running::RunningInstant;
use purlin_base::env::sync::{Condvar, Mutex, MutexGuard};
use purlin_base::env::{spawn, wakeups};
use rustc_hash::FxHashMap;
use std::collections::VecDeque;
use std::mem::{replace, take};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};
use std::task::{Poll, Waker};
use std::time::Duration;
use std::{fmt, io};

/// A log that can be flushed. The methods take the log's lock themselves.
pub trait FlushTarget: Send + Sync {
    /// Takes the lock, and calls [`crate::Flushing::start_flush`].
    fn start_flush(&self) -> Option<FlushJob>;
    /// Takes the lock, calls [`crate::Flushing::finish_flush`], and wakes the waiters.
    fn finish_flush(&self, job: FlushJob, result: io::Result<()>);

    /// As [`Self::start_flush`], without waiting, for a flush that the write-ahead log can take.
    /// After `Pending`, another thread calls [`Self::start_flush`].
    fn start_small_flush(&self) -> Poll<Option<FlushJob>> {
        Poll::Pending
    }

    /// As [`Self::start_flush`], for a stream, which does not use the write-ahead log.
    fn start_segment_flush(&self) -> Option<FlushJob> {
        self.start_flush()
    }

    /// Whether taking the lock would wait.
    fn is_busy(&self) -> bool {
        false
    }

    /// As [`Self::finish_flush`], without waiting, for a small flush whose write-ahead log entry is
    /// durable. Returns the job if the lock is busy.
    fn finish_small_flush(&self, job: FlushJob) -> Option<FlushJob> {
        if self.is_busy() {
            return Some(job);
        }
        self.finish_flush(job, Ok(()));
        None
    }
}

type Target = Arc<dyn FlushTarget>;

/// The state of one log's flush.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Queued,
    Running,
    /// Another flush, of this many bytes, was requested while one is running.
    RunningAgain(u64),
}

/// What a thread does next.
enum Step {
    /// Write small flushes to the write-ahead log. The first list has new requests, of any size.
    /// The second has small flushes that other threads have started.
    Collect(VecDeque<(RunningInstant, Target)>, Vec<(Target, FlushJob)>),
    /// Start a flush for which the thread may have to wait for the log's lock or sync a segment.
    Flush(Target),
    /// Sync the segment, because the write-ahead log did not take the entry.
    Sync(Target, FlushJob),
    /// Finish a small flush whose entry is durable. The collecting thread found the log's lock
    /// busy.
    Finish(Target, FlushJob),
}

/// The pending flushes, with the times at which they were queued. Each target is in at most one
/// list, so the number of logs bounds them all.
#[derive(Default)]
struct Queue {
    /// The phase of each queued or running flush, by the `identity` of its target.
    phases: FxHashMap<usize, Phase>,
    /// The requests that the collecting thread has yet to take.
    requested: VecDeque<(RunningInstant, Target)>,
    /// Small flushes that another thread has started, and that the collecting thread has to write.
    started: Vec<(Target, FlushJob)>,
    /// The time until which all of `requested` can wait.
    due: Option<RunningInstant>,
    /// Whether the collecting thread is waiting for `due`.
    is_delaying: bool,
    /// Decides whether a sync waits briefly for a producer's next batches.
    pipelining: Pipelining<RunningInstant>,
    /// Empty lists that replace `requested` and `started` when those are taken, to reuse their
    /// memory.
    spare_requested: VecDeque<(RunningInstant, Target)>,
    spare_started: Vec<(Target, FlushJob)>,
    /// Requests that may have to wait for a log's lock or sync a segment. The collecting thread
    /// leaves them to other threads.
    blocking_requests: VecDeque<(RunningInstant, Target)>,
    /// Small flushes that the collecting thread could not complete, with the step that remains.
    remaining_steps: VecDeque<(RunningInstant, Step)>,
    /// The flushes of streams, which the stream threads take.
    streams: StreamQueue<(RunningInstant, Target)>,
    /// Whether the latest step came from `blocking_requests` rather than from `remaining_steps`.
    is_turn_of_requests: bool,
    /// Whether some thread is the collecting thread at present.
    is_collecting: bool,
    /// The number of threads that work on `blocking_requests` and `remaining_steps`.
    syncing_threads: usize,
    /// Whether the last handle was dropped, so that the threads end once the queue is empty.
    stopped: bool,
}

impl Queue {
    fn can_collect(&self) -> bool {
        !self.is_collecting && (!self.requested.is_empty() || !self.started.is_empty())
    }

    /// The time until which collecting may wait, or `None` if some flush must be collected at once.
    fn due(&self) -> Option<RunningInstant> {
        self.due.filter(|_| self.started.is_empty())
    }

    fn can_sync(&self, threads: usize) -> bool {
        self.syncing_threads < threads
            && (!self.blocking_requests.is_empty() || !self.remaining_steps.is_empty())
    }

    fn set_phase(&mut self, target: &Target, phase: Phase) {
        self.phases.insert(identity(target), phase);
    }
}

/// The queue and the condition variables that all flusher threads share.
struct FlusherState {
    /// When the flusher was created. `Queue::streams` takes times relative to this.
    created_at: RunningInstant,
    /// The number of threads that may sync segments at once.
    threads: usize,
    /// Whether the flusher has threads. If not, only `Flusher::flush_waiting` flushes.
    is_threaded: bool,
    queue: Mutex<Queue>,
    work_available: Condvar,
    stream_work_available: Condvar,
    /// Decides how long a leader's flush may wait to share a sync.
    delay: FlushDelay,
    /// Is notified to end the collecting thread's wait for `Queue::due`.
    urgent_request: Condvar,
    /// Lets the async runtime wake the tasks that wait for a flush, if it is set.
    batch_waker: OnceLock<Arc<BatchWaker>>,
}

/// Stops the threads when the last handle goes.
struct Handle(Arc<FlusherState>);

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.queue.lock().stopped = true;
        self.0.work_available.notify_all();
        self.0.stream_work_available.notify_all();
    }
}

/// The node's flusher threads. They end, after the requested flushes are done, when the last handle
/// is dropped.
#[derive(Clone)]
pub struct Flusher(Arc<Handle>);

impl fmt::Debug for Flusher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Flusher({} waiting)", self.waiting_count())
    }
}

/// Identifies a target by its address, which is stable because the queue keeps it alive.
fn identity(target: &Target) -> usize {
    Arc::as_ptr(target).cast::<()>() as usize
}

/// Runs a target's code. A panic ends only that flush.
fn catch_panic<T>(call: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(call))
        .map_err(|panic| spawn::count_panic("flusher", &*panic))
        .ok()
}

impl Flusher {
    /// Starts `threads` threads for syncing segments, and one more for the write-ahead log. With
    /// none, nothing is flushed until [`Self::flush_waiting`] is called: a simulation or a test
    /// then decides when a flush happens.
    ///
    /// # Errors
    /// When the system refuses a thread.
    pub fn start(threads: usize) -> io::Result<Self> {
        let state = Arc::new(FlusherState::new(threads));
        let flusher = Self(Arc::new(Handle(Arc::clone(&state))));
        let alternates = std::env::var_os(purlin_base::development::ALTERNATE_FLUSHES_VARIABLE);
        if alternates.is_some_and(|value| value == "1") {
            flusher.alternate_routes();
        }
        for _ in 0..threads + usize::from(threads > 0) {
            let state = Arc::clone(&state);
            spawn::thread("flusher", move || state.serve())?;
        }
        Ok(flusher)
    }

    /// A flusher without threads: nothing is flushed until [`Self::flush_waiting`] is called. For
    /// simulations and tests, which decide when a flush happens.
    #[must_use]
    pub fn manual() -> Self {
        Self(Arc::new(Handle(Arc::new(FlusherState::new(0)))))
    }

    /// Lets the async runtime of `batch_waker` wake the tasks that wait for a flush, instead of the
    /// flusher's threads. Later calls have no effect.
    pub fn set_batch_waker(&self, batch_waker: Arc<BatchWaker>) {
        let _ = self.0.0.batch_waker.set(batch_waker);
    }

    /// For failure tests: makes all logs switch between flushing to the write-ahead log and syncing
    /// their segments, four times a second.
    pub(crate) fn alternate_routes(&self) {
        self.0.0.queue.lock().streams.alternate();
    }

    /// How many logs wait to be flushed.
    #[must_use]
    pub fn waiting_count(&self) -> usize {
        let queue = self.0.0.queue.lock();
        let small = queue.requested.len() + queue.started.len();
        small
            + queue.blocking_requests.len()
            + queue.remaining_steps.len()
            + queue.streams.waiting().count()
    }

    /// How long the oldest request has waited for a thread.
    pub fn longest_wait(&self) -> Duration {
        let queue = self.0.0.queue.lock();
        let requests = queue.requested.front().into_iter().chain(queue.blocking_requests.front());
        let requests = requests.chain(queue.streams.waiting().next());
        let times =
            requests.map(|first| first.0).chain(queue.remaining_steps.front().map(|first| first.0));
        times.min().map(|since| since.elapsed()).unwrap_or_default()
    }

    /// Requests a flush of all that `target` has appended so far. Repeating the request before the
    /// flush has begun costs nothing.
    pub fn request(&self, target: Arc<dyn FlushTarget>) {
        self.schedule(target, 0, false);
    }

    /// As [`Self::request`], for a log that has `bytes` to flush. `can_wait` is set by a leader
    /// whose records are committed only once its followers have them too, so that a short delay of
    /// its own flush adds no latency. A small flush may then be delayed to share a sync, but only
    /// if it is requested inside `batch_flushes`.
    pub fn schedule(&self, target: Arc<dyn FlushTarget>, bytes: u64, can_wait: bool) {
        if !batching::hold(self, &target, bytes, can_wait) {
            self.enqueue([(&target, bytes)].into_iter(), false);
        }
    }

    /// Records whether a leader's flush ended after those of its followers. If a delayed flush ends
    /// last, the delay has held up the commit, and is shortened.
    pub fn note_leader_flush(&self, was_last: bool) {
        self.0.0.delay.note_leader(was_last);
    }

    /// Queues a flush of each target, which has the given bytes to flush. With `can_wait`, small
    /// flushes may be delayed to share a sync.
    pub(crate) fn enqueue<'a>(
        &self,
        targets: impl Iterator<Item = (&'a Target, u64)>,
        can_wait: bool,
    ) {
        let state = &self.0.0;
        let now = RunningInstant::now();
        let mut queue = state.queue.lock();
        // Only an idle flusher needs a wake-up. Otherwise a thread is on its way, or will look
        // again when it is done.
        let was_idle = !queue.is_collecting && !queue.can_collect();
        if can_wait && queue.requested.is_empty() {
            queue.due = state.delay.get().map(|delay| now + delay);
        }
        let mut logs = 0;
        let mut total = 0;
        for (target, bytes) in targets {
            (logs, total) = (logs + 1, bytes.saturating_add(total));
            match queue.phases.get_mut(&identity(target)) {
                Some(Phase::Queued) => queue.streams.grow(identity(target), bytes),
                Some(phase) => *phase = Phase::RunningAgain(bytes),
                None => _ = state.route_flush(&mut queue, target, bytes, now),
            }
        }
        // A flush that can wait is reported with 0 bytes, so that `pipelining` does not delay it.
        // It already gets the delay from `state.delay`.
        queue.pipelining.note_request(logs, if can_wait { 0 } else { total }, now);
        if !can_wait {
            queue.due = queue.pipelining.due();
        }
        let wakes = was_idle && queue.can_collect();
        state.unlock_and_notify(queue);
        if wakes {
            state.work_available.notify_one();
        }
    }

    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Flushes, on the calling thread, everything that was requested so far.
    pub fn flush_waiting(&self) {
        let state = &self.0.0;
        let mut takes_requests = true;
        loop {
            let step = state.take_step(&mut state.queue.lock(), takes_requests);
            let Some(step) = step else { return };
            takes_requests = false;
            state.run(step);
        }
    }

    /// As [`Self::flush_waiting`], with the requests as one group of streams. For simulations.
    pub fn flush_waiting_as_streams(&self) {
        let state = &self.0.0;
        let mut queue = state.queue.lock();
        let requested = take(&mut queue.requested).into_iter();
        queue
            .streams
            .force_group(requested.map(|request| (identity(&request.1), request)), Duration::ZERO);
        loop {
            match queue.streams.next(Duration::ZERO) {
                StreamStep::Flush(flush) => state.flush_stream(queue, flush),
                StreamStep::Wake(wakers) => state.wake_stream_waiters(queue, wakers),
                StreamStep::WaitUntil(_) | StreamStep::Idle => break,
            }
            queue = state.queue.lock();
        }
        drop(queue);
        self.flush_waiting();
    }
}

impl FlusherState {
    fn new(threads: usize) -> Self {
        Self {
            created_at: RunningInstant::now(),
            threads: threads.max(1),
            is_threaded: threads > 0,
            queue: Mutex::default(),
            work_available: Condvar::new(),
            stream_work_available: Condvar::new(),
            delay: FlushDelay::default(),
            urgent_request: Condvar::new(),
            batch_waker: OnceLock::new(),
        }
    }

    /// Runs `finish`, which ends flushes, and then wakes all their waiters together.
    fn finish_and_wake(&self, finish: impl FnOnce()) {
        match self.batch_waker.get() {
            Some(batch_waker) => batch_waker.batched(finish),
            None => wakeups::batched(finish),
        }
    }

    /// Queues a flush. Returns whether it is for the collecting thread, and not a stream's.
    fn route_flush(
        self: &Arc<Self>,
        queue: &mut Queue,
        target: &Target,
        bytes: u64,
        now: RunningInstant,
    ) -> bool {
        queue.set_phase(target, Phase::Queued);
        let add_thread = || {
            let state = Arc::clone(self);
            self.is_threaded
                && spawn::thread("stream-flusher", move || state.serve_streams()).is_ok()
        };
        let request = (now, Arc::clone(target));
        // Once the flusher has stopped, the stream threads may be gone, so nothing is routed to
        // them.
        let bytes = if queue.stopped { 0 } else { bytes };
        let refused = queue.streams.offer(
            (identity(target), request),
            bytes,
            now - self.created_at,
            add_thread,
        );
        refused.map(|request| queue.requested.push_back(request)).is_some()
    }

    /// Ends a target's flush, and queues another flush if one was requested meanwhile.
    fn end_flush(self: &Arc<Self>, queue: &mut Queue, target: &Target) {
        if let Some(Phase::RunningAgain(bytes)) = queue.phases.remove(&identity(target))
            && self.route_flush(queue, target, bytes, RunningInstant::now())
        {
            queue.due = queue.pipelining.due();
        }
    }

    /// The loop of a flusher thread.
    fn serve(self: &Arc<Self>) {
        let mut queue = self.queue.lock();
        loop {
            self.wait_until_due(&mut queue);
            match self.take_step(&mut queue, true) {
                Some(step) => {
                    let has_more = queue.can_collect() || queue.can_sync(self.threads);
                    drop(queue);
                    if has_more {
                        self.work_available.notify_one();
                    }
                    self.run(step);
                    queue = self.queue.lock();
                }
                None if queue.stopped => return,
                None => self.work_available.wait(&mut queue),
            }
        }
    }

    /// The loop of a stream thread.
    fn serve_streams(self: &Arc<Self>) {
        let mut queue = self.queue.lock();
        loop {
            let now = self.created_at.elapsed();
            match queue.streams.next(now) {
                StreamStep::Flush(flush) => {
                    self.flush_stream(queue, flush);
                    queue = self.queue.lock();
                }
                StreamStep::Wake(wakers) => {
                    self.wake_stream_waiters(queue, wakers);
                    queue = self.queue.lock();
                }
                StreamStep::WaitUntil(due) => {
                    self.stream_work_available.wait_for(&mut queue, due.saturating_sub(now));
                }
                StreamStep::Idle if queue.stopped => break,
                StreamStep::Idle => self.stream_work_available.wait(&mut queue),
            }
        }
        drop(queue);
        // The flusher has stopped. A stream's last flush may have been queued for the ordinary
        // threads after they ended, so this thread does their work.
        self.serve();
    }

    fn flush_stream(
        self: &Arc<Self>,
        mut queue: MutexGuard<'_, Queue>,
        flush: GroupFlush<(RunningInstant, Target)>,
    ) {
        let GroupFlush { log: (_, target), group, participant } = flush;
        queue.set_phase(&target, Phase::Running);
        self.unlock_and_notify(queue);
        let sync =
            || target.start_segment_flush().map(|job| (job.run_with(Some(participant)), job));
        let synced = catch_panic(sync).flatten();
        let mut bytes = synced.as_ref().map_or(0, |(_, job)| job.bytes);
        let mut queue = self.queue.lock();
        if let Some(Phase::RunningAgain(next_bytes)) = queue.phases.get(&identity(&target)) {
            bytes += next_bytes;
        }
        queue.streams.note_synced(group, bytes, self.created_at.elapsed());
        drop(queue);
        let wakers = synced.and_then(|(result, job)| {
            catch_panic(|| wakeups::collect_wakers(|| target.finish_flush(job, result)))
        });
        let mut queue = self.queue.lock();
        queue.streams.finish_flush(group, wakers.into_iter().flatten(), self.created_at.elapsed());
        self.end_flush(&mut queue, &target);
        let can_collect = queue.can_collect();
        self.unlock_and_notify(queue);
        if can_collect {
            self.work_available.notify_one();
        }
    }

    fn wake_stream_waiters(&self, queue: MutexGuard<'_, Queue>, wakers: Vec<Waker>) {
        // This thread looks at the queue again next, so no other needs to be woken.
        drop(queue);
        catch_panic(|| self.finish_and_wake(|| wakers.into_iter().for_each(wakeups::wake)));
    }

    /// Releases the queue's lock, wakes the threads that streams need, and ends the collecting
    /// thread's delay if something urgent was queued.
    fn unlock_and_notify(&self, mut queue: MutexGuard<'_, Queue>) {
        let is_urgent = queue.is_delaying && queue.due().is_none();
        let wake_ups = queue.streams.take_wake_ups();
        drop(queue);
        for _ in 0..wake_ups {
            self.stream_work_available.notify_one();
        }
        if is_urgent {
            self.urgent_request.notify_one();
        }
    }

    /// Becomes the collecting thread and sleeps until the requests are due, so that more of them
    /// share one sync. Returns at once if there is other work.
    fn wait_until_due(&self, queue: &mut MutexGuard<'_, Queue>) {
        let due = queue.due().filter(|_| queue.can_collect() && !queue.can_sync(self.threads));
        let Some(rest) = due.and_then(|due| due.remaining()) else {
            return;
        };
        (queue.is_collecting, queue.is_delaying) = (true, true);
        let wait = self.urgent_request.wait_while_for(queue, |queue| queue.due().is_some(), rest);
        self.delay.note_wait(wait.timed_out());
        (queue.is_collecting, queue.is_delaying) = (false, false);
    }

    /// Takes the calling thread's next step from the queue. Without `takes_requests`, new requests
    /// alone do not start a `Collect` step.
    fn take_step(&self, queue: &mut Queue, takes_requests: bool) -> Option<Step> {
        if queue.can_collect() && (takes_requests || !queue.started.is_empty()) {
            (queue.is_collecting, queue.due) = (true, None);
            queue.pipelining.start_sync();
            let requested = replace(&mut queue.requested, take(&mut queue.spare_requested));
            let started = replace(&mut queue.started, take(&mut queue.spare_started));
            requested.iter().for_each(|(_, target)| queue.set_phase(target, Phase::Running));
            return Some(Step::Collect(requested, started));
        }
        if !queue.can_sync(self.threads) {
            return None;
        }
        queue.syncing_threads += 1;
        // The two lists take turns, so that neither starves.
        queue.is_turn_of_requests =
            !queue.is_turn_of_requests && !queue.blocking_requests.is_empty();
        if !queue.is_turn_of_requests
            && let Some((_, step)) = queue.remaining_steps.pop_front()
        {
            return Some(step);
        }
        let (_, target) = queue.blocking_requests.pop_front()?;
        queue.set_phase(&target, Phase::Running);
        Some(Step::Flush(target))
    }

    /// Runs one step. It wakes no thread for the work that it leaves in the queue: the caller looks
    /// there next.
    fn run(self: &Arc<Self>, step: Step) {
        let finished_targets = match step {
            Step::Collect(requested, started) => return self.collect(requested, started),
            Step::Flush(target) => match catch_panic(|| target.start_flush()).flatten() {
                Some(job) if job.small.is_some() => {
                    self.queue.lock().started.push((target, job));
                    Vec::new()
                }
                Some(job) => vec![self.sync(target, job)],
                None => vec![target],
            },
            Step::Sync(target, job) => vec![self.sync(target, job)],
            Step::Finish(target, job) => {
                catch_panic(|| self.finish_and_wake(|| target.finish_flush(job, Ok(()))));
                vec![target]
            }
        };
        let mut queue = self.queue.lock();
        queue.syncing_threads -= 1;
        finished_targets.iter().for_each(|target| self.end_flush(&mut queue, target));
        // The lock is released before the targets are dropped: one may hold the last handle, whose
        // drop takes the lock.
        self.unlock_and_notify(queue);
    }

    /// Writes the small flushes to the write-ahead log with one sync, and queues all other work for
    /// the other threads.
    fn collect(
        self: &Arc<Self>,
        mut requested: VecDeque<(RunningInstant, Target)>,
        mut small: Vec<(Target, FlushJob)>,
    ) {
        let mut finished_targets = Group::new();
        let mut others = Vec::new();
        for (since, target) in requested.drain(..) {
            match catch_panic(|| target.start_small_flush()) {
                Some(Poll::Ready(Some(job))) => small.push((target, job)),
                Some(Poll::Ready(None)) | None => finished_targets.push(target),
                Some(Poll::Pending) => others.push((since, target)),
            }
        }
        if !others.is_empty() {
            let mut queue = self.queue.lock();
            others.iter().for_each(|(_, target)| queue.set_phase(target, Phase::Queued));
            queue.blocking_requests.extend(others);
            drop(queue);
            if !small.is_empty() {
                self.work_available.notify_one();
            }
        }
        let began = self.created_at.elapsed();
        let is_durable = catch_panic(|| write_to_wal(&mut small)) == Some(true);
        let duration = self.created_at.elapsed().saturating_sub(began);
        let wal = small.first().and_then(|(_, job)| job.wal_member.as_ref()?.wal());
        let is_reclaiming = wal.map(|wal| wal.is_reclaiming());
        let sizes: Group<_> = small.iter().map(|(_, job)| job.bytes).collect();
        let mut rest = Vec::new();
        self.finish_and_wake(|| {
            for (target, mut job) in small.drain(..) {
                if !is_durable {
                    job.small = None;
                    rest.push(Step::Sync(target, job));
                } else if let Some(job) = catch_panic(|| target.finish_small_flush(job)).flatten() {
                    rest.push(Step::Finish(target, job));
                } else {
                    finished_targets.push(target);
                }
            }
        });
        self.delay.end_group();
        let mut queue = self.queue.lock();
        if let Some(is_reclaiming) = is_reclaiming {
            let sync = WalSync { sizes: &sizes, duration, is_reclaiming };
            queue.streams.note_wal_sync(sync, self.created_at.elapsed());
        }
        queue.pipelining.end_sync();
        queue.remaining_steps.extend(rest.into_iter().map(|step| (RunningInstant::now(), step)));
        finished_targets.iter().for_each(|target| self.end_flush(&mut queue, target));
        queue.is_collecting = false;
        (queue.spare_requested, queue.spare_started) = (requested, small);
        self.unlock_and_notify(queue);
    }

    fn sync(&self, target: Target, job: FlushJob) -> Target {
        catch_panic(|| {
            let result = job.run();
            self.queue.lock().streams.note_ungrouped_flush(job.bytes);
            self.finish_and_wake(|| target.finish_flush(job, result));
        });
        target
    }
}

/// Writes the jobs' entries to the write-ahead log with one sync, and records their offsets in
/// `durable-offsets`. Returns whether the entries are durable.
fn write_to_wal(jobs: &mut [(Target, FlushJob)]) -> bool {
    let entries: Group<_> =
        jobs.iter().filter_map(|(_, job)| Some(&job.small.as_ref()?.entry)).collect();
    let Some(wal) = entries.first().and_then(|entry| entry.wal_member.wal()) else { return false };
    let is_ours = entries.iter().all(|entry| entry.wal_member.belongs_to(&wal));
    // One sync of `epoch-starts` serves all jobs, because the logs of one write-ahead log share
    // that file too.
    let epochs = jobs.iter().find_map(|(_, job)| job.epochs.as_ref());
    if !is_ours
        || entries.len() < jobs.len()
        || epochs.is_some_and(|file| file.sync().is_err())
        || !wal.append(&entries)
    {
        return false;
    }
    drop(entries);
    let updates: Group<_> =
        jobs.iter().filter_map(|(_, job)| job.small.as_ref()?.durable.as_ref()).collect();
    let is_recorded = DurableUpdate::write_all(&updates);
    drop(updates);
    jobs.iter_mut().for_each(|(_, job)| job.is_recorded = is_recorded);
    true
}
