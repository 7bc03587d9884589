//! Has no code. Every member's tests depend on this crate, and it depends on every third-party one.
//!
//! Cargo picks features for the packages of one command. Without this crate, `cargo test -p MEMBER`
//! would pick fewer than `cargo test`, and compile the dependencies again.
