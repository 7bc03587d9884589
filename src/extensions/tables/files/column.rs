//! Cells in memory: by row while they are collected, and by column while they are written to
//! Parquet or read from it. A *leaf* is a primitive column, at any depth of nesting, and a *cell*
//! is one value or null of a leaf.

use super::{Error, Leaf, Storage};
use bytes::Bytes;
use parquet::basic::{LogicalType, TimeUnit, Type as Physical};
use parquet::column::reader::{ColumnReader, ColumnReaderImpl, get_column_reader};
use parquet::column::writer::ColumnWriter;
use parquet::data_type::{AsBytes, ByteArray, DataType, FixedLenByteArray};
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::serialized_reader::SerializedPageReader;
use std::ops::Range;
use std::sync::Arc;

/// How many values are converted to the `parquet` crate's types at a time. Strings take much more
/// memory in those types.
const CONVERSION_BATCH_SIZE: usize = 1024;

/// Where a cell lies within nested values.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Levels {
    /// How many of the optional and repeated fields around it are present.
    pub(crate) definition: u8,
    /// The depth of the list that it continues; 0 begins a row.
    pub(crate) repetition: u8,
}

/// The cells of whole rows in one buffer. Each has its leaf's index, its levels, and any value.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cells(Vec<u8>);

impl Cells {
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    /// Adds a null, or an empty list, to each leaf.
    pub(crate) fn push_absent(&mut self, leaves: Range<usize>, levels: Levels) {
        for index in leaves {
            self.push_cell_header(index, levels);
        }
    }

    /// Adds a value, and returns its position in [`Self::bytes`].
    #[inline]
    pub(crate) fn push(
        &mut self,
        index: usize,
        leaf: &Leaf,
        repetition: u8,
        value: &[u8],
    ) -> Range<usize> {
        self.push_cell_header(index, Levels { definition: leaf.max_definition, repetition });
        append_value(&mut self.0, leaf.storage, value);
        self.0.len() - value.len()..self.0.len()
    }

    /// Appends the start of a cell: its leaf's index and its levels.
    fn push_cell_header(&mut self, index: usize, levels: Levels) {
        let [low, high] = (index as u16).to_le_bytes();
        self.0.extend_from_slice(&[low, high, levels.definition, levels.repetition]);
    }

    /// Appends the cells of whole rows. The buffer grows by only a quarter, rather than doubling,
    /// because each of many open files has such a buffer.
    pub(super) fn extend(&mut self, rows: &[u8]) {
        if self.0.capacity() - self.0.len() < rows.len() {
            self.0.reserve_exact(rows.len() + self.0.len() / 4);
        }
        self.0.extend_from_slice(rows);
    }

    pub(super) fn shrink_to_fit(&mut self) {
        self.0.shrink_to_fit();
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.0.capacity()
    }

    /// Appends each cell to its column.
    pub(super) fn distribute(self, columns: &mut [Column]) {
        let mut rest = &self.0[..];
        while let [low, high, definition, repetition, after @ ..] = rest {
            rest = after;
            let column = &mut columns[usize::from(u16::from_le_bytes([*low, *high]))];
            column.definitions.push((*definition).into());
            column.repetitions.push((*repetition).into());
            if column.max_definition == i16::from(*definition) {
                let length = column.storage.take(&mut rest).len();
                append_prefix(&mut column.values, after, length);
            }
        }
    }
}

#[inline]
fn append_value(buffer: &mut Vec<u8>, storage: Storage, value: &[u8]) {
    // A copy of a constant size compiles without a call to `memcpy`.
    match storage {
        Storage::Boolean => buffer.push(value[0]),
        Storage::Int32 | Storage::Float => buffer.extend_from_slice(&to_array::<4>(value)),
        Storage::Int64 | Storage::Double => buffer.extend_from_slice(&to_array::<8>(value)),
        Storage::Fixed(_) => buffer.extend_from_slice(value),
        Storage::Variable => {
            buffer.extend_from_slice(&(value.len() as u32).to_le_bytes());
            buffer.extend_from_slice(value);
        }
    }
}

/// Appends the first `length` bytes. A short value is copied as 32 bytes and then truncated, which
/// avoids a call to `memcpy`.
fn append_prefix(buffer: &mut Vec<u8>, bytes: &[u8], length: usize) {
    let end = buffer.len() + length;
    match bytes.first_chunk::<32>() {
        Some(chunk) if length <= chunk.len() => {
            buffer.extend_from_slice(chunk);
            buffer.truncate(end);
        }
        _ => buffer.extend_from_slice(&bytes[..length]),
    }
}

/// The cells of one leaf column.
pub(super) struct Column {
    /// The physical type in which the values are stored.
    storage: Storage,
    /// The definition level of a cell that has a value. Cells with a lower level have none.
    max_definition: i16,
    /// Each cell's definition level, as in `Levels`.
    definitions: Vec<i16>,
    /// Each cell's repetition level, as in `Levels`.
    repetitions: Vec<i16>,
    /// The values of the cells that have one, back to back. Those of variable size have a length
    /// prefix.
    values: Vec<u8>,
}

/// One value or null of a leaf column, with its Parquet definition and repetition levels.
#[derive(Clone, Copy)]
pub(super) struct Cell<'a> {
    pub(super) definition: i16,
    pub(super) repetition: i16,
    pub(super) value: Option<&'a [u8]>,
}

impl Column {
    pub(super) fn new(storage: Storage, max_definition: i16) -> Self {
        Self {
            storage,
            max_definition,
            definitions: Vec::new(),
            repetitions: Vec::new(),
            values: Vec::new(),
        }
    }

    pub(super) fn storage(&self) -> Storage {
        self.storage
    }

    pub(super) fn bytes(&self) -> usize {
        self.values.len() + 4 * self.definitions.len()
    }

    pub(super) fn cells(&self) -> impl Iterator<Item = Cell<'_>> {
        let mut rest = &self.values[..];
        self.definitions.iter().zip(&self.repetitions).map(move |(&definition, &repetition)| {
            let value = (definition == self.max_definition)
                .then(|| &self.storage.take(&mut rest)[self.storage.prefix()..]);
            Cell { definition, repetition, value }
        })
    }

    /// Appends the rows of `other` for which `kept` is true.
    pub(super) fn extend(&mut self, other: &Column, kept: &[bool]) {
        if !kept.contains(&false) {
            self.definitions.extend_from_slice(&other.definitions);
            self.repetitions.extend_from_slice(&other.repetitions);
            self.values.extend_from_slice(&other.values);
            return;
        }
        let mut rows = kept.iter();
        let mut is_kept = false;
        for cell in other.cells() {
            if cell.repetition == 0 {
                is_kept = rows.next() == Some(&true);
            }
            if is_kept {
                self.definitions.push(cell.definition);
                self.repetitions.push(cell.repetition);
                if let Some(value) = cell.value {
                    append_value(&mut self.values, self.storage, value);
                }
            }
        }
    }

    pub(super) fn write(self, writer: &mut ColumnWriter<'_>) -> Result<(), Error> {
        let Self { storage, max_definition, definitions, repetitions, values } = self;
        let values = Bytes::from(values);
        let mut rest = &values[..];
        let mut start = 0;
        while start < definitions.len() {
            // A batch must not end in the middle of a row.
            let mut end = definitions.len().min(start + CONVERSION_BATCH_SIZE);
            end += repetitions[end..].iter().take_while(|level| **level != 0).count();
            let count =
                definitions[start..end].iter().filter(|level| **level == max_definition).count();
            let batch_values = (0..count).map(|_| &storage.take(&mut rest)[storage.prefix()..]);
            let shared = |value| ByteArray::from(values.slice_ref(value));
            macro_rules! write_as {
                ($writer:ident, $convert:expr) => {
                    $writer.write_batch(
                        &batch_values.map($convert).collect::<Vec<_>>(),
                        Some(&definitions[start..end]),
                        Some(&repetitions[start..end]),
                    )?
                };
            }
            match writer {
                ColumnWriter::BoolColumnWriter(to) => write_as!(to, |bytes| bytes[0] != 0),
                ColumnWriter::Int32ColumnWriter(to) => {
                    write_as!(to, |bytes| i32::from_le_bytes(to_array(bytes)))
                }
                ColumnWriter::Int64ColumnWriter(to) => {
                    write_as!(to, |bytes| i64::from_le_bytes(to_array(bytes)))
                }
                ColumnWriter::FloatColumnWriter(to) => {
                    write_as!(to, |bytes| f32::from_le_bytes(to_array(bytes)))
                }
                ColumnWriter::DoubleColumnWriter(to) => {
                    write_as!(to, |bytes| f64::from_le_bytes(to_array(bytes)))
                }
                ColumnWriter::ByteArrayColumnWriter(to) => write_as!(to, shared),
                ColumnWriter::FixedLenByteArrayColumnWriter(to) => {
                    write_as!(to, |bytes| FixedLenByteArray::from(shared(bytes)))
                }
                ColumnWriter::Int96ColumnWriter(_) => unreachable!("no type is stored as INT96"),
            };
            start = end;
        }
        Ok(())
    }

    /// Decodes a column chunk, which must have `rows` rows. Times become microseconds.
    pub(super) fn read(
        chunk: &ColumnChunkMetaData,
        bytes: Bytes,
        rows: usize,
    ) -> Result<Self, Error> {
        let descriptor = chunk.column_descr_ptr();
        let storage = match descriptor.physical_type() {
            Physical::BOOLEAN => Storage::Boolean,
            Physical::INT32 => Storage::Int32,
            Physical::INT64 | Physical::INT96 => Storage::Int64,
            Physical::FLOAT => Storage::Float,
            Physical::DOUBLE => Storage::Double,
            Physical::BYTE_ARRAY => Storage::Variable,
            Physical::FIXED_LEN_BYTE_ARRAY => Storage::Fixed(descriptor.type_length() as usize),
        };
        let mut column = Self::new(storage, descriptor.max_def_level());
        let standalone_chunk =
            chunk.clone().into_builder().set_dictionary_page_offset(None).set_data_page_offset(0);
        let pages =
            SerializedPageReader::new(Arc::new(bytes), &standalone_chunk.build()?, rows, None)?;
        match get_column_reader(Arc::clone(&descriptor), Box::new(pages)) {
            ColumnReader::BoolColumnReader(reader) => column.read_all_from(reader),
            ColumnReader::Int32ColumnReader(reader) => column.read_all_from(reader),
            ColumnReader::Int64ColumnReader(reader) => column.read_all_from(reader),
            ColumnReader::FloatColumnReader(reader) => column.read_all_from(reader),
            ColumnReader::DoubleColumnReader(reader) => column.read_all_from(reader),
            ColumnReader::ByteArrayColumnReader(reader) => column.read_all_from(reader),
            ColumnReader::FixedLenByteArrayColumnReader(reader) => column.read_all_from(reader),
            ColumnReader::Int96ColumnReader(_) => Err(Error(format!(
                "column {:?} is stored as INT96, which is no type of Iceberg; rewrite the file with another engine",
                descriptor.name()
            ))),
        }?;
        if column.repetitions.iter().filter(|level| **level == 0).count() != rows {
            return Err(Error::corrupt("a column has another number of rows than its row group"));
        }
        if let Some(LogicalType::Time(time) | LogicalType::Timestamp(time)) =
            descriptor.logical_type_ref()
        {
            match time.unit {
                TimeUnit::MILLIS => column.convert_times(|millis| millis.saturating_mul(1000)),
                TimeUnit::MICROS => {}
                TimeUnit::NANOS => column.convert_times(|nanos| nanos.div_euclid(1000)),
            }
        }
        Ok(column)
    }

    /// Reads all the levels and values of `reader` into this column.
    fn read_all_from<T: DataType>(&mut self, mut reader: ColumnReaderImpl<T>) -> Result<(), Error> {
        const { assert!(cfg!(target_endian = "little"), "`as_bytes` has the machine's byte order") };
        let mut values = Vec::new();
        let mut count = 0;
        loop {
            let definitions = &mut self.definitions;
            let repetitions = &mut self.repetitions;
            let (_, _, cells) = reader.read_records(
                CONVERSION_BATCH_SIZE,
                Some(definitions),
                Some(repetitions),
                &mut values,
            )?;
            if cells == 0 {
                // A file omits levels that are always 0.
                self.definitions.resize(count, 0);
                self.repetitions.resize(count, 0);
                return Ok(());
            }
            count += cells;
            for value in &values {
                append_value(&mut self.values, self.storage, value.as_bytes());
            }
            values.clear();
        }
    }

    /// Replaces each time with the result of `convert`, stored in 64 bits.
    fn convert_times(&mut self, convert: fn(i64) -> i64) {
        let mut values = Vec::new();
        for value in self.cells().filter_map(|cell| cell.value) {
            let number = match self.storage {
                Storage::Int32 => i32::from_le_bytes(to_array(value)).into(),
                _ => i64::from_le_bytes(to_array(value)),
            };
            values.extend_from_slice(&convert(number).to_le_bytes());
        }
        (self.storage, self.values) = (Storage::Int64, values);
    }
}

fn to_array<const N: usize>(value: &[u8]) -> [u8; N] {
    value.try_into().expect("invariant: a value has the size of its storage")
}
