//! Converts the records of one write to a table sink into rows, on several threads.

use super::fatal;
use super::mapper::{Format, RowValidator, Source};
use crate::rows::{Batch, Converter, Envelope};
use purlin_base::env::spawn::in_parallel;
use purlin_pipelines::{Origin, Record, WriteError};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// A thread converts about this many bytes of records at a time. A smaller write starts no thread.
const CHUNK_BYTES: usize = 64 << 10;

/// The most threads that convert rows. With more, reading the records would take most of the time.
const THREADS_MAX: usize = 4;

/// The number of threads that convert rows on this machine.
static THREADS: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX));

/// A converter for each schema that the values of records have. A `Source` identifies such a
/// schema.
pub(super) type Converters = BTreeMap<Source, Converter>;

/// Consecutive records that one thread converts, together with the results.
struct RecordChunk<'a> {
    records: &'a [Record],
    /// The index of its first record in the write.
    start: usize,
    /// This chunk's own copies (forks) of the converters, which are merged into the originals
    /// afterwards.
    converters: BTreeMap<&'a Source, Converter>,
    rows: Batch,
    /// The records that could not be converted, each with its index in the write and the cause.
    rejected: Vec<(usize, String)>,
    /// Whether the conversion has finished. It stays false after a panic.
    is_complete: bool,
}

/// Converts `records` to rows in their order, and skips tombstones. `converters` must have an entry
/// for each of their schemas.
pub(super) fn convert(
    records: &[Record],
    converters: &mut Converters,
    format: &Format,
    validate_row: RowValidator,
) -> Result<Vec<Batch>, WriteError> {
    let mut chunks = split(records);
    in_parallel("convert rows", *THREADS, chunks.iter_mut().collect(), |chunk| {
        chunk.convert(converters, format, validate_row);
    });
    let mut batches = Vec::new();
    let mut rejected = Vec::new();
    for chunk in chunks {
        if !chunk.is_complete {
            return Err(fatal("converting a record panicked; this is a bug in Purlin").into());
        }
        for (source, fork) in chunk.converters {
            converters.get_mut(source).expect("invariant: it was forked").join(fork);
        }
        batches.push(chunk.rows);
        rejected.extend(chunk.rejected);
    }
    if rejected.is_empty() { Ok(batches) } else { Err(WriteError::Rejected(rejected)) }
}

/// Divides the records into chunks of about `CHUNK_BYTES`.
fn split(records: &[Record]) -> Vec<RecordChunk<'_>> {
    let mut chunks = Vec::new();
    let mut start = 0;
    let mut bytes = 0;
    for (index, record) in records.iter().enumerate() {
        bytes += record.bytes();
        if bytes >= CHUNK_BYTES || index + 1 == records.len() {
            chunks.push(RecordChunk {
                records: &records[start..=index],
                start,
                converters: BTreeMap::new(),
                // The buffer is allocated here, on the calling thread. If each worker allocated its
                // own, glibc would keep the freed memory in that worker's arena.
                rows: Batch::with_capacity(bytes + CHUNK_BYTES),
                rejected: Vec::new(),
                is_complete: false,
            });
            (start, bytes) = (index + 1, 0);
        }
    }
    chunks
}

impl RecordChunk<'_> {
    fn convert(&mut self, originals: &Converters, format: &Format, validate_row: RowValidator) {
        for (index, record) in (self.start..).zip(self.records) {
            let Some(value) = &record.value else { continue };
            let source = &record.value_schema;
            let converter =
                self.converters.entry(source).or_insert_with(|| originals[source].fork());
            let row = envelope_of(record).and_then(|envelope| converter.row(value, &envelope));
            match row.and_then(|row| validate_row(format, row).map(|()| row)) {
                Ok(row) => self.rows.push(row),
                Err(cause) => self.rejected.push((index, cause)),
            }
        }
        self.is_complete = true;
    }
}

/// Everything about a record besides its value: its origin, timestamp, key and headers.
pub(super) fn envelope_of(record: &Record) -> Result<Envelope<'_>, String> {
    let Origin::Topic { topic, partition, offset } = &record.origin else {
        return Err("it is not from a topic".to_owned());
    };
    Ok(Envelope {
        topic,
        partition: *partition,
        offset: *offset,
        timestamp_ms: record.timestamp_ms,
        key: record.key.as_deref(),
        headers: &record.headers,
    })
}
