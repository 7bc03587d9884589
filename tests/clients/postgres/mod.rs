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

use crate::common::wait::Wait;
use std::time::Duration;

/// More than any step takes on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);
const WAIT: Wait = Wait::up_to(LIMIT).every_ms(100);

#[track_caller]
fn assert_mentions(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}
