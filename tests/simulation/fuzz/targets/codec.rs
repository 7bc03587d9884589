//! See `purlin_test_support::fuzz::codec`.
#![no_main]

use purlin_test_support::fuzz;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzz::codec(data));
