//! The Parquet and Iceberg sinks.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

mod commit;
mod files;
mod iceberg;
mod rows;
mod store;
mod types;
