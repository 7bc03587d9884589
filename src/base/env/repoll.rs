//! Lets the parts of one task wake each other without the scheduler.
//!
//! tokio treats a task that is woken while it runs as one that yields, and wakes another worker for it.

use super::wakeups;
use futures::task::AtomicWaker;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::{Context, Poll, Wake, Waker};

/// Polls in a row before other tasks get a turn.
const ROUNDS_MAX: usize = 4;

/// A waker that only raises a flag while its task runs.
#[derive(Debug, Default)]
pub struct Signal {
    is_raised: AtomicBool,
    task: AtomicWaker,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_raised.store(true, SeqCst);
        if let Some(task) = self.task.take() {
            wakeups::wake(task);
        }
    }
}

impl Signal {
    /// Begins a round of polling. Returns whether it was woken since the last.
    pub fn begin(&self) -> bool {
        self.task.take();
        self.is_raised.swap(false, SeqCst)
    }

    /// Passes later wake-ups on to the task. After `false`, another round is due.
    pub fn can_sleep(&self, cx: &Context<'_>) -> bool {
        self.task.register(cx.waker());
        !self.is_raised.load(SeqCst)
    }
}

/// Runs `future`, and polls it again at once if it was woken during a poll.
pub async fn repolled<F: Future>(mut future: Pin<&mut F>) -> F::Output {
    let signal = Arc::new(Signal::default());
    let waker = Waker::from(Arc::clone(&signal));
    poll_fn(|cx| {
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
            let (task, mut wakers) = (Arc::new(Signal::default()), Vec::new());
            let future = poll_fn(|cx| {
                wakers.push(cx.waker().clone());
                if wakers.len() <= wakes {
                    cx.waker().wake_by_ref();
                }
                Poll::<()>::Pending
            });
            let waker = Waker::from(Arc::clone(&task));
            let _ = pin!(repolled(pin!(future))).poll(&mut Context::from_waker(&waker));
            assert_eq!((wakers.len(), task.begin()), (polls, is_rescheduled));
            wakers[0].wake_by_ref();
            assert!(task.begin());
        }
    }
}
