//! See `purlin_test_support::fuzz::sasl`.
#![no_main]

use purlin_test_support::fuzz;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzz::sasl(data));
