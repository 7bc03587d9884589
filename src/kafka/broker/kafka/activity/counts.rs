//! The figures that are counted for each partition, topic, client and group.

use purlin_admin_api::load::Rates;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

const FIELD_COUNT: usize = 7;

/// Traffic in some span of time. Bytes are those of record batches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) bytes_in: u64,
    pub(crate) bytes_out: u64,
    pub(crate) records_in: u64,
    pub(crate) records_out: u64,
    pub(crate) requests: u64,
    pub(crate) errors: u64,
    pub(crate) throttled_us: u64,
}

impl Counts {
    /// One error, and nothing else.
    pub(crate) fn error() -> Self {
        Self { errors: 1, ..Self::default() }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes_in + self.bytes_out
    }

    /// The largest share that these counts have of `total`, in any figure by which users sort.
    pub(super) fn largest_share_of(&self, total: &Self) -> f64 {
        let figures = |counts: &Self| {
            let records = counts.records_in + counts.records_out;
            [counts.bytes(), records, counts.requests, counts.errors, counts.throttled_us]
        };
        let pairs = figures(self).into_iter().zip(figures(total));
        pairs.map(|(part, whole)| part as f64 / whole.max(1) as f64).fold(0.0, f64::max)
    }

    /// The rates if these counts were of one second.
    pub(super) fn as_rates(&self) -> Rates {
        Rates {
            bytes_in: self.bytes_in as f64,
            bytes_out: self.bytes_out as f64,
            records_in: self.records_in as f64,
            records_out: self.records_out as f64,
            requests: self.requests as f64,
            errors: self.errors as f64,
            throttled_ms: self.throttled_us as f64 / 1e3,
        }
    }

    fn fields(&mut self) -> [&mut u64; FIELD_COUNT] {
        let Self { bytes_in, bytes_out, records_in, records_out, requests, errors, throttled_us } =
            self;
        [requests, bytes_in, bytes_out, records_in, records_out, errors, throttled_us]
    }
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, mut other: Self) {
        for (sum, count) in self.fields().into_iter().zip(other.fields()) {
            *sum += *count;
        }
    }
}

/// Counts to which several threads add.
#[derive(Debug, Default)]
pub(super) struct SharedCounts([AtomicU64; FIELD_COUNT]);

impl SharedCounts {
    pub(super) fn add(&self, mut counts: Counts) {
        for (sum, count) in self.0.iter().zip(counts.fields()).filter(|(_, count)| **count > 0) {
            sum.fetch_add(*count, Relaxed);
        }
    }

    /// Returns what was added since the last call.
    pub(super) fn take(&self) -> Counts {
        let mut counts = Counts::default();
        for (sum, count) in self.0.iter().zip(counts.fields()) {
            // Most clients are idle, and a load costs less than a swap.
            if sum.load(Relaxed) > 0 {
                *count = sum.swap(0, Relaxed);
            }
        }
        counts
    }
}
