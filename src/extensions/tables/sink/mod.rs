//! The `iceberg` and `parquet` sinks: from records to rows, from rows to files, and from files to
//! commits.
//!
//! The task that runs the pipeline decides the order of rows, and does all I/O. Other threads help
//! it to convert records to rows, and they encode Parquet's row groups.

mod alterations;
mod check;
mod conversion;
mod encoding;
pub(super) mod iceberg;
mod inventory;
mod mapper;
mod merge;
mod open_files;
mod options;
pub(super) mod parquet;
mod rewrite;
mod stored_file;
mod upsert;

use purlin_pipelines::Error;

/// A data file is closed when it reaches this size.
const FILE_BYTES: u64 = 128 << 20;

/// The most requests to the object store that run at once.
const REQUESTS_MAX: usize = 16;

fn fatal(cause: impl std::fmt::Display) -> Error {
    Error::Fatal(cause.to_string())
}
