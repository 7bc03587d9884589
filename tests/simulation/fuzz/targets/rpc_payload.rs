//! See `purlin_test_support::fuzz::rpc_payload`.
#![no_main]

use purlin_test_support::fuzz;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzz::rpc_payload(data));
