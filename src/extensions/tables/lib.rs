//! The Parquet and Iceberg sinks.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

mod commit;
mod files;
mod iceberg;
mod rows;
mod sink;
mod store;
mod types;

pub use sink::SINKS;
