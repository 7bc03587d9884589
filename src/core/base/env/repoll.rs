//! Lets tasks wake themselves and each other without waking another worker.
//!
//! tokio treats a task that is woken while it runs as one that yields, and wakes another worker for
//! it. It does the same for the second task that one poll wakes. For a few microseconds of work,
//! that costs more than it gains. Here, a task that is woken while it runs polls itself again
//! instead, and the tasks that it wakes within [`wake_in_sequence`] run one after another on its
//! worker.
//!
//! Such tasks wait in a short *wake queue*, and each wakes the next after its poll.
//!
//! Invariant: a wake queue is always held by a task that runs or has been woken. That task passes
//! it on at the end of its poll, before it waits for the disk, and when it is dropped.

use super::sync::Mutex;
use super::wakeups;
use smallvec::SmallVec;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::{Context, Poll, Wake, Waker};

/// The most polls in a row, before the task yields to others.
const CONSECUTIVE_POLLS_MAX: usize = 4;

/// The most tasks in a wake queue. tokio runs this many woken tasks in a row before it looks at its
/// own queue.
const WAKE_QUEUE_MAX: usize = 3;

/// The tasks that are to be woken, in order.
type WakeQueue = SmallVec<Arc<WakeState>, WAKE_QUEUE_MAX>;

thread_local! {
    /// Whether [`RepollWaker::run_poll`] is running on this thread.
    static IS_POLLING: Cell<bool> = const { Cell::new(false) };
    /// Whether woken tasks join the wake queue, as they may during `wake_in_sequence`.
    static IS_QUEUEING: Cell<bool> = const { Cell::new(false) };
    static WAKE_QUEUE: RefCell<WakeQueue> = RefCell::default();
}

/// The state that a task shares with its wakers.
#[derive(Debug, Default)]
struct WakeState {
    /// Whether the task was woken since its last poll began.
    is_woken: AtomicBool,
    parked: Mutex<ParkedTask>,
}

/// How to wake a sleeping task, and which tasks it must wake in turn.
#[derive(Debug, Default)]
struct ParkedTask {
    /// The task's waker. It is `None` while the task runs, and once it has been woken.
    task: Option<Waker>,
    /// The tasks that run after this task's next poll.
    queue: WakeQueue,
}

impl Wake for WakeState {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, SeqCst);
        let task = self.parked.lock().task.take_if(|_| !try_join_wake_queue(self));
        task.into_iter().for_each(wakeups::wake);
    }
}

/// Adds the task to this thread's wake queue if queueing is on and it has space. Returns whether
/// the task is in the queue.
fn try_join_wake_queue(state: &Arc<WakeState>) -> bool {
    IS_QUEUEING.get()
        && WAKE_QUEUE.with_borrow_mut(|queue| {
            let is_queued = queue.iter().any(|queued| Arc::ptr_eq(queued, state));
            let joins = !is_queued && queue.len() < WAKE_QUEUE_MAX;
            queue.extend(joins.then(|| Arc::clone(state)));
            is_queued || joins
        })
}

/// Wakes the first task that still sleeps, and hands it the rest of the queue.
fn wake_next(queue: WakeQueue) {
    let mut rest = queue.into_iter();
    while let Some(next) = rest.next() {
        let mut parked = next.parked.lock();
        if let Some(task) = parked.task.take() {
            parked.queue.extend(rest);
            drop(parked);
            return task.wake();
        }
    }
}

/// Passes this thread's wake queue on, at the end of a poll or before the thread blocks.
pub(super) fn release_wake_queue() {
    IS_QUEUEING.set(false);
    wake_next(WAKE_QUEUE.take());
}

/// Runs its closure when it is dropped, so that the thread's flags are reset after a panic too.
struct OnDrop<F: Fn()>(F);

impl<F: Fn()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

/// Runs `work`, which may wake other tasks. `are_tasks_short` says that those have little to do. If
/// so, the first few of them are woken only after this poll, one after another.
pub fn wake_in_sequence<T>(are_tasks_short: bool, work: impl FnOnce() -> T) -> T {
    IS_QUEUEING.set(are_tasks_short && IS_POLLING.get());
    let _end = OnDrop(|| IS_QUEUEING.set(false));
    work()
}

/// A task's waker, which only sets a flag while that task runs.
#[derive(Debug, Default)]
pub struct RepollWaker(Arc<WakeState>);

impl RepollWaker {
    pub fn waker(&self) -> Waker {
        Arc::clone(&self.0).into()
    }

    /// Runs one poll of the task. Afterwards, the next task in its wake queue is woken.
    pub fn run_poll<T>(&self, poll: impl FnOnce() -> T) -> T {
        let successors = std::mem::take(&mut self.0.parked.lock().queue);
        WAKE_QUEUE.with_borrow_mut(|queue| queue.extend(successors));
        let is_outermost = !IS_POLLING.replace(true);
        let _end = OnDrop(|| {
            if is_outermost {
                IS_POLLING.set(false);
                release_wake_queue();
            }
        });
        poll()
    }

    /// Begins one poll of the task's future, during which wake-ups only set a flag. Returns whether
    /// the task was woken since the previous call.
    pub fn begin(&self) -> bool {
        self.0.parked.lock().task = None;
        self.0.is_woken.swap(false, SeqCst)
    }

    /// Ends the poll that `begin` started, and passes later wake-ups on to the task. Returns
    /// `false` if the task was woken since `begin`, and so must poll again.
    pub fn try_sleep(&self, cx: &Context<'_>) -> bool {
        self.0.parked.lock().task = Some(cx.waker().clone());
        !self.0.is_woken.load(SeqCst)
    }
}

impl Drop for RepollWaker {
    fn drop(&mut self) {
        let parked = std::mem::take(&mut *self.0.parked.lock());
        wake_next(parked.queue);
    }
}

/// Runs `future`, and polls it again at once if it was woken during a poll.
pub async fn repolled<F: Future>(mut future: Pin<&mut F>) -> F::Output {
    let signal = RepollWaker::default();
    let waker = signal.waker();
    poll_fn(|cx| {
        signal.run_poll(|| {
            for _ in 0..CONSECUTIVE_POLLS_MAX {
                signal.begin();
                let poll = future.as_mut().poll(&mut Context::from_waker(&waker));
                if poll.is_ready() || signal.try_sleep(cx) {
                    return poll;
                }
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        })
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;

    #[test]
    fn only_later_or_endless_wakeups_reach_the_task() {
        for (wakes, polls, is_rescheduled) in
            [(0, 1, false), (2, 3, false), (99, CONSECUTIVE_POLLS_MAX, true)]
        {
            let task = RepollWaker::default();
            let wakers = RefCell::new(Vec::new());
            let future = poll_fn(|cx| {
                let mut wakers = wakers.borrow_mut();
                wakers.push(cx.waker().clone());
                if wakers.len() <= wakes {
                    cx.waker().wake_by_ref();
                }
                Poll::<()>::Pending
            });
            let waker = task.waker();
            let future = pin!(future);
            let mut running = pin!(repolled(future));
            let _ = running.as_mut().poll(&mut Context::from_waker(&waker));
            let wakers = wakers.borrow();
            assert_eq!((wakers.len(), task.begin()), (polls, is_rescheduled));
            wakers[0].wake_by_ref();
            assert!(task.begin());
        }
    }

    /// A sleeping task, and a signal that stands for its scheduler.
    fn parked() -> (RepollWaker, RepollWaker) {
        let task = RepollWaker::default();
        let scheduler = RepollWaker::default();
        assert!(task.try_sleep(&Context::from_waker(&scheduler.waker())));
        (task, scheduler)
    }

    #[test]
    fn a_line_moves_on_when_a_task_has_run_waits_for_the_disk_or_is_dropped() {
        let (tasks, schedulers): (Vec<_>, Vec<_>) = (0..=WAKE_QUEUE_MAX).map(|_| parked()).unzip();
        let woken = || Vec::from_iter(schedulers.iter().map(RepollWaker::begin));
        RepollWaker::default().run_poll(|| {
            wake_in_sequence(true, || tasks.iter().for_each(|task| task.waker().wake()));
            assert_eq!(woken(), [false, false, false, true], "only a few wait");
            crate::env::spawn::in_place(|| assert_eq!(woken(), [true, false, false, false]));
        });
        tasks[0].run_poll(|| assert_eq!(woken(), [false; 4]));
        assert_eq!(woken(), [false, true, false, false]);
        let _others = Vec::from_iter(tasks.into_iter().skip(2));
        assert_eq!(woken(), [false, false, true, false]);
    }

    #[test]
    fn nobody_waits_for_large_work_for_a_task_that_is_gone_or_outside_a_task() {
        let wake = |task: &RepollWaker, are_tasks_short| {
            wake_in_sequence(are_tasks_short, || task.waker().wake())
        };
        let [(large, first), (outside, second), (gone, _), (last, third)] =
            [(); 4].map(|()| parked());
        wake(&outside, true);
        RepollWaker::default().run_poll(|| {
            wake(&large, false);
            assert!(first.begin() && second.begin());
            wake(&gone, true);
            wake(&last, true);
            drop(gone);
        });
        assert!(third.begin());
    }
}
