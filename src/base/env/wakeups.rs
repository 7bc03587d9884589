//! Holds back a thread's wake-ups while it works through a group of partitions.
//!
//! A task that is woken for the first partition would start a round for that one alone.
//!
//! Invariant: nothing is held while the thread waits in [`super::spawn::in_place`].

use smallvec::SmallVec;
use std::cell::RefCell;
use std::task::Waker;

/// More distinct wakers than this are woken at once, which bounds the search for duplicates.
const HELD_MAX: usize = 64;

thread_local! {
    /// `Some` during [`together`].
    static HELD: RefCell<Option<SmallVec<[Waker; 4]>>> = const { RefCell::new(None) };
}

/// Wakes what is held, after a panic too.
struct Release;

impl Drop for Release {
    fn drop(&mut self) {
        HELD.take().into_iter().flatten().for_each(Waker::wake);
    }
}

/// Runs `work`, and then wakes each waker that it passed to [`wake`], once.
pub fn together<T>(work: impl FnOnce() -> T) -> T {
    let _release = HELD.with_borrow(Option::is_none).then(|| {
        HELD.set(Some(SmallVec::new()));
        Release
    });
    work()
}

/// Runs `work`, which may wait for long, with nothing held.
pub(super) fn suspended<T>(work: impl FnOnce() -> T) -> T {
    let was_holding = HELD.with_borrow(Option::is_some);
    drop(Release);
    let output = work();
    HELD.set(was_holding.then(SmallVec::new));
    output
}

/// Wakes now, or at the end of the enclosing [`together`].
pub fn wake(waker: Waker) {
    let is_held = HELD.with_borrow_mut(|held| match held {
        Some(held) if held.iter().any(|known| known.data() == waker.data()) => true,
        Some(held) if held.len() < HELD_MAX => {
            held.push(waker.clone());
            true
        }
        _ => false,
    });
    if !is_held {
        waker.wake();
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
        assert_eq!(together(|| [woken(), together(woken), woken()]), [0, 0, 0]);
        assert_eq!(woken(), 2);
        assert_eq!(together(|| [woken(), spawn::in_place(woken), woken()]), [2, 4, 4]);
        assert_eq!(woken(), 6);
    }
}
