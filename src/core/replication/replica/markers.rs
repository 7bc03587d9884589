//! How much of a replica's log counts towards a commit.
//!
//! Normally the records that the replica has flushed count. With `write.caching`, all that it has
//! appended count, except that transaction markers must be flushed: if an abort marker were lost,
//! its transaction's records would become part of the producer's next commit.

use purlin_base::types::Offset;
use purlin_base::types::mutant::Mutant;

/// The range of offsets in the local log that may hold uncommitted transaction markers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Markers {
    /// Every marker below this is committed.
    pub(super) from: Offset,
    /// The offset after the last marker.
    pub(super) end: Offset,
}

impl Markers {
    pub(super) const NONE: Self = Self { from: Offset::ZERO, end: Offset::ZERO };
}

/// Decides whether a replica's appended or flushed offset counts, given the current markers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct CommitRule {
    /// Whether the topic has `write.caching` on.
    pub(super) is_cached: bool,
    pub(super) markers: Markers,
}

impl CommitRule {
    /// Whether this node has to flush its log, which is on disk up to `flushed`.
    pub(crate) fn needs_flush(self, flushed: Offset) -> bool {
        !self.is_cached || (flushed < self.markers.end && !Mutant::MarkersCached.is_active())
    }

    /// Whether a commit waits for the flush of a replica that is on disk up to `flushed`.
    pub(super) fn awaits(self, flushed: Option<Offset>) -> bool {
        self.needs_flush(flushed.unwrap_or(Offset::ZERO))
    }

    /// The offset that counts for a replica outside the ISR. It is `flushed` while a commit waits
    /// for the replica's flush, and otherwise the log end `end`.
    ///
    /// With `write.caching`, `counted` also includes an ISR member's unflushed records below
    /// `markers.from`. That is unsafe outside the ISR, where a replica may not have flushed the
    /// committed markers among those records.
    pub(super) fn reached(self, end: Option<Offset>, flushed: Option<Offset>) -> Option<Offset> {
        if self.awaits(flushed) { flushed } else { end }
    }

    /// How far a member of the ISR lets the high watermark go, given its log end and its flushed
    /// offset.
    pub(crate) fn counted(self, end: Option<Offset>, flushed: Option<Offset>) -> Option<Offset> {
        let below_markers = end.min(self.is_cached.then_some(self.markers.from));
        self.reached(end, flushed).max(below_markers)
    }
}
