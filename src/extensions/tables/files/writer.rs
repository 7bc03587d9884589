//! Writes a Parquet file from rows, or from the row groups of other files. Rows arrive as *cells*:
//! the values and nulls of their primitive columns, with their Parquet levels.

use super::metrics::{self, ExactStatistics};
use super::{
    Codec, EncodedGroup, Error, Footer, Layout, Metrics, RowGroup, SCHEMA_KEY, float_order,
};
use bytes::Bytes;
use parquet::errors::ParquetError;
use parquet::file::metadata::KeyValue;
use parquet::file::writer::SerializedFileWriter;
use std::mem::{replace, take};
use std::sync::Arc;

/// The size limit of a row group before compression.
const ROW_GROUP_BYTES: usize = 16 << 20;

/// The most decoded bytes of a row group that is copied. It is held in memory whole, and other
/// engines write far larger row groups than Purlin.
const COPIED_BYTES_MAX: usize = 128 << 20;

/// The approximate memory that the `parquet` crate keeps for the footer, for each column of each
/// row group.
const CHUNK_METADATA_BYTES: usize = 800;

/// A file that is being written. After an error it must be dropped.
pub(crate) struct FileWriter {
    /// The file's columns. A *leaf* of the layout is a primitive column.
    layout: Arc<Layout>,
    codec: Codec,
    /// The open row group, which takes new rows.
    group: RowGroup,
    /// The output, which is created with the first row group.
    file: Option<Box<SerializedFileWriter<Vec<u8>>>>,
    rows: u64,
    /// The original statistics of float column chunks, which are kept for the file's `Metrics`. The
    /// footer has wider bounds or none for these chunks, because older readers need another sort
    /// order for floats (see `float_order`).
    exact_statistics: ExactStatistics,
}

impl FileWriter {
    pub(crate) fn new(layout: &Arc<Layout>, codec: Codec) -> Self {
        Self {
            layout: Arc::clone(layout),
            codec,
            group: RowGroup::new(layout, codec),
            file: None,
            rows: 0,
            exact_statistics: ExactStatistics::new(),
        }
    }

    /// Whether `bytes` more bytes of cells fit the open row group. If not, the caller ends the
    /// group first.
    pub(crate) fn has_capacity(&self, bytes: usize) -> bool {
        self.group.bytes().saturating_add(bytes) <= ROW_GROUP_BYTES
    }

    /// Appends the cells of `rows` rows of this writer's layout.
    pub(crate) fn push(&mut self, cells: &[u8], rows: u64) {
        self.group.push(cells);
        self.rows += rows;
    }

    /// Appends the rows of a row group of another file with the same columns, in their order.
    /// `bytes` has the contents of that group. `deleted` lists the rows to leave out, as ascending
    /// positions in that whole file.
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
        let first = (0..group).map(|earlier| footer.rows(earlier)).sum::<u64>();
        let rows = footer.rows(group);
        let deleted = &deleted[deleted.partition_point(|position| *position < first)..];
        let deleted = &deleted[..deleted.partition_point(|position| *position < first + rows)];
        let decoded = footer.decoded_bytes(group);
        if decoded > COPIED_BYTES_MAX {
            return Err(Error(format!("a row group would take {} MiB of memory", decoded >> 20)));
        }
        let start = footer.range(group).start;
        let mut kept = Vec::new();
        for leaf in 0..self.layout.leaves().len() {
            let read = footer.column_within(group, leaf, bytes, start)?;
            // `kept` is allocated only now, because decoding the first column has checked the
            // footer's number of rows, which could be huge in a corrupt file.
            if leaf == 0 {
                kept.resize(rows as usize, true);
                for position in deleted {
                    kept[(position - first) as usize] = false;
                }
            }
            self.group.extend_column(leaf, &read, &kept);
        }
        self.rows += kept.iter().filter(|is_kept| **is_kept).count() as u64;
        Ok(())
    }

    pub(crate) fn rows(&self) -> u64 {
        self.rows
    }

    /// The memory of the open row group, the output that was not drained, and the growing footer.
    pub(crate) fn memory_bytes(&self) -> usize {
        let file = self.file.as_ref().map_or(0, |file| {
            let chunks = (1 + file.flushed_row_groups().len()) * self.layout.leaves().len();
            file.inner().capacity() + chunks * CHUNK_METADATA_BYTES
        });
        self.group.memory_bytes() + file
    }

    /// The size of the ended row groups, whether drained or not.
    pub(crate) fn written_bytes(&self) -> u64 {
        self.file.as_ref().map_or(0, |file| file.bytes_written() as u64)
    }

    /// Takes the bytes that were written since the last call.
    pub(crate) fn drain(&mut self) -> Bytes {
        let part = self.file.as_mut().map(|file| take(file.inner_mut()).into_boxed_slice());
        part.unwrap_or_default().into()
    }

    /// Compresses the open row group on this thread.
    pub(crate) fn end_row_group(&mut self) -> Result<(), Error> {
        let encoded = self.take_row_group().encode()?;
        self.append(encoded)
    }

    /// Takes the open row group, and starts a new one. Once encoded, the groups must be passed to
    /// [`Self::append`] in order.
    pub(crate) fn take_row_group(&mut self) -> RowGroup {
        replace(&mut self.group, RowGroup::new(&self.layout, self.codec))
    }

    /// Writes an encoded row group to the output.
    pub(crate) fn append(&mut self, EncodedGroup(mut chunks): EncodedGroup) -> Result<(), Error> {
        if chunks.is_empty() {
            return Ok(());
        }
        let number = self.file()?.flushed_row_groups().len();
        for (leaf, (_, closed)) in chunks.iter_mut().enumerate() {
            let Some(exact) = closed.metadata.statistics() else { continue };
            let Some(stored) = float_order::type_defined(exact) else { continue };
            if stored != *exact {
                self.exact_statistics.insert((number, leaf), exact.clone());
            }
            closed.metadata =
                closed.metadata.clone().into_builder().set_statistics(stored).build()?;
        }
        let file = self.file()?;
        file.flush().map_err(ParquetError::from)?;
        file.inner_mut().reserve_exact(chunks.iter().map(|(bytes, _)| bytes.len()).sum());
        let mut group = file.next_row_group()?;
        for (bytes, metadata) in chunks {
            group.append_column(&bytes, metadata)?;
        }
        group.close()?;
        Ok(file.flush().map_err(ParquetError::from)?)
    }

    /// Returns the rest of the file, after what was drained.
    pub(crate) fn finish(mut self) -> Result<(Bytes, Metrics), Error> {
        self.end_row_group()?;
        let schema = self.layout.schema_json().to_owned();
        let leaves = self.layout.leaves().len();
        let file = self.file()?;
        file.append_key_value_metadata(KeyValue::new(SCHEMA_KEY.to_owned(), schema));
        let footer = file.finish()?;
        float_order::declare_type_defined(file.inner_mut(), leaves)?;
        let metrics = metrics::of(
            &self.layout,
            footer.row_groups(),
            &self.exact_statistics,
            self.written_bytes(),
        );
        assert_eq!(metrics.rows, self.rows, "positions must be those in the file");
        Ok((self.drain(), metrics))
    }

    /// Returns the output, and creates it at the first call.
    fn file(&mut self) -> Result<&mut SerializedFileWriter<Vec<u8>>, Error> {
        let file = match self.file.take() {
            Some(file) => file,
            None => Box::new(SerializedFileWriter::new(
                Vec::new(),
                self.layout.descriptor().root_schema_ptr(),
                self.layout.properties(self.codec),
            )?),
        };
        Ok(self.file.insert(file))
    }
}
