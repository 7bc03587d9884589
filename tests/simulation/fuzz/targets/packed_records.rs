//! See `purlin_test_support::fuzz::packed_records`.
#![no_main]

use purlin_test_support::fuzz;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzz::packed_records(data));
