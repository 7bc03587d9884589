//! A log's use of the write stage: which appends are queued, and when they must be written.

use super::core::Log;
use super::segment::Segment;
use super::segments::Segments;
use super::stage::Push;
use crate::limits::SEGMENT_AHEAD_BYTES_MAX;
use crate::limits::wal::RESERVED_BYTES_MIN;
use bytes::Bytes;
use purlin_base::env::disk::DiskFile as _;
use purlin_base::env::spawn;
use std::io;

/// How an append reaches its segment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Route {
    pub(super) may_queue: bool,
    pub(super) is_follower: bool,
}

impl Log {
    /// Puts `bytes` behind the last batch: into the stage if possible, or else into the file.
    pub(super) fn store(&mut self, bytes: &Bytes, route: Route) -> io::Result<()> {
        let has_wal = self.wal().is_some();
        // With write caching, a record is acknowledged without a flush.
        let may_queue = route.may_queue && has_wal && !self.config.write_caching;
        let has_readers = self.readers.note_write(bytes.len() as u64);
        let is_cached = has_readers
            || !self.wal().is_some_and(|wal| wal.stage.allows_direct(route.is_follower));
        let segment_bytes = u64::from(self.config.segment_bytes);
        let active = self.segments.active();
        if may_queue && active.queue(bytes, segment_bytes, is_cached) {
            return Ok(());
        }
        let written = spawn::in_place(|| {
            active.files.write_staged()?;
            active.write(bytes, !has_wal)
        });
        // A power loss must not bring back what a failed write left.
        if written.is_err() {
            self.unsynced.note_rewrite();
        }
        written
    }

    /// Leaves nothing queued that could overwrite the records of the directory's next log. What the
    /// write-ahead log holds may stay: it is synced before that log opens.
    pub(super) fn leave_stage(&self) {
        let file = self.segments.back().and_then(|active| active.files.pinned());
        if let Some(file) = file.filter(|file| file.write_queued().is_err()) {
            file.discard_from(self.member.as_ref().map_or(0, |member| member.logged_end()));
        }
    }
}

impl Segment {
    /// Queues `bytes`, and first reserves disk space if it has run out: as much again as the segment
    /// has. Returns whether they were queued.
    fn queue(&mut self, bytes: &Bytes, segment_bytes: u64, is_cached: bool) -> bool {
        let Some(file) = self.files.pinned() else { return false };
        let end = self.size + bytes.len() as u64;
        let is_deferred = file.can_defer(bytes.len() as u64) && self.files.has_ample_space();
        if !is_deferred && file.lacks_space_for(end) {
            let ahead = end.clamp(RESERVED_BYTES_MIN, SEGMENT_AHEAD_BYTES_MAX);
            let reserved = self.size - file.queued_bytes()..end.max(segment_bytes.min(end + ahead));
            if self.files.can_set_aside(reserved.end - reserved.start) {
                // Also after a failure, which may leave some blocks behind.
                self.blocks_end = self.blocks_end.max(reserved.end);
                // Without a reservation the caller writes, and reports a full disk.
                let _ = spawn::in_place(|| file.reserve(reserved));
            }
        }
        let is_queued = file.push(bytes, self.size, Push { is_cached, is_deferred });
        if is_queued {
            self.length = self.length.max(end);
        }
        is_queued
    }
}

impl Segments {
    /// Hands all appended batches to the kernel, so that they survive a crash of the process.
    pub(super) fn write_staged(&self) -> io::Result<()> {
        self.back().map_or(Ok(()), |active| active.files.write_staged())
    }
}
