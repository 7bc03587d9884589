//! The Parquet and Iceberg sinks.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

mod files;
mod rows;
mod types;
