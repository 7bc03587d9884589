//! Lets tasks wake themselves and each other without waking another worker.
//!
//! tokio treats a task that is woken while it runs as one that yields, and wakes another worker for
//! it. It does the same for the second task that one poll wakes. For a few microseconds of work,
//! that costs more than it gains. So a task polls itself again, and the tasks that it wakes
//! [`in_line`] run one after another on its worker.
//!
//! A *line* is a short queue of such tasks, each of which wakes the next after its poll.
//!
//! Invariant: a line is always held by a task that runs or has been woken. That task passes it on
//! at the end of its poll, before it waits for the disk, and when it is dropped.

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
const ROUNDS_MAX: usize = 4;

/// The longest line. tokio runs this many woken tasks in a row before it looks at its queue.
const LINE_MAX: usize = 3;

/// The tasks that are to be woken, in order.
type Line = SmallVec<Arc<Flag>, LINE_MAX>;

thread_local! {
    /// Whether a [`Signal::turn`] is under way, and [`in_line`] within it.
    static HAS_TURN: Cell<bool> = const { Cell::new(false) };
    static IS_LINING_UP: Cell<bool> = const { Cell::new(false) };
    static LINE: RefCell<Line> = RefCell::default();
}

#[derive(Debug, Default)]
struct Flag {
    is_raised: AtomicBool,
    sleeper: Mutex<Sleeper>,
}

#[derive(Debug, Default)]
struct Sleeper {
    /// The task's waker. It is `None` while the task runs, and once it has been woken.
    task: Option<Waker>,
    /// The tasks that run after this task's next poll.
    line: Line,
}

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_raised.store(true, SeqCst);
        let task = self.sleeper.lock().task.take_if(|_| !join_line(self));
        task.into_iter().for_each(wakeups::wake);
    }
}

/// Adds the task to this thread's line if one is being formed and has space. Returns whether the
/// task is in the line.
fn join_line(flag: &Arc<Flag>) -> bool {
    IS_LINING_UP.get()
        && LINE.with_borrow_mut(|line| {
            let is_known = line.iter().any(|known| Arc::ptr_eq(known, flag));
            let joins = !is_known && line.len() < LINE_MAX;
            line.extend(joins.then(|| Arc::clone(flag)));
            is_known || joins
        })
}

/// Wakes the first task that still sleeps, and hands it the rest of the line.
fn pass_on(line: Line) {
    let mut rest = line.into_iter();
    while let Some(next) = rest.next() {
        let mut sleeper = next.sleeper.lock();
        if let Some(task) = sleeper.task.take() {
            sleeper.line.extend(rest);
            drop(sleeper);
            return task.wake();
        }
    }
}

/// Passes this thread's line on early, because the thread is about to wait.
pub(super) fn leave_line() {
    IS_LINING_UP.set(false);
    pass_on(LINE.take());
}

/// Resets one of the thread's flags, after a panic too.
struct Scope<F: Fn()>(F);

impl<F: Fn()> Drop for Scope<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

/// Runs `work`. If `are_small` says that the tasks which it wakes have little to do, the first few
/// of them are woken after this poll, one after another.
pub fn in_line<T>(are_small: bool, work: impl FnOnce() -> T) -> T {
    IS_LINING_UP.set(are_small && HAS_TURN.get());
    let _end = Scope(|| IS_LINING_UP.set(false));
    work()
}

/// A task's waker, which only raises a flag while that task runs.
#[derive(Debug, Default)]
pub struct Signal(Arc<Flag>);

impl Signal {
    pub fn waker(&self) -> Waker {
        Arc::clone(&self.0).into()
    }

    /// Runs one poll of the task. Afterwards, the next task in its line is woken.
    pub fn turn<T>(&self, poll: impl FnOnce() -> T) -> T {
        let behind = std::mem::take(&mut self.0.sleeper.lock().line);
        LINE.with_borrow_mut(|line| line.extend(behind));
        let is_outermost = !HAS_TURN.replace(true);
        let _end = Scope(|| {
            if is_outermost {
                HAS_TURN.set(false);
                leave_line();
            }
        });
        poll()
    }

    /// Begins a round of polling. Returns whether the task was woken since the last round.
    pub fn begin(&self) -> bool {
        self.0.sleeper.lock().task = None;
        self.0.is_raised.swap(false, SeqCst)
    }

    /// Passes later wake-ups on to the task. Returns `false` if it was woken during this round, and
    /// so must poll again.
    pub fn can_sleep(&self, cx: &Context<'_>) -> bool {
        self.0.sleeper.lock().task = Some(cx.waker().clone());
        !self.0.is_raised.load(SeqCst)
    }
}

impl Drop for Signal {
    fn drop(&mut self) {
        let sleeper = std::mem::take(&mut *self.0.sleeper.lock());
        pass_on(sleeper.line);
    }
}

/// Runs `future`, and polls it again at once if it was woken during a poll.
pub async fn repolled<F: Future>(mut future: Pin<&mut F>) -> F::Output {
    let signal = Signal::default();
    let waker = signal.waker();
    poll_fn(|cx| {
        signal.turn(|| {
            for _ in 0..ROUNDS_MAX {
                signal.begin();
                let poll = future.as_mut().poll(&mut Context::from_waker(&waker));
                if poll.is_ready() || signal.can_sleep(cx) {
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
        for (wakes, polls, is_rescheduled) in [(0, 1, false), (2, 3, false), (99, ROUNDS_MAX, true)]
        {
            let task = Signal::default();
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
    fn sleeper() -> (Signal, Signal) {
        let task = Signal::default();
        let scheduler = Signal::default();
        assert!(task.can_sleep(&Context::from_waker(&scheduler.waker())));
        (task, scheduler)
    }

    #[test]
    fn a_line_moves_on_when_a_task_has_run_waits_for_the_disk_or_is_dropped() {
        let (tasks, schedulers): (Vec<_>, Vec<_>) = (0..=LINE_MAX).map(|_| sleeper()).unzip();
        let woken = || Vec::from_iter(schedulers.iter().map(Signal::begin));
        Signal::default().turn(|| {
            in_line(true, || tasks.iter().for_each(|task| task.waker().wake()));
            assert_eq!(woken(), [false, false, false, true], "only a few wait");
            crate::env::spawn::in_place(|| assert_eq!(woken(), [true, false, false, false]));
        });
        tasks[0].turn(|| assert_eq!(woken(), [false; 4]));
        assert_eq!(woken(), [false, true, false, false]);
        let _others = Vec::from_iter(tasks.into_iter().skip(2));
        assert_eq!(woken(), [false, false, true, false]);
    }

    #[test]
    fn nobody_waits_for_large_work_for_a_task_that_is_gone_or_outside_a_task() {
        let wake = |task: &Signal, are_small| in_line(are_small, || task.waker().wake());
        let [(large, first), (outside, second), (gone, _), (last, third)] =
            [(); 4].map(|()| sleeper());
        wake(&outside, true);
        Signal::default().turn(|| {
            wake(&large, false);
            assert!(first.begin() && second.begin());
            wake(&gone, true);
            wake(&last, true);
            drop(gone);
        });
        assert!(third.begin());
    }
}
