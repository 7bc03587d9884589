//! The schema registry through failovers, and on a secure cluster.

mod failover;
#[path = "../../wire/registry/rest.rs"]
mod rest;
mod security;

use std::time::{Duration, Instant};

const LIMIT: Duration = Duration::from_secs(90);

fn until<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(value) = attempt() {
            return value;
        }
        assert!(begun.elapsed() < LIMIT, "never: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}
