//! Remembers from which offset a log may differ from what the node had flushed.
//!
//! Recovery compares the batches' leader epochs with those that the node had recorded as flushed.
//! If they differ, the files may be an older copy of the log, with records that were never
//! committed.
//!
//! Invariant: the offset describes the files as recovery found them, so no method moves it.

use purlin_base::types::Offset;

/// The offset from which a log's leader epochs differ from the recorded ones, if they do.
#[derive(Debug, Default)]
pub(crate) struct Divergence(Option<Offset>);

impl Divergence {
    pub(crate) fn new(from: Option<Offset>) -> Self {
        Self(from)
    }

    /// Lowers `offset` to where the log diverges, because what the node had recorded about later
    /// offsets may describe other records.
    pub(crate) fn cap(&self, offset: Offset) -> Offset {
        self.0.map_or(offset, |from| from.min(offset))
    }
}
