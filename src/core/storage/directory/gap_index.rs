//! `.gapindex`: the base offsets of the batches on either side of a gap from compaction.
//!
//! A batch's checksum omits its base offset. Normally a base offset is verified by being
//! consecutive with the neighbouring batches. Beside a gap in the offsets, a flipped bit could
//! change it unnoticed, so each such batch has a row in this file:
//!
//! ```text
//! position u32 | base offset i64 | CRC-32C of both, starting from the batch's CRC  u32
//! ```
//!
//! Invariants:
//! - A row counts only for the batch that it was made from, so a corrupt or missing one only leaves
//!   that base offset unconfirmed. The scrub, a background check of the log, rewrites the row.
//! - Rows are removed durably before another batch takes their position.

use bytes::{Buf as _, BufMut as _};
use purlin_base::env::disk::{Disk, DiskFile, OpenMode};
use purlin_base::protocol::records::BatchHeader;
use purlin_base::types::Offset;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

const ROW_BYTES: usize = 16;
/// Rows that are read or written at a time.
const BLOCK_ROWS: usize = 1024;

pub(crate) type Row = [u8; ROW_BYTES];

fn encode(position: u64, base_offset: Offset, batch_crc: u32) -> Row {
    let mut row = [0; ROW_BYTES];
    let mut out = &mut row[..];
    out.put_u32_le(position as u32);
    out.put_i64_le(base_offset.0);
    let (checked, crc) = row.split_at_mut(ROW_BYTES - 4);
    crc.copy_from_slice(&crc32c::crc32c_append(batch_crc, checked).to_le_bytes());
    row
}

fn position_of(row: &Row) -> u64 {
    u64::from(row.as_slice().get_u32_le())
}

fn read_rows(file: &dyn DiskFile, first: u64, count: usize) -> io::Result<Vec<Row>> {
    let mut rows = vec![[0; ROW_BYTES]; count];
    let read = file.read_at(rows.as_flattened_mut(), first * ROW_BYTES as u64)?;
    rows.truncate(read / ROW_BYTES);
    Ok(rows)
}

/// Whether there is a gap before this batch, given that the previous one ended at `next`.
pub(crate) fn follows_gap(header: &BatchHeader, next: Offset) -> bool {
    header.base_offset != next
}

/// Finds the rows for batches that are shown to it in order.
#[derive(Debug, Default)]
pub(crate) struct GapTracker {
    /// Position, base offset and checksum of the last batch, unless it has a row.
    previous: Option<(u64, Offset, u32)>,
}

impl GapTracker {
    /// Notes a batch, and returns the rows for both sides of the gap before it, if there is one.
    /// `next` is the offset at which the previous batch ended.
    pub(crate) fn observe(
        &mut self,
        position: u64,
        header: &BatchHeader,
        next: Offset,
    ) -> impl Iterator<Item = Row> + use<> {
        let before = self.previous.replace((position, header.base_offset, header.crc));
        let batches =
            if follows_gap(header, next) { [before, self.previous.take()] } else { [None, None] };
        batches.into_iter().flatten().map(|(position, base, crc)| encode(position, base, crc))
    }
}

/// Looks up rows, fastest in the order of their positions.
#[derive(Default)]
pub(crate) struct GapIndex {
    file: Option<Arc<dyn DiskFile>>,
    /// All rows of the positions in `covered`.
    rows: Vec<Row>,
    /// The range of positions in the segment for which `rows` is loaded.
    covered: Range<u64>,
}

impl GapIndex {
    pub(crate) fn new(file: Option<Arc<dyn DiskFile>>) -> Self {
        Self { file, ..Self::default() }
    }

    /// Whether the batch at `position` has the right base offset; `None` if it has no row.
    pub(crate) fn confirms(&mut self, position: u64, header: &BatchHeader) -> Option<bool> {
        let row = self.find(position)?;
        let base_offset = Offset((&row[4..]).get_i64_le());
        (row == encode(position, base_offset, header.crc))
            .then_some(base_offset == header.base_offset)
    }

    pub(crate) fn contains(&mut self, row: &Row) -> bool {
        self.find(position_of(row)) == Some(*row)
    }

    fn find(&mut self, position: u64) -> Option<Row> {
        let file = self.file.as_deref()?;
        if !self.covered.contains(&position) {
            self.rows = rows_from(file, position).unwrap_or_default();
            let last = self.rows.get(BLOCK_ROWS - 1);
            self.covered = position..last.map_or(u64::MAX, |last| position_of(last) + 1);
        }
        Some(self.rows[self.rows.binary_search_by_key(&position, position_of).ok()?])
    }
}

/// A block of rows that includes the first at or after `position`.
fn rows_from(file: &dyn DiskFile, position: u64) -> io::Result<Vec<Row>> {
    let mut low = 0;
    let mut high = file.len()? / ROW_BYTES as u64;
    while high - low > BLOCK_ROWS as u64 / 2 {
        let middle = low.midpoint(high);
        match read_rows(file, middle, 1)?.first() {
            Some(row) if position_of(row) < position => low = middle,
            _ => high = middle,
        }
    }
    read_rows(file, low, BLOCK_ROWS)
}

/// Adds rows for the segment's newest batches. The caller has to sync the file.
pub(crate) fn append(file: &dyn DiskFile, rows: &[Row]) -> io::Result<()> {
    let length = file.len()?;
    file.write_all_at(rows.as_flattened(), length - length % ROW_BYTES as u64)
}

/// Durably removes the rows from `position` on, and those after a torn or unreadable one.
pub(crate) fn truncate(file: &dyn DiskFile, position: u64) -> io::Result<()> {
    let blocks = (0..)
        .step_by(BLOCK_ROWS)
        .map_while(|first| read_rows(file, first, BLOCK_ROWS).ok().filter(|rows| !rows.is_empty()));
    let mut next = 0;
    let kept = blocks
        .flatten()
        .map(|row| position_of(&row))
        .take_while(|at| (std::mem::replace(&mut next, at + 1)..position).contains(at));
    let length = (kept.count() * ROW_BYTES) as u64;
    if length < file.len()? {
        file.set_len(length)?;
        file.sync_data()?;
    }
    Ok(())
}

/// Writes a whole index under a temporary name. A segment without gaps gets no file.
#[derive(Debug)]
pub(crate) struct Writer {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    file: Option<Arc<dyn DiskFile>>,
    /// Finds the batches that need a row.
    gaps: GapTracker,
    /// The offset at which the last added batch ended.
    next: Offset,
    /// The rows that are not written to the file yet.
    rows: Vec<Row>,
}

impl Writer {
    pub(crate) fn new(disk: Arc<dyn Disk>, path: PathBuf, base: Offset) -> Self {
        Self { disk, path, file: None, gaps: GapTracker::default(), next: base, rows: Vec::new() }
    }

    pub(crate) fn add(&mut self, position: u64, header: &BatchHeader) -> io::Result<()> {
        self.rows.extend(self.gaps.observe(position, header, self.next));
        self.next = header.next_offset();
        if self.rows.len() >= BLOCK_ROWS { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> io::Result<()> {
        let file = match &self.file {
            Some(file) => file,
            None => self.file.insert(self.disk.open(&self.path, OpenMode::CreateOrTruncate)?),
        };
        file.write_all_at(std::mem::take(&mut self.rows).as_flattened(), file.len()?)
    }

    /// Syncs the file, and returns whether there is one.
    pub(crate) fn finish(mut self) -> io::Result<bool> {
        if !self.rows.is_empty() {
            self.write()?;
        }
        self.file.map_or(Ok(false), |file| file.sync_data().map(|()| true))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::placeholder::filler;
    use purlin_base::env::disk_memory::MemoryDisk;
    use purlin_base::types::LeaderEpoch;

    #[test]
    fn every_row_of_a_large_index_is_found() {
        let disk = Arc::new(MemoryDisk::new());
        let path = PathBuf::from("/index");
        let batch = |base: u64| {
            let base = Offset(base as i64);
            BatchHeader::parse(&filler(base..base.next(), LeaderEpoch(0))).expect("a header")
        };
        let mut writer = Writer::new(disk.clone(), path.clone(), Offset::ZERO);
        (0..5000).for_each(|n| writer.add(61 * n, &batch(3 * n)).expect("write"));
        assert!(writer.finish().expect("sync"));
        let mut index = GapIndex::new(disk.open(&path, OpenMode::Read).ok());
        for n in (0..5000).chain((0..5000).rev().step_by(7)) {
            let outcomes = [(0, 0), (0, 1), (1, 0)]
                .map(|(at, by)| index.confirms(61 * n + at, &batch(3 * n + by)));
            assert_eq!(outcomes, [Some(true), Some(false), None], "batch {n}");
        }
    }
}
