//! Keeps the footer of a Parquet file with floats readable by older readers.
//!
//! The `parquet` crate always declares `IEEE_754_TOTAL_ORDER` for floats, and Polars 1.42 and
//! DataFusion 50 refuse a file with that order. This module therefore replaces it with the
//! type-defined order, and makes the statistics follow that order's rules.

use super::Error;
use parquet::file::statistics::{Statistics, ValueStatistics};

/// This constant and the next are the encoded members of the Thrift union `ColumnOrder`. Each is a
/// field header, followed by the stop bytes of the member's empty struct and of the union.
const TYPE_DEFINED_ORDER: [u8; 3] = [0x1c, 0, 0];
const TOTAL_ORDER: [u8; 3] = [0x2c, 0, 0];

/// The end of the footer's struct, the footer's length, and `PAR1`.
const TRAILER_BYTES: usize = 1 + 4 + 4;

/// Rewrites the column orders, which are the footer's last field. `tail` is the end of a file with
/// `leaves` leaf columns.
pub(super) fn declare_type_defined(tail: &mut [u8], leaves: usize) -> Result<(), Error> {
    let unexpected = || Error("a footer has an unexpected form; this is a bug in Purlin".into());
    let end = tail.len().checked_sub(TRAILER_BYTES).ok_or_else(unexpected)?;
    let start = end.checked_sub(leaves * TOTAL_ORDER.len()).ok_or_else(unexpected)?;
    for order in tail[start..end].as_chunks_mut().0 {
        if *order != TOTAL_ORDER && *order != TYPE_DEFINED_ORDER {
            return Err(unexpected());
        }
        *order = TYPE_DEFINED_ORDER;
    }
    Ok(())
}

/// The statistics of a chunk under the type-defined order, or `None` if it has no floats.
pub(super) fn type_defined(statistics: &Statistics) -> Option<Statistics> {
    match statistics {
        Statistics::Float(values) => Some(Statistics::Float(with_safe_bounds(values, -0.0, 0.0))),
        Statistics::Double(values) => Some(Statistics::Double(with_safe_bounds(values, -0.0, 0.0))),
        _ => None,
    }
}

/// Returns the statistics with bounds that all readers interpret alike. Readers disagree on where a
/// NaN sorts, so a chunk with a NaN gets no bounds. A minimum of zero becomes -0.0, and a maximum
/// of zero becomes +0.0.
fn with_safe_bounds<T: Copy + PartialEq>(
    values: &ValueStatistics<T>,
    negative_zero: T,
    positive_zero: T,
) -> ValueStatistics<T> {
    let has_no_nan = values.nan_count_opt() == Some(0);
    let bound = |value: Option<&T>, zero: T| {
        value.filter(|_| has_no_nan).map(|value| if *value == zero { zero } else { *value })
    };
    let min = bound(values.min_opt(), negative_zero);
    let max = bound(values.max_opt(), positive_zero);
    ValueStatistics::new(min, max, None, values.null_count_opt(), false)
        .with_nan_count(values.nan_count_opt())
}
