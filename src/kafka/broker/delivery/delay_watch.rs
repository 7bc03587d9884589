//! Detects whether a share-partition has delayed jobs: records with a *delay header*, which names
//! the earliest time for their delivery. It does no I/O.
//!
//! To obey delays, a leader tracks every record on its own, which costs more than handing out whole
//! batches. So unless the group enables delays explicitly in its config, that tracking starts only
//! at the first batch that has the delay header.
//!
//! Invariant: as long as that tracking is off, each batch is searched for the header before it is
//! offered to a member.

use purlin_base::types::Offset;
use purlin_metadata::state::configs::share::ShareSettings;
use std::ops::Range;

/// Tracks which offsets were searched for the delay header, and whether it was found.
#[derive(Debug)]
pub(super) struct DelayWatch {
    has_seen_delay: bool,
    /// The latest range of offsets that was searched and has no delay header. It is remembered so
    /// that its batches are not decompressed again for each fetch.
    delay_free: Range<Offset>,
    /// The offset at which the background search, which runs without a fetch, continues.
    next_sample_offset: Offset,
}

impl DelayWatch {
    pub(super) fn new(start: Offset, has_seen_delay: bool) -> Self {
        Self { has_seen_delay, delay_free: start..start, next_sample_offset: start }
    }

    /// Whether each record's delivery time is read.
    pub(super) fn reads_delivery_times(&self, settings: &ShareSettings) -> bool {
        settings.delays && (settings.has_delay_config || self.has_seen_delay)
    }

    /// The offsets that are known to have no delay header, or `None` if no batch needs a search.
    pub(super) fn searched(&self, settings: &ShareSettings) -> Option<Range<Offset>> {
        (settings.delays && !self.reads_delivery_times(settings)).then(|| self.delay_free.clone())
    }

    /// Notes that a batch has the delay header.
    pub(super) fn record_delay(&mut self) {
        self.has_seen_delay = true;
    }

    /// Notes that `offsets` have no delay header. They extend the remembered range if they touch
    /// it, and replace it if they do not.
    pub(super) fn record_delay_free(&mut self, offsets: Range<Offset>) {
        let is_adjacent =
            offsets.start <= self.delay_free.end && self.delay_free.start <= offsets.end;
        self.delay_free = if is_adjacent {
            self.delay_free.start.min(offsets.start)..self.delay_free.end.max(offsets.end)
        } else {
            offsets
        };
    }

    /// Returns the offset, at `earliest` or later, at which the background search continues. The
    /// next call skips to `end`, unless [`Self::record_sampled`] reports how far this search got.
    /// Skipped offsets are searched when a fetch reads them.
    pub(super) fn next_sample(&mut self, earliest: Offset, end: Offset) -> Offset {
        std::mem::replace(&mut self.next_sample_offset, end).max(earliest).max(self.delay_free.end)
    }

    /// Notes that the background search has got as far as `end`.
    pub(super) fn record_sampled(&mut self, end: Offset) {
        self.next_sample_offset = end;
    }
}
