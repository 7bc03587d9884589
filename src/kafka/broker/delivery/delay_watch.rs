//! Detects whether a share-partition has delayed jobs. It does no I/O.
//!
//! To obey delays, a leader tracks every record on its own, which costs more than handing out whole
//! batches. So unless the group sets the config, that tracking starts only at the first batch that
//! has the delay header.
//!
//! Invariant: until then, no batch is offered to a member before it was searched for the header.

use purlin_base::types::Offset;
use purlin_metadata::state::configs::share::ShareSettings;
use std::ops::Range;

#[derive(Debug)]
pub(super) struct DelayWatch {
    has_met_delay: bool,
    /// The latest run of batches without the header, so that none is decompressed for each fetch.
    plain: Range<Offset>,
    /// The offset at which the background search, which runs without a fetch, continues.
    sampled: Offset,
}

impl DelayWatch {
    pub(super) fn new(start: Offset, has_met_delay: bool) -> Self {
        Self { has_met_delay, plain: start..start, sampled: start }
    }

    /// Whether each record's delivery time is read.
    pub(super) fn reads_times(&self, settings: &ShareSettings) -> bool {
        settings.delays && (settings.has_delay_config || self.has_met_delay)
    }

    /// The offsets that are known to have no delay header, or `None` if no batch needs a search.
    pub(super) fn searched(&self, settings: &ShareSettings) -> Option<Range<Offset>> {
        (settings.delays && !self.reads_times(settings)).then(|| self.plain.clone())
    }

    pub(super) fn note_delay(&mut self) {
        self.has_met_delay = true;
    }

    pub(super) fn note_plain(&mut self, offsets: Range<Offset>) {
        let touches = offsets.start <= self.plain.end && self.plain.start <= offsets.end;
        self.plain = if touches {
            self.plain.start.min(offsets.start)..self.plain.end.max(offsets.end)
        } else {
            offsets
        };
    }

    /// Where to search next without a fetch, at `earliest` or later. Offsets below `end` that are
    /// not reported to [`Self::note_sampled`] are left to the fetches.
    pub(super) fn next_sample(&mut self, earliest: Offset, end: Offset) -> Offset {
        std::mem::replace(&mut self.sampled, end).max(earliest).max(self.plain.end)
    }

    pub(super) fn note_sampled(&mut self, end: Offset) {
        self.sampled = end;
    }
}
