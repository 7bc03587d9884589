//! Tracks the old segments that a compacted segment has replaced, until their files are gone.
//!
//! Invariant: at most one replacement is pending. A second one would hide the first, whose old
//! files would then stay, and could collide with the name of a new segment.

use purlin_base::types::Offset;

/// The replacement of segments that a log has begun and not finished, if there is one.
#[derive(Debug, Default)]
pub(crate) struct PendingReplacement(Option<Replacement>);

#[derive(Debug)]
struct Replacement {
    /// The base offset of the new segment.
    base: Offset,
    /// The base offsets of the old segments, except the first, whose files the new segment has
    /// overwritten.
    covered: Vec<Offset>,
}

impl PendingReplacement {
    /// Records that the new segment at `base` also covers the old segments at `covered`.
    pub(crate) fn begin(&mut self, base: Offset, covered: Vec<Offset>) {
        purlin_base::dev_assert!(self.0.is_none());
        self.0 = Some(Replacement { base, covered });
    }

    /// The base offsets of the old segments whose files may remain, or `None` if no replacement is
    /// pending. The list is empty if the new segment has replaced only one.
    pub(crate) fn covered(&self) -> Option<&[Offset]> {
        self.0.as_ref().map(|replacement| replacement.covered.as_slice())
    }

    /// Ends the pending replacement, and returns the base offset of its new segment. The old
    /// segments must be durably gone.
    pub(crate) fn end(&mut self) -> Option<Offset> {
        self.0.take().map(|replacement| replacement.base)
    }
}
