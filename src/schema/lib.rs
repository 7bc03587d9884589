//! Avro, Protobuf and JSON Schema.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

pub mod limits;
#[path = "mod.rs"]
pub mod schema;

#[cfg(test)]
use purlin_base::testing::seed;
