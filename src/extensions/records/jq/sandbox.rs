//! The code that runs in the child process which evaluates jq programs: its pipes to the parent,
//! and its limits on time and memory.

use super::frame;
use bytes::Bytes;
use purlin_base::env::{process, spawn, usage};
use std::alloc::{Layout, handle_alloc_error};
use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The exit code after a record took too long.
pub(super) const EXIT_TIMEOUT: i32 = 124;

/// The time between two checks of the limits.
const TICK_MS: u64 = 100;

/// The largest factor by which a lack of CPU can extend a record's time limit. The extended limit
/// is still shorter than a pipeline's transaction timeout.
const TIME_EXTENSION_FACTOR_MAX: u64 = 4;

/// The number of the record in progress, or 0 between requests.
static CURRENT_RECORD: AtomicU64 = AtomicU64::new(0);

/// The child process's connection to its parent.
pub struct Sandbox {
    stdin: File,
    stdout: File,
    /// How many records have been begun.
    records: u64,
}

impl Sandbox {
    /// Opens the pipes to the parent, and also returns the first request, which is the setup.
    pub fn open() -> io::Result<(Self, Bytes)> {
        // The descriptors are used directly, because Rust's standard output would buffer by line.
        let mut stdin = File::from(io::stdin().as_fd().try_clone_to_owned()?);
        let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let setup = frame::receive(&mut stdin)?;
        Ok((Self { stdin, stdout, records: 0 }, setup))
    }

    /// From now on, the process ends when it exceeds these limits.
    pub fn limit(&self, memory_bytes: u64, record_ms: u64) -> io::Result<()> {
        let watched_bytes = (!process::limit_memory(memory_bytes)?).then_some(memory_bytes);
        spawn::thread("jq-watchdog", move || watch(record_ms, watched_bytes)).map(drop)
    }

    /// The next request, or `None` once the parent has closed stdin.
    pub fn receive(&mut self) -> io::Result<Option<Bytes>> {
        match frame::receive(&mut self.stdin) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            request => request.map(Some),
        }
    }

    /// Starts the time limit again.
    pub fn begin_record(&mut self) {
        self.records += 1;
        CURRENT_RECORD.store(self.records, Ordering::Relaxed);
    }

    pub fn respond(&mut self, response: &[u8]) -> io::Result<()> {
        CURRENT_RECORD.store(0, Ordering::Relaxed);
        frame::send(&mut self.stdout, response)
    }
}

/// Ends the process when a record exceeds a limit. It counts ticks rather than elapsed time, so
/// that a suspension of the machine is not charged to a record.
fn watch(record_ms: u64, memory_bytes: Option<u64>) {
    let mut last = 0;
    let mut ticks = 0;
    let mut cpu_before_ms = 0;
    loop {
        std::thread::sleep(Duration::from_millis(TICK_MS));
        let current = CURRENT_RECORD.load(Ordering::Relaxed);
        let is_over = |limit| usage::of(None).is_some_and(|usage| usage.resident_bytes > limit);
        if current != 0 && memory_bytes.is_some_and(is_over) {
            // This aborts as a failed allocation does, so that the parent sees the same failure as
            // on a system that enforces the memory limit itself.
            handle_alloc_error(Layout::new::<u8>());
        }
        if current == 0 || current != last {
            (last, ticks, cpu_before_ms) = (current, 0, cpu_ms());
            continue;
        }
        ticks += 1;
        if is_overdue(record_ms, ticks * TICK_MS, cpu_ms().saturating_sub(cpu_before_ms)) {
            std::process::exit(EXIT_TIMEOUT);
        }
    }
}

fn cpu_ms() -> u64 {
    usage::process_time().as_millis() as u64
}

/// Whether a record has used up its time. On a busy machine the process may hardly have run, so the
/// record then gets more time, up to a bound.
fn is_overdue(limit_ms: u64, elapsed_ms: u64, cpu_ms: u64) -> bool {
    elapsed_ms >= limit_ms * TIME_EXTENSION_FACTOR_MAX
        || (elapsed_ms >= limit_ms && cpu_ms >= limit_ms / 2)
}

#[cfg(test)]
mod tests {
    use super::is_overdue;

    #[test]
    fn a_record_gets_more_time_only_while_the_process_is_starved() {
        assert!(!is_overdue(2_000, 1_900, 1_900));
        assert!(is_overdue(2_000, 2_000, 1_900));
        assert!(!is_overdue(2_000, 2_000, 100));
        assert!(is_overdue(2_000, 5_000, 1_000));
        assert!(is_overdue(2_000, 8_000, 0));
    }
}
