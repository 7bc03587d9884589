//! See `purlin_test_support::fuzz::damaged_message`.
#![no_main]

use purlin_test_support::fuzz;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzz::damaged_message(data));
