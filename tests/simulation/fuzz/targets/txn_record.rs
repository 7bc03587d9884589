//! See `purlin_test_support::fuzz::txn_record`.
#![no_main]

use purlin_test_support::fuzz;

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzz::txn_record(data));
