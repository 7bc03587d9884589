//! Writes a file from rows, or from the row groups of other files.
//!
//! Rows wait in one buffer, and are encoded one column at a time. So an open file holds no encoder
//! or compressor, and its memory does not depend on the number of columns.

use super::column::Column;
use super::{Cells, Error, Footer, Layout, Metrics, SCHEMA_KEY, metrics};
use crate::rows::Row;
use bytes::Bytes;
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::metadata::KeyValue;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::SchemaDescriptor;
use std::mem::take;
use std::sync::Arc;

/// Before compression. Ending a row group briefly takes as much again.
const ROW_GROUP_BYTES: usize = 16 << 20;

/// A row group is copied whole, and other engines write far larger ones.
const COPIED_BYTES_MAX: usize = 128 << 20;

/// A column with more distinct values is left to zstd, which is faster than a large dictionary.
const DICTIONARY_BYTES_MAX: usize = 64 << 10;

/// About what the library keeps for the footer, for each column of each row group.
const CHUNK_METADATA_BYTES: usize = 800;

/// A file that is being written. After an error it must be dropped.
pub(crate) struct FileWriter {
    layout: Arc<Layout>,
    /// The open row group is `columns`, followed by `cells`.
    columns: Vec<Column>,
    columns_bytes: usize,
    cells: Cells,
    /// From the first row group on.
    file: Option<Box<SerializedFileWriter<Vec<u8>>>>,
    rows: u64,
}

impl FileWriter {
    pub(crate) fn new(layout: &Arc<Layout>) -> Self {
        let (layout, cells) = (Arc::clone(layout), Cells::default());
        Self { layout, columns: Vec::new(), columns_bytes: 0, cells, file: None, rows: 0 }
    }

    /// Appends a row of this writer's layout, and returns its position.
    pub(crate) fn push(&mut self, row: &Row) -> Result<u64, Error> {
        self.push_cells(row.cells())
    }

    pub(super) fn push_cells(&mut self, row: &Cells) -> Result<u64, Error> {
        self.reserve(row.bytes().len())?;
        self.cells.extend(row);
        self.rows += 1;
        Ok(self.rows - 1)
    }

    /// Appends a row group of a file with the same columns, in order. `bytes` is that group's
    /// range, and `deleted` has the ascending positions in the whole file that are left out.
    pub(crate) fn copy(
        &mut self,
        footer: &Footer,
        group: usize,
        bytes: &Bytes,
        deleted: &[u64],
    ) -> Result<(), Error> {
        if !footer.has_layout(&self.layout) {
            return Err(Error("the files to merge have different columns".to_owned()));
        }
        let (first, rows) = ((0..group).map(|it| footer.rows(it)).sum::<u64>(), footer.rows(group));
        let deleted = &deleted[deleted.partition_point(|it| *it < first)..];
        let deleted = &deleted[..deleted.partition_point(|it| *it < first + rows)];
        let decoded = footer.decoded_bytes(group);
        if decoded > COPIED_BYTES_MAX {
            return Err(Error(format!("a row group would take {} MiB of memory", decoded >> 20)));
        }
        self.reserve(decoded)?;
        self.distribute();
        let (start, mut kept) = (footer.range(group).start, Vec::new());
        for (leaf, column) in self.columns.iter_mut().enumerate() {
            let read = footer.column_within(group, leaf, bytes, start)?;
            // Reading has confirmed the footer's number of rows.
            if leaf == 0 {
                kept.resize(rows as usize, true);
                for position in deleted {
                    kept[(position - first) as usize] = false;
                }
            }
            column.extend(&read, &kept);
        }
        self.columns_bytes = self.columns.iter().map(Column::bytes).sum();
        self.rows += kept.iter().filter(|is_kept| **is_kept).count() as u64;
        Ok(())
    }

    pub(crate) fn rows(&self) -> u64 {
        self.rows
    }

    /// The open row group, the output that was not drained, and the growing footer.
    pub(crate) fn memory_bytes(&self) -> usize {
        let file = self.file.as_ref().map_or(0, |file| {
            let chunks = (1 + file.flushed_row_groups().len()) * self.layout.leaves().len();
            file.inner().capacity() + chunks * CHUNK_METADATA_BYTES
        });
        self.cells.memory_bytes() + self.columns_bytes + file
    }

    /// The size of the ended row groups, whether drained or not.
    pub(crate) fn written_bytes(&self) -> u64 {
        self.file.as_ref().map_or(0, |file| file.bytes_written() as u64)
    }

    pub(crate) fn drainable_bytes(&self) -> usize {
        self.file.as_ref().map_or(0, |file| file.inner().len())
    }

    /// The next part of the file.
    pub(crate) fn drain(&mut self) -> Bytes {
        let part = self.file.as_mut().map(|file| take(file.inner_mut()).into_boxed_slice());
        part.unwrap_or_default().into()
    }

    /// Compresses the buffered rows.
    pub(crate) fn end_row_group(&mut self) -> Result<(), Error> {
        if self.buffered_bytes() == 0 {
            return Ok(());
        }
        self.distribute();
        self.columns_bytes = 0;
        let columns = take(&mut self.columns);
        let file = self.file()?;
        let mut group = file.next_row_group()?;
        for column in columns {
            let mut writer = group.next_column()?.expect("invariant: each leaf has a column");
            column.write(writer.untyped())?;
            writer.close()?;
        }
        group.close()?;
        file.flush().map_err(|error| Error(error.to_string()))
    }

    /// Returns the rest of the file, after what was drained.
    pub(crate) fn finish(mut self) -> Result<(Bytes, Metrics), Error> {
        self.end_row_group()?;
        let schema = self.layout.schema().to_json().to_string();
        let file = self.file()?;
        file.append_key_value_metadata(KeyValue::new(SCHEMA_KEY.to_owned(), schema));
        let footer = file.finish()?;
        let metrics = metrics::of(&self.layout, footer.row_groups(), self.written_bytes());
        assert_eq!(metrics.rows, self.rows, "positions must be those in the file");
        Ok((self.drain(), metrics))
    }

    fn buffered_bytes(&self) -> usize {
        self.columns_bytes + self.cells.bytes().len()
    }

    fn reserve(&mut self, bytes: usize) -> Result<(), Error> {
        if self.buffered_bytes().saturating_add(bytes) > ROW_GROUP_BYTES {
            self.end_row_group()?;
        }
        Ok(())
    }

    fn distribute(&mut self) {
        if self.columns.is_empty() {
            let leaves = self.layout.leaves().iter();
            self.columns =
                leaves.map(|leaf| Column::new(leaf.storage, leaf.defined.into())).collect();
        }
        take(&mut self.cells).distribute(&mut self.columns);
    }

    fn file(&mut self) -> Result<&mut SerializedFileWriter<Vec<u8>>, Error> {
        let file = match self.file.take() {
            Some(file) => file,
            None => Box::new(SerializedFileWriter::new(
                Vec::new(),
                self.layout.root(),
                properties(&self.layout),
            )?),
        };
        Ok(self.file.insert(file))
    }
}

fn properties(layout: &Layout) -> Arc<WriterProperties> {
    let mut builder = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::default()))
        .set_dictionary_page_size_limit(DICTIONARY_BYTES_MAX)
        .set_statistics_enabled(EnabledStatistics::Chunk)
        .set_offset_index_disabled(true);
    let descriptor = SchemaDescriptor::new(layout.root());
    for (leaf, column) in layout.leaves().iter().zip(descriptor.columns()) {
        if !metrics::has_safe_bounds(&leaf.kind) {
            builder = builder
                .set_column_statistics_enabled(column.path().clone(), EnabledStatistics::None);
        }
    }
    Arc::new(builder.build())
}
