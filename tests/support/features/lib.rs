//! Has no code. It depends on every library of the product, with the features that tests add.
//!
//! Cargo picks features for the packages of one command. This crate is a default member, and every
//! member's tests depend on it, so `cargo run`, `cargo test` and `cargo test -p MEMBER` share one
//! build. `cargo install` and `cargo build -p purlin` leave it out.
