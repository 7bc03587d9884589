//! See `purlin_test_support::fuzz::group_record`.
#![no_main]

use purlin_test_support::fuzz;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzz::group_record(data));
