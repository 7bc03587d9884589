//! Limits the time and memory that validating and decoding payloads may use.

use super::Error;
use std::cell::Cell;

/// Steps of work between two checks of the deadline. A step is reading one value, or matching one
/// byte against a regular expression.
const STEPS_PER_CHECK: usize = 16 * 1024;

/// A deadline that all payloads share, and a memory limit that applies to each payload alone.
pub struct WorkBudget<'a> {
    bytes_max: usize,
    is_past_deadline: &'a dyn Fn() -> bool,
    /// The steps of work since the deadline was last checked.
    steps: Cell<usize>,
    /// The limit that has been exceeded, if any.
    exceeded: Cell<Option<Exceeded>>,
}

/// The limit of a budget that was exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exceeded {
    Time,
    Memory,
}

impl<'a> WorkBudget<'a> {
    pub fn new(bytes_max: usize, is_past_deadline: &'a dyn Fn() -> bool) -> Self {
        Self { bytes_max, is_past_deadline, steps: Cell::new(0), exceeded: Cell::new(None) }
    }

    pub fn unlimited() -> Self {
        Self::new(usize::MAX, &|| false)
    }

    pub fn exceeded(&self) -> Option<Exceeded> {
        self.exceeded.get()
    }

    /// Counts work, and returns whether it may go on.
    pub(super) fn spend(&self, steps: usize) -> bool {
        self.steps.set(self.steps.get() + steps);
        if self.steps.get() >= STEPS_PER_CHECK {
            self.steps.set(0);
            self.exceeded
                .set(self.exceeded().or((self.is_past_deadline)().then_some(Exceeded::Time)));
        }
        self.exceeded().is_none()
    }

    /// Whether one payload may use this much memory.
    pub(super) fn covers(&self, bytes: usize) -> bool {
        bytes <= self.bytes_max
    }

    /// Fails if one payload may not use this much memory, or if the budget is already exceeded.
    pub(super) fn reserve(&self, bytes: usize) -> Result<(), Error> {
        if !self.covers(bytes) {
            self.exceeded.set(Some(Exceeded::Memory));
        }
        self.check()
    }

    /// Fails if a limit was exceeded. The work was then cut short, so its result must not be used.
    pub(super) fn check(&self) -> Result<(), Error> {
        Err(Error::TooLarge(match self.exceeded() {
            None => return Ok(()),
            Some(Exceeded::Time) => {
                "its batch takes too long to validate; send smaller batches, or simplify the schema"
                    .to_owned()
            }
            Some(Exceeded::Memory) => {
                format!("it needs more than {} bytes of memory to decode", self.bytes_max)
            }
        }))
    }
}
