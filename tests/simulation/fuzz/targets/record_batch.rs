//! See `purlin_test_support::fuzz::record_batch`.
#![no_main]

use purlin_test_support::fuzz;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzz::record_batch(data));
