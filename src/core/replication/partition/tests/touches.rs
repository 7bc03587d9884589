//! Counts how often this thread takes a partition's lock, and steps its rules.

use std::cell::Cell;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::partition) struct Touches {
    pub(super) locks: usize,
    pub(super) steps: usize,
}

thread_local! {
    static TOUCHES: Cell<Touches> = const { Cell::new(Touches { locks: 0, steps: 0 }) };
}

pub(in crate::partition) fn note_lock() {
    TOUCHES.set(Touches { locks: TOUCHES.get().locks + 1, ..TOUCHES.get() });
}

pub(in crate::partition) fn note_step() {
    TOUCHES.set(Touches { steps: TOUCHES.get().steps + 1, ..TOUCHES.get() });
}

impl Touches {
    /// Adds those of `work`.
    pub(super) fn count<T>(&mut self, work: impl FnOnce() -> T) -> T {
        TOUCHES.set(*self);
        let output = work();
        *self = TOUCHES.get();
        output
    }
}
