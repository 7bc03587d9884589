//! Planted bugs, which tests switch on one at a time to show that each is caught.
//!
//! Such a bug is a *mutant*. A safety check tests `Mutant::X.is_active()`, and is skipped if that
//! holds. In a release build without the feature `mutants`, it is `false` at compile time.
//!
//! Invariant: a bug is active only if a test or the process's environment has named it.

mod list;

pub use list::Mutant;

use crate::development::HAS_PLANTED_BUGS;
use std::fmt;

impl fmt::Display for Mutant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Mutant {
    /// Whether this bug is switched on for the calling thread.
    #[must_use]
    #[inline]
    pub fn is_active(self) -> bool {
        HAS_PLANTED_BUGS && active::get() == Some(self)
    }

    /// Switches this bug on for the whole process, permanently. Only the first call counts.
    pub fn for_this_process(self) {
        active::for_this_process(Some(self));
    }

    /// The mutant of that name.
    #[must_use]
    pub fn by_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|mutant| mutant.name() == name)
    }

    /// Runs `work` with this bug switched on, on this thread alone.
    pub fn with<T>(self, work: impl FnOnce() -> T) -> T {
        let _guard = active::Guard::new(self);
        work()
    }
}

pub(crate) mod active {
    use super::Mutant;
    use std::cell::Cell;
    use std::sync::OnceLock;

    /// The bug that is active in the whole process, once one has been chosen.
    static PROCESS: OnceLock<Option<Mutant>> = OnceLock::new();

    /// Sets the bug of the whole process. `None` keeps every bug off, even if `PURLIN_TEST_MUTANT`
    /// names one.
    pub(crate) fn for_this_process(mutant: Option<Mutant>) {
        // Later calls are ignored, because a process has only one bug.
        let _ = PROCESS.set(mutant);
    }

    thread_local! {
        static ACTIVE: Cell<Option<Mutant>> = const { Cell::new(None) };
    }

    pub(super) fn get() -> Option<Mutant> {
        ACTIVE.get().or_else(|| PROCESS.get().copied().unwrap_or_else(from_test_variable))
    }

    /// `PURLIN_TEST_MUTANT` runs the unit tests with a bug, to see which of them fail.
    #[cfg(any(test, feature = "testing"))]
    fn from_test_variable() -> Option<Mutant> {
        static NAMED: OnceLock<Option<Mutant>> = OnceLock::new();
        *NAMED.get_or_init(|| Mutant::by_name(&std::env::var("PURLIN_TEST_MUTANT").ok()?))
    }

    #[cfg(not(any(test, feature = "testing")))]
    fn from_test_variable() -> Option<Mutant> {
        None
    }

    /// Restores the thread's previous bug when it is dropped, and so also after a panic.
    pub(super) struct Guard(Option<Mutant>);

    impl Guard {
        pub(super) fn new(mutant: Mutant) -> Self {
            Self(ACTIVE.replace(Some(mutant)))
        }
    }

    impl Drop for Guard {
        fn drop(&mut self) {
            ACTIVE.set(self.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mutant_is_active_only_where_it_was_asked_for() {
        assert!(!Mutant::AckBeforeFlush.is_active());
        Mutant::AckBeforeFlush.with(|| {
            assert!(Mutant::AckBeforeFlush.is_active());
            let elsewhere = std::thread::scope(|scope| {
                scope.spawn(|| Mutant::AckBeforeFlush.is_active()).join().expect("no panic")
            });
            assert!(!elsewhere);
        });
        assert!(!Mutant::AckBeforeFlush.is_active());
    }
}
