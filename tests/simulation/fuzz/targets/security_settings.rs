//! See `purlin_test_support::fuzz::security_settings`.
#![no_main]

use purlin_test_support::fuzz;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzz::security_settings(data));
