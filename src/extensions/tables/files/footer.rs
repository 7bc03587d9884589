//! The footer of a Parquet file, which says where its columns are. Another engine than Purlin may
//! have written the file. A *leaf* is a primitive column, at any depth of nesting.

use super::column::Column;
use super::{Error, Layout, NameMapping, SCHEMA_KEY};
use crate::types::{Field, Schema};
use bytes::Bytes;
use parquet::basic::{ColumnOrder, Type as Physical};
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData, ParquetMetaDataReader};
use parquet::schema::types::SchemaDescriptor;
use std::ops::Range;

const FOOTER_BYTES_MAX: u64 = 128 << 20;

/// A file's metadata, and the table's name mapping, by which columns without field ids are found. A
/// parameter `group` is the index of a row group, and a method panics if the file lacks it.
pub(crate) struct Footer(ParquetMetaData, NameMapping);

impl Footer {
    /// How many of a file's last bytes [`Self::parse`] needs. `tail` must hold at least the last
    /// eight.
    pub(crate) fn length(tail: &[u8]) -> Result<u64, Error> {
        let length = tail.strip_suffix(b"PAR1").and_then(<[u8]>::last_chunk);
        let length =
            length.ok_or_else(|| Error("the file is not Parquet, or is encrypted".to_owned()))?;
        match u64::from(u32::from_le_bytes(*length)) + 8 {
            length @ ..=FOOTER_BYTES_MAX => Ok(length),
            length => Err(Error(format!("the file's footer is too large: {length} bytes"))),
        }
    }

    pub(crate) fn parse(tail: &[u8]) -> Result<Self, Error> {
        let start = tail.len().checked_sub(Self::length(tail)? as usize);
        let start = start.ok_or_else(|| Error::corrupt("it is shorter than its footer"))?;
        let metadata = ParquetMetaDataReader::decode_metadata(&tail[start..tail.len() - 8])?;
        Ok(Self(metadata, NameMapping::default()))
    }

    /// Sets the table's name mapping, by which columns without field ids are found.
    pub(crate) fn set_mapping(&mut self, mapping: &NameMapping) {
        self.1.clone_from(mapping);
    }

    pub(super) fn mapping(&self) -> &NameMapping {
        &self.1
    }

    /// The schema that one of Purlin's files was written with.
    pub(crate) fn schema(&self) -> Result<Schema, Error> {
        let mut entries = self.0.file_metadata().key_value_metadata().into_iter().flatten();
        let text =
            entries.find(|entry| entry.key == SCHEMA_KEY).and_then(|entry| entry.value.as_ref());
        let json = text.and_then(|text| serde_json::from_str(text).ok());
        Schema::from_json(&json.ok_or_else(|| Error::corrupt("it names no schema"))?).map_err(Error)
    }

    /// Whether the file declares the order of floats that release 0.1.3 wrote, and that older
    /// readers refuse.
    pub(crate) fn has_total_order(&self) -> bool {
        let orders = self.0.file_metadata().column_orders();
        orders.is_some_and(|orders| orders.contains(&ColumnOrder::IEEE_754_TOTAL_ORDER))
    }

    pub(crate) fn row_groups(&self) -> usize {
        self.0.num_row_groups()
    }

    pub(crate) fn rows(&self, group: usize) -> u64 {
        self.0.row_group(group).num_rows().unsigned_abs()
    }

    /// The byte range of a whole row group.
    pub(crate) fn range(&self, group: usize) -> Range<u64> {
        let chunks = self.0.row_group(group).columns().iter().map(chunk_range);
        chunks.reduce(|a, b| a.start.min(b.start)..a.end.max(b.end)).unwrap_or_default()
    }

    /// The byte range of each leaf of a column. There are none if the file is older than the
    /// column.
    pub(crate) fn column_ranges(&self, group: usize, column: &Field) -> Vec<Range<u64>> {
        let chunks = self.0.row_group(group).columns();
        self.leaves_of(column).map(|leaf| chunk_range(&chunks[leaf])).collect()
    }

    pub(super) fn descriptor(&self) -> &SchemaDescriptor {
        self.0.file_metadata().schema_descr()
    }

    /// The indexes of the file's leaves that belong to the top-level `column`.
    pub(super) fn leaves_of(&self, column: &Field) -> impl Iterator<Item = usize> {
        let descriptor = self.descriptor();
        (0..descriptor.num_columns())
            .filter(move |leaf| self.1.stores(descriptor.get_column_root(*leaf), column))
    }

    /// Whether the file has the columns of `layout`. Names are ignored, since a column keeps its id
    /// when it is renamed.
    pub(super) fn has_layout(&self, layout: &Layout) -> bool {
        let summary = |descriptor: &SchemaDescriptor| -> Vec<_> {
            let leaves = descriptor.columns().iter().map(|leaf| {
                let id = leaf.get_basic_info().has_id().then(|| leaf.get_basic_info().id());
                (
                    id,
                    leaf.physical_type(),
                    (leaf.physical_type() == Physical::FIXED_LEN_BYTE_ARRAY)
                        .then(|| leaf.type_length()),
                    leaf.max_def_level(),
                    leaf.max_rep_level(),
                )
            });
            leaves.collect()
        };
        summary(layout.descriptor()) == summary(self.descriptor())
    }

    /// Estimates the memory that a row group takes once it is decoded into cells.
    pub(crate) fn decoded_bytes(&self, group: usize) -> usize {
        let sizes = self.0.row_group(group).columns().iter().map(|chunk| {
            let (bytes_per_value, variable_bytes) = match chunk.column_type() {
                Physical::BYTE_ARRAY => (
                    4,
                    chunk.unencoded_byte_array_data_bytes().unwrap_or(chunk.uncompressed_size()),
                ),
                Physical::FIXED_LEN_BYTE_ARRAY => (chunk.column_descr().type_length().into(), 0),
                _ => (8, 0),
            };
            chunk.num_values().saturating_mul(4 + bytes_per_value).saturating_add(variable_bytes)
                as usize
        });
        sizes.fold(0, usize::saturating_add)
    }

    /// Decodes a leaf of a row group. `bytes` must be exactly that leaf's column chunk.
    pub(super) fn column(
        &self,
        group: usize,
        leaf: usize,
        bytes: Option<&Bytes>,
    ) -> Result<Column, Error> {
        let chunk = self.0.row_group(group).column(leaf);
        let bytes = bytes.filter(|bytes| bytes.len() as i64 == chunk.compressed_size());
        let bytes = bytes.ok_or_else(|| Error::corrupt("a column lies outside the file"))?;
        Column::read(chunk, bytes.clone(), self.rows(group) as usize)
    }

    /// Decodes a leaf from the part of the file that begins at `start`.
    pub(super) fn column_within(
        &self,
        group: usize,
        leaf: usize,
        part: &Bytes,
        start: u64,
    ) -> Result<Column, Error> {
        let range = chunk_range(self.0.row_group(group).column(leaf));
        let bytes = part.get((range.start - start) as usize..(range.end - start) as usize);
        self.column(group, leaf, bytes.map(|bytes| part.slice_ref(bytes)).as_ref())
    }
}

/// The byte range of a column chunk in its file, including its dictionary page.
pub(super) fn chunk_range(chunk: &ColumnChunkMetaData) -> Range<u64> {
    // Some writers store 0 for a dictionary that does not exist.
    let start = chunk.dictionary_page_offset().filter(|offset| *offset > 0);
    let start = start.unwrap_or(chunk.data_page_offset()).unsigned_abs();
    start..start.saturating_add(chunk.compressed_size().unsigned_abs())
}
