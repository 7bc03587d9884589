//! Join tokens and proofs, the CA file, certificate subjects and HTTP Basic credentials.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| purlin_rpc::fuzzing::trust(data));
