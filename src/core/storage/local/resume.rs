//! The file `recovery-checkpoint` lets recovery begin in the middle of a segment. It stores an
//! offset, and the state that recovery would have built from the batches before that offset.
//!
//! The file is a hint, overwritten in place and never synced. Recovery uses it only if its offset
//! is known to be durable, and if the batch before that offset, the indexes and the aborted
//! transactions still match.

use super::txn_index;
use crate::batch::scan::{Scanner, Step};
use crate::config::AbortedTransaction;
use crate::directory::log_dir::LogDir;
use crate::error::Error;
use crate::file::index::TimeEntry;
use crate::limits::SMALL_FILE_BYTES_MAX;
use crate::segments::list::Segments;
use crate::segments::segment::Segment;
use crate::state::checkpoints::{Checkpoints, RecoveryCheckpoint};
use crate::state::producers::{Producers, StoredProducers};
use purlin_base::binary::{self, FIXINT};
use purlin_base::env::disk::{Disk, OpenMode};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{LeaderEpoch, Offset, TimestampMs};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;

const FILE: &str = "recovery-checkpoint";
const VERSION: u8 = 1;

/// The file's content, after its length and checksum.
#[derive(Debug, Serialize, Deserialize)]
struct Content {
    version: u8,
    /// The base offset of the segment.
    segment: Offset,
    /// Where the next batch begins.
    position: u64,
    /// The offset at which recovery resumes.
    offset: Offset,
    /// The position, checksum and leader epoch of the last batch before `position`.
    last_batch: (u64, u32, LeaderEpoch),
    /// The largest timestamp so far, and the last offset of its batch.
    max: (TimestampMs, Offset),
    /// For the offset index and the time index: the number of entries, and the offset of the last.
    indexes: [(u64, Option<Offset>); 2],
    /// The checksum of the segment's aborted transactions that end before `offset`.
    aborted_crc: u32,
    /// The state of the partition's producers at `offset`.
    producers: StoredProducers,
}

/// Returns the file's bytes, or `None` if the file would be too large to be read again.
fn encode(content: &Content) -> Option<Vec<u8>> {
    let length = binary::encoded_bytes(content, FIXINT);
    if length as u64 > SMALL_FILE_BYTES_MAX - 8 {
        return None;
    }
    let mut body = Vec::with_capacity(length);
    binary::append(&mut body, content, FIXINT);
    let head = [u32::try_from(body.len()).ok()?, crc32c::crc32c(&body)].map(u32::to_le_bytes);
    Some([head.as_flattened(), &body].concat())
}

fn decode(bytes: &[u8]) -> Option<Content> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (crc, rest) = rest.split_first_chunk()?;
    let body = rest.get(..u32::from_le_bytes(*length) as usize)?;
    let is_intact = crc32c::crc32c(body) == u32::from_le_bytes(*crc);
    (is_intact && body.first() == Some(&VERSION)).then(|| binary::decode(body, FIXINT).ok())?
}

pub(crate) fn write(disk: &dyn Disk, dir: &Path, bytes: &[u8]) -> io::Result<()> {
    disk.open(&dir.join(FILE), OpenMode::CreateOrWrite)?.write_all_at(bytes, 0)
}

/// The aborted transactions that end before `upto`, and their checksum.
fn aborted_before(
    entries: io::Result<Option<Vec<AbortedTransaction>>>,
    upto: Offset,
) -> Option<(Vec<AbortedTransaction>, u32)> {
    let mut entries = entries.ok()??;
    entries.retain(|entry| entry.last_offset < upto);
    let crc = txn_index::checksum_of(&entries);
    Some((entries, crc))
}

/// Builds the file's bytes for the end of the active segment, and notes that position in
/// `checkpoints`. The segment's indexes must already be written.
pub(super) fn capture(
    segments: &Segments,
    producers: &Producers,
    checkpoints: &mut Checkpoints,
) -> Option<Vec<u8>> {
    let active = segments.back()?;
    let (at, last) = active.locate(segments.end().plus(-1)).ok()??;
    let max = active.max().ok()?;
    let content = Content {
        version: VERSION,
        segment: active.base(),
        position: active.size,
        offset: segments.end(),
        last_batch: (at, last.crc, last.leader_epoch),
        max: (max.timestamp, max.offset),
        indexes: [
            (active.positions.count(), active.positions.last().map(|entry| entry.offset)),
            (active.times.count(), active.times.last().map(|entry| entry.offset)),
        ],
        aborted_crc: aborted_before(txn_index::verified(active), segments.end())?.1,
        producers: producers.to_stored(),
    };
    checkpoints.note_resume(content.segment, content.position);
    encode(&content)
}

/// Reads the checkpoint for `segment`. Returns `None` if it does not match the segment, or lies
/// beyond `recovery_point`. The log is known to be durable only below that offset.
pub(crate) fn read(
    dir: &LogDir,
    segment: &Segment,
    recovery_point: Offset,
) -> Result<Option<RecoveryCheckpoint>, Error> {
    let bytes = dir.read_optional_file(&dir.join(FILE))?;
    // A `Mutant` is a deliberate bug that only a test can switch on.
    let Some(content) = bytes.and_then(|bytes| decode(&bytes)).filter(|content| {
        content.segment == segment.base()
            && content.position <= segment.size
            && (content.offset <= recovery_point || Mutant::UnsyncedCheckpointTrusted.is_active())
    }) else {
        return Ok(None);
    };
    let Content { position, offset, last_batch: (at, crc, epoch), indexes, .. } = content;
    let file = segment.files.log().map_err(segment.io())?;
    let last = Scanner::new(&*file, at, position).step().map_err(segment.io())?;
    let Step::Batch { header } = last else { return Ok(None) };
    let [(positions, last_position), (times, last_time)] = indexes;
    let files = &segment.files;
    let matches = (header.crc, header.leader_epoch, header.next_offset()) == (crc, epoch, offset)
        && at + header.total_bytes() as u64 == position
        && segment.positions.last_of(files, positions).map(|entry| entry.offset) == last_position
        && segment.times.last_of(files, times).map(|entry| entry.offset) == last_time;
    let aborted = aborted_before(txn_index::stored(segment), offset);
    let aborted = aborted.filter(|(_, crc)| matches && *crc == content.aborted_crc);
    Ok(aborted.map(|(aborted, _)| RecoveryCheckpoint {
        cursor: (position, offset),
        max: TimeEntry { timestamp: content.max.0, offset: content.max.1 },
        index_entries: [positions, times],
        aborted,
        producers: Producers::from_stored(content.producers, dir.clock.now()),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes_of_a_recovery_checkpoint() {
        let wide = |number: u8| [number, 0, 0, 0, 0, 0, 0, 0];
        let fields: [&[u8]; 17] = [
            &[VERSION],
            &wide(2),
            &wide(3),
            &wide(4),
            &wide(5),
            &[6, 0, 0, 0],
            &[7, 0, 0, 0],
            &wide(8),
            &wide(9),
            &wide(10),
            &[1],
            &wide(11),
            &wide(12),
            &[0],
            &[13, 0, 0, 0],
            &wide(0),
            &wide(0),
        ];
        let body = fields.concat();
        let head = [body.len() as u32, crc32c::crc32c(&body)].map(u32::to_le_bytes);
        let file = [head.as_flattened(), &body].concat();
        let content = decode(&file).unwrap();
        assert_eq!((content.segment, content.position, content.offset), (Offset(2), 3, Offset(4)));
        assert_eq!(content.last_batch, (5, 6, LeaderEpoch(7)));
        assert_eq!(content.max, (TimestampMs(8), Offset(9)));
        assert_eq!(content.indexes, [(10, Some(Offset(11))), (12, None)]);
        assert_eq!(content.aborted_crc, 13);
        assert_eq!(encode(&content), Some(file));
    }
}
