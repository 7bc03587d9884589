//! Purlin: a Kafka-compatible replicated log in one binary.
//!
//! This crate exports Purlin's Rust [`client`]. A program builds faster if it depends on `purlin-client`,
//! which has the same names.

pub use purlin_client as client;
