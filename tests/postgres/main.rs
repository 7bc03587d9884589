//! The PostgreSQL source and sink, with a real server.

mod divergence;
mod generated;
mod mirror;
mod pipeline;
mod relay;
mod schemas;
mod security;
mod server;
mod sink;
mod source;

use std::time::{Duration, Instant};

/// More than any step takes on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);

/// Polls until `done` holds.
#[track_caller]
fn eventually(what: &str, mut done: impl FnMut() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !done() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[track_caller]
fn assert_mentions(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}
