//! Writes a pipeline's records to tables, as Parquet files with or without Iceberg's metadata.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

mod commit;
mod files;
mod iceberg;
mod rows;
mod sink;
mod store;
mod types;

use purlin_pipelines::Sinks;

/// The sinks, by the `type` that selects them in a pipeline file.
pub const SINKS: Sinks = &[("iceberg", sink::iceberg::parse), ("parquet", sink::parquet::parse)];
