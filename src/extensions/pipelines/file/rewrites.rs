//! Lets a pipeline's file source notice that a CSV file was rewritten, although its first and last
//! bytes are as they were.

use super::position::{self, Position};
use std::fs::File;
use std::io;
use std::time::Instant;

/// The pause after a comparison is this many times its duration, so that comparing a growing file
/// again and again takes only a small share of the time.
const PAUSE_FACTOR: u32 = 10;

/// Detects changes to the part of a file that was read already. The source's read position stores a
/// checksum of that part, and the detector recomputes the checksum after the file has changed.
pub(super) struct RewriteDetector {
    is_suspected: bool,
    /// The earliest time for the next comparison.
    due: Instant,
}

impl RewriteDetector {
    pub(super) fn new(is_suspected: bool) -> Self {
        Self { is_suspected, due: Instant::now() }
    }

    /// Notes that the file has changed, so that `find` compares it again.
    pub(super) fn suspect(&mut self) {
        self.is_suspected = true;
    }

    /// Whether the file has changed since it was last compared with its checksum.
    pub(super) fn is_suspected(&self) -> bool {
        self.is_suspected
    }

    /// Whether the content before the position has changed. Returns false without reading unless a
    /// change is suspected and a comparison is due. Earlier releases (up to commit 497593f) stored
    /// no checksum. If `position` has none, this adds it and reports no change.
    pub(super) fn find(&mut self, file: &File, position: &mut Position) -> io::Result<bool> {
        let began = Instant::now();
        let end = position.mark.offset;
        if !self.is_suspected || began < self.due {
            return Ok(false);
        }
        let crc = position::checksum(file, end)?;
        *self = Self { is_suspected: false, due: Instant::now() + began.elapsed() * PAUSE_FACTOR };
        Ok(end > 0 && *position.crc.get_or_insert(crc) != crc)
    }
}
