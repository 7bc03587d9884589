//! See `purlin_test_support::fuzz::request_body`.
#![no_main]

use purlin_test_support::fuzz;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzz::request_body(data));
