//! The seed of every randomised test, unit tests included.
//!
//! Seeds are fixed unless `PURLIN_TEST_SEED` is set. A test with many runs counts up from the seed,
//! so the seed that a failure prints makes the failing run the first one.

use proptest::test_runner::{Config, RngSeed};
use std::ops::Range;

/// `PURLIN_TEST_SEED`, or `default` if it is not set.
pub fn get(default: u64) -> u64 {
    match std::env::var("PURLIN_TEST_SEED") {
        Ok(text) => text.parse().expect("PURLIN_TEST_SEED must be an unsigned integer"),
        Err(_) => default,
    }
}

/// As many seeds as `default` has, starting at `PURLIN_TEST_SEED` if it is set.
pub fn range(default: Range<u64>) -> Range<u64> {
    let first = get(default.start);
    first..first.checked_add(default.end - default.start).expect("PURLIN_TEST_SEED is too large")
}

/// A proptest configuration whose cases depend on the seed alone.
pub fn proptest(cases: u32) -> Config {
    Config {
        cases,
        rng_seed: RngSeed::Fixed(get(1)),
        failure_persistence: None,
        ..Config::default()
    }
}
