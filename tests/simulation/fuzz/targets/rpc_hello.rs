//! See `purlin_test_support::fuzz::rpc_hello`.
#![no_main]

use purlin_test_support::fuzz;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzz::rpc_hello(data));
