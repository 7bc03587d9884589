//! A Parquet row group that is being written: the rows that are compressed together.
//!
//! The rows are buffered as cells (single values or nulls, with their Parquet levels), and are
//! encoded one column at a time. So an open file holds no encoder or compressor, and its memory
//! does not depend on the number of columns.

use super::column::Column;
use super::{Cells, Codec, Error, Layout};
use bytes::Bytes;
use parquet::column::writer::{ColumnCloseResult, get_column_writer};
use parquet::file::writer::{SerializedPageWriter, TrackedWrite};
use std::mem::take;
use std::sync::Arc;

/// A new block of cells is started once the last one has this size, since growing a block copies
/// it.
const BLOCK_BYTES: usize = 64 << 10;

/// A row group that is being collected. Its rows are those of `columns`, `blocks` and `last_block`,
/// in that order.
pub(crate) struct RowGroup {
    /// The file's Parquet schema and its leaves, which are the primitive columns.
    layout: Arc<Layout>,
    codec: Codec,
    /// The cells that were already sorted by column, with one item for each leaf.
    columns: Vec<Column>,
    /// The full blocks. A block holds cells in row order.
    blocks: Vec<Cells>,
    /// The block to which new rows are appended.
    last_block: Cells,
    /// The size of `columns` and `blocks`.
    earlier_bytes: usize,
}

/// The compressed chunk of each column, or none for a group without rows.
pub(crate) struct EncodedGroup(pub(super) Vec<(Bytes, ColumnCloseResult)>);

impl RowGroup {
    pub(super) fn new(layout: &Arc<Layout>, codec: Codec) -> Self {
        let layout = Arc::clone(layout);
        let last_block = Cells::default();
        Self {
            layout,
            codec,
            columns: Vec::new(),
            blocks: Vec::new(),
            last_block,
            earlier_bytes: 0,
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.earlier_bytes + self.last_block.bytes().len()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.earlier_bytes + self.last_block.memory_bytes()
    }

    /// Appends the cells of whole rows.
    pub(super) fn push(&mut self, cells: &[u8]) {
        self.last_block.extend(cells);
        if self.last_block.bytes().len() >= BLOCK_BYTES {
            self.last_block.shrink_to_fit();
            self.earlier_bytes = self.bytes();
            self.blocks.push(take(&mut self.last_block));
        }
    }

    /// Appends to one leaf the rows of `other` for which `kept` is true.
    pub(super) fn extend_column(&mut self, leaf: usize, other: &Column, kept: &[bool]) {
        self.distribute();
        let column = &mut self.columns[leaf];
        let before = column.bytes();
        column.extend(other, kept);
        self.earlier_bytes += column.bytes() - before;
    }

    /// Encodes and compresses the rows, which briefly takes up to twice the memory. It needs no
    /// file, so it can run on another thread.
    pub(crate) fn encode(mut self) -> Result<EncodedGroup, Error> {
        if self.bytes() > 0 {
            self.distribute();
        } else {
            self.columns.clear();
        }
        let properties = self.layout.properties(self.codec);
        let mut chunks = Vec::with_capacity(self.columns.len());
        for (column, leaf) in self.columns.into_iter().zip(self.layout.descriptor().columns()) {
            let mut output = TrackedWrite::new(Vec::new());
            let pages = Box::new(SerializedPageWriter::new(&mut output));
            let mut writer = get_column_writer(Arc::clone(leaf), Arc::clone(&properties), pages);
            column.write(&mut writer)?;
            let metadata = writer.close()?;
            chunks.push((output.into_inner()?.into(), metadata));
        }
        Ok(EncodedGroup(chunks))
    }

    /// Moves the cells of all blocks, which are ordered by row, into `columns`.
    fn distribute(&mut self) {
        if self.columns.is_empty() {
            let leaves = self.layout.leaves().iter();
            self.columns =
                leaves.map(|leaf| Column::new(leaf.storage, leaf.max_definition.into())).collect();
        }
        self.earlier_bytes = self.bytes();
        for block in self.blocks.drain(..).chain([take(&mut self.last_block)]) {
            block.distribute(&mut self.columns);
        }
    }
}
