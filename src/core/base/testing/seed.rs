//! The seed of every randomised test, unit tests included.
//!
//! Seeds are fixed unless `PURLIN_TEST_SEED` is set. A test with many runs counts up from the seed,
//! so the seed that a failure prints makes the failing run the first one.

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
///
/// A macro, so that the binary that the tests share with `cargo run` needs no proptest.
#[macro_export]
macro_rules! seeded_cases {
    ($cases:expr) => {
        ::proptest::test_runner::Config {
            cases: $cases,
            rng_seed: ::proptest::test_runner::RngSeed::Fixed($crate::testing::seed::get(1)),
            failure_persistence: None,
            ..Default::default()
        }
    };
}

pub use seeded_cases as proptest;
