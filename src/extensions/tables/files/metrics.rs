//! The metrics that an Iceberg manifest records for a Parquet file, computed from the statistics of
//! its row groups.
//!
//! A wrong bound hides rows from filtered scans, so a column has no bounds unless each row group
//! with a value has them.

use super::footer::chunk_range;
use super::{ColumnMetrics, Layout, Leaf, Metrics};
use crate::types::{Scalar, Type};
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::statistics::Statistics;
use std::collections::BTreeMap;

/// The exact statistics of float column chunks, by the index of the row group and of the leaf
/// column. The file's footer has widened bounds, or none, for some chunks, because `float_order`
/// adapts them for older Parquet readers. The map has only those chunks.
pub(super) type ExactStatistics = BTreeMap<(usize, usize), Statistics>;

/// The most characters or bytes that a bound has, as in Iceberg's default `truncate(16)`.
const BOUND_LENGTH_MAX: usize = 16;

/// Whether every reader handles bounds of this type. Java orders UUIDs as signed numbers, and other
/// readers as bytes. The bound of a long `fixed` column would be cut to `BOUND_LENGTH_MAX`, and
/// such a bound makes pyarrow hang.
pub(super) fn has_safe_bounds(kind: &Type) -> bool {
    match kind {
        Type::Uuid => false,
        Type::Fixed(length) => *length as usize <= BOUND_LENGTH_MAX,
        _ => true,
    }
}

/// The metrics of a file that has the row groups `groups`, and the size `bytes`.
pub(super) fn of(
    layout: &Layout,
    groups: &[RowGroupMetaData],
    exact_statistics: &ExactStatistics,
    bytes: u64,
) -> Metrics {
    let measured = layout.leaves().iter().enumerate().filter(|(_, leaf)| leaf.has_metrics);
    Metrics {
        rows: groups.iter().map(|group| group.num_rows().unsigned_abs()).sum(),
        bytes,
        columns: measured
            .filter_map(|(index, leaf)| of_column(groups, exact_statistics, index, leaf))
            .collect(),
        split_offsets: groups.iter().map(|group| chunk_range(group.column(0)).start).collect(),
    }
}

/// The metrics of the leaf column at `index`, or `None` if a row group lacks usable statistics.
fn of_column(
    groups: &[RowGroupMetaData],
    exact_statistics: &ExactStatistics,
    index: usize,
    leaf: &Leaf,
) -> Option<ColumnMetrics> {
    let is_float = matches!(leaf.kind, Type::Float | Type::Double);
    let mut metrics = ColumnMetrics {
        field_id: leaf.id,
        nans: is_float.then_some(0),
        ..ColumnMetrics::default()
    };
    let mut extremes = Vec::new();
    for (number, chunk) in groups.iter().map(|group| group.column(index)).enumerate() {
        let statistics = exact_statistics.get(&(number, index)).or(chunk.statistics())?;
        let values = chunk.num_values().unsigned_abs();
        let nulls = statistics.null_count_opt()?;
        let nans = if is_float && values > nulls { statistics.nan_count_opt()? } else { 0 };
        metrics.bytes += chunk.compressed_size().unsigned_abs();
        metrics.values += values;
        metrics.nulls += nulls;
        metrics.nans = metrics.nans.map(|sum| sum + nans);
        if values > nulls + nans {
            for bytes in [statistics.min_bytes_opt()?, statistics.max_bytes_opt()?] {
                extremes.push(
                    leaf.storage.scalar(&leaf.kind, bytes).filter(|scalar| !scalar.is_nan())?,
                );
            }
        }
    }
    let lower = extremes.iter().min().map(|least| least.clone().shortened(BOUND_LENGTH_MAX));
    let upper = extremes.iter().max().and_then(|greatest| greatest.rounded_up(BOUND_LENGTH_MAX));
    [metrics.lower, metrics.upper] =
        [lower, upper].map(|bound| bound.as_ref().map(Scalar::to_bytes));
    Some(metrics)
}
