//! The jq process: runs a program on the records from stdin, within limits of time and memory.

use super::filter::{Filters, Input};
use super::{Program, frame};
use crate::connect::report::shorten;
use crate::env::spawn;
use crate::limits::connect as limits;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The exit code after a record took too long.
pub(super) const EXIT_TIMEOUT: i32 = 124;

const TICK_MS: u64 = 100;

/// The number of the record in progress, or 0 between requests.
static CURRENT: AtomicU64 = AtomicU64::new(0);

/// The first request.
#[derive(Serialize, Deserialize)]
pub(super) struct Setup {
    pub(super) program: Program,
    pub(super) record_bytes_max: usize,
}

/// Serves the parent process until it closes stdin.
pub(crate) fn serve() -> io::Result<()> {
    // The standard streams would buffer by line.
    let mut stdin = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let Setup { program, record_bytes_max } = serde_json::from_slice(&frame::receive(&mut stdin)?)?;
    let per_record = limits::JQ_MEMORY_PER_RECORD_BYTE * record_bytes_max as u64;
    lower_limit(Resource::Data, limits::JQ_MEMORY_BYTES + per_record)?;
    lower_limit(Resource::Core, 0)?;
    spawn::thread("jq-watchdog", watch)?;
    let filters = Filters::new(&program, record_bytes_max).map_err(io::Error::other)?;
    let mut number = 0;
    loop {
        let mut request = match frame::receive(&mut stdin) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            request => frame::Fields::new(request?),
        };
        let (mut response, mut results, started) = (Vec::new(), 0, Instant::now());
        while let (Some(value), Some(key), Some(source)) =
            (request.field(), request.field(), request.field())
        {
            number += 1;
            CURRENT.store(number, Ordering::Relaxed);
            let input = value.map(|value| Input { value, key, source: source.unwrap_or_default() });
            results += respond(&filters, input, &mut response);
            // The runner sends the rest again. That bounds its memory, and its wait.
            if response.len() >= limits::WRITE_BYTES
                || results >= 4 * limits::BATCH_RECORDS_MAX
                || started.elapsed() >= Duration::from_millis(limits::JQ_MS_MAX)
            {
                break;
            }
        }
        CURRENT.store(0, Ordering::Relaxed);
        frame::send(&mut stdout, &response)?;
    }
}

/// Adds one record's part of the response, and returns the number of its results.
fn respond(filters: &Filters, input: Option<Input>, response: &mut Vec<u8>) -> usize {
    let Some(input) = input else {
        response.push(frame::UNCHANGED);
        return 0;
    };
    let start = response.len();
    let outcome = filters.run(&input, |key, value| {
        response.push(frame::RESULT);
        frame::put(response, key);
        frame::put(response, Some(value));
    });
    match &outcome {
        Ok(_) => response.push(frame::DONE),
        Err(cause) => {
            response.truncate(start);
            response.push(frame::FAILED);
            frame::put(response, Some(shorten(cause).as_bytes()));
        }
    }
    outcome.unwrap_or(0)
}

fn lower_limit(resource: Resource, value: u64) -> io::Result<()> {
    let limit = getrlimit(resource);
    let current = Some(limit.current.map_or(value, |current| current.min(value)));
    Ok(setrlimit(resource, Rlimit { current, ..limit })?)
}

/// Counts ticks rather than elapsed time, so that a suspended machine does not blame a record.
fn watch() {
    let (mut last, mut ticks) = (0, 0);
    loop {
        std::thread::sleep(Duration::from_millis(TICK_MS));
        let current = CURRENT.load(Ordering::Relaxed);
        ticks = if current != 0 && current == last { ticks + 1 } else { 0 };
        last = current;
        if ticks >= limits::JQ_MS_MAX / TICK_MS {
            std::process::exit(EXIT_TIMEOUT);
        }
    }
}
