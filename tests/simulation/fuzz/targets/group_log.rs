//! See `purlin_test_support::fuzz::group_log`.
#![no_main]

use purlin_test_support::fuzz;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzz::group_log(data));
