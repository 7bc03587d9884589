//! What the unit tests of all crates share. They cannot use `purlin-test-support`, which depends on
//! every crate.

pub mod seed;
