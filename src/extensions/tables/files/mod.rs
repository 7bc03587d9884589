//! Parquet files. Callers fetch and upload the bytes, so nothing here does I/O.
//!
//! A value has one form in rows, buffers and statistics: Parquet's plain encoding. Only the module
//! `column` calls the `parquet` crate's typed readers and writers.

mod codec;
mod column;
mod data_file;
mod deletes;
mod float_order;
mod footer;
mod key;
mod layout;
mod mapping;
mod metrics;
mod row_group;
#[cfg(test)]
mod tests;
mod values;
mod writer;

pub(crate) use codec::Codec;
pub(crate) use column::{Cells, Levels};
pub(crate) use data_file::{ColumnMetrics, Content, DataFile, Metrics};
pub(crate) use deletes::{DELETED_PATH_ID, read_position_deletes, write_position_deletes};
pub(crate) use footer::Footer;
pub(crate) use key::{Key, KeyHasher};
pub(crate) use layout::{Layout, Leaf, Storage};
pub(crate) use mapping::NameMapping;
pub(crate) use row_group::{EncodedGroup, RowGroup};
pub(crate) use writer::FileWriter;

/// The entry of a footer that holds the table's schema.
const SCHEMA_KEY: &str = "iceberg.schema";

/// Why a file cannot be read or written. Retrying does not help.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Error(String);

impl Error {
    fn corrupt(cause: &str) -> Self {
        Self(format!("the Parquet file is corrupt: {cause}"))
    }
}

impl From<parquet::errors::ParquetError> for Error {
    fn from(error: parquet::errors::ParquetError) -> Self {
        Self(error.to_string())
    }
}
