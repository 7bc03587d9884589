//! Encodes and decodes Iceberg manifests and manifest lists, without I/O. A result of `None` means
//! that a file is corrupt.
//!
//! The numeric constants are the field ids in `list.avsc`, the Avro schema of a manifest list. A
//! file is *live* unless its entry has the status "deleted".

mod entry;
mod format;

pub(crate) use entry::LiveFile;
pub(super) use format::Format;

use super::avro::{self, Container, Datum, Encoding};
use super::summary::FileTotals;
use crate::files::DataFile;
use crate::types::{Scalar, Type};
use bytes::Bytes;
use entry::{Entry, Status, count};
use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

const LIST_SCHEMA: &str = include_str!("list.avsc");

static LIST_ENCODING: LazyLock<Encoding> = LazyLock::new(|| {
    Encoding::parse(LIST_SCHEMA.as_bytes()).expect("invariant: the schema is valid")
});

const PATH: i32 = 500;
const LENGTH: i32 = 501;
const SPEC_ID: i32 = 502;
const SNAPSHOT_ID: i32 = 503;
const PARTITIONS: i32 = 507;
const HAS_NULL: i32 = 509;
const LOWER_BOUND: i32 = 510;
const UPPER_BOUND: i32 = 511;
const SEQUENCE: i32 = 515;
const SEQUENCE_MIN: i32 = 516;
const CONTENT: i32 = 517;
const HAS_NAN: i32 = 518;

/// The field ids of the file count and the row count, for each entry status.
const COUNT_FIELD_IDS: [(i32, i32); 3] = [(505, 513), (504, 512), (506, 514)];

/// The entry that describes one manifest in a manifest list.
#[derive(Clone)]
pub(super) struct ManifestListEntry(Datum);

impl ManifestListEntry {
    pub(super) fn url(&self) -> &str {
        self.0.get(PATH).text().unwrap_or_default()
    }

    /// Reads a numeric field. The fields that format version 1 lacks read as 0.
    fn number(&self, id: i32) -> i64 {
        self.0.get(id).integer().unwrap_or(0)
    }

    /// The sequence number of the commit that added the manifest.
    pub(super) fn sequence(&self) -> i64 {
        self.number(SEQUENCE)
    }

    /// The size of the manifest file.
    pub(super) fn bytes(&self) -> i64 {
        self.number(LENGTH)
    }

    pub(super) fn group(&self) -> ManifestGroup {
        ManifestGroup {
            spec_id: self.number(SPEC_ID) as i32,
            holds_deletes: self.number(CONTENT) != 0,
        }
    }

    /// Passes each entry of the manifest to `visit`. `file` is the manifest's content.
    fn visit_entries(&self, file: Bytes, visit: &mut dyn FnMut(Entry) -> Option<()>) -> Option<()> {
        let snapshot_id = self.number(SNAPSHOT_ID);
        let sequence = self.number(SEQUENCE);
        // Avro does not notice that whole blocks are missing. So a file that is shorter than the
        // list says must still have as many entries as the list counts.
        let is_short = (file.len() as i64) < self.bytes();
        let mut entry_count = 0;
        avro::read(file, &mut |record| {
            entry_count += 1;
            visit(Entry::read(record, snapshot_id, sequence)?)
        })?;
        let expected: i128 =
            COUNT_FIELD_IDS.iter().map(|(files, _)| i128::from(self.number(*files))).sum();
        (!is_short || entry_count == expected).then_some(())
    }

    /// The URLs of the live files in the manifest `file`.
    pub(super) fn live_paths(&self, file: Bytes) -> Option<Vec<String>> {
        let mut paths = Vec::new();
        self.visit_entries(file, &mut |entry| {
            if entry.status != Status::Deleted {
                paths.push(entry.path()?.to_owned());
            }
            Some(())
        })?;
        Some(paths)
    }
}

/// What the files of one manifest have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ManifestGroup {
    /// The id of the partition spec.
    pub(super) spec_id: i32,
    /// Whether the files are delete files, rather than data files.
    pub(super) holds_deletes: bool,
}

pub(super) fn read_list(file: Bytes) -> Option<Vec<ManifestListEntry>> {
    let mut all = Vec::new();
    avro::read(file, &mut |record| {
        record.get(PATH).text()?;
        all.push(ManifestListEntry(record));
        Some(())
    })?;
    Some(all)
}

/// Encodes the manifest list of the snapshot `id`, whose parent snapshot is `parent`.
pub(super) fn write_list(
    manifests: &[Arc<Manifest>],
    id: i64,
    parent: Option<i64>,
    sequence: i64,
) -> Bytes {
    let id = id.to_string();
    let sequence = sequence.to_string();
    let parent = parent.map_or("null".to_owned(), |id| id.to_string());
    let header = [
        ("format-version", "2"),
        ("snapshot-id", &id),
        ("parent-snapshot-id", &parent),
        ("sequence-number", &sequence),
    ];
    let mut container = Container::new(LIST_SCHEMA.trim_end(), &header);
    for manifest in manifests {
        container.push(&manifest.record);
    }
    container.finish()
}

/// A stored manifest, with its live files.
pub(super) struct Manifest {
    pub(super) list_entry: ManifestListEntry,
    pub(super) files: Vec<Arc<LiveFile>>,
    pub(super) totals: FileTotals,
    /// `list_entry`, encoded once for all the lists that will hold it.
    record: Vec<u8>,
}

impl Manifest {
    fn new(mut list_entry: ManifestListEntry, files: Vec<Arc<LiveFile>>) -> Option<Self> {
        let sequence = list_entry.number(SEQUENCE);
        let content = list_entry.number(CONTENT);
        let sequence_min = files.iter().map(|file| file.sequence).min().unwrap_or(sequence);
        for (id, number) in [(SEQUENCE, sequence), (SEQUENCE_MIN, sequence_min), (CONTENT, content)]
        {
            list_entry.0.set(id, Datum::Integer(number));
        }
        let mut record = Vec::new();
        LIST_ENCODING.encode(&list_entry.0, &mut record)?;
        Some(Self { list_entry, totals: FileTotals::of(&mut files.iter()), files, record })
    }

    pub(super) fn read(
        list_entry: ManifestListEntry,
        file: Bytes,
        format: &Format,
    ) -> Option<Self> {
        let mut entry_counts = EntryCounts::default();
        list_entry.visit_entries(file, &mut |entry| {
            entry.describe(format).map(|file| entry_counts.add(entry.status, file))
        })?;
        entry_counts.into_manifest(list_entry)
    }

    /// Returns this manifest, which must have only new files, with another sequence number. A
    /// commit needs that when it is retried.
    pub(super) fn with_sequence(&self, sequence: i64) -> Self {
        let mut list_entry = self.list_entry.clone();
        list_entry.0.set(SEQUENCE, Datum::Integer(sequence));
        let files =
            self.files.iter().map(|file| Arc::new(LiveFile { sequence, ..LiveFile::clone(file) }));
        Self::new(list_entry, files.collect()).expect("invariant: the record was encoded before")
    }
}

/// Collects the counts and the live files of a manifest while its entries are read or written.
#[derive(Default)]
struct EntryCounts {
    /// The number of files and of rows, for each entry status.
    counts: [(u64, u64); 3],
    live: Vec<Arc<LiveFile>>,
}

impl EntryCounts {
    fn add(&mut self, status: Status, file: LiveFile) {
        let (files, rows) = &mut self.counts[status as usize];
        (*files, *rows) = (*files + 1, rows.saturating_add(file.rows));
        if status != Status::Deleted {
            self.live.push(Arc::new(file));
        }
    }

    fn into_manifest(self, mut list_entry: ManifestListEntry) -> Option<Manifest> {
        for ((files_id, rows_id), (files, rows)) in COUNT_FIELD_IDS.into_iter().zip(self.counts) {
            list_entry.0.set(files_id, count(files));
            list_entry.0.set(rows_id, count(rows));
        }
        Manifest::new(list_entry, self.live)
    }
}

/// A manifest that is being written.
pub(super) struct Writer {
    format: Arc<Format>,
    holds_deletes: bool,
    snapshot_id: i64,
    sequence: i64,
    container: Container,
    entry_counts: EntryCounts,
    /// The distinct values of each partition field among the entries so far.
    values: Vec<BTreeSet<Option<Scalar>>>,
}

impl Writer {
    pub(super) fn new(
        format: Arc<Format>,
        holds_deletes: bool,
        snapshot_id: i64,
        sequence: i64,
    ) -> Self {
        let container = format.container(holds_deletes);
        let values = vec![BTreeSet::new(); format.fields.len()];
        Self {
            format,
            holds_deletes,
            snapshot_id,
            sequence,
            container,
            entry_counts: EntryCounts::default(),
            values,
        }
    }

    pub(super) fn add(&mut self, file: &DataFile) -> Option<()> {
        self.push(Entry::added(file, &self.format, self.snapshot_id, self.sequence))
    }

    /// Copies the live entries of another manifest with their sequence numbers, and marks the
    /// `removed` ones as deleted.
    pub(super) fn copy_live_entries(
        &mut self,
        list_entry: &ManifestListEntry,
        file: Bytes,
        removed: &BTreeSet<&str>,
    ) -> Option<()> {
        list_entry.visit_entries(file, &mut |mut entry| {
            if entry.status == Status::Deleted {
                return Some(());
            }
            entry.status = Status::Existing;
            if removed.contains(entry.path()?) {
                (entry.status, entry.snapshot_id) = (Status::Deleted, self.snapshot_id);
            }
            self.push(entry)
        })
    }

    fn push(&mut self, entry: Entry) -> Option<()> {
        let file = entry.describe(&self.format)?;
        for (values, value) in self.values.iter_mut().zip(&file.partition) {
            values.insert(value.clone());
        }
        self.entry_counts.add(entry.status, file);
        let mut record = Vec::new();
        self.format.encoding.encode(&entry.into_record(), &mut record)?;
        self.container.push(&record);
        Some(())
    }

    /// Returns the manifest, which is to be stored at `url`, and the content of its file.
    pub(super) fn finish(self, url: &str) -> (Manifest, Bytes) {
        // All partition summaries are left out if a UUID field has several values. Readers disagree
        // on the order of UUIDs, and would take a summary without bounds to mean that all values
        // are null.
        let mut fields = self.format.fields.iter().zip(&self.values);
        let summaries = if fields.any(|((_, kind), values)| *kind == Type::Uuid && values.len() > 1)
        {
            Datum::Null
        } else {
            Datum::List(self.values.iter().map(field_summary).collect())
        };
        let file = self.container.finish();
        let list_entry = ManifestListEntry(Datum::Record(vec![
            (PATH, Datum::string(url)),
            (LENGTH, count(file.len() as u64)),
            (SPEC_ID, Datum::Integer(self.format.spec_id.into())),
            (CONTENT, Datum::Integer(self.holds_deletes.into())),
            (SEQUENCE, Datum::Integer(self.sequence)),
            (SNAPSHOT_ID, Datum::Integer(self.snapshot_id)),
            (PARTITIONS, summaries),
        ]));
        (
            self.entry_counts
                .into_manifest(list_entry)
                .expect("invariant: the record has every required field"),
            file,
        )
    }
}

/// Builds the manifest list's summary of one partition field: its bounds, and whether it has nulls
/// or NaNs.
fn field_summary(values: &BTreeSet<Option<Scalar>>) -> Datum {
    let mut ordered = values.iter().flatten().filter(|value| !value.is_nan());
    let bound = |value: Option<&Scalar>| {
        value.map_or(Datum::Null, |scalar| Datum::Bytes(scalar.to_bytes().into()))
    };
    Datum::Record(vec![
        (HAS_NULL, Datum::Boolean(values.contains(&None))),
        (HAS_NAN, Datum::Boolean(values.iter().flatten().any(Scalar::is_nan))),
        (LOWER_BOUND, bound(ordered.clone().next())),
        (UPPER_BOUND, bound(ordered.next_back())),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::{Content, Metrics};
    use crate::iceberg::metadata::tests::history;

    fn partitioned_by(kind: &str) -> Arc<Format> {
        let members = r#""schemas":[{"schema-id":0,"fields":[{"id":1,"name":"1 €","type":"KIND"}]}],
            "partition-specs":[{"spec-id":0,"fields":[{"source-id":1,"name":"1 €","transform":"identity"}]}]"#;
        Arc::new(Format::of(&history(&members.replace("KIND", kind)), 0).expect("valid"))
    }

    #[test]
    fn a_rewrite_keeps_sequence_numbers_and_widens_partitions() {
        for (narrow, wide, value, bound) in [
            ("int", "long", Scalar::Int(-2), Some(&(-2_i64).to_le_bytes()[..])),
            ("decimal(4,2)", "decimal(20,2)", Scalar::Decimal(-2), Some(&[0xfe])),
            ("float", "double", Scalar::Float(f32::NAN), None),
        ] {
            let mut writer = Writer::new(partitioned_by(narrow), false, 10, 1);
            for (path, value) in [("kept", Some(value)), ("removed", None)] {
                let path = path.to_owned();
                let partition = vec![value];
                let metrics = Metrics::default();
                writer
                    .add(&DataFile { content: Content::Data, path, spec_id: 0, partition, metrics })
                    .expect("it fits");
            }
            let (first, file) = writer.finish("first");
            let first = first.with_sequence(3);
            let header = partitioned_by(narrow).container(false).finish();
            assert_eq!(first.list_entry.live_paths(header), None, "a file that lacks its blocks");

            let mut writer = Writer::new(partitioned_by(wide), false, 11, 7);
            writer
                .copy_live_entries(&first.list_entry, file, &["removed"].into())
                .expect("it reads");
            let (second, file) = writer.finish("second");
            let list_entry = read_list(write_list(&[Arc::new(second)], 11, None, 7))
                .expect("it reads")
                .remove(0);
            assert_eq!(
                (
                    list_entry.number(SEQUENCE_MIN),
                    COUNT_FIELD_IDS.map(|(id, _)| list_entry.number(id))
                ),
                (3, [1, 0, 1])
            );
            assert_eq!(list_entry.0.get(PARTITIONS).items()[0].get(UPPER_BOUND).bytes(), bound);
            assert_eq!(
                Manifest::read(list_entry, file, &partitioned_by(wide)).expect("it reads").files,
                first.files[..1]
            );
        }
    }
}
