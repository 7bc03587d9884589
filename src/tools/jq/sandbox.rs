//! The inside of a jq process: its pipes, and its limits of time and memory.

use super::frame;
use crate::env::spawn;
use bytes::Bytes;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The exit code after a record took too long.
pub(super) const EXIT_TIMEOUT: i32 = 124;

const TICK_MS: u64 = 100;

/// The number of the record in progress, or 0 between requests.
static CURRENT: AtomicU64 = AtomicU64::new(0);

pub(crate) struct Sandbox {
    stdin: File,
    stdout: File,
    records: u64,
}

impl Sandbox {
    /// Also returns the first request.
    pub(crate) fn open() -> io::Result<(Self, Bytes)> {
        // The standard streams would buffer by line.
        let mut stdin = File::from(io::stdin().as_fd().try_clone_to_owned()?);
        let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let setup = frame::receive(&mut stdin)?;
        Ok((Self { stdin, stdout, records: 0 }, setup))
    }

    /// From now on, the process ends when it exceeds these limits.
    pub(crate) fn limit(&self, memory_bytes: u64, record_ms: u64) -> io::Result<()> {
        lower_limit(Resource::Data, memory_bytes)?;
        lower_limit(Resource::Core, 0)?;
        // In a container that runs out of memory, the kernel should pick this process, not its parent.
        let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
        spawn::thread("jq-watchdog", move || watch(record_ms)).map(drop)
    }

    /// The next request, or `None` once the parent has closed stdin.
    pub(crate) fn receive(&mut self) -> io::Result<Option<Bytes>> {
        match frame::receive(&mut self.stdin) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            request => request.map(Some),
        }
    }

    /// Starts the time limit again.
    pub(crate) fn begin_record(&mut self) {
        self.records += 1;
        CURRENT.store(self.records, Ordering::Relaxed);
    }

    pub(crate) fn respond(&mut self, response: &[u8]) -> io::Result<()> {
        CURRENT.store(0, Ordering::Relaxed);
        frame::send(&mut self.stdout, response)
    }
}

fn lower_limit(resource: Resource, value: u64) -> io::Result<()> {
    let limit = getrlimit(resource);
    let current = Some(limit.current.map_or(value, |current| current.min(value)));
    Ok(setrlimit(resource, Rlimit { current, ..limit })?)
}

/// Counts ticks rather than elapsed time, so that a suspended machine does not blame a record.
fn watch(record_ms: u64) {
    let (mut last, mut ticks) = (0, 0);
    loop {
        std::thread::sleep(Duration::from_millis(TICK_MS));
        let current = CURRENT.load(Ordering::Relaxed);
        ticks = if current != 0 && current == last { ticks + 1 } else { 0 };
        last = current;
        if ticks >= record_ms / TICK_MS {
            std::process::exit(EXIT_TIMEOUT);
        }
    }
}
