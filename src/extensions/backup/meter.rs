//! Collects the progress and warnings of one backup, verification or restore command.

use std::cell::{Cell, RefCell};

/// The most warnings that one command reports.
const WARNINGS_MAX: usize = 100;

/// How far the current phase is.
#[derive(Debug, Clone, Copy, Default)]
pub struct Progress {
    /// The name of the phase.
    pub phase: &'static str,
    /// The work that is completed, in the phase's own unit, such as offsets or bytes.
    pub done: u64,
    /// The phase's whole work in the same unit, or 0 if that is unknown.
    pub total: u64,
    /// The bytes that the phase has processed so far.
    pub bytes: u64,
}

/// Collects progress and warnings, and passes progress on to an observer.
pub struct Meter<'a> {
    observer: &'a dyn Fn(Progress),
    progress: Cell<Progress>,
    warnings: RefCell<Vec<String>>,
    /// The number of warnings that were dropped beyond `WARNINGS_MAX`.
    omitted: Cell<usize>,
}

impl<'a> Meter<'a> {
    /// Creates a meter that calls `observer` whenever the progress changes.
    pub fn new(observer: &'a dyn Fn(Progress)) -> Self {
        let (progress, warnings, omitted) = Default::default();
        Self { observer, progress, warnings, omitted }
    }

    /// Starts a new phase with `total` units of work.
    pub fn begin(&self, phase: &'static str, total: u64) {
        self.progress.set(Progress { phase, total, ..Progress::default() });
        self.advance(0, 0);
    }

    /// Adds completed units of work and bytes to the current phase.
    pub(super) fn advance(&self, work: u64, bytes: u64) {
        let mut progress = self.progress.get();
        progress.done += work;
        progress.bytes += bytes;
        self.progress.set(progress);
        (self.observer)(progress);
    }

    pub(super) fn warn(&self, warning: String) {
        let mut warnings = self.warnings.borrow_mut();
        if warnings.len() < WARNINGS_MAX {
            warnings.push(warning);
        } else {
            self.omitted.set(self.omitted.get() + 1);
        }
    }

    /// The warnings so far.
    pub fn warnings(&self) -> Vec<String> {
        let omitted = self.omitted.get();
        let more = (omitted > 0).then(|| format!("{omitted} more warnings"));
        self.warnings.borrow().iter().cloned().chain(more).collect()
    }
}
