//! Decodes, for an operator's dump, the files whose entries have a fixed size: the offset, time and
//! transaction indexes, and the producer snapshot.

use super::{Entry, ProducerEntry, problem};
use crate::error::Error;
use crate::file::access::read_start;
use crate::file::index::{Entry as _, PositionEntry, TimeEntry};
use crate::local::txn_index;
use crate::{AbortedTransaction, limits};
use bytes::Buf as _;
use purlin_base::env::disk::DiskFile;
use purlin_base::types::{Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use std::path::Path;
use std::sync::Arc;

/// Reads a file entry by entry; `decode` sees the entry before it, and may report a problem.
struct EntryReader<E, D> {
    file: Arc<dyn DiskFile>,
    path: Arc<Path>,
    /// The file position of the next entry.
    position: u64,
    /// The size of one entry, in bytes.
    size: usize,
    /// What `decode` kept of the previous entry, to check that the entries ascend.
    previous: Option<E>,
    /// Returns the next value of `previous`, the entry to show, and any problem with it.
    decode: D,
    /// A problem with the entry that was just returned, which is returned next.
    pending_problem: Option<Entry>,
    /// Whether reading has stopped, at the end of the entries or after an error.
    ended: bool,
}

impl<E: Copy, D: FnMut(&[u8], Option<E>) -> (E, Entry, Option<&'static str>)> EntryReader<E, D> {
    fn new(file: Arc<dyn DiskFile>, path: Arc<Path>, size: usize, decode: D) -> Self {
        let position = 0;
        let previous = None;
        let pending_problem = None;
        let ended = false;
        Self { file, path, position, size, previous, decode, pending_problem, ended }
    }

    /// Reads and decodes the next entry. A partial entry, or one of zeros, yields a problem.
    fn read_entry(&mut self) -> Result<Option<Entry>, Error> {
        let mut bytes = [0u8; 64];
        let bytes = &mut bytes[..self.size];
        let read = self.file.read_at(bytes, self.position).map_err(Error::io(&self.path))?;
        if read < self.size {
            self.ended = true;
            let what = format!("{read} bytes are left, and an entry has {}", self.size);
            return Ok((read > 0).then(|| problem(self.position, what)));
        }
        if bytes.iter().all(|byte| *byte == 0) {
            // An entry of zeros ends the dump, because a running Kafka broker preallocates its
            // indexes with zeros.
            self.ended = true;
            let length = self.file.len().map_err(Error::io(&self.path))?;
            let left = length.saturating_sub(self.position);
            let what =
                format!("the last {left} bytes begin with an entry of zeros: preallocated space");
            return Ok(Some(problem(self.position, what)));
        }
        let (entry, dump_entry, defect) = (self.decode)(bytes, self.previous);
        self.previous = Some(entry);
        self.pending_problem = defect.map(|defect| problem(self.position, defect));
        self.position += self.size as u64;
        Ok(Some(dump_entry))
    }
}

impl<E: Copy, D: FnMut(&[u8], Option<E>) -> (E, Entry, Option<&'static str>)> Iterator
    for EntryReader<E, D>
{
    type Item = Result<Entry, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(pending_problem) = self.pending_problem.take() {
            return Some(Ok(pending_problem));
        }
        if self.ended {
            return None;
        }
        let next = self.read_entry();
        self.ended |= next.is_err();
        next.transpose()
    }
}

const NOT_ASCENDING: &str = "the entry does not ascend";

/// The entries of an offset index.
pub(super) fn positions(
    file: Arc<dyn DiskFile>,
    path: Arc<Path>,
    base: Offset,
) -> impl Iterator<Item = Result<Entry, Error>> {
    EntryReader::new(
        file,
        path,
        PositionEntry::SIZE,
        move |bytes, previous: Option<PositionEntry>| {
            let entry = PositionEntry::decode(bytes, base);
            let dump_entry = Entry::Position { offset: entry.offset, position: entry.position };
            let ascends = previous.is_none_or(|previous| {
                previous.offset < entry.offset && previous.position < entry.position
            });
            (entry, dump_entry, (!ascends).then_some(NOT_ASCENDING))
        },
    )
}

/// The entries of a time index.
pub(super) fn times(
    file: Arc<dyn DiskFile>,
    path: Arc<Path>,
    base: Offset,
) -> impl Iterator<Item = Result<Entry, Error>> {
    EntryReader::new(file, path, TimeEntry::SIZE, move |bytes, previous: Option<TimeEntry>| {
        let entry = TimeEntry::decode(bytes, base);
        let dump_entry = Entry::Time { timestamp: entry.timestamp, offset: entry.offset };
        let ascends = previous.is_none_or(|previous| {
            previous.timestamp < entry.timestamp && previous.offset < entry.offset
        });
        (entry, dump_entry, (!ascends).then_some(NOT_ASCENDING))
    })
}

/// The entries of a transaction index, which lists aborted transactions.
pub(super) fn aborted(
    file: Arc<dyn DiskFile>,
    path: Arc<Path>,
    base: Offset,
) -> impl Iterator<Item = Result<Entry, Error>> {
    EntryReader::new(file, path, txn_index::ENTRY_BYTES, move |bytes, previous: Option<Offset>| {
        let AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset } =
            txn_index::decode(bytes);
        let dump_entry =
            Entry::Aborted { producer_id, first_offset, last_offset, last_stable_offset };
        let defect = if bytes[..2] != [0, 0] {
            Some("the entry's version is not 0")
        } else if last_offset < base || previous.is_some_and(|previous| previous >= last_offset) {
            Some(NOT_ASCENDING)
        } else {
            None
        };
        (last_offset, dump_entry, defect)
    })
}

/// The size of a producer snapshot's head: version, checksum and count.
const SNAPSHOT_HEAD_BYTES: usize = 10;
/// The size of one producer's row, which follows the head.
const SNAPSHOT_ROW_BYTES: usize = 46;

/// The entries of a producer snapshot, after any problems with its head.
pub(super) fn producers(file: &dyn DiskFile, path: &Path) -> Result<Vec<Entry>, Error> {
    let length = file.len().map_err(Error::io(path))?;
    if length > limits::DUMP_SMALL_FILE_BYTES_MAX {
        return Ok(vec![problem(0, format!("{length} bytes are too many for a snapshot"))]);
    }
    let bytes = read_start(file, length).map_err(Error::io(path))?;
    let Some((head, rows)) = bytes.split_at_checked(SNAPSHOT_HEAD_BYTES) else {
        return Ok(vec![problem(0, "the file is shorter than its head")]);
    };
    let mut entries = Vec::new();
    if head[..2] != [0, 1] {
        entries.push(problem(0, "the version is not 1"));
    }
    let stored = u32::from_be_bytes([head[2], head[3], head[4], head[5]]);
    if crc32c::crc32c(&bytes[6..]) != stored {
        entries.push(problem(2, "the checksum does not fit the bytes"));
    }
    let (rows, rest) = rows.as_chunks::<SNAPSHOT_ROW_BYTES>();
    let count = i32::from_be_bytes([head[6], head[7], head[8], head[9]]);
    if usize::try_from(count) != Ok(rows.len()) || !rest.is_empty() {
        let what = format!("the head counts {count} producers, and there are {}", rows.len());
        entries.push(problem(6, what));
    }
    for row in rows {
        let mut row = row.as_slice();
        entries.push(Entry::Producer(ProducerEntry {
            producer_id: ProducerId(row.get_i64()),
            producer_epoch: ProducerEpoch(row.get_i16()),
            last_sequence: Sequence(row.get_i32()),
            last_offset: Offset(row.get_i64()),
            offset_delta: row.get_i32(),
            timestamp: TimestampMs(row.get_i64()),
            coordinator_epoch: row.get_i32(),
            transaction_first_offset: Offset(row.get_i64()),
        }));
    }
    Ok(entries)
}
