//! What an Iceberg manifest records about a file.

use crate::types::Partition;

/// A finished Parquet file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DataFile {
    pub(crate) content: Content,
    /// The file's whole URL.
    pub(crate) path: String,
    /// The id of the Iceberg partition spec under which the file was written.
    pub(crate) spec_id: i32,
    /// The values of the spec's partition fields, which all rows of the file share.
    pub(crate) partition: Partition,
    pub(crate) metrics: Metrics,
}

/// What the rows of a file are. The numbers are those in manifests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    Data = 0,
    PositionDeletes = 1,
    /// Deletes rows by their values. Only other engines than Purlin write such files.
    EqualityDeletes = 2,
}

/// The statistics of a file, which readers use to plan a scan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Metrics {
    pub(crate) rows: u64,
    /// The size of the file.
    pub(crate) bytes: u64,
    /// The statistics by column. Readers assume nothing about a column that is not listed.
    pub(crate) columns: Vec<ColumnMetrics>,
    /// Where the row groups start.
    pub(crate) split_offsets: Vec<u64>,
}

/// The statistics of one primitive column.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ColumnMetrics {
    pub(crate) field_id: i32,
    pub(crate) bytes: u64,
    /// The number of values, including nulls and NaNs.
    pub(crate) values: u64,
    pub(crate) nulls: u64,
    /// The number of NaNs, which only `float` and `double` columns have.
    pub(crate) nans: Option<u64>,
    /// The bounds, in Iceberg's single-value serialization.
    pub(crate) lower: Option<Vec<u8>>,
    pub(crate) upper: Option<Vec<u8>>,
}
