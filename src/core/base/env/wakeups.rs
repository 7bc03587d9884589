//! Holds back the wake-ups of async tasks that a thread issues while it works through a group of
//! partitions, and delivers them together at the end.
//!
//! A task that is woken for the first partition would otherwise run for that partition alone, and
//! then again for the others.
//!
//! Invariant: no wake-up is held back while the thread waits in [`super::spawn::in_place`].

use smallvec::SmallVec;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::task::Waker;

/// The most wakers that are held back, which bounds the search for duplicates. Further ones are
/// woken immediately.
const HELD_MAX: usize = 64;

thread_local! {
    /// Whether wake-ups are held back, as they are during [`batched`].
    static IS_HOLDING: Cell<bool> = const { Cell::new(false) };
    static HELD: RefCell<VecDeque<Waker>> = const { RefCell::new(VecDeque::new()) };
}

/// Wakes the held wakers when it is dropped, and so also after a panic.
struct WakeOnDrop;

impl Drop for WakeOnDrop {
    fn drop(&mut self) {
        IS_HOLDING.set(false);
        while let Some(waker) = HELD.with_borrow_mut(VecDeque::pop_front) {
            waker.wake();
        }
    }
}

/// Runs `work`, and then wakes each waker that it passed to [`wake`], once.
pub fn batched<T>(work: impl FnOnce() -> T) -> T {
    let _release = if IS_HOLDING.replace(true) { None } else { Some(WakeOnDrop) };
    work()
}

/// As [`batched`], but returns the wakers instead of waking them.
pub fn collect_wakers(work: impl FnOnce()) -> impl Iterator<Item = Waker> {
    batched(|| {
        work();
        HELD.with_borrow_mut(|held| held.drain(..).collect::<SmallVec<_, 4>>()).into_iter()
    })
}

/// Wakes the held wakers, and runs `work`, which may block, without holding any back.
pub(super) fn suspended<T>(work: impl FnOnce() -> T) -> T {
    let was_holding = IS_HOLDING.get();
    drop(WakeOnDrop);
    let output = work();
    IS_HOLDING.set(was_holding);
    output
}

/// Wakes now, or at the end of the enclosing [`batched`].
pub fn wake(waker: Waker) {
    if !IS_HOLDING.get() || HELD.with_borrow(VecDeque::len) >= HELD_MAX {
        return waker.wake();
    }
    if HELD.with_borrow(|held| held.iter().all(|known| known.data() != waker.data())) {
        HELD.with_borrow_mut(|held| held.push_back(waker));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::spawn;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl std::task::Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_group_wakes_once_at_its_end_or_before_it_waits() {
        let count = Arc::new(Count::default());
        let woken = || {
            wake(Arc::clone(&count).into());
            count.0.load(Ordering::Relaxed)
        };
        assert_eq!(batched(|| [woken(), batched(woken), woken()]), [0, 0, 0]);
        assert_eq!(woken(), 2);
        assert_eq!(batched(|| [woken(), spawn::in_place(woken), woken()]), [2, 4, 4]);
        assert_eq!(woken(), 6);
    }
}
