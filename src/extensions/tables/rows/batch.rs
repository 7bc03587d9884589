//! Many converted table rows in one buffer, so that a row needs no allocation. Consecutive rows of
//! one table partition form a *run*. They go to the same data file, so the writer looks that file
//! up once per run.

use super::Row;
use crate::types::Partition;
use std::ops::Range;

/// A `Run` of rows ends at this size, because the writer checks whether a data file is full only
/// between runs.
const RUN_BYTES: usize = 64 << 10;

/// Rows of one table schema, in order. `cells` has their encoded values.
pub(crate) struct Batch {
    cells: Vec<u8>,
    runs: Vec<Extent>,
}

/// The stored form of a `Run`, with a range of the batch's buffer in place of a slice.
struct Extent {
    partition: Partition,
    cells: Range<usize>,
    rows: u64,
}

/// Consecutive rows of one partition.
#[derive(Clone, Copy)]
pub(crate) struct Run<'a> {
    pub(crate) partition: &'a Partition,
    /// The encoded values of the rows, one row after another.
    pub(crate) cells: &'a [u8],
    pub(crate) rows: u64,
}

impl Batch {
    pub(crate) fn with_capacity(bytes: usize) -> Self {
        Self { cells: Vec::with_capacity(bytes), runs: Vec::new() }
    }

    pub(crate) fn push(&mut self, row: &Row) {
        let cells = self.cells.len()..self.cells.len() + row.bytes();
        self.cells.extend_from_slice(row.cells.bytes());
        match self.runs.last_mut() {
            Some(run) if run.cells.len() < RUN_BYTES && run.partition == row.partition => {
                run.cells.end = cells.end;
                run.rows += 1;
            }
            _ => self.runs.push(Extent { partition: row.partition.clone(), cells, rows: 1 }),
        }
    }

    pub(crate) fn runs(&self) -> impl Iterator<Item = Run<'_>> + Send {
        self.runs.iter().map(|run| Run {
            partition: &run.partition,
            cells: &self.cells[run.cells.clone()],
            rows: run.rows,
        })
    }
}
