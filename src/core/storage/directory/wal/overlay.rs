//! Shows a segment as it will be once the write-ahead log's entries are replayed into it, for tools
//! that must not change a file.

use super::scan::{LogEntries, StoredEntry};
use crate::durability::offsets::DurableOffsets;
use crate::error::Error;
use crate::file::read_only::View;
use purlin_base::env::disk::{Disk, DiskFile, OpenMode};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A read-only segment file with entries laid over it.
#[derive(Debug)]
pub(crate) struct Overlay {
    pub(crate) path: PathBuf,
    /// The segment's file, or `None` if it is missing and replay would create it again.
    segment: Option<Arc<dyn DiskFile>>,
    /// The entries that replay would write, in the order of their positions in the segment.
    entries: Vec<StoredEntry>,
}

/// Returns an overlay for the segment that replay would change, or `None` if it would change none.
/// `dir` holds the partition's log. `log_entries` are the write-ahead log's entries for that
/// partition. `durable` has the log's recorded flushed offset, which this function raises as replay
/// would.
pub(crate) fn overlaid(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    log_entries: &LogEntries,
    durable: &mut Option<DurableOffsets>,
) -> Result<Option<Overlay>, Error> {
    let Some(plan) = log_entries.plan(disk, dir, *durable)? else { return Ok(None) };
    *durable = durable.map(|old| plan.raise_flushed(old));
    let segment = (!plan.is_missing).then(|| disk.open(&plan.segment, OpenMode::Read));
    let segment = segment.transpose().map_err(Error::io(&plan.segment))?;
    let intact = plan.accepted.iter().filter(|entry| entry.first_batch.is_some());
    Ok(Some(Overlay { entries: intact.cloned().collect(), path: plan.segment, segment }))
}

/// The position in the segment just after the entry's bytes.
fn end_of(entry: &StoredEntry) -> u64 {
    entry.segment_byte_range().end
}

impl View for Overlay {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let end = self.len()?.clamp(position, position + buffer.len() as u64);
        let buffer = &mut buffer[..(end - position) as usize];
        let stored = self.segment.as_ref().map_or(Ok(0), |file| file.read_at(buffer, position))?;
        buffer[stored..].fill(0);
        let first = self.entries.partition_point(|entry| end_of(entry) <= position);
        for entry in self.entries[first..].iter().take_while(|entry| entry.location.position < end)
        {
            let from = entry.location.position.max(position);
            let upto = end_of(entry).min(end);
            if from < upto {
                let part = &mut buffer[(from - position) as usize..(upto - position) as usize];
                entry.file.read_at(part, entry.bytes.start + (from - entry.location.position))?;
            }
        }
        Ok(buffer.len())
    }

    fn len(&self) -> io::Result<u64> {
        let stored = self.segment.as_ref().map_or(Ok(0), |file| file.len())?;
        Ok(stored.max(self.entries.last().map_or(0, end_of)))
    }

    fn stored(&self) -> Option<&dyn DiskFile> {
        self.segment.as_deref()
    }
}
