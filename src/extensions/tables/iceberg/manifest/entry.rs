//! An Iceberg manifest's entry for one file. The numbers are the field ids in `entry.avsc`.

use super::Format;
use crate::files::{ColumnMetrics, Content, DELETED_PATH_ID, DataFile};
use crate::iceberg::avro::Datum;
use crate::types::Partition;

const STATUS: i32 = 0;
const SNAPSHOT_ID: i32 = 1;
const FILE: i32 = 2;
const SEQUENCE: i32 = 3;
const FILE_SEQUENCE: i32 = 4;
const PATH: i32 = 100;
const FILE_FORMAT: i32 = 101;
const PARTITION: i32 = 102;
const ROWS: i32 = 103;
const BYTES: i32 = 104;
const SPLIT_OFFSETS: i32 = 132;
const CONTENT: i32 = 134;
const REFERENCED_FILE: i32 = 143;

/// Each of these pairs describes a map from column to metric: it has the field id of the map, and
/// that of the map's key. The field id of the map's value is the key's id plus one.
const COLUMN_SIZES: (i32, i32) = (108, 117);
const VALUE_COUNTS: (i32, i32) = (109, 119);
const NULL_COUNTS: (i32, i32) = (110, 121);
const NAN_COUNTS: (i32, i32) = (137, 138);
const LOWER_BOUNDS: (i32, i32) = (125, 126);
const UPPER_BOUNDS: (i32, i32) = (128, 129);

/// A file of the current snapshot. Its column metrics are left out, because those of a wide table
/// would not fit into memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LiveFile {
    pub(crate) path: String,
    pub(crate) content: Content,
    pub(crate) is_parquet: bool,
    pub(crate) spec_id: i32,
    pub(crate) partition: Partition,
    pub(crate) rows: u64,
    pub(crate) bytes: u64,
    /// The data sequence number.
    pub(crate) sequence: i64,
    /// For a position delete file, the bounds of the data file paths in it, if they are known.
    pub(crate) targets: Option<(Vec<u8>, Vec<u8>)>,
}

impl LiveFile {
    /// Whether this is a delete file that readers apply to the data file `data`.
    pub(crate) fn may_apply_to(&self, data: &Self) -> bool {
        let shares_partition = || self.spec_id == data.spec_id && self.partition == data.partition;
        let covers = |(lower, upper): &(Vec<u8>, Vec<u8>)| {
            (&lower[..]..=&upper[..]).contains(&data.path.as_bytes())
        };
        match (self.content, data.content) {
            (Content::PositionDeletes, Content::Data) => {
                data.sequence <= self.sequence
                    && self.targets.as_ref().is_none_or(covers)
                    // If all deletes are for one data file, Iceberg's Java library matches them by
                    // that file's path, whatever the partition.
                    && (shares_partition() || self.targets.as_ref().is_some_and(|(lower, upper)| lower == upper))
            }
            // Equality deletes without a partition apply to all partitions. That includes a
            // partition spec with only `void` fields, whose values are always null.
            (Content::EqualityDeletes, Content::Data) => {
                data.sequence < self.sequence
                    && (self.partition.iter().all(Option::is_none) || shares_partition())
            }
            _ => false,
        }
    }
}

/// What the snapshot that wrote the manifest did with the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    Existing = 0,
    Added = 1,
    Deleted = 2,
}

pub(super) struct Entry {
    pub(super) status: Status,
    pub(super) snapshot_id: i64,
    sequence: i64,
    /// The sequence number of the snapshot that added the file, if it is known.
    file_sequence: Option<i64>,
    /// The entry's `data_file` record, as decoded Avro.
    file: Datum,
}

/// Converts a count or a size to an Avro integer.
pub(super) fn count(number: u64) -> Datum {
    Datum::Integer(number.cast_signed())
}

impl Entry {
    /// Creates the entry for a file that the snapshot `snapshot_id` adds.
    pub(super) fn added(file: &DataFile, format: &Format, snapshot_id: i64, sequence: i64) -> Self {
        let metrics = &file.metrics;
        let map = |(id, key): (i32, i32), value: fn(&ColumnMetrics) -> Option<Datum>| {
            let pair = |column: &ColumnMetrics| {
                Some(Datum::Record(vec![
                    (key, Datum::Integer(column.field_id.into())),
                    (key + 1, value(column)?),
                ]))
            };
            (id, Datum::List(metrics.columns.iter().filter_map(pair).collect()))
        };
        let file = Datum::Record(vec![
            (CONTENT, Datum::Integer(file.content as i64)),
            (PATH, Datum::string(&file.path)),
            (FILE_FORMAT, Datum::string("PARQUET")),
            (PARTITION, format.partition_record(&file.partition)),
            (ROWS, count(metrics.rows)),
            (BYTES, count(metrics.bytes)),
            map(COLUMN_SIZES, |column| Some(count(column.bytes))),
            map(VALUE_COUNTS, |column| Some(count(column.values))),
            map(NULL_COUNTS, |column| Some(count(column.nulls))),
            map(NAN_COUNTS, |column| column.nans.map(count)),
            map(LOWER_BOUNDS, |column| Some(Datum::Bytes(column.lower.clone()?.into()))),
            map(UPPER_BOUNDS, |column| Some(Datum::Bytes(column.upper.clone()?.into()))),
            (
                SPLIT_OFFSETS,
                Datum::List(metrics.split_offsets.iter().copied().map(count).collect()),
            ),
        ]);
        Self { status: Status::Added, snapshot_id, sequence, file_sequence: Some(sequence), file }
    }

    /// Reads an entry. If it has no snapshot id or sequence number, it inherits the manifest's,
    /// which are the arguments.
    pub(super) fn read(mut record: Datum, snapshot_id: i64, sequence: i64) -> Option<Self> {
        let status = *[Status::Existing, Status::Added, Status::Deleted]
            .get(record.get(STATUS).integer()? as usize)?;
        let mut file = record.take(FILE);
        // Format version 1 has only data files.
        file.set(CONTENT, Datum::Integer(file.get(CONTENT).integer().unwrap_or(0)));
        let inherited = (status == Status::Added || sequence == 0).then_some(sequence);
        Some(Self {
            status,
            snapshot_id: record.get(SNAPSHOT_ID).integer().unwrap_or(snapshot_id),
            sequence: record.get(SEQUENCE).integer().unwrap_or(sequence),
            file_sequence: record.get(FILE_SEQUENCE).integer().or(inherited),
            file,
        })
    }

    pub(super) fn path(&self) -> Option<&str> {
        self.file.get(PATH).text()
    }

    /// Converts the entry to a `LiveFile`, whatever its status. Returns `None` if it is malformed.
    pub(super) fn describe(&self, format: &Format) -> Option<LiveFile> {
        let file = &self.file;
        let number = |id| u64::try_from(file.get(id).integer()?).ok();
        let content = *[Content::Data, Content::PositionDeletes, Content::EqualityDeletes]
            .get(number(CONTENT)? as usize)?;
        let bound = |(id, key): (i32, i32)| {
            let pair = file
                .get(id)
                .items()
                .iter()
                .find(|pair| pair.get(key).integer() == Some(DELETED_PATH_ID.into()));
            Some(file.get(REFERENCED_FILE).bytes().or_else(|| pair?.get(key + 1).bytes())?.to_vec())
        };
        Some(LiveFile {
            path: self.path()?.to_owned(),
            content,
            is_parquet: file.get(FILE_FORMAT).text()?.eq_ignore_ascii_case("parquet"),
            spec_id: format.spec_id,
            partition: format.partition(file.get(PARTITION))?,
            rows: number(ROWS)?,
            bytes: number(BYTES)?,
            sequence: self.sequence,
            targets: if content == Content::PositionDeletes {
                bound(LOWER_BOUNDS).zip(bound(UPPER_BOUNDS))
            } else {
                None
            },
        })
    }

    pub(super) fn into_record(self) -> Datum {
        let mut fields = vec![
            (STATUS, Datum::Integer(self.status as i64)),
            (SNAPSHOT_ID, Datum::Integer(self.snapshot_id)),
            (FILE, self.file),
        ];
        // A new file's sequence numbers are left out, so that it inherits them from the manifest
        // list. The same manifest can then be used for every attempt of the commit.
        if self.status != Status::Added {
            fields.push((SEQUENCE, Datum::Integer(self.sequence)));
            fields.extend(
                self.file_sequence.map(|sequence| (FILE_SEQUENCE, Datum::Integer(sequence))),
            );
        }
        Datum::Record(fields)
    }
}
