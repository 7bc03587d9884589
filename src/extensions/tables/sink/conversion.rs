//! Converts the records of one write to rows, on several threads.

use super::fatal;
use super::mapper::{Format, Source, Vet};
use crate::rows::{Batch, Converter, Envelope};
use purlin_base::env::spawn::in_parallel;
use purlin_pipelines::{Origin, Record, WriteError};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// A thread converts about this many bytes of records at a time. A smaller write starts no thread.
const SHARE_BYTES: usize = 64 << 10;

/// With more threads, reading the records would take most of the time.
const THREADS_MAX: usize = 4;

static THREADS: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX));

pub(super) type Converters = BTreeMap<Source, Converter>;

/// Consecutive records, and what one thread makes of them.
struct Share<'a> {
    records: &'a [Record],
    /// The index of its first record in the write.
    start: usize,
    converters: BTreeMap<&'a Source, Converter>,
    rows: Batch,
    rejected: Vec<(usize, String)>,
    /// Whether the conversion has finished. It stays false after a panic.
    is_complete: bool,
}

/// The rows in the order of `records`, without tombstones. `converters` must have their sources.
pub(super) fn convert(
    records: &[Record],
    converters: &mut Converters,
    format: &Format,
    vet: Vet,
) -> Result<Vec<Batch>, WriteError> {
    let mut shares = split(records);
    in_parallel("convert rows", *THREADS, shares.iter_mut().collect(), |share| {
        share.convert(converters, format, vet);
    });
    let mut batches = Vec::new();
    let mut rejected = Vec::new();
    for share in shares {
        if !share.is_complete {
            return Err(fatal("converting a record panicked; this is a bug in Purlin").into());
        }
        for (source, fork) in share.converters {
            converters.get_mut(source).expect("invariant: it was forked").join(fork);
        }
        batches.push(share.rows);
        rejected.extend(share.rejected);
    }
    if rejected.is_empty() { Ok(batches) } else { Err(WriteError::Rejected(rejected)) }
}

fn split(records: &[Record]) -> Vec<Share<'_>> {
    let mut shares = Vec::new();
    let mut start = 0;
    let mut bytes = 0;
    for (index, record) in records.iter().enumerate() {
        bytes += record.bytes();
        if bytes >= SHARE_BYTES || index + 1 == records.len() {
            shares.push(Share {
                records: &records[start..=index],
                start,
                converters: BTreeMap::new(),
                // Allocated by this thread, or glibc would keep freed rows in each thread's arena.
                rows: Batch::with_capacity(bytes + SHARE_BYTES),
                rejected: Vec::new(),
                is_complete: false,
            });
            (start, bytes) = (index + 1, 0);
        }
    }
    shares
}

impl Share<'_> {
    fn convert(&mut self, originals: &Converters, format: &Format, vet: Vet) {
        for (index, record) in (self.start..).zip(self.records) {
            let Some(value) = &record.value else { continue };
            let source = &record.value_schema;
            let converter =
                self.converters.entry(source).or_insert_with(|| originals[source].fork());
            let row = envelope_of(record).and_then(|envelope| converter.row(value, &envelope));
            match row.and_then(|row| vet(format, row).map(|()| row)) {
                Ok(row) => self.rows.push(row),
                Err(cause) => self.rejected.push((index, cause)),
            }
        }
        self.is_complete = true;
    }
}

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
