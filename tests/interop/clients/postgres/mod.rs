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

use crate::common::setting;
use crate::common::wait::Wait;
use std::time::Duration;

/// More than any step takes on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);
/// Most polls start a process.
const WAIT: Wait = Wait::up_to(LIMIT).every_ms(250);

/// The size of a scenario, which is `full` with `PURLIN_POSTGRES_FULL=1`.
fn size<T>(short: T, full: T) -> T {
    if setting("PURLIN_POSTGRES_FULL", 0) == 0 { short } else { full }
}

#[track_caller]
fn assert_mentions(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}
