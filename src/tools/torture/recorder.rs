//! Records the history of a run, in the order in which things happen.
//!
//! Besides clients' operations and faults, a torture run's history holds marks. A mark carries an
//! observation for a checker or the report. It is stored as an `Action::Fault`, although no fault
//! was injected.

use crate::check::NOTE;
use crate::history::{Action, Fault, Kind, Op, Process, Register, Step};
use crate::note::Note;
use purlin_base::env::sync::Mutex;
use purlin_base::env::usage;
use purlin_client_core::Error;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// The smallest memory budget for a history and its check, enough for a few minutes of the usual
/// load. The budget is half of the free memory if that is more.
const BYTES_LEAST: u64 = 1 << 30;

/// The estimated memory of an entry, and of each record in it.
const ENTRY_BYTES: u64 = 400;
const RECORD_BYTES: u64 = 64;

/// The history of a run in progress.
#[derive(Debug)]
pub(crate) struct Recorder {
    begun: Instant,
    /// The entries of the history.
    ops: Mutex<Vec<Op>>,
    /// The estimated memory of `ops`.
    bytes: AtomicU64,
    bytes_max: u64,
}

impl Recorder {
    pub(crate) fn new() -> Self {
        let free_bytes = usage::free_memory_bytes().unwrap_or_default();
        Self {
            begun: Instant::now(),
            ops: Mutex::default(),
            bytes: AtomicU64::new(0),
            bytes_max: BYTES_LEAST.max(free_bytes / 2),
        }
    }

    /// Appends an entry.
    pub(crate) fn record_entry(
        &self,
        process: Process,
        kind: Kind,
        action: Action,
        error: Option<String>,
    ) {
        let records: usize = match &action {
            Action::Steps(steps) | Action::Txn(steps) => steps.iter().map(records_of).sum(),
            // A mark may list the records that a reader saw, each in about 16 bytes of text.
            Action::Fault(mark) => mark.what.len() / 16,
            _ => 0,
        };
        self.bytes.fetch_add(ENTRY_BYTES + RECORD_BYTES * records as u64, Ordering::Relaxed);
        let mut ops = self.ops.lock();
        // The time is read under the lock, so that times and indexes have the same order.
        let time_ns = u64::try_from(self.begun.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let index = ops.len() as u64;
        ops.push(Op { index, time_ns, process, kind, action, error });
    }

    /// Notes the end of an operation. After an error, its outcome is unknown.
    pub(crate) fn end(&self, process: Process, action: Action, error: Option<String>) {
        self.record_entry(
            process,
            if error.is_none() { Kind::Ok } else { Kind::Info },
            action,
            error,
        );
    }

    /// Records both ends of an operation that has succeeded already.
    pub(crate) fn record_completed(&self, process: Process, action: Action) {
        self.record_entry(process, Kind::Invoke, action.clone(), None);
        self.record_entry(process, Kind::Ok, action, None);
    }

    /// Notes a query and its response. A query changes nothing, so an error is a definite failure.
    pub(crate) async fn query<T: Clone>(
        &self,
        process: Process,
        action: impl Fn(Option<T>) -> Action,
        querying: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        self.record_entry(process, Kind::Invoke, action(None), None);
        let result = querying.await;
        match &result {
            Ok(response) => {
                self.record_entry(process, Kind::Ok, action(Some(response.clone())), None)
            }
            Err(error) => {
                self.record_entry(process, Kind::Fail, action(None), Some(error.to_string()))
            }
        }
        result
    }

    /// Records a completed read of a register, which is a named value that clients overwrite, such
    /// as a topic setting.
    pub(crate) fn read(&self, process: Process, register: Register, value: Option<u64>) {
        self.record_entry(process, Kind::Invoke, Action::Read(register.clone(), None), None);
        self.record_entry(process, Kind::Ok, Action::Read(register, value), None);
    }

    /// Records the beginning or end of a fault, or a mark.
    pub(crate) fn fault(&self, name: &str, what: impl Into<String>, begins: bool) {
        let fault = Fault { name: name.to_owned(), what: what.into(), begins };
        self.record_entry(Process::Nemesis, Kind::Info, Action::Fault(fault), None);
    }

    /// Notes an event for the checker that reads the mark `name`.
    pub(crate) fn event(&self, name: &str, event: &impl serde::Serialize) {
        self.fault(name, serde_json::to_string(event).expect("invariant: plain data"), true);
    }

    /// As [`Self::event`], but the entry has `begins` set to false, so that earlier releases ignore
    /// it when they read the history. If `begins` were true, they would count a mark with an
    /// unknown name as an injected fault.
    pub(crate) fn background_event(&self, name: &str, event: &impl serde::Serialize) {
        self.fault(name, serde_json::to_string(event).expect("invariant: plain data"), false);
    }

    /// Records something that only the report shows.
    pub(crate) fn annotate(&self, note: &Note) {
        self.background_event(NOTE, note);
    }

    /// The time since the start of the run.
    pub(crate) fn elapsed_ms(&self) -> i64 {
        i64::try_from(self.begun.elapsed().as_millis()).unwrap_or(i64::MAX)
    }

    /// Whether the history has exceeded its memory budget, so that the run must end.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) > self.bytes_max
    }

    /// Calls `inspect` with the entries so far.
    pub(crate) fn with_ops<T>(&self, inspect: impl FnOnce(&[Op]) -> T) -> T {
        inspect(&self.ops.lock())
    }

    /// Removes and returns all entries.
    pub(crate) fn take(&self) -> Vec<Op> {
        std::mem::take(&mut *self.ops.lock())
    }
}

/// How many records one step of a client's operation has sent or polled.
fn records_of(step: &Step) -> usize {
    match step {
        Step::Send { .. } => 1,
        Step::Poll(seen) => seen.values().map(Vec::len).sum(),
    }
}
